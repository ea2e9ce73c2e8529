//! The limit on HTTP connections from clients. The process needs to open files of its own, too.

use std::sync::Arc;

use actix_web::{HttpRequest, dev::Extensions};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::base::error::{Code, Error};

/// The permit of a connection, or `None` if all permits were taken. It is released when the
/// connection ends.
struct ConnectionPermit(Option<OwnedSemaphorePermit>);

/// Each listener has its own permits, so that the public cannot lock the operators out.
pub(super) struct AllConnections {
    pub(super) cluster: HttpConnections,
    pub(super) public: HttpConnections,
}

/// The permits for the connections of one listener. Clones share them.
#[derive(Clone)]
pub(super) struct HttpConnections {
    permits: Arc<Semaphore>,
    pub(super) limit: usize,
}

impl HttpConnections {
    pub(super) fn new(limit: usize) -> Self {
        Self { permits: Arc::new(Semaphore::new(limit)), limit }
    }

    /// Gives a connection a permit, as long as there are any. Returns whether it got one.
    pub(super) fn assign(&self, extensions: &mut Extensions) -> bool {
        let permit = Arc::clone(&self.permits).try_acquire_owned().ok();
        let has_permit = permit.is_some();
        extensions.insert(ConnectionPermit(permit));
        has_permit
    }

    pub(super) fn count(&self) -> usize {
        self.limit - self.permits.available_permits()
    }
}

pub(super) fn has_permit(request: &HttpRequest) -> bool {
    request.conn_data::<ConnectionPermit>().is_none_or(|permit| permit.0.is_some())
}

pub(super) fn too_many() -> Error {
    let message = "this node has reached its maximum number of connections; reuse or close \
                   connections, or raise the limit of open files (`ulimit -n`)";
    Error::new(Code::Busy, message)
}
