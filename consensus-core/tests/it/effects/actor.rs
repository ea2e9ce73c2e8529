//! A state whose only command carries out a list of steps.

use std::time::Duration;

use consensus_core::{
    Argument, Cx, Interface, Operation, Rng, StateMachine,
    effects::{Emits, Limit, Options, Sink, Target},
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Actor {
    pub(super) notes: Vec<u64>,
}

/// Times are milliseconds, and the first number of a timer is its name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Step {
    Note(u64),
    Number,
    Roll,
    After(u64, u64, Vec<Self>),
    Every(u64, u64, Vec<Self>),
    Cancel(u64),
    Emit(u64),
    Tell(String, Vec<Self>),
    /// Sends this step to each of the keys, which therefore never ends.
    Relay(Vec<String>),
    /// Runs the steps, and continues by a message to its own key, so many times in all.
    Repeat(u64, Vec<Self>),
    Mail(u64),
    Delete,
    /// Refuses, if the state has no notes.
    Require,
    Panic,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Command {
    Run { steps: Vec<Step> },
}

#[derive(Serialize, Deserialize)]
pub(super) enum Query {
    Notes {},
}

pub(super) const RETAINED: usize = 2_500;
pub(super) const OUTBOX: usize = 300;

impl Emits for Actor {
    type Event = u64;
}

impl StateMachine for Actor {
    type Command = Command;
    type Reply = Result<Option<u64>, String>;
    type Query = Query;
    type Answer = Vec<u64>;

    const INTERFACE: Interface = Interface {
        commands: &[Operation {
            name: "Run",
            arguments: &[Argument { name: "steps", kind: "Vec<Step>" }],
            doc: "",
        }],
        queries: &[Operation { name: "Notes", arguments: &[], doc: "" }],
    };
    const EFFECTS: Options = Options {
        events: Some(Limit { items: RETAINED, bytes: 1 << 20 }),
        outbox: Some(Limit { items: OUTBOX, bytes: 1 << 20 }),
        is_deletable: true,
        is_keyed: true,
        commands: &["Run"],
        internal: &[],
        ..Options::NONE
    };

    fn apply(&mut self, cx: &mut Cx, Command::Run { steps }: Command) -> Self::Reply {
        cx.typed(|cx| steps.into_iter().try_for_each(|step| self.step(step, cx)))?;
        Ok(self.notes.last().copied())
    }

    fn answer(&self, _: Query) -> Vec<u64> {
        self.notes.clone()
    }

    fn may_batch(_: &Command) -> bool {
        true
    }

    fn is_transactional(_: &str) -> bool {
        true
    }

    fn refuses(reply: &Self::Reply) -> bool {
        reply.is_err()
    }
}

impl Actor {
    fn step(&mut self, step: Step, cx: &mut Cx<Self>) -> Result<(), String> {
        let run = |steps| Command::Run { steps };
        let millis = Duration::from_millis;
        match step {
            Step::Note(note) => self.notes.push(note),
            Step::Number => self.notes.push(cx.number()),
            Step::Roll => self.notes.push(cx.rng().next_u64()),
            Step::After(name, time, steps) => {
                cx.schedule(name.to_string(), cx.time() + millis(time), run(steps))
            }
            Step::Every(name, time, steps) => {
                cx.schedule_every(name.to_string(), millis(time), run(steps))
            }
            Step::Cancel(name) => cx.cancel(name.to_string()),
            Step::Emit(event) => cx.emit(event),
            Step::Tell(key, steps) => {
                cx.send(Target::<Self>::named("simulated").at(key), run(steps))
            }
            Step::Relay(keys) => {
                for key in &keys {
                    self.step(Step::Tell(key.clone(), vec![Step::Relay(keys.clone())]), cx)?;
                }
            }
            Step::Repeat(0, _) => {}
            Step::Repeat(times, steps) => {
                steps.iter().try_for_each(|step| self.step(step.clone(), cx))?;
                let rest = vec![Step::Repeat(times - 1, steps)];
                self.step(Step::Tell(cx.key().to_owned(), rest), cx)?;
            }
            Step::Mail(text) => cx.send(Sink::named("mail"), text),
            Step::Delete => cx.delete(),
            Step::Require => return self.notes.first().map(drop).ok_or_else(|| "no notes".into()),
            Step::Panic => std::panic::resume_unwind(Box::new(())),
        }
        Ok(())
    }
}

/// The same state with a log.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Logged(Actor);

impl StateMachine for Logged {
    type Command = Command;
    type Reply = <Actor as StateMachine>::Reply;
    type Query = Query;
    type Answer = Vec<u64>;

    const INTERFACE: Interface = Actor::INTERFACE;
    const EFFECTS: Options = Options { has_log: true, ..Actor::EFFECTS };

    fn apply(&mut self, cx: &mut Cx, command: Command) -> Self::Reply {
        self.0.apply(cx, command)
    }

    fn answer(&self, query: Query) -> Vec<u64> {
        self.0.answer(query)
    }
}
