//! The idempotency key of a transaction, and the state to which it may belong.

use bytes::Bytes;
use tokio::time::Instant;

use super::branch::{Plan, PlannedCall};
use crate::{
    base::error::{Code, Error, Result},
    group::calls::node_request::Scope,
    group::calls::{
        encoding::operation,
        step_keys::{self, StepKey},
    },
};

/// An idempotency key as its caller has given it.
pub(crate) struct CallersKey {
    pub(super) text: Bytes,
    /// Without a scope, the key belongs to a family or a group.
    pub(super) scope: Option<Scope>,
}

impl CallersKey {
    pub(crate) fn new(text: Option<Bytes>, scope: Option<Scope>) -> Result<Option<Self>> {
        if text.is_none() && scope.is_some() {
            let message = "the transaction has a scope but no idempotency key; add a key, such as \
                           the id of the order";
            return Err(Error::new(Code::InvalidKey, message));
        }
        Ok(text.map(|text| Self { text, scope }))
    }

    /// Returns whether each attempt claims the key for a whole family or group.
    pub(super) fn belongs_to_family(&self) -> bool {
        self.scope.is_none_or(|scope| scope.is_transitional)
    }
}

/// Returns the key for a transaction of the running step, unless a guard protects that.
///
/// # Errors
/// If a branch is a closure. Its captured values are unknown, so a later attempt could take another
/// transaction for a repeat.
pub(super) fn key_of_step(calls: &[PlannedCall]) -> Result<Option<StepKey>> {
    let is_guarded = |call: &PlannedCall| match call {
        PlannedCall::Group { ask, .. } => step_keys::is_guarded(operation(ask)),
        PlannedCall::Service { .. } => false,
    };
    if calls.iter().any(is_guarded) {
        return Ok(None);
    }
    let mut described = Vec::new();
    for call in calls {
        match call {
            PlannedCall::Group { sink, ask } => {
                described.extend(step_keys::describe(&**sink, operation(ask)));
            }
            PlannedCall::Service { request, .. } if request.is_empty() => {
                let message = "a step may run twice, so its transaction with a closure needs an \
                               idempotency key; add `.key(cx.key().to_string())`, and make the key \
                               differ if the step has several transactions";
                return Err(Error::new(Code::InvalidKey, message));
            }
            PlannedCall::Service { name, request, .. } => {
                described.extend(format!("{name:?}{} ", request.len()).bytes());
                described.extend(request);
            }
        }
    }
    // The mark keeps a transaction of one call apart from that call alone.
    described.push(b'.');
    Ok(Some(StepKey::take(&described)))
}

pub(crate) fn unchanged_scope() -> Error {
    let message = "no command of the transaction changes the scope of its idempotency key; name a \
                   state that it changes, such as the account that pays";
    Error::invalid(message)
}

pub(crate) fn two_scopes() -> Error {
    let message =
        "the idempotency key has two scopes; set either `scope` or `transitional_scope`, once";
    Error::invalid(message)
}

/// Returns whether all groups of a transaction can take its key. A node that has just started does
/// not know that yet.
///
/// # Errors
/// If waiting would not help. A key never falls back to its family, because a retry after the
/// update would not find it there.
pub(super) fn are_scopes_known(plan: &Plan, deadline: Instant) -> Result<bool> {
    if plan.scoped_key.is_none() {
        return Ok(true);
    }
    let mut groups = plan.groups();
    let Some(group) = groups.find(|group| !group.status.versions().has_scopes()) else {
        return Ok(true);
    };
    if Instant::now() >= deadline {
        let message = format!(
            "this node has not learned yet whether {:?} takes idempotency keys with a scope; start \
             the members that are down, and call again unchanged: an earlier call with this key \
             may have committed",
            group.name
        );
        return Err(Error::new(Code::NoLeader, message));
    }
    Ok(false)
}
