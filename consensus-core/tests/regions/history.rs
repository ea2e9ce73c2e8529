//! What callers were told. Each key is a list that only grows, so its final value is the order of
//! its commands, and linearizability is checked without a search.

use std::collections::BTreeMap;

use consensus_core::Outcome;

use crate::list::{KEYS, List};

struct Call {
    key: &'static str,
    is_command: bool,
    /// The greatest length that any caller had seen when the call began.
    seen: usize,
    result: Result<usize, Outcome>,
}

#[derive(Default)]
pub(crate) struct History {
    calls: Vec<Call>,
    pub(crate) seen: BTreeMap<&'static str, usize>,
    /// The two calls of each transaction.
    pub(crate) transactions: Vec<[usize; 2]>,
    pub(crate) events: BTreeMap<String, Vec<usize>>,
    pub(crate) answered: usize,
}

impl History {
    pub(crate) fn begin(&mut self, key: &'static str, is_command: bool) -> usize {
        self.calls.push(Call {
            key,
            is_command,
            seen: *self.seen.entry(key).or_default(),
            result: Err(Outcome::Unknown),
        });
        self.calls.len() - 1
    }

    /// Takes the length of the list, or what is known without it.
    pub(crate) fn end(&mut self, number: usize, result: Result<usize, Outcome>) {
        let call = &mut self.calls[number];
        let former = std::mem::replace(&mut call.result, result);
        assert!(former.is_err() || former == result, "a repeat has another reply");
        if let Ok(length) = result {
            assert!(
                length >= call.seen + usize::from(call.is_command),
                "a call has missed an earlier one"
            );
            self.seen.insert(call.key, length.max(self.seen[call.key]));
            self.answered += 1;
        }
    }

    /// Checks the answers against the final states.
    pub(crate) fn check(&self, lists: &BTreeMap<String, List>) {
        let places = |number: usize| {
            Vec::from_iter(
                (1..)
                    .zip(&lists[self.calls[number].key].numbers)
                    .filter(|(_, added)| **added == number)
                    .map(|(place, _)| place),
            )
        };
        for (number, call) in self.calls.iter().enumerate().filter(|(_, call)| call.is_command) {
            let places = places(number);
            assert!(
                places.iter().all(|place| *place > call.seen),
                "a command precedes an earlier call"
            );
            match call.result {
                Ok(place) => assert_eq!(places, [place], "an answered command is applied once"),
                Err(Outcome::Applied) => {
                    assert_eq!(places.len(), 1, "a timer or message is applied once")
                }
                Err(Outcome::NotApplied) => {
                    assert!(places.is_empty(), "the refused command {number} is applied")
                }
                Err(Outcome::Unknown) => assert!(places.len() <= 1, "a command is applied twice"),
            }
        }
        for [a, b] in &self.transactions {
            assert_eq!(places(*a).len(), places(*b).len(), "a transaction is applied in part");
        }
        for key in KEYS {
            assert_eq!(self.events[key], lists[key].numbers, "the subscriber has each event once");
            for sender in lists.values() {
                let sent = sender.sent.iter().filter(|number| self.calls[**number].key == key);
                assert!(
                    sent.map(|number| places(*number)).is_sorted(),
                    "messages overtake each other"
                );
            }
        }
    }
}
