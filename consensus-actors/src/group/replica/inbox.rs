//! Bounded queue of calls for the replica. One wake-up covers all calls that are queued before it
//! is handled.

use std::{
    cell::RefCell,
    mem,
    sync::{Arc, Mutex},
};

use consensus_core::{client::Ask, replica::BATCH_COMMANDS_MAX};
use tokio::runtime::Handle;

use super::{Mail, ReplicaHandle};
use crate::{
    base::{error::Error, runtime::after_ready_tasks, sync::lock},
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

/// Which calls a thread collects.
#[derive(Clone, Copy)]
pub(crate) enum Collected {
    /// For a thread of HTTP, from which each wake-up goes to another thread.
    AllCalls,
    /// For the thread of the roles. A query needs no entry, and would only miss a round of messages.
    AllButQueries,
}

/// The calls that a thread has collected.
struct Collector {
    collected: Collected,
    /// The thread's own runtime. A caller may have entered another one.
    runtime: Handle,
    /// The inboxes whose replicas the thread will wake.
    to_wake: Vec<Arc<Inbox>>,
}

thread_local! {
    static COLLECTOR: RefCell<Option<Collector>> = const { RefCell::new(None) };
}

impl Inbox {
    /// From now on, a call on this thread wakes its replica only when the other ready tasks have run.
    /// Otherwise the replica would wake for each caller, and find too few calls for a batch.
    ///
    /// A task must then not block the thread while it waits for an answer.
    pub(crate) fn collect_on_this_thread(collected: Collected) {
        let new = || Collector { collected, runtime: Handle::current(), to_wake: Vec::new() };
        COLLECTOR.with_borrow_mut(|collector| _ = collector.get_or_insert_with(new));
    }

    fn is_collected(ask: &Ask) -> bool {
        match COLLECTOR.with_borrow(|collector| Some(collector.as_ref()?.collected)) {
            Some(Collected::AllCalls) => true,
            Some(Collected::AllButQueries) => !matches!(ask, Ask::Query { .. }),
            None => false,
        }
    }

    fn wake_later(self: &Arc<Self>) {
        let runtime_for_first = COLLECTOR.with_borrow_mut(|collector| {
            let Collector { runtime, to_wake, .. } = collector.as_mut()?;
            let is_first = to_wake.is_empty();
            if !to_wake.iter().any(|inbox| Arc::ptr_eq(inbox, self)) {
                to_wake.push(Arc::clone(self));
            }
            is_first.then(|| runtime.clone())
        });
        // A runtime that has ended runs the job at once, so the collector must not be borrowed.
        if let Some(runtime) = runtime_for_first {
            after_ready_tasks(&runtime, Self::wake_collected);
        }
    }

    fn wake_collected() {
        let inboxes = COLLECTOR
            .with_borrow_mut(|collector| Some(mem::take(&mut collector.as_mut()?.to_wake)));
        for inbox in inboxes.into_iter().flatten() {
            inbox.wake();
        }
    }

    fn wake(self: &Arc<Self>) {
        let mut waiting = lock(&self.waiting);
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
        let is_collected = Self::is_collected(&call.ask);
        waiting.calls.push(call);
        if waiting.is_wake_sent {
            return;
        }
        let is_batch_full = waiting.calls.len() >= BATCH_COMMANDS_MAX;
        drop(waiting);
        if is_collected && !is_batch_full { self.wake_later() } else { self.wake() }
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
