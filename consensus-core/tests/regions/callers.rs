//! The family's state, its callers, and the checks of their answers.

use std::collections::BTreeMap;

use consensus_core::{
    Cx, ForKey, Interface, Outcome, ReadLevel, StateMachine,
    client::{Answered, Ask, CallError},
    regions::Command,
};
use serde::{Deserialize, Serialize};

/// The numbers of the commands that a key has had, in order.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct List(pub(crate) Vec<usize>);

impl StateMachine for List {
    type Command = usize;
    type Reply = usize;
    type Query = ();
    type Answer = usize;
    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, _: &mut Cx, number: usize) -> usize {
        self.0.push(number);
        self.0.len()
    }

    fn answer(&self, (): ()) -> usize {
        self.0.len()
    }
}

pub(crate) enum Caller {
    User(usize),
    /// A step of a move, with the command that follows it.
    Step(Option<Command>),
    Driver,
}

struct Call {
    key: String,
    is_command: bool,
    /// The greatest length that any caller had seen when the call began.
    seen: usize,
    result: Option<Result<usize, Outcome>>,
}

#[derive(Default)]
pub(crate) struct History {
    calls: Vec<Call>,
    seen: BTreeMap<String, usize>,
    pub(crate) answered: usize,
}

impl History {
    pub(crate) fn begin(&mut self, key: &str, is_command: bool) -> (Caller, Ask) {
        let (number, seen) = (self.calls.len(), *self.seen.entry(key.into()).or_default());
        self.calls.push(Call { key: key.into(), is_command, seen, result: None });
        let ask = match is_command {
            true => Ask::Command(rmp_serde::to_vec(&ForKey(key.into(), number)).unwrap().into()),
            false => Ask::Query {
                query: rmp_serde::to_vec(&ForKey(key.into(), ())).unwrap().into(),
                level: ReadLevel::Linearizable,
            },
        };
        (Caller::User(number), ask)
    }

    pub(crate) fn end(&mut self, number: usize, result: Result<Answered, CallError>) {
        let call = &mut self.calls[number];
        call.result = Some(
            result.map(|it| rmp_serde::from_slice(&it.reply).unwrap()).map_err(|it| it.outcome()),
        );
        if let Some(Ok(length)) = call.result {
            assert!(
                length >= call.seen + usize::from(call.is_command),
                "a call has missed an earlier one"
            );
            self.seen.insert(call.key.clone(), length.max(self.seen[&call.key]));
            self.answered += 1;
        }
    }

    /// Checks the answers against the final state of a key.
    pub(crate) fn check(&self, key: &str, list: &[usize]) {
        for (number, call) in
            self.calls.iter().enumerate().filter(|(_, it)| it.key == key && it.is_command)
        {
            let places =
                Vec::from_iter((1..).zip(list).filter(|(_, it)| **it == number).map(|(it, _)| it));
            match call.result {
                Some(Ok(place)) => {
                    assert_eq!(places, [place], "an answered command is applied once")
                }
                Some(Err(Outcome::NotApplied)) => {
                    assert!(places.is_empty(), "a refused command is applied")
                }
                Some(Err(_)) | None => assert!(places.len() <= 1, "a command is applied twice"),
            }
        }
    }
}
