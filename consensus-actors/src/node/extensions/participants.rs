//! Adds services to a node, and finishes their branches if a coordinator fails.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use consensus_core::{
    NodeId,
    transaction::{Answer, DEMAND_GRACE, Decision, TransactionCommand, TransactionId},
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

use crate::{
    base::error::{Code, Error, Result},
    node::{Node, Shared, decisions::acceptor_sets::id_in_set, peer_questions::Question},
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

/// A service that takes longer to list its branches counts as down until it answers.
const SILENT_AFTER: Duration = Duration::from_secs(15);

/// The most transactions in one question to a peer. The others follow when these have ended.
const ASKED_MAX: usize = 1_024;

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
        let Some(in_doubt) = list_branches(&node, &name, &*service).await else { continue };
        // A new branch is left to its coordinator for one pause.
        let mut old = in_doubt.clone();
        old.retain(|branch| before.contains(branch));
        services.note_answer(&name, old.len(), service.warning());
        let abandoned = find_abandoned(&node, &old).await.unwrap_or_default();
        let mut failure = None;
        let mut listed_at = Instant::now();
        for branch in old {
            // With a service that hangs, this loop would take minutes, and hide that it is down.
            if listed_at.elapsed() > SILENT_AFTER {
                if list_branches(&node, &name, &*service).await.is_none() {
                    break;
                }
                listed_at = Instant::now();
            }
            let resolved = resolve(&node, &*service, branch, abandoned.contains(&branch.id)).await;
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

/// Returns the prepared branches of a service, or notes for operators why it does not tell.
async fn list_branches(
    node: &Shared,
    name: &str,
    service: &dyn Participant,
) -> Option<Vec<BranchInfo>> {
    let services = &node.transactions;
    let mut listing = service.in_doubt();
    let answer = match timeout(SILENT_AFTER, &mut listing).await {
        Ok(answer) => answer,
        Err(_) => {
            services.note_failure(name, &format!("no answer within {SILENT_AFTER:?}"));
            listing.await
        }
    };
    answer.inspect_err(|error| services.note_failure(name, error.message())).ok()
}

/// Returns the transactions that will not expire soon, and that no reachable node runs. Returns
/// `None` if there are no such transactions, or if a node does not tell.
///
/// A mistake does no harm to safety: a node that still runs such a transaction repeats it.
async fn find_abandoned(node: &Shared, branches: &[BranchInfo]) -> Option<Vec<TransactionId>> {
    let soon = node.transactions.peers()?.wall_time() + DEMAND_GRACE;
    let lasting = branches.iter().filter(|branch| branch.expires > soon);
    let ids = lasting.map(|branch| branch.id).take(ASKED_MAX).collect();
    let mut abandoned = node.transactions.running.exclude_from(ids);
    for peer in node.identity.present_peers() {
        if abandoned.is_empty() {
            return None;
        }
        let question = Question::NotRunning(abandoned);
        abandoned = node.questions.ask_within(peer, &question, PAUSE).await?;
    }
    Some(abandoned)
}

async fn resolve(
    node: &Shared,
    service: &dyn Participant,
    branch: BranchInfo,
    is_abandoned: bool,
) -> Result {
    match find_decision(node, branch, is_abandoned).await? {
        Some(Decision::Commit) => service.commit(branch.id).await,
        Some(Decision::Abort) => service.abort(branch.id).await,
        None => Ok(()),
    }
}

/// Returns `None` if there is no decision yet, or if another node must carry it out.
async fn find_decision(
    node: &Shared,
    branch: BranchInfo,
    is_abandoned: bool,
) -> Result<Option<Decision>> {
    let BranchInfo { id, home, expires } = branch;
    let services = &node.transactions;
    let host_if_voted_by = |voter: NodeId| services.branch_host(without_voter(home, voter));
    // An earlier release has not marked its branches.
    if let Some(host) = host_if_voted_by(node.id).or_else(|| services.branch_host(home)) {
        let (answer, answered) = oneshot::channel();
        host.do_send(Resolve { branch, is_abandoned, answer });
        return Ok(answered.await.ok().flatten());
    }
    let peers = node.identity.peer_table.peers();
    let voter = peers.into_iter().find(|(peer, _)| host_if_voted_by(*peer).is_some());
    match voter {
        Some((voter, peer)) if peer.removed => {
            return decide_without_voter(node, voter, branch).await;
        }
        Some(_) => return Ok(None),
        None => {}
    }
    let answer = if is_abandoned {
        services.demand_decision(home, id, expires).await?
    } else {
        services.send_to_group(home, &TransactionCommand::Resolve { id, expires }, None).await?
    };
    match answer.split_off_replies() {
        (Answer::Decided(decision), _) => Ok(decision),
        _ => Ok(None),
    }
}

/// Returns the decision for a branch whose node was removed, once there is one. Under Paxos Commit,
/// the directory decides all open transactions when it replaces the acceptors.
async fn decide_without_voter(
    node: &Shared,
    voter: NodeId,
    branch: BranchInfo,
) -> Result<Option<Decision>> {
    let directory = node.directory_state().unwrap_or_default();
    let acceptors = directory.acceptors();
    let home = without_voter(branch.home, voter);
    let is_of_set = |set| id_in_set(CommitProtocol::PaxosCommit.home(), set) == home;
    if is_of_set(acceptors.number()) {
        // Only the removal of a voter replaces the acceptors by itself, not that of a learner.
        if let Some(own) = &node.directory
            && !acceptors.is_closed()
        {
            own.close_acceptors(acceptors.number()).await?;
        }
        return Ok(None);
    }
    if !(0..acceptors.number()).any(is_of_set) {
        let message = format!(
            "only {voter} could learn its decision, and that node was removed; if this lasts, end \
             the branch by hand, as the other services of the transaction have ended theirs"
        );
        return Err(Error::new(Code::NotAMember, message));
    }
    let is_committed = acceptors.committed().contains(&branch.id);
    Ok(Some(if is_committed { Decision::Commit } else { Decision::Abort }))
}
