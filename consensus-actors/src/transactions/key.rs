//! The idempotency key of a transaction, and the state to which it may belong.

use bytes::Bytes;
use consensus_core::internal::SCOPES_FROM;
use tokio::time::Instant;

use super::branch::Plan;
use super::branch::{PlannedCall, digest};
use crate::{
    base::{
        error::{Code, Error, Result},
        known_bugs::KnownBug,
    },
    group::calls::node_request::Scope,
    group::calls::step_keys,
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

    /// Returns the key for a transaction that has none, if the running code is the step of a saga.
    pub(super) fn of_step(calls: &[PlannedCall]) -> Option<Self> {
        let text = step_keys::key_of_transaction(|| digest(calls, true))?;
        Some(Self { text, scope: None })
    }

    /// Returns whether each attempt claims the key for a whole family or group.
    pub(super) fn belongs_to_family(&self) -> bool {
        self.scope
            .is_none_or(|scope| scope.is_transitional && !KnownBug::TransitionSkipsFamily.is_back())
    }
}

pub(crate) fn unchanged_scope() -> Error {
    let message = "no command of the transaction changes the scope of its idempotency key; name a \
                   state that it changes, such as the account that pays";
    Error::new(Code::InvalidArgument, message)
}

pub(crate) fn two_scopes() -> Error {
    let message =
        "the idempotency key has two scopes; set either `scope` or `transitional_scope`, once";
    Error::new(Code::InvalidArgument, message)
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
    let Some(group) = groups.find(|group| group.status.versions().framework < SCOPES_FROM) else {
        return Ok(true);
    };
    let members = group.status.release().members;
    if members.values().flatten().any(|versions| versions.framework < SCOPES_FROM) {
        let message = format!(
            "{:?} takes idempotency keys with a scope once all its members run release 0.1.4 or a \
             later one; update them, and call again",
            group.name
        );
        return Err(Error::new(Code::NotYet, message));
    }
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
