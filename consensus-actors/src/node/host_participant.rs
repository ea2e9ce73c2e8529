//! Adds services to a node, and finishes their branches if a coordinator fails.

use std::{sync::Arc, time::Duration};

use consensus_core::transaction::{Answer, Decision, TransactionCommand};
use tokio::{sync::oneshot, time::sleep};

use crate::{
    base::error::Result,
    node::Node,
    transactions::{
        atomic_commit::Resolve,
        participant::{BranchInfo, Participant},
        remote::RemoteParticipant,
        service::Service,
        services::TransactionServices,
    },
};

/// How long a branch is left to its coordinator, and the pause between two checks for branches
/// whose coordinator has failed.
const PAUSE: Duration = Duration::from_secs(1);

impl Node {
    /// Adds a service that takes part in transactions, such as a database.
    ///
    /// Other nodes reach it by [`Node::remote_participant`]. Several nodes may add it under the
    /// same name if they all use the same resource, such as one database. The name must not change
    /// while there are unfinished transactions.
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
        self.shared.thread.spawn(recover(services, name, Arc::clone(&service.guarded)));
        Ok(service)
    }

    /// Returns a service that another node adds under this name with [`Node::participant`], so that
    /// transactions of this node can include it. It is reached over the connection between the
    /// nodes. If this node has added the service itself, it is called directly.
    pub fn remote_participant(&self, name: impl Into<String>) -> Service<RemoteParticipant> {
        let name = name.into();
        Service::new(&name, Arc::new(RemoteParticipant::new(&name, &self.shared.transactions)))
    }
}

/// Finishes the branches of a service whose coordinators have failed, as long as the node runs.
async fn recover(services: Arc<TransactionServices>, name: String, service: Arc<dyn Participant>) {
    let mut before: Vec<BranchInfo> = Vec::new();
    // The number of checks in a row at which a branch could not be ended.
    let mut failures = 0_u32;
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
        let mut failure = None;
        for branch in in_doubt.iter().filter(|branch| before.contains(branch)) {
            let resolved = resolve(&services, &*service, *branch).await;
            failure = resolved.err().map(|error| (branch.id, error)).or(failure);
        }
        failures = if failure.is_some() { failures.saturating_add(1) } else { 0 };
        if let Some((transaction, error)) = failure.filter(|_| failures.is_power_of_two()) {
            tracing::warn!(
                participant = %name, %transaction, %error,
                "a branch in doubt cannot be ended, and keeps its locks; this node tries again"
            );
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
