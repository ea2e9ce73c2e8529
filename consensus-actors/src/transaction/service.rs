//! Adding services to a node, so that transactions of this node can include them.

use std::{marker::PhantomData, sync::Arc, time::Duration};

use consensus_core::transaction::{Answer, Decision, TransactionCommand};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{sync::oneshot, time::sleep};

use super::{
    atomic_commit::Resolve,
    branch::Prepare,
    panic_guard::PanicGuard,
    participant::{BranchInfo, Participant},
    services::TransactionServices,
};
use crate::{client::encode, error::Result, node::Node};

/// How long a branch is left to its coordinator, and the pause between two checks for branches
/// whose coordinator has failed.
const PAUSE: Duration = Duration::from_secs(1);

/// A service that can take part in the transactions of a node. [`Node::participant`] returns it.
pub struct Service<P> {
    name: Arc<str>,
    participant: Arc<P>,
    /// The same participant, for the node.
    guarded: Arc<dyn Participant>,
}

impl<P> Clone for Service<P> {
    fn clone(&self) -> Self {
        let Self { name, participant, guarded } = self;
        let (participant, guarded) = (Arc::clone(participant), Arc::clone(guarded));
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
    pub(super) name: String,
    pub(super) service: Arc<dyn Participant>,
    pub(super) prepare: Prepare,
    reply: PhantomData<fn() -> R>,
}

impl<R> std::fmt::Debug for ServiceBranch<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServiceBranch").field("name", &self.name).finish_non_exhaustive()
    }
}

impl<P: Participant> Service<P> {
    pub(super) fn new(name: &str, participant: Arc<P>) -> Self {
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
        Ok(self.branch(Arc::new(move |info| {
            let (participant, request) = (Arc::clone(&participant), request.clone());
            Box::pin(async move { participant.prepare(info, request).await })
        })))
    }

    /// Returns a branch that `prepare` prepares.
    pub(crate) fn branch<R>(&self, prepare: Prepare) -> ServiceBranch<R> {
        ServiceBranch {
            name: self.name.to_string(),
            service: Arc::clone(&self.guarded),
            prepare,
            reply: PhantomData,
        }
    }
}

impl Node {
    /// Adds a service that takes part in transactions, such as a database.
    ///
    /// Other nodes reach it by [`Node::remote_participant`]. Several nodes may add it under the same
    /// name if they all use the same resource, such as one database. The name must not change while
    /// there are unfinished transactions.
    ///
    /// # Errors
    /// [`Code::GroupExists`](crate::Code::GroupExists) if the node has a participant of this name.
    pub fn participant<P: Participant>(
        &self,
        name: impl Into<String>,
        participant: P,
    ) -> Result<Service<P>> {
        let name = name.into();
        let service = Service::new(&name, Arc::new(participant));
        let services = Arc::clone(&self.shared.transactions);
        services.add_service(&name, Arc::clone(&service.guarded))?;
        self.arbiter().spawn(recover(services, name, Arc::clone(&service.guarded)));
        Ok(service)
    }
}

/// Finishes the branches of a service whose coordinators have failed, as long as the node runs.
async fn recover(services: Arc<TransactionServices>, name: String, service: Arc<dyn Participant>) {
    let mut before: Vec<BranchInfo> = Vec::new();
    loop {
        sleep(PAUSE).await;
        let in_doubt = match service.in_doubt().await {
            Ok(in_doubt) => in_doubt,
            Err(error) => {
                tracing::debug!(participant = %name, %error, "cannot list branches in doubt");
                services.set_in_doubt(&name, None);
                continue;
            }
        };
        let old = in_doubt.iter().filter(|branch| before.contains(branch)).count();
        services.set_in_doubt(&name, Some(old));
        // A new branch is left to its coordinator for one pause.
        for branch in in_doubt.iter().filter(|branch| before.contains(branch)) {
            if let Err(error) = resolve(&services, &*service, *branch).await {
                tracing::debug!(participant = %name, transaction = %branch.id, %error, "in doubt");
            }
        }
        before = in_doubt;
    }
}

async fn resolve(
    services: &TransactionServices,
    service: &dyn Participant,
    branch: BranchInfo,
) -> Result {
    let BranchInfo { id, home, expires } = branch;
    let decision = match services.branch_host(home) {
        Some(host) => {
            let (answer, answered) = oneshot::channel();
            host.do_send(Resolve { branch, answer });
            answered.await.ok().flatten()
        }
        None => {
            let command = TransactionCommand::Resolve { id, expires };
            match services.send_to_group(home, &command, None).await? {
                Answer::Decided(decision) => decision,
                _ => None,
            }
        }
    };
    match decision {
        Some(Decision::Commit) => service.commit(id).await,
        Some(Decision::Abort) => service.abort(id).await,
        None => Ok(()),
    }
}
