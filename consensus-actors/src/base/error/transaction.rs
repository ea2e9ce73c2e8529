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
        let (code, reason) = Self::describe_rejection(rejection);
        let message =
            format!("the transaction is aborted, because of its call {}: {reason}", call + 1);
        Self::new(code, message).with_outcome(Outcome::NotApplied)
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
