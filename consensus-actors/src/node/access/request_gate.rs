//! Refuses new HTTP requests when the node is about to end.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

use tokio::sync::Notify;

/// Counts the running HTTP requests, and refuses new ones when the node is about to end.
#[derive(Debug, Default)]
pub(crate) struct RequestGate {
    closed: AtomicBool,
    running: AtomicUsize,
    idle: Notify,
}

/// A running request. It counts as running until this is dropped.
#[derive(Debug)]
pub(crate) struct RunningRequest(Arc<RequestGate>);

impl RequestGate {
    /// Admits a request, unless the node is about to end.
    pub(crate) fn enter(self: &Arc<Self>) -> Option<RunningRequest> {
        self.running.fetch_add(1, Ordering::SeqCst);
        let running_request = RunningRequest(Arc::clone(self));
        (!self.is_closed()).then_some(running_request)
    }

    /// Tells whether the node is about to end.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    pub(in crate::node) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }

    pub(in crate::node) async fn wait_until_idle(&self) {
        loop {
            let idle = self.idle.notified();
            if self.running.load(Ordering::SeqCst) == 0 {
                return;
            }
            idle.await;
        }
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        if self.0.running.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.idle.notify_waiters();
        }
    }
}
