//! A procedure as the last call of a transaction.
//!
//! The procedure has a branch of its own, which comes last. Its group is the home, and runs it in the
//! entry that commits, when all other calls are prepared. It is never prepared itself, so the busy
//! states of its partition are never locked.
//!
//! If it meets another transaction's lock, the attempt fails. The next one first locks the keys that
//! were in the way, at the home's place in the order of locks, where it may wait for them.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    client::Ask,
    internal::{is_encoded_error, is_of_partition, partition_of, split_table},
    replica::with_key_of,
    transaction::{CALLS_MAX, Call},
};
use tokio::sync::oneshot;

use super::{
    branch::{Branch, Plan, PlannedCall, Target, add_call},
    key::CallersKey,
};
use crate::{
    base::{
        error::{Error, Result},
        json,
    },
    group::calls::{
        call::await_answer,
        encoding::{check_size, operation},
        fence::Fence,
        node_request::Scope,
        pending_call::{CallSink, HostedGroupInfo, PendingCall},
        table_sink::check_key_in_table,
    },
    telemetry::trace::Parent,
};

impl PlannedCall {
    /// Returns the group and the stored key, if the call goes to a keyspace on this node.
    fn key_in_keyspace(&self) -> Option<(&HostedGroupInfo, String)> {
        let Self::Group { sink, ask } = self else { return None };
        let group = sink.group().filter(|group| group.state.keyspace.is_some())?;
        let key = match sink.state() {
            Some((key, _)) => key.to_owned(),
            None => with_key_of(operation(ask), |key| String::from_utf8_lossy(key).into_owned())?,
        };
        Some((group, key))
    }

    pub(super) fn is_procedure(&self) -> bool {
        self.is_command() && self.key_in_keyspace().is_some_and(|(_, key)| key.starts_with('/'))
    }

    fn is_for_workflow(&self) -> bool {
        let Self::Group { sink, .. } = self else { return false };
        sink.group().is_some_and(|group| group.state.effects.is_workflow())
    }
}

pub(super) fn is_procedure(group: &HostedGroupInfo, call: &Call) -> bool {
    group.state.keyspace.is_some() && matches!(call, Call::Command(call) if is_of_partition(call))
}

/// Checks the calls to keyspaces. Returns the position of the procedure, if there is one.
pub(super) fn find_procedure(calls: &[PlannedCall]) -> Result<Option<usize>> {
    let position = calls.iter().position(PlannedCall::is_procedure);
    let procedure = position.and_then(|position| calls[position].key_in_keyspace());
    for (at, call) in calls.iter().enumerate() {
        // A workflow adds a call that marks its run.
        if position.is_some_and(|position| at > position) && !call.is_for_workflow() {
            return Err(Error::invalid(
                "a procedure must be the last call of its transaction; move it there",
            ));
        }
        let Some((group, stored)) = call.key_in_keyspace() else { continue };
        let (table, key) = split_table(&stored);
        check_key_in_table(Some(group), table, key)?;
        if Some(at) == position {
            continue;
        }
        if table.is_empty() {
            return Err(Error::invalid(
                "a query of a partition cannot be part of a transaction; query single states, or \
                 read them in a procedure",
            ));
        }
        if let Some((home, partition)) = &procedure
            && home.id == group.id
            && partition_of(partition.as_bytes()) == partition_of(stored.as_bytes())
        {
            return Err(Error::invalid(
                "an earlier call goes to the procedure's own partition, and the procedure would \
                 not see its changes; let the procedure make them",
            ));
        }
    }
    Ok(position)
}

/// Gives an idempotency key to the partition, so that it counts with and without earlier calls.
pub(super) fn key_of_procedure(key: CallersKey, position: usize) -> Result<CallersKey> {
    if key.scope.is_some_and(|scope| scope.call != position || scope.is_transitional) {
        let message = "the idempotency key belongs to the partition of the procedure; leave out \
                       the scope";
        return Err(Error::invalid(message));
    }
    Ok(CallersKey { scope: Some(Scope { call: position, is_transitional: false }), ..key })
}

/// Checks that the procedure of a branch can take the replies of the earlier calls.
pub(super) fn check_input(branch: &Branch, replies: &[u8]) -> Result {
    let size = check_size(replies.len() + branch.bytes());
    size.map_err(|error| error.with_prefix("with the replies of the earlier calls, "))?;
    let group = branch.group().expect("a procedure runs in a group");
    let [Call::Command(procedure)] = branch.calls.as_slice() else {
        unreachable!("the procedure is the only call of its branch");
    };
    group.state.check_replies_of(procedure, replies).map_err(|reason| {
        let message = format!(
            "the procedure cannot read the replies of the earlier calls: {reason}; its \
             `#[arg(replies)]` must be a `Vec` of what their methods return"
        );
        Error::invalid(message)
    })
}

/// Sends a procedure without earlier calls as a plain command, which may share its entry.
pub(super) async fn run_alone(
    home: &dyn CallSink,
    sink: Arc<dyn CallSink>,
    ask: Ask,
    key: Option<CallersKey>,
    timeout: Option<Duration>,
) -> Result<Vec<Bytes>> {
    let command = operation(&ask).clone();
    let ask = match key {
        Some(key) => Ask::Keyed { key: key.text, command },
        None => Ask::Command(command),
    };
    let (answer, answered) = oneshot::channel();
    let fence = Fence::current().or_else(|| home.fence().cloned().map(Arc::new));
    let call = PendingCall::new(ask, answer, Parent::current());
    sink.accept(PendingCall { may_batch: true, fence, deadline: timeout, ..call });
    let reply = await_answer(answered).await?.reply;
    if is_encoded_error(&reply) {
        return Err(Error::refused(0, reply, json::untyped));
    }
    Ok(vec![reply])
}

impl Plan {
    /// Returns the number of the procedure's branch, if there is one.
    pub(super) fn procedure_branch(&self) -> Option<usize> {
        self.branches.last()?.is_procedure.then(|| self.branches.len() - 1)
    }

    /// Returns a plan that also locks these stored keys of the procedure's partition, as far as its
    /// group has room for more calls.
    pub(super) fn holding(&self, keys: &[Bytes]) -> Self {
        let mut plan = self.clone();
        let Some(Branch { target: Target::Group { info, sink }, .. }) = self.branches.last() else {
            return plan;
        };
        let earlier = self.branch_of(info.id).map(|at| &self.branches[at]);
        let earlier = earlier.filter(|branch| !branch.is_procedure);
        let room = CALLS_MAX.saturating_sub(earlier.map_or(0, |branch| branch.calls.len()));
        let mut bytes = earlier.map_or(0, Branch::bytes);
        for key in keys.iter().take(room) {
            let hold = Call::hold(&String::from_utf8_lossy(key));
            let (Call::Command(encoded) | Call::Query(encoded)) = &hold;
            bytes += encoded.len();
            if check_size(bytes).is_err() {
                break;
            }
            // No caller waits for a reply at this position.
            add_call(&mut plan.branches, info.clone(), Arc::clone(sink), hold, self.calls);
        }
        plan
    }
}
