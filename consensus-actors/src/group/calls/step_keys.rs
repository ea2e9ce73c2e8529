//! Gives idempotency keys to the commands and transactions of a saga's step, so that they take
//! effect once, however often the step runs.
//!
//! A key consists of the step's own key, a hash of the call, and a number that tells equal calls of
//! one attempt apart. So the order of different calls does not matter.
//!
//! A guard or a barrier keeps one answer for a step. It would take a second call for a repeat of the
//! first, so this module also refuses that.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use bytes::Bytes;
use consensus_core::{
    client::Ask,
    internal::{UNTIL_DONE, repeats_until_done},
    saga::{EffectKey, Request},
};
use twox_hash::XxHash3_128;

use super::{encoding::encode, pending_call::CallSink, source::Source};
use crate::base::error::{Code, Error, Result};

tokio::task_local! {
    static ATTEMPT: Attempt;
}

struct Attempt {
    request: Request,
    /// Whether the saga runs the step again after a rejection, by itself or for an operator.
    outlasts_rejections: bool,
    /// The hash of the first command for the guard of each state.
    guarded_commands: RefCell<BTreeMap<String, u128>>,
    /// The barriers that have answered.
    #[cfg(feature = "postgres")]
    barriers: RefCell<BTreeSet<String>>,
    /// The numbers of the attempt's calls, by their hashes.
    numbers: RefCell<BTreeMap<u128, Numbers>>,
}

#[derive(Default)]
struct Numbers {
    highest: u32,
    /// Those of the calls that have ended without a final reply.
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
pub(crate) fn scope<F: Future>(
    request: Request,
    outlasts_rejections: bool,
    step: F,
) -> impl Future<Output = F::Output> {
    let attempt = Attempt {
        request,
        outlasts_rejections,
        guarded_commands: RefCell::default(),
        #[cfg(feature = "postgres")]
        barriers: RefCell::default(),
        numbers: RefCell::default(),
    };
    ATTEMPT.scope(attempt, step)
}

/// Notes a command of the running step for a guard. Only equal commands may follow it.
fn note_guarded_command(sink: &dyn CallSink, command: &[u8]) -> Result {
    let hash = XxHash3_128::oneshot(command);
    let first = ATTEMPT.with(|attempt| {
        *attempt.guarded_commands.borrow_mut().entry(name_of_state(sink)).or_insert(hash)
    });
    if first == hash { Ok(()) } else { Err(second_call()) }
}

/// Notes that a barrier has answered a request, if that is the running step's.
#[cfg(feature = "postgres")]
pub(crate) fn note_answer(request: Request, barrier: String) {
    let note = |attempt: &Attempt| {
        if attempt.request == request {
            attempt.barriers.borrow_mut().insert(barrier);
        }
    };
    ATTEMPT.try_with(note).ok();
}

/// Refuses a request of the running step that this barrier has answered in the same attempt.
#[cfg(feature = "postgres")]
pub(crate) fn check_unanswered(request: Request, barrier: &str) -> Result {
    let is_answered = |attempt: &Attempt| {
        attempt.request == request && attempt.barriers.borrow().contains(barrier)
    };
    if ATTEMPT.try_with(is_answered).unwrap_or(false) { Err(second_call()) } else { Ok(()) }
}

fn second_call() -> Error {
    let message = "a guard or a barrier carries out only one call of a step; join the two calls, \
                   or give each a step of its own";
    Error::new(Code::KeyReused, message)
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
    let head = format!("{}{} ", name_of_state(sink), operation.len());
    [head.as_bytes(), operation].concat()
}

fn name_of_state(sink: &dyn CallSink) -> String {
    let key = sink.state().map_or("", |(key, _)| key);
    format!("{:?}{key:?}", sink.name())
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
            // A call that has succeeded must not take effect again in the step's next round.
            let step = EffectKey { round: 0, ..attempt.request.key };
            let hash = XxHash3_128::oneshot(format!("{step} {call_hash} {number}").as_bytes());
            let ending = if attempt.outlasts_rejections { UNTIL_DONE } else { "" };
            let text = format!("step-{hash:032x}{ending}");
            Self { text: text.into(), call_hash, number: Some(number) }
        })
    }

    /// Gives a key to a command, if a step sends it without a key or a guard.
    #[inline]
    pub(super) fn add_to(ask: &mut Ask, sink: &dyn CallSink) -> Result<Option<Box<Self>>> {
        let Ask::Command(command) = ask else { return Ok(None) };
        if !is_in_step() || sink.is_eventual() {
            return Ok(None);
        }
        if is_guarded(command) {
            note_guarded_command(sink, command)?;
            return Ok(None);
        }
        let key = Self::take(&describe(sink, command));
        *ask = Ask::Keyed { key: key.text.clone(), command: command.clone() };
        Ok(Some(Box::new(key)))
    }

    /// Notes that the call has its reply. If that is final, an equal call after it is a new one.
    pub(crate) fn note_reply(mut self, is_refusal: bool) {
        let runs_again = is_refusal && repeats_until_done(&self.text);
        if !runs_again {
            self.number = None;
        }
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
