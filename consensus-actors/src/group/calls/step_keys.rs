//! Gives idempotency keys to the commands and transactions of a saga's step, so that they take
//! effect once, however often the step runs.
//!
//! A key consists of the step's own key, a hash of the call, and a number that tells equal calls of
//! one attempt apart. So the order of different calls does not matter.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use bytes::Bytes;
use consensus_core::{client::Ask, saga::Request};
use twox_hash::XxHash3_128;

use super::{encoding::encode, pending_call::CallSink, source::Source};

tokio::task_local! {
    static ATTEMPT: Attempt;
}

struct Attempt {
    request: Request,
    /// The numbers of the attempt's calls, by their hashes.
    numbers: RefCell<BTreeMap<u128, Numbers>>,
}

#[derive(Default)]
struct Numbers {
    highest: u32,
    /// Those of the calls that have ended without a reply.
    unanswered: BTreeSet<u32>,
}

/// The key of a call that is under way. If this is dropped before [`Self::note_reply`], the next
/// equal call counts as a retry, and gets the same key.
pub(crate) struct StepKey {
    pub(crate) text: Bytes,
    call_hash: u128,
    /// `None` once the call has its reply.
    number: Option<u32>,
}

/// Runs an attempt at a step or a compensation.
pub(crate) fn scope<F: Future>(request: Request, step: F) -> impl Future<Output = F::Output> {
    ATTEMPT.scope(Attempt { request, numbers: RefCell::default() }, step)
}

/// Returns whether the running code is a step, and not the framework on its behalf.
#[inline]
pub(crate) fn is_in_step() -> bool {
    ATTEMPT.try_with(|_| ()).is_ok() && Source::current() != Source::Framework
}

/// Returns whether the running step's request is an argument of a command. A guard then recognizes
/// duplicates, and a key would only take room.
pub(crate) fn is_guarded(command: &[u8]) -> bool {
    let Ok(request) = ATTEMPT.with(|attempt| encode(&attempt.request)) else { return false };
    command.windows(request.len()).any(|bytes| bytes == request)
}

/// Returns the bytes that tell a call from other ones.
pub(crate) fn describe(sink: &dyn CallSink, operation: &[u8]) -> Vec<u8> {
    let state = sink.state().map_or("", |(key, _)| key);
    let head = format!("{:?}{state:?}{} ", sink.name(), operation.len());
    [head.as_bytes(), operation].concat()
}

impl StepKey {
    /// Takes the key for a call of the running step.
    pub(crate) fn take(call: &[u8]) -> Self {
        let call_hash = XxHash3_128::oneshot(call);
        ATTEMPT.with(|attempt| {
            let mut all_numbers = attempt.numbers.borrow_mut();
            let numbers = all_numbers.entry(call_hash).or_default();
            let number = numbers.unanswered.pop_first().unwrap_or(numbers.highest + 1);
            numbers.highest = numbers.highest.max(number);
            let parts = format!("{} {call_hash} {number}", attempt.request.key);
            let text = format!("step-{:032x}", XxHash3_128::oneshot(parts.as_bytes()));
            Self { text: text.into(), call_hash, number: Some(number) }
        })
    }

    /// Gives a key to a command, if a step sends it without a key or a guard.
    #[inline]
    pub(super) fn add_to(ask: &mut Ask, sink: &dyn CallSink) -> Option<Box<Self>> {
        let Ask::Command(command) = ask else { return None };
        if !is_in_step() || sink.is_eventual() || is_guarded(command) {
            return None;
        }
        let key = Self::take(&describe(sink, command));
        *ask = Ask::Keyed { key: key.text.clone(), command: command.clone() };
        Some(Box::new(key))
    }

    /// Notes that the call has its reply. An equal call after it is a new one.
    pub(crate) fn note_reply(mut self) {
        self.number = None;
    }
}

impl Drop for StepKey {
    fn drop(&mut self) {
        let Some(number) = self.number else { return };
        let give_back = |attempt: &Attempt| {
            let mut all_numbers = attempt.numbers.borrow_mut();
            all_numbers.entry(self.call_hash).or_default().unanswered.insert(number);
        };
        // Once the attempt has ended, nothing can repeat the call.
        ATTEMPT.try_with(give_back).ok();
    }
}
