//! A service that takes part in transactions, and its branches.

use std::{marker::PhantomData, sync::Arc};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use super::{branch::Prepare, panic_guard::PanicGuard, participant::Participant};
use crate::{base::error::Result, group::calls::encoding::encode};

/// A service that can take part in the transactions of a node.
/// [`Node::participant`](crate::Node::participant) returns it.
pub struct Service<P> {
    name: Arc<str>,
    participant: Arc<P>,
    /// The same participant, for the node.
    pub(crate) guarded: Arc<dyn Participant>,
}

impl<P> Clone for Service<P> {
    fn clone(&self) -> Self {
        let Self { name, participant, guarded } = self;
        let participant = Arc::clone(participant);
        let guarded = Arc::clone(guarded);
        Self { name: Arc::clone(name), participant, guarded }
    }
}

impl<P> std::fmt::Debug for Service<P> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Service").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The part of a service in a transaction: [`Transaction::branch`](super::Transaction::branch) adds
/// it. `R` is the type of its reply.
pub struct ServiceBranch<R> {
    pub(crate) name: String,
    pub(crate) service: Arc<dyn Participant>,
    pub(crate) prepare: Prepare,
    /// The encoded request; empty for a closure.
    pub(crate) request: Bytes,
    reply: PhantomData<fn() -> R>,
}

impl<R> std::fmt::Debug for ServiceBranch<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServiceBranch").field("name", &self.name).finish_non_exhaustive()
    }
}

impl<P: Participant> Service<P> {
    pub(crate) fn new(name: &str, participant: Arc<P>) -> Self {
        let guarded = Arc::new(PanicGuard(Arc::clone(&participant)));
        Self { name: name.into(), participant, guarded }
    }

    /// Returns the participant.
    pub fn get(&self) -> &P {
        &self.participant
    }

    /// Returns a branch with a request to the participant. The reply has the type `R`.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`](crate::Code::InvalidArgument) if the request cannot be encoded.
    pub fn call<R: DeserializeOwned>(
        &self,
        request: &(impl Serialize + DeserializeOwned),
    ) -> Result<ServiceBranch<R>> {
        let request = encode(request)?;
        let participant = Arc::clone(&self.guarded);
        let sent = request.clone();
        let branch = self.branch(Arc::new(move |info| {
            let participant = Arc::clone(&participant);
            let request = sent.clone();
            Box::pin(async move { participant.prepare(info, request).await })
        }));
        Ok(ServiceBranch { request, ..branch })
    }

    /// Returns a branch that `prepare` prepares.
    pub(crate) fn branch<R>(&self, prepare: Prepare) -> ServiceBranch<R> {
        ServiceBranch {
            name: self.name.to_string(),
            service: Arc::clone(&self.guarded),
            prepare,
            request: Bytes::new(),
            reply: PhantomData,
        }
    }
}
