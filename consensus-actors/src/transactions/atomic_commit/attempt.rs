//! Runs a transaction of services at the node where it begins.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use actix::Addr;
use bytes::Bytes;
use consensus_core::{
    GroupId, Members, NodeId, Outcome,
    atomic_commit::Transaction,
    sorted::{self, SortedMap},
    transaction::{Decision, TransactionId, Vote},
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

use super::{
    CommitProtocol,
    branch_host::{Begin, BranchHost, Forget, Prepared},
    with_voter,
};
use crate::{
    base::error::{Code, Error, Result},
    group::calls::fence::Fence,
    transactions::{
        attempt::Answered,
        attempt::SERVICE_COMMIT_WAIT,
        branch::{PlannedCall, Prepare},
        participant::{BranchInfo, Participant},
        peer_requests::{Location, PeerRequests},
        requests::{describe, vote_of_service},
        services::TransactionServices,
    },
};

/// A branch of a service.
#[derive(Clone)]
struct Branch {
    name: String,
    service: Arc<dyn Participant>,
    prepare: Prepare,
}

/// The result of preparing a branch: the reply and the node that has it, or the reason why not.
type PreparedBranch = std::result::Result<(Bytes, Location), NotPrepared>;

enum NotPrepared {
    /// Another transaction was in the way.
    Conflict,
    Failed(Error),
}

/// Runs a transaction, and repeats it if another one was in the way. Returns the replies.
///
/// # Errors
/// [`Code::InvalidArgument`] if a call goes to a group, and the errors of any transaction.
pub(crate) async fn commit(
    services: Arc<TransactionServices>,
    protocol: CommitProtocol,
    calls: Vec<PlannedCall>,
    fence: Option<Arc<Fence>>,
    deadline: Instant,
) -> Result<Vec<Bytes>> {
    let mut branches: Vec<Branch> = Vec::with_capacity(calls.len());
    for call in calls {
        let PlannedCall::Service { name, service, prepare, .. } = call else {
            let message = "a transaction with calls to groups stores its decision in a group; \
                           leave out `.protocol(..)`";
            return Err(Error::invalid(message));
        };
        if branches.iter().any(|branch| branch.name == name) {
            return Err(Error::two_branches(&name));
        }
        branches.push(Branch { name, service, prepare });
    }
    let mut is_ordered = false;
    while Instant::now() < deadline {
        let (home, host) = await_acceptors(&services, protocol, deadline).await?;
        let attempt = Attempt {
            services: &services,
            host,
            id: services.draw_id()?,
            protocol,
            home,
            fence: fence.as_deref(),
            deadline,
        };
        if let Some(replies) = attempt.run(&branches, is_ordered).await? {
            return Ok(replies);
        }
        is_ordered = true;
    }
    let message =
        "until the deadline, other transactions had locked what this one uses; call again";
    Err(Error::new(Code::Conflict, message))
}

/// Returns the id and the actor for a new transaction. Waits while the acceptors are replaced.
async fn await_acceptors(
    services: &TransactionServices,
    protocol: CommitProtocol,
    deadline: Instant,
) -> Result<(GroupId, Addr<BranchHost>)> {
    const PAUSE: Duration = Duration::from_millis(10);
    loop {
        if let Some(home) = services.open_home(protocol)
            && let Some(host) = services.branch_host(home)
        {
            return Ok((home, host));
        }
        if services.are_acceptors_lost() {
            return Err(Error::acceptors_lost());
        }
        if Instant::now() >= deadline {
            let message = "this node did not learn the acceptors of Paxos Commit before the \
                           deadline; run `doctor`, or call another node";
            return Err(Error::new(Code::NoPart, message));
        }
        sleep(PAUSE).await;
    }
}

struct Attempt<'a> {
    services: &'a Arc<TransactionServices>,
    host: Addr<BranchHost>,
    id: TransactionId,
    protocol: CommitProtocol,
    home: GroupId,
    fence: Option<&'a Fence>,
    deadline: Instant,
}

impl Attempt<'_> {
    fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))
    }

    /// Prepares all branches, and lets the protocol decide. Returns `None` if another transaction
    /// was in the way.
    async fn run(&self, branches: &[Branch], is_ordered: bool) -> Result<Option<Vec<Bytes>>> {
        let _listing = self.services.running.list(self.id);
        let prepared = self.prepare_all(branches, is_ordered).await;
        let mut replies = Vec::new();
        let mut processes = SortedMap::new();
        let mut failure = None;
        for branch in prepared {
            match branch {
                Ok((reply, Location { node, process })) => {
                    replies.push(reply);
                    // A node that has restarted between two branches would vote without knowing the
                    // first one. The transaction is then repeated, as after a conflict.
                    if processes.insert(node, process).is_some_and(|earlier| earlier != process) {
                        failure.get_or_insert(None);
                    }
                }
                // An error says more than a conflict.
                Err(NotPrepared::Conflict) => {
                    failure.get_or_insert(None);
                }
                Err(NotPrepared::Failed(error)) => {
                    if !matches!(failure, Some(Some(_))) {
                        failure = Some(Some(error));
                    }
                }
            }
        }
        if let Some(failure) = failure {
            self.abort(branches).await;
            return failure.map_or(Ok(None), Err);
        }
        match self.decide(processes.into_keys().collect()).await {
            Ok(Decision::Commit) => Ok(Some(replies)),
            // The acceptors were replaced, so the participants may not have been asked to vote.
            Ok(Decision::Abort) if self.services.open_home(self.protocol) != Some(self.home) => {
                self.abort(branches).await;
                Ok(None)
            }
            // A node was restarted before it has voted.
            Ok(Decision::Abort) => Ok(None),
            Err(error) => {
                if error.outcome() == Outcome::NotApplied {
                    self.abort(branches).await;
                }
                Err(error)
            }
        }
    }

    /// Prepares the branches, at the same time or in the order of their names. After a conflict the
    /// order prevents that two transactions wait for each other.
    async fn prepare_all(&self, branches: &[Branch], is_ordered: bool) -> Vec<PreparedBranch> {
        let mut order: Vec<usize> = (0..branches.len()).collect();
        if is_ordered {
            sorted::sort_by_key(&mut order, |at| branches.get(*at).map(|branch| &branch.name));
        }
        let mut prepared: Vec<Option<PreparedBranch>> = branches.iter().map(|_| None).collect();
        let mut running = Vec::new();
        for at in order {
            let Some(branch) = branches.get(at) else { continue };
            let task = crate::base::runtime::spawn(self.prepare(branch.clone()));
            if is_ordered {
                let result = task.await.unwrap_or(Err(NotPrepared::Conflict));
                let has_failed = result.is_err();
                prepared[at] = Some(result);
                if has_failed {
                    break;
                }
            } else {
                running.push((at, task));
            }
        }
        for (at, task) in running {
            prepared[at] = Some(task.await.unwrap_or(Err(NotPrepared::Conflict)));
        }
        prepared.into_iter().flatten().collect()
    }

    /// Prepares a branch, and tells the actor of its node.
    fn prepare(
        &self,
        Branch { name, prepare, .. }: Branch,
    ) -> impl Future<Output = PreparedBranch> + 'static {
        let id = self.id;
        let left = self.time_left();
        let services = Arc::clone(self.services);
        let host = self.host.clone();
        let home = self.home;
        async move {
            let Some(peers) = services.peers() else {
                return Err(NotPrepared::Failed(stopping()));
            };
            let expires = peers.wall_time() + left;
            let home = with_voter(home, peers.node());
            let prepared = timeout(left, prepare(BranchInfo { id, home, expires })).await;
            let (vote, answered) = vote_of_service(&name, prepared.ok());
            match (vote, answered) {
                (Vote::Yes, Answered::Replies(mut replies, _)) => {
                    let reply = replies.pop().unwrap_or_default();
                    if let Some(location) = peers.take_location(id, &name) {
                        return Ok((reply, location));
                    }
                    let prepared = Prepared { id, service: name };
                    host.send(prepared).await.map_err(|_| NotPrepared::Failed(stopping()))?;
                    Ok((reply, Location { node: peers.node(), process: None }))
                }
                (Vote::Conflict, _) => Err(NotPrepared::Conflict),
                (_, Answered::Failed(error)) => Err(NotPrepared::Failed(error)),
                (_, Answered::Refused(refusal)) => Err(NotPrepared::Failed(describe(&refusal))),
                (..) => {
                    let message = format!("{name:?} did not answer before the deadline");
                    Err(NotPrepared::Failed(Error::new(Code::Deadline, message)))
                }
            }
        }
    }

    /// Aborts all branches. Those that cannot be reached abort when the transaction has expired.
    async fn abort(&self, branches: &[Branch]) {
        self.host.send(Forget(self.id)).await.ok();
        for Branch { name, service, .. } in branches {
            if let Err(error) = service.abort(self.id).await {
                tracing::debug!(participant = %name, transaction = %self.id, %error, "abort later");
            }
        }
    }

    async fn decide(&self, nodes: BTreeSet<NodeId>) -> Result<Decision> {
        let members = Members::new(nodes);
        let node = self.services.peers().map(PeerRequests::node).ok_or_else(stopping)?;
        let transaction = members.and_then(|members| Transaction::new(node, members));
        let Some(transaction) = transaction else {
            let message = "a transaction needs a call";
            return Err(Error::invalid(message));
        };
        if let Some(fence) = self.fence {
            fence.check(self.time_left()).await?;
        }
        let (answer, answered) = oneshot::channel();
        let (carried_out, was_carried_out) = oneshot::channel();
        self.host.do_send(Begin { id: self.id, transaction, answer, carried_out });
        match timeout(self.time_left(), answered).await {
            Ok(Ok(Some(Decision::Abort))) => Ok(Decision::Abort),
            Ok(Ok(Some(Decision::Commit))) => {
                // Until its branch has ended, a database would show the old rows to the caller.
                timeout(self.time_left().min(SERVICE_COMMIT_WAIT), was_carried_out).await.ok();
                Ok(Decision::Commit)
            }
            Ok(Ok(None)) => {
                let message = "the node has too many unfinished transactions; call again later";
                Err(Error::new(Code::Busy, message))
            }
            Ok(Err(_)) => Err(Error::stopping(Outcome::Unknown)),
            Err(_) => {
                let message = format!(
                    "the deadline passed before the transaction {} was decided; it may be \
                     committed: read the state before you retry it",
                    self.id
                );
                Err(Error::new(Code::Deadline, message).having(Outcome::Unknown))
            }
        }
    }
}

fn stopping() -> Error {
    Error::stopping(Outcome::NotApplied)
}
