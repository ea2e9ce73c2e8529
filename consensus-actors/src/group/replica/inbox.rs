//! Bounded queue of calls for the replica. One wake-up covers all calls that are queued before it
//! is handled.

use std::{
    mem,
    sync::{Arc, Mutex},
};

use super::{Mail, ReplicaHandle};
use crate::{
    base::{error::Error, sync::lock},
    group::calls::pending_call::{CallSink, HostedGroupInfo, PendingCall, WAITING_MAX},
};

/// The calls that wait for the replica in this process.
pub(crate) struct Inbox {
    replica: ReplicaHandle,
    /// The group, unless only the replica's address is known.
    group: Option<HostedGroupInfo>,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    calls: Vec<PendingCall>,
    /// Whether a wake-up was sent that the replica has not handled yet.
    is_wake_sent: bool,
}

/// Wakes the replica, because calls wait in its inbox.
pub(crate) struct Wake {
    inbox: Arc<Inbox>,
    is_handled: bool,
}

impl Inbox {
    /// Creates the inbox of a replica.
    pub(crate) fn new(replica: ReplicaHandle) -> Self {
        Self { replica, group: None, waiting: Mutex::default() }
    }

    /// Adds the group.
    pub(crate) fn of_group(self, group: HostedGroupInfo) -> Self {
        Self { group: Some(group), ..self }
    }

    /// Returns the address of the replica.
    pub(crate) fn replica(&self) -> &ReplicaHandle {
        &self.replica
    }
}

impl CallSink for Inbox {
    fn accept(self: Arc<Self>, call: PendingCall) {
        let mut waiting = lock(&self.waiting);
        if waiting.calls.len() >= WAITING_MAX {
            drop(waiting);
            return call.refuse(Error::too_many_waiting(WAITING_MAX));
        }
        waiting.calls.push(call);
        let is_wake_sent = mem::replace(&mut waiting.is_wake_sent, true);
        drop(waiting);
        if !is_wake_sent {
            self.replica.post(Mail::Wake(Wake { inbox: Arc::clone(&self), is_handled: false }));
        }
    }

    fn group(&self) -> Option<&HostedGroupInfo> {
        self.group.as_ref()
    }
}

impl Wake {
    /// Moves the waiting calls to the end of `calls`.
    pub(crate) fn take_calls(mut self, calls: &mut Vec<PendingCall>) {
        self.is_handled = true;
        let mut waiting = lock(&self.inbox.waiting);
        waiting.is_wake_sent = false;
        match calls.is_empty() {
            true => mem::swap(calls, &mut waiting.calls),
            false => calls.append(&mut waiting.calls),
        }
    }
}

impl Drop for Wake {
    /// Drops the waiting calls if this message was not handled, because the replica has ended.
    fn drop(&mut self) {
        if !self.is_handled {
            let dropped = mem::take(&mut *lock(&self.inbox.waiting));
            drop(dropped);
        }
    }
}
