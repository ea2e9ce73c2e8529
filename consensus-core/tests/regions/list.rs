//! The state of the simulated family.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Cx, ForKey, GroupId, Interface, Keyed, Operation, StateMachine, WallTime,
    effects::{Emits, Limit, Options, Target},
    replica::{AnyReplica, StateType},
    spans::Mutant,
};
use serde::{Deserialize, Serialize};

pub(crate) const STATE: &StateType = StateType::of::<Keyed<List>>();

/// These keys are never deleted. Each has a neighbour with `-` at its end, which comes and goes.
pub(crate) const KEYS: [&str; 7] = ["a", "b", "c", "d", "e", "x", "y"];
pub(crate) const ROOTS: [&str; 2] = ["f.1", "f.2"];

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct List {
    /// The numbers that were added, and those that were sent, in order.
    pub(crate) numbers: Vec<usize>,
    pub(crate) sent: Vec<usize>,
    index: u64,
    time: WallTime,
    /// Whether a command has seen a lower index or time than an earlier one.
    pub(crate) has_gone_back: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Change {
    Add(usize),
    AddLater(usize),
    Send(String, usize),
    Toggle,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Run { change: Change },
}

impl Emits for List {
    type Event = usize;
}

impl StateMachine for List {
    type Command = Command;
    type Reply = usize;
    type Query = ();
    type Answer = usize;
    const VERSION: u32 = 2;
    const INTERFACE: Interface = Interface {
        commands: &[Operation {
            name: "Run",
            arguments: &[consensus_core::Argument { name: "change", kind: "Change" }],
            doc: "",
        }],
        queries: &[],
    };
    const EFFECTS: Options = Options {
        events: Some(Limit { items: 10_000, bytes: 1 << 20 }),
        outbox: Some(Limit { items: 10_000, bytes: 1 << 20 }),
        is_keyed: true,
        commands: &["Run"],
        ..Options::NONE
    };

    fn apply(&mut self, cx: &mut Cx, Command::Run { change }: Command) -> usize {
        self.has_gone_back |= cx.index() < self.index || cx.time() < self.time;
        let is_new = self.index == 0;
        self.index = cx.index();
        self.time = cx.time();
        let add = |number| Command::Run { change: Change::Add(number) };
        cx.typed(|cx: &mut Cx<Self>| match change {
            Change::Add(number) => {
                self.numbers.push(number);
                cx.emit(number);
            }
            Change::AddLater(number) => cx.schedule(
                number.to_string(),
                cx.time() + Duration::from_millis(number as u64 * 97 % 2_000),
                add(number),
            ),
            Change::Send(to, number) => {
                self.sent.push(number);
                cx.send(Target::<Self>::named("f").at(to), add(number));
            }
            Change::Toggle if is_new => {}
            Change::Toggle => cx.delete(),
        });
        self.numbers.len()
    }

    fn answer(&self, (): ()) -> usize {
        self.numbers.len()
    }

    fn may_batch(_: &Command) -> bool {
        true
    }

    fn is_transactional(_: &str) -> bool {
        true
    }
}

pub(crate) fn root_of_key(key: &str) -> GroupId {
    GroupId::named(ROOTS[usize::from(key >= "x")])
}

pub(crate) fn command(key: &str, change: Change) -> Bytes {
    rmp_serde::to_vec_named(&ForKey(key.into(), Command::Run { change })).unwrap().into()
}

pub(crate) fn query(key: &str) -> Bytes {
    rmp_serde::to_vec(&ForKey(key.into(), ())).unwrap().into()
}

pub(crate) fn states(replica: &AnyReplica) -> &BTreeMap<String, List> {
    replica.machine().typed::<Keyed<List>>().states()
}

pub(crate) fn with_bug(mut replica: Box<AnyReplica>, bug: Option<Mutant>) -> Box<AnyReplica> {
    if let Some(bug) = bug {
        replica.set_range_bug(bug);
    }
    replica
}
