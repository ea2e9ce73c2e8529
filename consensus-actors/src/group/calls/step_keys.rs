//! Gives idempotency keys to the commands and transactions of a saga's step, so that they take
//! effect once, however often the step runs.
//!
//! A key consists of the step's own key, a hash of the call, and the number of equal calls that the
//! attempt has made before. So the order of different calls does not matter.

use std::{cell::RefCell, collections::BTreeMap};

use bytes::Bytes;
use consensus_core::{client::Ask, saga::Request};
use twox_hash::XxHash3_128;

use super::{encoding::encode, pending_call::CallSink, source::Source};

tokio::task_local! {
    /// `None` while the step calls the framework's own groups.
    static ATTEMPT: Option<Attempt>;
}

struct Attempt {
    request: Request,
    /// How often the attempt has made each call, by its hash.
    counts: RefCell<BTreeMap<u128, u32>>,
}

impl Attempt {
    fn next_key(&self, call_hash: u128) -> Bytes {
        let mut counts = self.counts.borrow_mut();
        let count = counts.entry(call_hash).or_default();
        *count += 1;
        let parts = format!("{} {call_hash} {count}", self.request.key);
        format!("step-{:032x}", XxHash3_128::oneshot(parts.as_bytes())).into()
    }

    /// Returns whether the step's request is an argument of a command. A guard then recognizes
    /// duplicates, and a key would only take room.
    fn is_guarded(&self, command: &[u8]) -> bool {
        let Ok(request) = encode(&self.request) else { return false };
        command.windows(request.len()).any(|bytes| bytes == request)
    }
}

/// Runs an attempt at a step or a compensation.
pub(crate) fn scope<F: Future>(request: Request, step: F) -> impl Future<Output = F::Output> {
    ATTEMPT.scope(Some(Attempt { request, counts: RefCell::default() }), step)
}

/// Sends calls that get no keys, even in a step.
pub(crate) fn without<T>(send: impl FnOnce() -> T) -> T {
    ATTEMPT.sync_scope(None, send)
}

/// Gives a key to a command of the running step, unless it has a key or a guard.
#[inline]
pub(super) fn add_key(ask: &mut Ask, sink: &dyn CallSink) {
    let Ask::Command(command) = ask else { return };
    let key = with_attempt(|attempt| {
        let is_of_framework = Source::current() == Source::Framework;
        if is_of_framework || sink.is_eventual() || attempt.is_guarded(command) {
            return None;
        }
        let state = sink.state().map_or("", |(key, _)| key);
        let receiver = format!("{:?}{state:?}", sink.name());
        Some(attempt.next_key(XxHash3_128::oneshot(&[receiver.as_bytes(), command].concat())))
    });
    if let Some(key) = key {
        *ask = Ask::Keyed { key, command: command.clone() };
    }
}

/// Returns the key for a transaction with this hash, if the running code is a step.
pub(crate) fn key_of_transaction(hash: impl FnOnce() -> u128) -> Option<Bytes> {
    with_attempt(|attempt| Some(attempt.next_key(hash())))
}

fn with_attempt(key: impl FnOnce(&Attempt) -> Option<Bytes>) -> Option<Bytes> {
    ATTEMPT.try_with(|attempt| key(attempt.as_ref()?)).ok().flatten()
}
