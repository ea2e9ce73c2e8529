//! Records all calls with their results, and checks them. Calls must be linearizable, each command
//! must be applied at most once, no acknowledged command may be lost, and every reported outcome
//! must be true.
//!
//! The chronicle shows the order in which the commands took effect, and every answer has the number
//! of commands before it. So the check need not search for an order. It only checks that the calls
//! fit into this order: a call that ended before another one began must not come after it.

use std::collections::{BTreeMap, BTreeSet};

use consensus_core::{CommitToken, Outcome};

use super::{
    name_list::{Standing, digest},
    random::Trace,
    tally::Tally,
};
use crate::base::error::{Code, Error};

/// The kinds of calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ask {
    /// Adds a name.
    Note(u64),
    /// Adds a name with a key. Several calls may have the same key.
    Keyed(u64),
    /// Asks for the current standing. The answer contains the number.
    Query(u64),
    /// Asks for the standing after a command. The answer contains `name`.
    After {
        name: u64,
        token: CommitToken,
        /// How many commands there were, including that one.
        seen: u64,
    },
}

/// Calls in the order in which they began.
#[derive(Debug, Default)]
pub(super) struct History {
    calls: Vec<Call>,
    now: u64,
    trace: Trace,
}

#[derive(Debug)]
struct Call {
    ask: Ask,
    began: u64,
    /// When the call ended, and with which result. `None` if its caller crashed before.
    ended: Option<(u64, Result<Standing, Outcome>)>,
}

impl Ask {
    /// Returns the name that a command adds.
    fn name(self) -> Option<u64> {
        match self {
            Self::Note(name) | Self::Keyed(name) => Some(name),
            Self::Query(_) | Self::After { .. } => None,
        }
    }
}

impl History {
    /// Records that a call begins, and returns its number.
    pub(super) fn begin(&mut self, ask: Ask) -> usize {
        self.now += 1;
        self.calls.push(Call { ask, began: self.now, ended: None });
        self.calls.len() - 1
    }

    /// Records how a call ended, `moment` milliseconds after the start of the test.
    pub(super) fn end(&mut self, call: usize, result: Result<Standing, Error>, moment: u64) {
        self.now += 1;
        let Call { ask, ended, .. } = &mut self.calls[call];
        let result = result.map_err(|error| {
            assert!(is_expected(*ask, error.code()), "{ask:?} ended with {error:?}");
            error.outcome()
        });
        if let Ok(standing) = result {
            let (Ask::Note(of) | Ask::Keyed(of) | Ask::Query(of) | Ask::After { name: of, .. }) =
                *ask;
            assert_eq!(standing.of, of, "{ask:?} got the answer to another call");
        }
        let told = match &result {
            Ok(standing) => [0, standing.length, standing.digest],
            Err(outcome) => [1 + *outcome as u64, 0, 0],
        };
        self.trace.note(&[call as u64, moment], &told.map(u64::to_le_bytes).concat());
        *ended = Some((self.now, result));
    }

    /// Returns the hash of all results.
    pub(super) fn trace(&self) -> Trace {
        self.trace
    }

    /// Counts the results by kind.
    pub(super) fn count(&self, tally: &mut Tally) {
        for call in &self.calls {
            tally.add("call", 1);
            let told = match &call.ended {
                Some((_, Ok(_))) => "call answered",
                Some((_, Err(Outcome::NotApplied))) => "call not applied",
                Some((_, Err(_))) => "call of unknown outcome",
                None => "call whose caller died",
            };
            tally.add(told, 1);
        }
    }

    /// Checks all calls against the names that the replicas have at the end.
    pub(super) fn check(&self, names: &[u64]) {
        let place: BTreeMap<u64, u64> = names.iter().copied().zip(1..).collect();
        assert_eq!(place.len(), names.len(), "a command was applied twice");
        let mut digests = vec![0];
        for name in names {
            digests.push(digest(digests[digests.len() - 1], *name));
        }
        let called: BTreeSet<u64> = self.calls.iter().filter_map(|call| call.ask.name()).collect();
        let is_known = names.iter().all(|name| called.contains(name));
        assert!(is_known, "a command was applied that no caller sent");
        self.check_answers(&place, &digests);
        self.check_order(&place);
    }

    /// Checks that all results agree with the commands that were applied.
    fn check_answers(&self, place: &BTreeMap<u64, u64>, digests: &[u64]) {
        let mut callers: BTreeMap<u64, u64> = BTreeMap::new();
        for name in self.calls.iter().filter_map(|call| call.ask.name()) {
            *callers.entry(name).or_default() += 1;
        }
        for Call { ask, ended, .. } in &self.calls {
            match (ended, ask.name()) {
                (Some((_, Ok(standing))), name) => {
                    let told = digests.get(standing.length as usize);
                    let expected = Some(&standing.digest);
                    assert_eq!(told, expected, "{ask:?} saw a state that never existed");
                    if let Ask::After { seen, .. } = ask {
                        let is_new = standing.length >= *seen;
                        assert!(is_new, "{ask:?} saw a state before its token: {standing:?}");
                    }
                    let stands = name.map(|name| place.get(&name).copied());
                    assert!(
                        stands.is_none_or(|stands| stands == Some(standing.length)),
                        "{ask:?} was acknowledged at {standing:?}, but is at {stands:?}"
                    );
                }
                // Another call with the same key may have been applied.
                (Some((_, Err(Outcome::NotApplied))), Some(name)) => assert!(
                    callers[&name] > 1 || !place.contains_key(&name),
                    "{ask:?} was reported as not applied, but was applied"
                ),
                (Some((_, Err(_))), _) | (None, _) => {}
            }
        }
    }

    /// Checks that no call comes after a call that began only when it had ended.
    fn check_order(&self, place: &BTreeMap<u64, u64>) {
        // Calls with the same key request one operation. It began with the first of them.
        let mut first_began: BTreeMap<u64, u64> = BTreeMap::new();
        for call in &self.calls {
            if let Some(name) = call.ask.name() {
                first_began.entry(name).or_insert(call.began);
            }
        }
        let mut stands = Vec::new();
        for Call { ask, began, ended } in &self.calls {
            let (ended, standing) = match ended {
                Some((ended, Ok(standing))) => (*ended, Some(standing)),
                Some((_, Err(_))) | None => (u64::MAX, None),
            };
            match (ask.name(), standing) {
                (Some(name), _) => {
                    let at = place.get(&name).map(|place| place * 2);
                    stands.extend(at.map(|at| (at, first_began[&name], ended, ask)));
                }
                // A query comes after the last command that it saw, and before the next one.
                (None, Some(standing)) => {
                    // A read after a token may return a state that is as old as the token.
                    let began = if matches!(ask, Ask::After { .. }) { 0 } else { *began };
                    stands.push((standing.length * 2 + 1, began, ended, ask));
                }
                (None, None) => {}
            }
        }
        stands.sort_unstable_by_key(|(at, ..)| *at);
        let mut began_before = 0;
        for equal in stands.chunk_by(|left, right| left.0 == right.0) {
            let ended = equal.iter().map(|(_, _, ended, _)| *ended).min();
            assert!(
                ended >= Some(began_before),
                "not linearizable: {equal:?} ended before an earlier entry began"
            );
            let began = equal.iter().map(|(_, began, ..)| *began).max();
            began_before = began_before.max(began.unwrap_or_default());
        }
    }
}

/// Tells whether faults can cause this error code. No session or key is old enough to expire, and
/// no caller gives up a call before it ends.
fn is_expected(ask: Ask, code: Code) -> bool {
    match code {
        Code::NoLeader | Code::Deadline | Code::Busy | Code::StorageFull | Code::Stopping => true,
        Code::Behind => matches!(ask, Ask::After { .. }),
        _ => false,
    }
}
