//! The commands of runs as HTTP, OpenAPI, the command line and the console know them. Inputs and
//! signals are checked against the user's types here, on the called node.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::{Argument, ForKey, Interface, Operation, sorted};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};

use super::{
    answers::QuestionStatus,
    commands::{Command, Reply},
    definition::{SignalType, Workflow, encode_input},
    limits::encode_value,
    state::EncodedEnding,
    values::Strict,
    view::{Description, Status, Summary},
};
use crate::{
    base::{
        arguments::{Arguments, RawArgument, read_argument},
        error::{Error, Result},
        json,
        suggest::listed,
    },
    group::{
        calls::encoding::encode,
        hosted::ToolAdapter,
        named_call::{NamedCall, build, invalid_arguments},
    },
    schema::Schemas,
};

const fn operation(
    name: &'static str,
    doc: &'static str,
    arguments: &'static [Argument],
) -> Operation {
    Operation { name, arguments, doc }
}

pub(super) const INTERFACE: Interface = Interface {
    commands: &[
        operation(
            "start",
            "Starts the run. A repeat with the same input changes nothing.",
            &[Argument { name: "input", kind: "the workflow's type" }],
        ),
        operation(
            "signal",
            "Sends a signal. Give exactly one argument, which has the name of the signal.",
            &[Argument { name: "SIGNAL", kind: "the signal's type" }],
        ),
        operation("cancel", "Asks the run to clean up and end.", &[]),
        operation("cancel_now", "Cancels a restored run without letting it catch up.", &[]),
        operation(
            "retry",
            "Repeats the open operations now, or lets a failed run go on. With `force`, even if they may take effect twice.",
            &[Argument { name: "force", kind: "bool" }],
        ),
        operation(
            "skip",
            "Gives a failing step or a stuck or held operation a result, or drops an unreadable signal.",
            &[
                Argument { name: "position", kind: "usize" },
                Argument { name: "result", kind: "JSON" },
            ],
        ),
        operation("abandon", "Ends the run at once, without any clean-up.", &[]),
        operation(
            "release",
            "Lets a run go on that is held after a restore. With `force`, even if it may do harm.",
            &[Argument { name: "force", kind: "bool" }],
        ),
        operation("mark_committed", "Notes that a transaction of the run commits.", &[]),
        operation("report", "Records what an attempt has found out.", &[]),
        operation("wake", "Ends a wait or a pause, or deletes the run after its end.", &[]),
        operation(
            "ask",
            "Sends a question, and replies with its number. Give exactly one argument, which has its name.",
            &[Argument { name: "QUESTION", kind: "the question's type" }],
        ),
        operation("pause", "Lets the run begin nothing until it is resumed.", &[]),
        operation("resume", "Lets a paused run go on.", &[]),
        operation("start_child", "Starts the run for a parent.", &[]),
        operation("tell_child", "Brings an order of the run's parent.", &[]),
        operation("child_ended", "Brings the ending of a child.", &[]),
    ],
    queries: &[
        operation("summary", "Returns the run's status, what it waits for, and its error.", &[]),
        operation("describe", "Returns the run with its input, history and output.", &[]),
        operation("encoded_ending", "Returns the run's end as Rust clients read it.", &[]),
        operation("load", "Returns what a replay needs.", &[]),
        operation("progress", "Returns what the function has last shown.", &[]),
        operation(
            "encoded_answer",
            "Returns the answer to a question as Rust clients read it.",
            &[Argument { name: "question", kind: "u64" }],
        ),
        operation("is_wanted", "Returns whether an attempt should go on.", &[]),
    ],
};

/// The name under which the replies have the schema of the route that waits for a run.
pub(crate) const RESULT_SCHEMA: &str = "result";

/// The same for the route that waits for an answer.
pub(crate) const ANSWER_SCHEMA: &str = "answer";

pub(super) const fn adapter<W: Workflow>() -> ToolAdapter {
    ToolAdapter {
        encode_command: |operation, call| Types::of::<W>().encode_command(operation, call),
        add_schemas: |arguments, replies| {
            let types = Types::of::<W>();
            types.add_arguments(arguments);
            types.add_replies(replies);
        },
        operator_commands: &[
            "cancel_now",
            "retry",
            "skip",
            "abandon",
            "release",
            "pause",
            "resume",
        ],
    }
}

/// Reads an argument as a `T`, and encodes it as a run stores it.
pub(super) fn encode_argument<T: Serialize + DeserializeOwned>(
    name: &str,
    value: RawArgument<'_>,
) -> Result<Bytes> {
    let Strict::<T>(value) = read_argument(name, value).map_err(Error::invalid)?;
    encode_value(&value)
}

/// Does the same for the input of a workflow, which may refuse it.
pub(super) fn read_input<W: Workflow>(name: &str, value: RawArgument<'_>) -> Result<Bytes> {
    let Strict::<W>(input) = read_argument(name, value).map_err(Error::invalid)?;
    encode_input(&input)
}

/// What tools need of a workflow's types.
struct Types {
    encode_input: fn(&str, RawArgument<'_>) -> Result<Bytes>,
    input_schema: fn(&mut Schemas) -> Value,
    output_schema: fn(&mut Schemas) -> Value,
    signals: &'static [SignalType],
    keep_for: Duration,
}

impl Types {
    fn of<W: Workflow>() -> Self {
        Self {
            encode_input: read_input::<W>,
            input_schema: |schemas| schemas.of_struct_without::<W>(W::OWN_FIELDS),
            output_schema: Schemas::of_type::<W::Output>,
            signals: W::SIGNALS,
            keep_for: W::KEEP_FOR,
        }
    }

    /// Also returns whether the command may share an entry of the log.
    fn encode_command(&self, operation: &Operation, call: &NamedCall<'_>) -> Result<(Bytes, bool)> {
        let Some(key) = call.state else {
            return Err(Error::invalid("a run has a key; call the family, and name the key"));
        };
        let command = match (operation.name, &sorted_by_name(&call.arguments)[..]) {
            ("start", &[("input", input)]) => Command::start((self.encode_input)("input", input)?),
            ("signal", arguments) => {
                let (name, value) = self.signal(arguments, false)?;
                Command::Signal { name, value }
            }
            ("ask", arguments) => {
                let (name, value) = self.signal(arguments, true)?;
                Command::Ask { name, value }
            }
            ("skip", &[("position", position), ("result", result)]) => {
                let (RawArgument::Json(result) | RawArgument::Text(result)) = result;
                json::check(result.as_bytes())
                    .map_err(|error| Error::invalid(format!("`result` is not JSON: {error}")))?;
                let position = read_argument("position", position).map_err(Error::invalid)?;
                Command::Skip { position, result: result.to_owned() }
            }
            ("abandon", []) => Command::Abandon { keep_for: self.keep_for },
            ("start" | "skip" | "abandon", _) => {
                return Err(invalid_arguments(operation, "an argument is missing or unknown"));
            }
            _ => build(operation, call).map(|ForKey(_, command)| command)?,
        };
        let may_batch = command.may_batch();
        Ok((encode(&ForKey(key.to_owned(), command))?, may_batch))
    }

    fn declared(&self, are_questions: bool) -> impl Iterator<Item = &SignalType> {
        self.signals.iter().filter(move |signal| signal.answer.is_some() == are_questions)
    }

    /// Returns the name and the value of a signal or a question.
    fn signal(
        &self,
        arguments: &[(&str, RawArgument<'_>)],
        is_question: bool,
    ) -> Result<(String, Bytes)> {
        if let &[(name, value)] = arguments
            && let Some(signal) = self.declared(is_question).find(|signal| signal.name == name)
        {
            return Ok((name.to_owned(), (signal.encode)(name, value)?));
        }
        let kind = if is_question { "question" } else { "signal" };
        let declared = listed(self.declared(is_question).map(|signal| signal.name));
        Err(Error::invalid(format!(
            "the {kind} is unknown or missing; give exactly one, as in {{\"approval\":true}}; those in \
             the workflow's `SIGNALS` are: {declared}"
        )))
    }

    fn add_arguments(&self, schemas: &mut Schemas) {
        let object = |properties: Value, required: &[&str]| json!({ "type": "object", "properties": properties, "required": required });
        let start = object(json!({ "input": (self.input_schema)(schemas) }), &["input"]);
        let [signal, ask] = [false, true].map(|are_questions| {
            let declared = self.declared(are_questions);
            let by_name = declared.map(|signal| (signal.name.to_owned(), (signal.schema)(schemas)));
            let mut one_of_them = object(Map::from_iter(by_name).into(), &[]);
            one_of_them["minProperties"] = 1.into();
            one_of_them["maxProperties"] = 1.into();
            one_of_them
        });
        let force = object(json!({ "force": schemas.of_type::<bool>() }), &[]);
        let position = schemas.of_type::<u64>();
        let skip = object(json!({ "position": position, "result": {} }), &["position", "result"]);
        for (name, schema) in [
            ("start", start),
            ("signal", signal),
            ("ask", ask),
            ("retry", force.clone()),
            ("release", force),
            ("skip", skip),
        ] {
            schemas.operations.insert((true, name), schema);
        }
        for name in ["cancel", "cancel_now", "abandon", "pause", "resume"] {
            schemas.operations.insert((true, name), object(json!({}), &[]));
        }
    }

    fn add_replies(&self, schemas: &mut Schemas) {
        for command in INTERFACE.commands {
            schemas.add_reply::<Reply>(true, command.name);
        }
        schemas.add_reply::<Option<Summary>>(false, "summary");
        schemas.add_reply::<Option<Description>>(false, "describe");
        schemas.add_reply::<Option<EncodedEnding>>(false, "encoded_ending");
        schemas.add_reply::<Option<QuestionStatus>>(false, "encoded_answer");
        let shown = json!({ "value": {}, "at": schemas.of_type::<u64>() });
        let progress = json!({ "type": ["object", "null"], "properties": shown });
        schemas.operations.insert((false, "progress"), progress);
        let answers =
            self.signals.iter().filter_map(|question| Some((question.answer?.schema)(schemas)));
        let answers = Vec::from_iter(answers);
        let any_answer = if answers.is_empty() { json!({}) } else { json!({ "anyOf": answers }) };
        let answer = json!({ "type": "object", "properties": { "answer": any_answer } });
        schemas.operations.insert((false, ANSWER_SCHEMA), answer);
        let properties = json!({
            "status": schemas.of_type::<Status>(),
            "output": (self.output_schema)(schemas),
            "error": schemas.of_type::<String>(),
        });
        let result = json!({ "type": "object", "properties": properties, "required": ["status"] });
        schemas.operations.insert((false, RESULT_SCHEMA), result);
    }
}

fn sorted_by_name<'a>(arguments: &'a Arguments<'_>) -> Vec<(&'a str, RawArgument<'a>)> {
    let mut list: Vec<_> = match arguments {
        Arguments::Json(all) => {
            all.iter().map(|(name, json)| (name.as_str(), RawArgument::Json(json.get()))).collect()
        }
        Arguments::Text(all) => {
            all.iter().map(|(name, text)| (name.as_str(), RawArgument::Text(text))).collect()
        }
    };
    sorted::sort_by_key(&mut list, |(name, _)| *name);
    list
}
