//! The errors of transactions.

use bytes::Bytes;
use consensus_core::{Outcome, msgpack::read_value, replica::Rejection};
use serde::de::{DeserializeOwned, IgnoredAny};

use super::{Code, Error};
use crate::base::arguments;

impl Error {
    /// Returns the error for a transaction with two branches of one service.
    pub(crate) fn two_branches(service: &str) -> Self {
        let message =
            format!("the transaction has two branches of {service:?}; put their changes into one");
        Self::new(Code::InvalidArgument, message)
    }

    /// Returns the error for a transaction that a call has refused with this reply.
    pub(crate) fn refused(call: usize, reply: Bytes) -> Self {
        let shown = arguments::to_json(&reply).ok();
        let shown = shown.as_ref().map(|reply| reply.get("Err").unwrap_or(reply).to_string());
        let message = format!(
            "the transaction is aborted, because its call {} was refused: {}",
            call + 1,
            shown.unwrap_or_else(|| "its reply cannot be shown".to_owned())
        );
        let refusal = Some(Box::new((call, reply)));
        Self { refusal, ..Self::new(Code::Refused, message) }
    }

    /// Returns the error for a transaction with a call that has no reply.
    pub(crate) fn of_failed_call(call: usize, rejection: Rejection) -> Self {
        let (code, mut reason) = Self::describe_rejection(rejection);
        // The usual texts go on to say that the command has changed the state.
        if matches!(rejection, Rejection::Panicked | Rejection::ReplyTooLarge) {
            reason = if rejection == Rejection::Panicked {
                "it panicked, or its reply cannot be decoded; see the log of a node".into()
            } else {
                "the replies are too large; let the calls return less".into()
            };
        }
        let message =
            format!("the transaction is aborted, because of its call {}: {reason}", call + 1);
        Self::new(code, message).with_outcome(Outcome::NotApplied)
    }

    /// Turns the error of a request into that of the transaction which is aborted because of it.
    pub(crate) fn of_aborted_transaction(self) -> Self {
        self.without_effect("the transaction is aborted", "call again, or allow more time")
    }

    /// Does the same for the first request, which also looks for an earlier call with the same key.
    pub(crate) fn of_unbegun_transaction(self) -> Self {
        let advice = "call again unchanged; if this was a retry, the result of the earlier \
                      call is still unknown";
        self.without_effect("this call has not begun the transaction", advice)
    }

    /// An unanswered request may have been applied, but its transaction takes no effect. So the
    /// advice for the request, which follows the first semicolon, would be wrong.
    fn without_effect(self, result: &str, advice: &str) -> Self {
        let is_unanswered = matches!(self.code(), Code::Deadline | Code::SessionExpired);
        if !is_unanswered || self.outcome() == Outcome::NotApplied {
            return self.with_outcome(Outcome::NotApplied);
        }
        let cause = self.message().split("; ").next().unwrap_or_default();
        Self::new(
            self.code(),
            format!("{result}, because a request got no answer: {cause}; {advice}"),
        )
    }

    /// Returns which call has refused the transaction: 0 for the first.
    pub fn refused_call(&self) -> Option<usize> {
        self.refusal.as_ref().map(|refusal| refusal.0)
    }

    /// Returns the error with which a call has refused the transaction, if it has this type.
    ///
    /// ```no_run
    /// # #[derive(Debug, PartialEq, serde::Deserialize)] enum BankError { Short { have: u64 } }
    /// # fn example(error: consensus_actors::Error) {
    /// if let Some(BankError::Short { have }) = error.refusal() {
    ///     println!("there are only {have} cents");
    /// }
    /// # }
    /// ```
    pub fn refusal<E: DeserializeOwned>(&self) -> Option<E> {
        let (_, reply) = self.refusal.as_deref()?;
        let reply: Result<IgnoredAny, E> = read_value(reply).ok()?;
        reply.err()
    }

    /// Returns the reply that has refused the transaction, as JSON.
    pub(crate) fn refusal_json(&self) -> serde_json::Value {
        let reply = self.refusal.as_deref().map(|(_, reply)| arguments::to_json(reply));
        reply.and_then(Result::ok).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use consensus_core::client::CallError;

    use super::*;

    // Goal: the error of an aborted transaction never says that it may have changed something.
    #[test]
    fn aborted_transaction_does_not_claim_an_effect() {
        let late = CallError::Deadline { leader: None, outcome: Outcome::Unknown };
        let unanswered = [late, CallError::SessionExpired]
            .map(|error| Error::of_call(&error, "bank").of_aborted_transaction());
        let failed = [Rejection::Panicked, Rejection::ReplyTooLarge]
            .map(|rejection| Error::of_failed_call(0, rejection));
        for error in unanswered.into_iter().chain(failed) {
            assert_eq!(error.outcome(), Outcome::NotApplied);
            for claim in ["applied", "remain", "idempotency key"] {
                assert!(!error.message().contains(claim), "{error}");
            }
        }
    }
}
