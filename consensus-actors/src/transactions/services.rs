//! What the transactions of a node need: the groups that it hosts, the services that take part, and
//! the coordinator.

use std::{
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use actix::Addr;
use bytes::Bytes;
use consensus_core::{
    GroupId, Outcome, WallTime,
    client::Ask,
    codec::{Decode, Encode},
    internal::KeyTask,
    replica::GroupCommand,
    sorted::SortedMap,
    transaction::{Answer, TransactionCommand, TransactionId},
};
use futures_util::TryFutureExt;
use tokio::sync::oneshot;

use super::{
    atomic_commit::{BranchHost, CommitProtocol},
    coordinator::CoordinatorHandle,
    joining::KeyedAttempts,
    participant::Participant,
    peer_requests::PeerRequests,
    running::RunningTransactions,
};
use crate::{
    base::{
        error::{Code, Error, Result},
        known_bugs::KnownBug,
        sync::lock,
    },
    config::sharding::family_of,
    group::{
        calls::{
            call::await_answer,
            pending_call::{CallSink, HostedGroupInfo, PendingCall},
            router::Router,
        },
        registry::Groups,
    },
    surroundings::Platform,
    telemetry::trace::Parent,
};

/// The groups and services of a node that can take part in transactions.
pub(crate) struct TransactionServices {
    platform: Arc<dyn Platform>,
    groups: Weak<Groups>,
    services: Mutex<SortedMap<String, Arc<dyn Participant>>>,
    health: Mutex<SortedMap<String, ServiceHealth>>,
    pub(crate) running: RunningTransactions,
    pub(super) keyed_attempts: KeyedAttempts,

    coordinator: OnceLock<CoordinatorHandle>,
    peers: OnceLock<Arc<PeerRequests>>,
    /// The actors for transactions without a home group, by the id that stands for the group.
    branch_hosts: Mutex<SortedMap<GroupId, Addr<BranchHost>>>,
    /// The id for new transactions under Paxos Commit; `None` while no set of acceptors is open.
    paxos_commit_home: Mutex<Option<GroupId>>,
    are_acceptors_lost: AtomicBool,
}

/// What the node has learned by asking a service for its branches.
#[derive(Clone, Default)]
pub(crate) struct ServiceHealth {
    /// How many branches had been in doubt for more than a second, at the service's last answer.
    pub(crate) in_doubt: usize,
    /// Why the service has not answered since then.
    pub(crate) error: Option<String>,
    pub(crate) warning: Option<String>,
}

impl HostedGroupInfo {
    pub(crate) fn services(&self) -> Arc<TransactionServices> {
        Arc::clone(&self.services).downcast().expect("the node has set them")
    }

    /// Returns the name of the group's family, and the number of its groups.
    pub(crate) fn family(&self) -> Option<(&str, usize)> {
        let groups = self.name.rsplit_once("-of-")?.1.parse().ok()?;
        if !self.has_keys {
            return None;
        }
        Some((family_of(&self.name)?, groups))
    }
}

impl TransactionServices {
    pub(crate) fn new(groups: &Arc<Groups>, platform: Arc<dyn Platform>) -> Self {
        Self {
            platform,
            groups: Arc::downgrade(groups),
            services: Mutex::default(),
            health: Mutex::default(),
            running: RunningTransactions::default(),
            keyed_attempts: KeyedAttempts::default(),
            coordinator: OnceLock::new(),
            peers: OnceLock::new(),
            branch_hosts: Mutex::default(),
            paxos_commit_home: Mutex::default(),
            are_acceptors_lost: AtomicBool::new(false),
        }
    }

    /// Returns a random id for a new transaction.
    pub(super) fn draw_id(&self) -> Result<TransactionId> {
        self.platform.random_id().map(TransactionId).map_err(|error| {
            Error::new(Code::Disk, format!("cannot draw the id of a transaction: {error}"))
        })
    }

    /// Adds a service.
    pub(crate) fn add_service(&self, name: &str, service: Arc<dyn Participant>) -> Result {
        let mut services = lock(&self.services);
        if services.contains_key(name) {
            let message = format!("this node already has a participant {name:?}; use another name");
            return Err(Error::new(Code::GroupExists, message));
        }
        services.insert(name.to_owned(), service);
        Ok(())
    }

    /// Returns a service of this node.
    pub(crate) fn service(&self, name: &str) -> Option<Arc<dyn Participant>> {
        lock(&self.services).get(name).cloned()
    }

    pub(crate) fn services(&self) -> SortedMap<String, Arc<dyn Participant>> {
        lock(&self.services).clone()
    }

    pub(crate) fn note_answer(&self, service: &str, in_doubt: usize, warning: Option<String>) {
        let health = ServiceHealth { in_doubt, error: None, warning };
        let before = lock(&self.health).insert(service.to_owned(), health);
        if before.is_some_and(|before| before.error.is_some()) {
            tracing::info!(participant = %service, "the service answers again");
        }
    }

    pub(crate) fn note_failure(&self, service: &str, error: &str) {
        let mut all = lock(&self.health);
        let before = all.entry(service.to_owned()).or_default().error.replace(error.to_owned());
        if before.as_deref() != Some(error) {
            tracing::warn!(
                participant = %service, %error,
                "the service cannot be used, so its transactions fail; this node keeps trying"
            );
        }
    }

    pub(crate) fn health(&self) -> SortedMap<String, ServiceHealth> {
        lock(&self.health).clone()
    }

    /// Returns the name of a hosted group.
    pub(crate) fn group_name(&self, id: GroupId) -> Option<Arc<str>> {
        self.groups.upgrade()?.name(id)
    }

    /// Returns the receiver of calls to a hosted group.
    pub(crate) fn group(&self, id: GroupId) -> Option<Arc<dyn CallSink>> {
        self.groups.upgrade()?.sink(id)
    }

    pub(super) fn router(&self, root: GroupId) -> Option<Arc<Router>> {
        self.groups.upgrade()?.router(root)
    }

    /// Answers for a deleted region, which had finished all its transactions.
    pub(super) fn answer_of_deleted(
        &self,
        id: GroupId,
        command: &TransactionCommand,
    ) -> Option<Answer> {
        self.groups.upgrade()?.is_deleted(id).then(|| Answer::of_deleted_group(command))
    }

    /// Returns the number of groups of a hosted family.
    pub(crate) fn groups_of_family(&self, name: &str) -> Option<usize> {
        self.groups.upgrade()?.family_size(name)
    }

    pub(super) fn set_coordinator(&self, coordinator: CoordinatorHandle) {
        self.coordinator.set(coordinator).ok();
    }

    /// Returns the coordinator of the node's transactions.
    pub(super) fn coordinator(&self) -> Result<&CoordinatorHandle> {
        let running = self.coordinator.get().filter(|coordinator| coordinator.is_running());
        running.ok_or_else(|| Error::stopping(Outcome::NotApplied))
    }

    /// Adds the actor for a protocol that stores decisions outside of groups.
    pub(crate) fn add_branch_host(&self, home: GroupId, host: Addr<BranchHost>) {
        lock(&self.branch_hosts).insert(home, host);
    }

    /// Returns the actor for transactions with this home, if it is no group.
    pub(crate) fn branch_host(&self, home: GroupId) -> Option<Addr<BranchHost>> {
        lock(&self.branch_hosts).get(&home).cloned()
    }

    pub(crate) fn set_paxos_commit_home(&self, home: Option<GroupId>) {
        *lock(&self.paxos_commit_home) = home;
    }

    /// Returns the id for new transactions under a protocol without a home group.
    pub(crate) fn open_home(&self, protocol: CommitProtocol) -> Option<GroupId> {
        match protocol {
            CommitProtocol::PaxosCommit => *lock(&self.paxos_commit_home),
            CommitProtocol::TwoPhaseCommit | CommitProtocol::ThreePhaseCommit => {
                Some(protocol.home())
            }
        }
    }

    pub(crate) fn set_acceptors_lost(&self, are_lost: bool) {
        self.are_acceptors_lost.store(are_lost, Ordering::Relaxed);
    }

    pub(crate) fn are_acceptors_lost(&self) -> bool {
        self.are_acceptors_lost.load(Ordering::Relaxed)
    }

    pub(crate) fn branch_hosts(&self) -> Vec<Addr<BranchHost>> {
        lock(&self.branch_hosts).values().cloned().collect()
    }

    pub(crate) fn set_peers(&self, peers: Arc<PeerRequests>) {
        self.peers.set(peers).ok();
    }

    /// Returns the way to the participants of other nodes.
    pub(crate) fn peers(&self) -> Option<&PeerRequests> {
        self.peers.get().map(|peers| &**peers)
    }

    /// Sends an entry of a transaction to a group, and returns the answer. If this node does not
    /// host the group, another one does.
    pub(crate) async fn send_to_group(
        &self,
        id: GroupId,
        command: &TransactionCommand,
        deadline: Option<Duration>,
    ) -> Result<Answer> {
        self.send_to_group_with(id, command, None, deadline).await
    }

    /// Does the same for an entry that may have a task for an idempotency key.
    pub(super) async fn send_to_group_with(
        &self,
        id: GroupId,
        command: &TransactionCommand,
        task: Option<&KeyTask>,
        deadline: Option<Duration>,
    ) -> Result<Answer> {
        if let Some(answer) = self.answer_of_deleted(id, command) {
            return Ok(answer);
        }
        match (self.group(id), self.peers()) {
            (Some(sink), _) => send(sink, command, task, deadline).await,
            (None, Some(peers)) => peers.send_to_group(id, command, task, false).await,
            (None, None) => Err(Error::stopping(Outcome::NotApplied)),
        }
    }

    /// Asks the home for the decision, for a participant that holds locks. If the home takes demands,
    /// it will have a decision within seconds. Otherwise that may take until `expires`.
    pub(crate) async fn demand_decision(
        &self,
        home: GroupId,
        id: TransactionId,
        expires: WallTime,
    ) -> Result<Answer> {
        let question = TransactionCommand::Resolve { id, expires };
        if let Some(answer) = self.answer_of_deleted(home, &question) {
            return Ok(answer);
        }
        if self.group(home).is_none()
            && let Some(peers) = self.peers()
        {
            return peers.send_to_group(home, &question, None, true).await;
        }
        let Some(sink) = self.group(home).filter(takes_demands) else {
            return self.send_to_group(home, &question, None).await;
        };
        let demand = GroupCommand::DemandDecision { id, expires }.encoded();
        let (answer, _) = ask(sink, Ask::Command(demand.into()), None).await?;
        Ok(answer)
    }
}

/// Returns whether a home gives up an undecided transaction soon after a participant has asked.
fn takes_demands(sink: &Arc<dyn CallSink>) -> bool {
    let Some(group) = sink.group() else { return false };
    let is_byzantine = group.status.byzantine().is_some();
    let versions = group.status.versions();
    let takes_demands =
        if is_byzantine { versions.vouches_for_time() } else { versions.takes_demands() };
    takes_demands && !KnownBug::LocksOutlastWrongClock.is_back()
}

/// Sends an entry of a transaction at once, with its task for an idempotency key if it has one. The
/// future returns the group's answer.
pub(super) fn send(
    sink: Arc<dyn CallSink>,
    command: &TransactionCommand,
    task: Option<&KeyTask>,
    deadline: Option<Duration>,
) -> impl Future<Output = Result<Answer>> + use<> {
    ask(sink, Ask::Command(command.to_request_with(task)), deadline).map_ok(|(answer, _)| answer)
}

/// Sends a request of a transaction at once. The future returns the answer, and the index of the
/// state that it comes from.
pub(crate) fn ask(
    sink: Arc<dyn CallSink>,
    ask: Ask,
    deadline: Option<Duration>,
) -> impl Future<Output = Result<(Answer, consensus_core::Index)>> {
    ask_with_age(sink, ask, deadline, Duration::ZERO)
}

/// Does the same for a transaction that has run for `age`. It gets a lock before younger ones.
pub(super) fn ask_with_age(
    sink: Arc<dyn CallSink>,
    ask: Ask,
    deadline: Option<Duration>,
    age: Duration,
) -> impl Future<Output = Result<(Answer, consensus_core::Index)>> {
    let (answer, answered) = oneshot::channel();
    let age_ms = age.as_millis() as u32;
    sink.accept(PendingCall {
        deadline,
        age_ms,
        ..PendingCall::new(ask, answer, Parent::current())
    });
    async {
        let answer = await_answer(answered).await?;
        let index = answer.token.map(|token| token.index()).unwrap_or_default();
        decode_answer(answer.reply).map(|answer| (answer, index))
    }
}

fn decode_answer(reply: Bytes) -> Result<Answer> {
    Answer::decode_all(reply).map_err(|error| {
        let message = format!("the group's answer cannot be read: {error}; update this program");
        Error::new(Code::Undecodable, message).having(Outcome::Unknown)
    })
}
