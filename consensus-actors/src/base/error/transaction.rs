//! The errors of transactions.

use bytes::Bytes;
use consensus_core::{Outcome, msgpack::read_value, replica::Rejection};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;

use super::{Code, Error};
use crate::base::json::{ToJson, untyped};

impl Error {
    /// Returns the error for a transaction with two branches of one service.
    pub(crate) fn two_branches(service: &str) -> Self {
        let message =
            format!("the transaction has two branches of {service:?}; put their changes into one");
        Self::new(Code::InvalidArgument, message)
    }

    /// Returns the error for a transaction that a call has refused with this reply.
    pub(crate) fn refused(call: usize, reply: Bytes, to_json: ToJson) -> Self {
        let json = to_json(&reply).ok();
        let shown = json.as_deref().map(|json| {
            let reason =
                json.get().strip_prefix(r#"{"Err":"#).and_then(|rest| rest.strip_suffix('}'));
            reason.unwrap_or_else(|| json.get())
        });
        let message = format!(
            "the transaction is aborted, because its call {} was refused: {}",
            call + 1,
            shown.unwrap_or("its reply cannot be shown")
        );
        let refusal = Some(Box::new((call, reply)));
        Self { refusal, refusal_json: json.map(Into::into), ..Self::new(Code::Refused, message) }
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
        Self::new(code, message).having(Outcome::NotApplied)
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
            return self.having(Outcome::NotApplied);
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
    pub(crate) fn refusal_json(&self) -> Option<Box<RawValue>> {
        let (_, reply) = self.refusal.as_deref()?;
        match &self.refusal_json {
            Some(json) => RawValue::from_string(json.to_string()).ok(),
            None => untyped(reply).ok(),
        }
    }

    /// Shows a refusal with the type of its call's reply. `to_json` has an item for each call.
    pub(crate) fn with_reply_types(self, to_json: &[ToJson]) -> Self {
        let Some((call, reply)) = self.refusal.as_deref() else { return self };
        let Some(to_json) = to_json.get(*call) else { return self };
        Self::refused(*call, reply.clone(), *to_json)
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
