//! Services that other nodes have added.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use consensus_core::{Outcome, transaction::TransactionId};

use super::{
    participant::{BranchInfo, Participant, ParticipantFuture, Vote},
    peer_requests::{Answer, Request, unexpected_answer},
    services::TransactionServices,
};
use crate::{
    base::error::{Code, Error, Result},
    config::constants::COMMAND_BYTES_MAX,
};

/// A service that another node has added.
/// [`Node::remote_participant`](crate::Node::remote_participant) returns it.
pub struct RemoteParticipant {
    name: String,
    services: Weak<TransactionServices>,
}

impl std::fmt::Debug for RemoteParticipant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RemoteParticipant").field("name", &self.name).finish_non_exhaustive()
    }
}

impl RemoteParticipant {
    pub(crate) fn new(name: &str, services: &Arc<TransactionServices>) -> Self {
        Self { name: name.to_owned(), services: Arc::downgrade(services) }
    }

    /// Sends a request to the node that has the service.
    async fn send(&self, request: Request) -> Result<Answer> {
        let services = self.services.upgrade();
        let peers = services.as_ref().and_then(|services| services.peers());
        match peers {
            Some(peers) => peers.send(&self.name, &request).await,
            None => Err(Error::stopping(Outcome::NotApplied)),
        }
    }

    /// Returns the service, if this node has added it.
    fn local(&self) -> Option<Arc<dyn Participant>> {
        self.services.upgrade()?.service(&self.name)
    }
}

impl Participant for RemoteParticipant {
    fn prepare(&self, info: BranchInfo, request: Bytes) -> ParticipantFuture<'_, Result<Vote>> {
        Box::pin(async move {
            if let Some(service) = self.local() {
                return service.prepare(info, request).await;
            }
            if request.len() > COMMAND_BYTES_MAX {
                let message = format!(
                    "the request to {:?} takes {} bytes, and the limit is {COMMAND_BYTES_MAX}; \
                     send less, or a reference to the data",
                    self.name,
                    request.len()
                );
                return Err(Error::new(Code::TooLarge, message));
            }
            let stopping = || Error::stopping(Outcome::NotApplied);
            let services = self.services.upgrade().ok_or_else(stopping)?;
            let peers = services.peers().ok_or_else(stopping)?;
            match peers.prepare(&services, &self.name, info, request).await? {
                Answer::Prepared(reply) => Ok(Vote::Yes(reply)),
                Answer::Refused(reason) => Ok(Vote::No(reason)),
                Answer::Conflict => Ok(Vote::Conflict),
                _ => Err(unexpected_answer()),
            }
        })
    }

    fn commit(&self, id: TransactionId) -> ParticipantFuture<'_, Result> {
        Box::pin(async move {
            match self.local() {
                Some(service) => service.commit(id).await,
                None => {
                    self.send(Request::Commit { service: self.name.clone(), id }).await.map(drop)
                }
            }
        })
    }

    fn abort(&self, id: TransactionId) -> ParticipantFuture<'_, Result> {
        Box::pin(async move {
            match self.local() {
                Some(service) => service.abort(id).await,
                None => {
                    self.send(Request::Abort { service: self.name.clone(), id }).await.map(drop)
                }
            }
        })
    }

    /// Returns nothing: the node that has added the service finishes its branches.
    fn in_doubt(&self) -> ParticipantFuture<'_, Result<Vec<BranchInfo>>> {
        Box::pin(async { Ok(Vec::new()) })
    }
}
