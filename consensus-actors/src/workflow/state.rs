//! Makes a run the state of an ordinary family. Only this thin layer is compiled for each workflow.

use std::marker::PhantomData;

use bytes::Bytes;
use consensus_core::{
    Cx, Interface, StateMachine, WallTime,
    divergence::StateDigest,
    effects::{Limit, Options},
    index::{Definition, Values},
    internal::{self, INDIRECT_STARTS_FACTOR, Trigger},
    replica::Versions,
};
use serde::{Deserialize, Serialize};

use super::{
    answers::QuestionStatus,
    client::RunClient,
    commands::{Command, Query, Receipt, Refusal},
    definition::Workflow,
    history::{Ending, History, Task},
    progress::{EncodedProgress, progress_to_json},
    record::{self, Record, RunCx},
    tools,
    view::{Description, Status, Summary},
};
use crate::{
    base::json,
    group::hosted::ToolAdapter,
    replicated::{KeyedState, Replicated},
    schema::{IndexType, ValuePart},
};

const STATE_NAME: &str = "workflow_run";
const TIMER_NAME: &str = "wake";

pub(super) const BY_STATUS: Definition = Definition::plain("status");
pub(super) const BY_VERSION: Definition = Definition::plain("version");

/// The outbox has room for so many messages beyond the backlog at which new runs are refused.
/// Sleeping runs that wake up need that room.
const ROOM_FOR_WAKING: usize = 100_000;

/// The state of one run of the workflow `W`: `node.family::<Run<Refund>>("refunds")`.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Run<W> {
    record: Option<Box<Record>>,
    #[serde(skip)]
    workflow: PhantomData<fn() -> W>,
}

impl<W> Clone for Run<W> {
    fn clone(&self) -> Self {
        Self { record: self.record.clone(), workflow: PhantomData }
    }
}

impl<W> Default for Run<W> {
    fn default() -> Self {
        Self { record: None, workflow: PhantomData }
    }
}

/// A command of a run. The type parameter keeps an input from going to another workflow.
#[derive(Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub struct RunCommand<W>(Command, #[serde(skip)] PhantomData<fn() -> W>);

impl<W> RunCommand<W> {
    pub(super) fn new(command: Command) -> Self {
        Self(command, PhantomData)
    }
}

/// A query of a run.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub struct RunQuery(Query);

/// The answer to such a query; `None` if the key has no run.
#[derive(Serialize)]
#[serde(transparent)]
pub struct RunAnswer(Option<Answer>);

#[derive(Serialize)]
#[serde(untagged)]
enum Answer {
    Summary(Summary),
    Description(Description),
    Ending(EncodedEnding),
    Loaded((History, Task)),
    Progress(EncodedProgress),
    Question(QuestionStatus),
    IsWanted(bool),
}

/// The answer that a caller watches to wait for the end. It changes only once.
#[derive(Serialize, Deserialize)]
pub(super) struct EncodedEnding {
    pub(super) ending: Option<Ending<Bytes>>,
}

fn answer(record: &Record, query: Query) -> Option<Answer> {
    Some(match query {
        Query::Summary {} => Answer::Summary(record.summary()),
        Query::Describe {} => Answer::Description(record.describe()),
        Query::EncodedEnding {} if record.is_unstarted => return None,
        Query::EncodedEnding {} => {
            Answer::Ending(EncodedEnding { ending: record.ending().cloned() })
        }
        Query::Load { ticket } => Answer::Loaded(record.load(ticket)?),
        Query::Progress {} => Answer::Progress(record.progress.as_deref()?.clone()),
        Query::EncodedAnswer { question } => Answer::Question(match &record.answers {
            Some(answers) => answers.status(question, record.end.is_some()),
            None => QuestionStatus::Unknown,
        }),
        Query::IsWanted { ticket } => Answer::IsWanted(record.wants(ticket)),
    })
}

#[diagnostic::do_not_recommend]
impl<W: Workflow> StateMachine for Run<W> {
    type Command = RunCommand<W>;
    type Reply = Result<Receipt, Refusal>;
    type Query = RunQuery;
    type Answer = RunAnswer;

    const INTERFACE: Interface = tools::INTERFACE;
    const VERSION: u32 = W::VERSION;
    const FIELDS: &'static [&'static str] = &["record"];
    const INDEX_DEFINITIONS: &'static [Definition] = &[BY_STATUS, BY_VERSION];
    const EFFECTS: Options = Options {
        outbox: Some(Limit {
            items: W::BACKLOG_MAX
                .saturating_mul(INDIRECT_STARTS_FACTOR)
                .saturating_add(ROOM_FOR_WAKING),
            bytes: 64 << 20,
        }),
        is_keyed: true,
        // A backlog refuses only the listed commands. The others concern runs that were admitted.
        commands: &["start", "start_child"],
        internal: &["report", "wake", "start_child", "tell_child", "child_ended"],
        workflow_backlog: Some(W::BACKLOG_MAX),
        ..Options::NONE
    };

    fn apply(&mut self, cx: &mut Cx, RunCommand(command, _): Self::Command) -> Self::Reply {
        cx.typed(|cx: &mut Cx<Self>| record::apply(&mut self.record, command, cx))
    }

    fn answer(&self, RunQuery(query): RunQuery) -> RunAnswer {
        RunAnswer(self.record.as_ref().and_then(|record| answer(record, query)))
    }

    fn may_batch(RunCommand(command, _): &Self::Command) -> bool {
        command.may_batch()
    }

    fn is_transactional(command: &str) -> bool {
        matches!(command, "start" | "signal" | "cancel" | "mark_committed")
    }

    fn refuses(reply: &Self::Reply) -> bool {
        reply.is_err()
    }

    fn on_new_cluster(&mut self, first_index: u64, versions: Versions) {
        if let Some(record) = &mut self.record {
            // The first index is at least the time of the restore in microseconds.
            record.hold(WallTime(first_index / 1_000), versions.has_former_run_rules());
        }
    }

    fn note_trigger(RunCommand(command, _): &mut Self::Command, trigger: u64) {
        if let Command::Start { origin, .. } = command {
            *origin = Some(trigger);
        }
    }

    fn add_index_values(&self, _: &str, index: &str, values: &mut Values) {
        let Some(record) = &self.record else { return };
        if index == BY_STATUS.name {
            values.add(&record.status());
        } else if record.is_open() {
            values.add(&record.history.version);
        }
    }
}

#[diagnostic::do_not_recommend]
impl<W: Workflow> Replicated for Run<W> {
    type Client = RunClient<W>;

    const NAME: &'static str = STATE_NAME;
    const IS_KEYED: bool = true;
    const PROGRAM_ONLY_OPERATIONS: &'static [&'static str] =
        &["mark_committed", "load", "is_wanted"];
    const TOOL_ADAPTER: Option<ToolAdapter> = Some(tools::adapter::<W>());
    const INDEX_TYPES: &'static [IndexType] = &[
        IndexType {
            definition: BY_STATUS,
            doc: "Finds runs by their status.",
            value_type: "Status",
            body: 0,
            is_program_only: false,
            to_json: json::untyped,
            parts: &[ValuePart::of::<Status>()],
        },
        IndexType {
            definition: BY_VERSION,
            doc: "Finds unfinished runs by the version of the workflow that they use.",
            value_type: "u32",
            body: 0,
            is_program_only: false,
            to_json: json::untyped,
            parts: &[ValuePart::of::<u32>()],
        },
    ];

    fn reply_to_json(operation: &str) -> json::ToJson {
        let question = operation.strip_prefix(ANSWER);
        let declared = W::SIGNALS.iter().find(|signal| Some(signal.name) == question);
        match (operation, declared.and_then(|question| question.answer)) {
            (_, Some(answer)) => answer.value.to_json,
            (OUTPUT, None) => json::typed::<W::Output>,
            ("progress", None) => progress_to_json,
            (_, None) => json::untyped,
        }
    }

    fn state_digest(&self) -> Option<StateDigest> {
        StateDigest::of(self)
    }
}

#[diagnostic::do_not_recommend]
impl<W: Workflow> KeyedState for Run<W> {
    type Key = String;
}

impl<W: Workflow> RunCx for Cx<Run<W>> {
    fn now(&self) -> WallTime {
        self.time()
    }

    fn own_key(&self) -> String {
        self.key().to_owned()
    }

    fn replaces_ended_run(&self) -> bool {
        W::REPLACES_ENDED_RUN && !self.has_former_rules()
    }

    fn group_version(&self) -> u32 {
        self.version()
    }

    fn has_former_rules(&self) -> bool {
        internal::has_former_run_rules(self)
    }

    fn trigger(&self) -> Option<Trigger> {
        internal::trigger_of(self)
    }

    fn draw_number(&mut self) -> u64 {
        self.number()
    }

    fn send_ticket(&mut self, sink: &str, ticket: u64) {
        internal::send_ticket(self, sink, ticket);
    }

    fn send_to_run(&mut self, family: &str, key: &str, command: Command) {
        internal::send_to_run(self, family, key, &command);
    }

    fn set_timer(&mut self, at: Option<WallTime>) {
        match at {
            Some(at) => self.schedule(TIMER_NAME, at, RunCommand::new(Command::Wake {})),
            None => self.cancel(TIMER_NAME),
        }
    }

    fn delete_run(&mut self) {
        self.delete();
    }

    fn refuse_as_busy(&mut self) {
        internal::refuse_as_busy(self);
    }

    fn keep_dead_letter(&mut self, command: Command, refusal: Refusal) {
        internal::keep_dead_letter(self, &command, &Err::<Receipt, _>(refusal));
    }
}

/// Stands for the output of a run where replies are named by their operations.
pub(crate) const OUTPUT: &str = "#output";

/// Followed by the name of a question, this stands for its answer in the same way.
pub(crate) const ANSWER: &str = "#answer ";
