//! Keeps the former run of a singleton from changing anything.
//!
//! A command carries the run's token to its group. A transaction instead asks the singleton's group
//! while it holds all of its locks, so a later run sees it whole or not at all.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    GroupId, Outcome,
    client::Ask,
    effects::{EffectCommand, EffectQuery},
    replica::{GroupCommand, Rejection, Versions},
};
use serde::{Deserialize, Serialize};

use super::{
    call::{Call, Changes},
    pending_call::{CallSink, HostedGroupInfo, PendingCall},
};
use crate::base::error::{Error, Result};

tokio::task_local! {
    static FENCE: Arc<Fence>;
}

/// The token of one run of a singleton. Each run has a higher one than all runs before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencingToken {
    pub(crate) group: GroupId,
    pub(crate) name: String,
    pub(crate) number: u64,
}

impl FencingToken {
    /// Returns the number. Another system must refuse a write with a lower one than it has seen.
    pub fn number(&self) -> u64 {
        self.number
    }

    fn wrap(&self, command: Bytes) -> Bytes {
        let Self { group, name, number } = self.clone();
        EffectCommand::Fenced { group, name, token: number, command }.to_request()
    }
}

impl<R, K: Changes> Call<R, K> {
    /// Applies the command only if its group knows no later run of the singleton. Otherwise the call
    /// fails with [`Code::Fenced`](crate::Code::Fenced).
    ///
    /// The calls of a singleton's own task are fenced anyway. Use this in a task that it spawns.
    pub fn fenced(self, token: &FencingToken) -> Call<R> {
        self.wrapped(|command| token.wrap(command))
    }
}

/// One run of a singleton. As a receiver of calls, it is the singleton's group, with all commands
/// fenced.
#[derive(Clone)]
pub(crate) struct Fence {
    pub(crate) token: FencingToken,
    pub(crate) group: Arc<dyn CallSink>,
}

impl Fence {
    /// Runs a future whose commands and transactions are fenced.
    pub(crate) fn scope<F: Future>(self: Arc<Self>, task: F) -> impl Future<Output = F::Output> {
        FENCE.scope(self, task)
    }

    /// Returns the run to which the running code belongs, if any.
    #[inline]
    pub(crate) fn current() -> Option<Arc<Self>> {
        FENCE.try_with(Arc::clone).ok()
    }

    /// Adds the token to a command for `group`, if its members can check that.
    pub(crate) fn add_token(&self, call: &mut PendingCall, group: GroupId, versions: Versions) {
        let (Ask::Command(command) | Ask::Keyed { command, .. }) = &mut call.ask else { return };
        let is_deletion =
            matches!(EffectCommand::in_request(command), Some(EffectCommand::Delete(_)));
        // This leaves out a command that is fenced already, and the framework's own entries.
        let is_users_command = !GroupCommand::is_encoded_in(command);
        // A node without a replica may not know the versions yet. A refusal is safer than no fence.
        let are_versions_unknown = versions.framework == Versions::FIRST.framework;
        let can_be_fenced = if versions.fences_everything() || are_versions_unknown {
            is_users_command || is_deletion
        } else {
            is_users_command && group == self.token.group
        };
        if can_be_fenced {
            *command = self.token.wrap(command.clone());
            call.may_batch = false;
        }
    }

    /// Fails if a later run has begun, or if the singleton's group does not tell in time.
    pub(crate) async fn check(&self, deadline: Duration) -> Result {
        let query = EffectQuery::Token(self.token.name.clone());
        let call = Call::<Option<u64>>::of_effect_query(Arc::clone(&self.group), &query);
        let latest = call.deadline(deadline).await;
        let latest = latest.map_err(|error| error.having(Outcome::NotApplied))?;
        if latest != Some(self.token.number) {
            let (code, message) = Error::describe_rejection(Rejection::Fenced);
            return Err(Error::new(code, message));
        }
        Ok(())
    }
}

impl CallSink for Fence {
    fn accept(self: Arc<Self>, call: PendingCall) {
        let group = Arc::clone(&self.group);
        group.accept(PendingCall { fence: Some(self), ..call });
    }

    fn group(&self) -> Option<&HostedGroupInfo> {
        self.group.group()
    }

    fn fence(&self) -> Option<&Fence> {
        Some(self)
    }
}
