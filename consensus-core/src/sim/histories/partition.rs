//! Checks histories part by part, for example key by key.
//!
//! A history over independent objects is linearizable exactly if the part of each object is
//! (Herlihy and Wing 1990, "Linearizability: A Correctness Condition for Concurrent Objects", 4.1),
//! and many short searches cost far less than a long one.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    history::Operation,
    linearizability::{Model, Verdict, check_problem},
    models::{Machine, MachineCall},
    search::Problem,
};
use crate::{
    base::msgpack::read_value,
    state::{parts::Key, state_machine::StateMachine},
};

/// Groups the operations of a history by key, as places in the history. If an operation has no key,
/// it depends on all keys, so all operations are in one group without a key.
pub fn by_key<C, R, K: Ord>(
    history: &[Operation<C, R>],
    key: impl Fn(&C) -> Option<K>,
) -> BTreeMap<Option<K>, Vec<usize>> {
    let mut parts = BTreeMap::<_, Vec<usize>>::new();
    for (place, operation) in history.iter().enumerate() {
        let Some(key) = key(&operation.call) else {
            return BTreeMap::from([(None, (0..history.len()).collect())]);
        };
        parts.entry(Some(key)).or_default().push(place);
    }
    parts
}

/// Checks each part of `history` against `model`. Gives up on a part after `steps_max` applications
/// of the model.
///
/// Two calls with different keys must commute, and neither may read what the other writes. A window
/// names places in the whole history. Memory is bounded by the largest part.
pub fn check<M: Model, K: Ord>(
    model: &M,
    history: &[Operation<M::Call, M::Return>],
    key: impl Fn(&M::Call) -> Option<K>,
    steps_max: u64,
) -> Verdict {
    let mut all = Verdict::Linearizable;
    for places in by_key(history, key).into_values() {
        let problem = Problem { places, ..Problem::new(model, history) };
        match check_problem(&problem, steps_max) {
            Verdict::Linearizable => {}
            Verdict::Unknown => all = Verdict::Unknown,
            wrong @ Verdict::NotLinearizable { .. } => return wrong,
        }
    }
    all
}

/// Checks `history` against its state machine, key by key if the machine names the keys of all
/// calls ([`StateMachine::command_key`]). Gives up on a part after `steps_max` applications.
///
/// The values that a command takes from its `Cx` depend on the log, which a history does not
/// contain. So histories with such commands cannot be checked. A call that does not decode has no
/// order.
pub fn check_machine<S: StateMachine>(
    history: &[Operation<MachineCall, Bytes>],
    steps_max: u64,
) -> Verdict {
    check(&Machine::<S>::new(), history, key::<S>, steps_max)
}

/// Returns the key of a call, if the state machine names one.
fn key<S: StateMachine>(call: &MachineCall) -> Option<Key> {
    match call {
        MachineCall::Command(command) => S::command_key(&read_value(command).ok()?),
        MachineCall::Query(query) => S::query_key(&read_value(query).ok()?),
    }
}
