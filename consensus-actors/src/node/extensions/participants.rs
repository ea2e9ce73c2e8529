//! Adds services to a node, and finishes their branches if a coordinator fails.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use consensus_core::{
    NodeId,
    transaction::{Answer, Decision, TransactionCommand},
};
use tokio::{sync::oneshot, time::sleep};

use crate::{
    base::error::{Code, Error, Result},
    node::{Node, Shared, decisions::acceptor_sets::id_in_set},
    transactions::{
        atomic_commit::{CommitProtocol, Resolve, without_voter},
        participant::{BranchInfo, Participant},
        remote::RemoteParticipant,
        service::Service,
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
        self.shared.transactions.add_service(&name, Arc::clone(&service.guarded))?;
        let node: Weak<Shared> = Arc::downgrade(&self.shared);
        self.shared.thread.spawn(recover(node, name, Arc::clone(&service.guarded)));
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
async fn recover(node: Weak<Shared>, name: String, service: Arc<dyn Participant>) {
    let mut before: Vec<BranchInfo> = Vec::new();
    // The number of checks in a row at which a branch could not be ended.
    let mut failures = 0_u32;
    loop {
        sleep(PAUSE).await;
        let Some(node) = node.upgrade() else { return };
        let services = &node.transactions;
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
            let resolved = resolve(&node, &*service, *branch).await;
            failure = resolved.err().map(|error| (branch.id, error)).or(failure);
        }
        failures = if failure.is_some() { failures.saturating_add(1) } else { 0 };
        if let Some((transaction, error)) = failure
            && failures.is_power_of_two()
        {
            tracing::warn!(
                participant = %name, %transaction, %error,
                "a branch in doubt cannot be ended, and keeps its locks; this node tries again"
            );
        }
        before = in_doubt;
    }
}

async fn resolve(node: &Shared, service: &dyn Participant, branch: BranchInfo) -> Result {
    match find_decision(node, branch).await? {
        Some(Decision::Commit) => service.commit(branch.id).await,
        Some(Decision::Abort) => service.abort(branch.id).await,
        None => Ok(()),
    }
}

/// Returns `None` if there is no decision yet, or if another node must carry it out.
async fn find_decision(node: &Shared, branch: BranchInfo) -> Result<Option<Decision>> {
    let BranchInfo { id, home, expires } = branch;
    let services = &node.transactions;
    let host_if_voted_by = |voter: NodeId| services.branch_host(without_voter(home, voter));
    // An earlier release has not marked its branches.
    if let Some(host) = host_if_voted_by(node.id).or_else(|| services.branch_host(home)) {
        let (answer, answered) = oneshot::channel();
        host.do_send(Resolve { branch, answer });
        return Ok(answered.await.ok().flatten());
    }
    let mut peers = node.identity.peer_table.peers().into_iter();
    if let Some((voter, peer)) = peers.find(|(peer, _)| host_if_voted_by(*peer).is_some()) {
        return peer.removed.then(|| decision_without_voter(node, voter, branch)).transpose();
    }
    let command = TransactionCommand::Resolve { id, expires };
    match services.send_to_group(home, &command, None).await? {
        Answer::Decided(decision) => Ok(decision),
        _ => Ok(None),
    }
}

/// Returns the decision for a branch whose node was removed. If that node was an acceptor of Paxos
/// Commit, the directory has replaced the acceptors, and has decided all their open transactions.
fn decision_without_voter(node: &Shared, voter: NodeId, branch: BranchInfo) -> Result<Decision> {
    let directory = node.directory.as_ref().and_then(|own| own.state()).unwrap_or_default();
    let acceptors = directory.acceptors();
    let home = without_voter(branch.home, voter);
    let mut ended_sets = 0..acceptors.number();
    if !ended_sets.any(|set| id_in_set(CommitProtocol::PaxosCommit.home(), set) == home) {
        let message = format!(
            "only {voter} could learn its decision, and that node was removed; if this lasts, end \
             the branch by hand, as the other services of the transaction have ended theirs"
        );
        return Err(Error::new(Code::NotAMember, message));
    }
    let is_committed = acceptors.committed().contains(&branch.id);
    Ok(if is_committed { Decision::Commit } else { Decision::Abort })
}
