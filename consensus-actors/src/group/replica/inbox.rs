//! Bounded queue of calls for the replica. One wake-up covers all calls that are queued before it
//! is handled.

use std::{
    cell::RefCell,
    mem,
    sync::{Arc, Mutex, MutexGuard},
};

use consensus_core::replica::BATCH_COMMANDS_MAX;

use super::{Mail, ReplicaHandle};
use crate::{
    base::{error::Error, sync::lock},
    group::calls::pending_call::{BURST_MAX, CallSink, HostedGroupInfo, PendingCall},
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

thread_local! {
/// On a thread that collects calls: the inboxes whose replicas it will wake.
static TO_WAKE: RefCell<Option<Vec<Arc<Inbox>>>> = const { RefCell::new(None) };
}

impl Inbox {
    /// From now on, a call on this thread wakes its replica only when the other ready tasks have run.
    /// Otherwise the replica would wake for each HTTP request, and find too few calls for a batch.
    pub(crate) fn collect_calls_on_this_thread() {
        TO_WAKE.set(Some(Vec::new()));
    }

    /// Returns false if this thread collects no calls.
    fn wake_later(self: &Arc<Self>) -> bool {
        TO_WAKE.with_borrow_mut(|inboxes| {
            let Some(inboxes) = inboxes else { return false };
            if inboxes.is_empty() {
                crate::base::runtime::spawn(async { Self::wake_collected() });
            }
            if !inboxes.iter().any(|inbox| Arc::ptr_eq(inbox, self)) {
                inboxes.push(Arc::clone(self));
            }
            true
        })
    }

    fn wake_collected() {
        for inbox in TO_WAKE.replace(Some(Vec::new())).into_iter().flatten() {
            inbox.wake(lock(&inbox.waiting));
        }
    }

    fn wake(self: &Arc<Self>, mut waiting: MutexGuard<'_, Waiting>) {
        if !waiting.calls.is_empty() && !mem::replace(&mut waiting.is_wake_sent, true) {
            drop(waiting);
            self.replica.post(Mail::Wake(Wake { inbox: Arc::clone(self), is_handled: false }));
        }
    }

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
        if waiting.calls.len() >= BURST_MAX && call.is_new_work() {
            drop(waiting);
            return call.refuse(Error::too_many_waiting(BURST_MAX));
        }
        waiting.calls.push(call);
        let is_few = waiting.calls.len() < BATCH_COMMANDS_MAX;
        if !(waiting.is_wake_sent || is_few && self.wake_later()) {
            self.wake(waiting);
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
        if calls.is_empty() {
            mem::swap(calls, &mut waiting.calls)
        } else {
            calls.append(&mut waiting.calls)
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
