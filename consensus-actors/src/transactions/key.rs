//! The idempotency key of a transaction, and the state to which it may belong.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::internal::SCOPES_FROM;
use tokio::time::{Instant, sleep};

use super::branch::{Branch, Plan};
use crate::{
    base::{
        error::{Code, Error, Result},
        known_bugs::KnownBug,
    },
    group::calls::node_request::Scope,
};

/// The pause while a node that has just started learns the versions of its groups.
const VERSIONS_PAUSE: Duration = Duration::from_millis(20);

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

/// Waits until all groups of a transaction know keys with a scope. A key never falls back to its
/// family, because a retry after the update would not find it there.
pub(super) async fn await_scopes(plan: &Plan, deadline: Instant) -> Result {
    let key_home = plan.key_home.as_ref().map(|home| &home.info);
    for group in plan.branches.iter().filter_map(Branch::group).chain(key_home) {
        while group.status.versions().framework < SCOPES_FROM {
            let members = group.status.release().members;
            let has_older_member =
                members.values().flatten().any(|versions| versions.framework < SCOPES_FROM);
            if has_older_member || Instant::now() >= deadline {
                let message = format!(
                    "{:?} takes idempotency keys with a scope once all its members have started \
                     with release 0.1.4 or a later one; start or update them, check that this node \
                     reaches them, and call again",
                    group.name
                );
                return Err(Error::new(Code::NotYet, message));
            }
            sleep(VERSIONS_PAUSE).await;
        }
    }
    Ok(())
}
