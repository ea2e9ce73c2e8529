//! Tells waiting work that its client has hung up.
//!
//! The server does not cancel the handler then, since the client may only have finished sending.

use std::sync::Arc;

tokio::task_local! {
    static HANGUP: Hangup;
}

/// Tests whether one connection has ended.
#[derive(Clone)]
pub(crate) struct Hangup(Arc<dyn Fn() -> bool + Send + Sync>);

impl Hangup {
    pub(crate) fn new(has_happened: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(has_happened))
    }

    /// Runs the handler of a request on the connection that this belongs to.
    pub(crate) fn scope<F: Future>(self, handler: F) -> impl Future<Output = F::Output> {
        HANGUP.scope(self, handler)
    }

    /// Returns the test for the request that the running code handles, if any.
    pub(crate) fn current() -> Option<Self> {
        HANGUP.try_with(Self::clone).ok()
    }

    pub(crate) fn has_happened(&self) -> bool {
        self.0()
    }
}
