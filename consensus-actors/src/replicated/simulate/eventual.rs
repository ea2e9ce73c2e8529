//! Simulates a user's state in an eventual group, and tests its rules for merging.

use bytes::Bytes;
use consensus_core::{
    eventual::{LawCheck, Machine, Merge, Mergeable},
    msgpack::read_value,
    sim::{Body, Operation, Random, Subject, Workload},
};
use serde::{Serialize, de::DeserializeOwned};

use super::{arbitrary, describe, operations::Operations};
use crate::group::calls::encoding::encode;

/// A mergeable state with its operations.
pub(super) struct EventualSubject<'a, S: crate::replicated::Replicated> {
    pub(super) machine: Machine,
    pub(super) operations: &'a Operations<S>,
}

impl<S: crate::replicated::Replicated> Subject for EventualSubject<'_, S> {
    fn machine(&self) -> Machine {
        self.machine
    }

    fn draw(&self, random: &mut Random) -> Result<Body, String> {
        let body = match self.operations.ask(random)? {
            Operation::Command(command) => encode(&command).map(Body::Command),
            Operation::Query(query) => encode(&query).map(Body::Query),
        };
        body.map_err(|error| error.message().to_owned())
    }

    fn check(&self, state: &Bytes) -> Result<(), String> {
        if self.operations.invariants.is_empty() {
            return Ok(());
        }
        self.operations.check(&read_value(state).map_err(|error| error.to_string())?)
    }

    fn describe(&self, body: &Body) -> String {
        self.operations.describe(body)
    }
}

/// The number of triples of values that a rule is tested with.
const TRIPLES: u64 = 1_000;

/// Tests that each rule in `S` is commutative, associative and idempotent.
///
/// # Panics
/// With the values for which a rule is not.
pub fn check_merge_laws<S: Mergeable>() {
    S::check_laws(&mut Laws);
}

struct Laws;

impl LawCheck for Laws {
    fn check<T: Merge + Clone + Serialize + DeserializeOwned>(&mut self) {
        let name = std::any::type_name::<T>();
        let mut random = Random::new(0, 0);
        let bytes = |value: &T| rmp_serde::to_vec_named(value).expect("a field can be encoded");
        let merged = |first: &T, second: &T| {
            let mut both = first.clone();
            both.merge(second);
            both
        };
        for _ in 0..TRIPLES {
            let values: [T; 3] = std::array::from_fn(|_| {
                arbitrary::value(&mut random).unwrap_or_else(|error| panic!("{name}: {error}"))
            });
            let [a, b, c] = &values;
            let laws = [
                ("idempotent: a + a = a", merged(a, a), a.clone()),
                ("commutative: a + b = b + a", merged(a, b), merged(b, a)),
                (
                    "associative: (a + b) + c = a + (b + c)",
                    merged(&merged(a, b), c),
                    merged(a, &merged(b, c)),
                ),
            ];
            if let Some((law, left, right)) =
                laws.iter().find(|(_, left, right)| bytes(left) != bytes(right))
            {
                let [a, b, c, left, right] =
                    [a, b, c, left, right].map(|state| describe::reply(&bytes(state)));
                panic!(
                    "`merge` of {name} is not {law}\n  a = {a}\n  b = {b}\n  c = {c}\n  left:  \
                     {left}\n  right: {right}\nreplicas that merge in different orders would differ"
                );
            }
        }
    }
}
