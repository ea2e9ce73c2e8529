//! The state of a group on this node. The group's actors write it, and operators and clients read
//! it.

use std::{
    path::PathBuf,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use consensus_core::{
    Index, Members, Membership, NodeId, Status, Time, WallTime,
    divergence::Verdict,
    internal::{Hold, Place, QuorumRule},
    paxos::Quorums,
    pbft::{EpochProof, Keyring, Signer},
    replica::{KEY_LIFETIME, Versions},
    server::TransactionStatus,
    snapshot::Manifest,
    sorted::SortedMap,
};
use tokio::sync::broadcast;

use super::{containment::Notices, streams::feed::Feed};
use crate::{
    base::{
        clock::NodeClock,
        error::{Code, Error},
        sync::lock,
    },
    net::keys::evidence::EvidenceFile,
    storage::snapshots::{SnapshotFailure, SnapshotListener},
};

/// For how long `doctor` reports a write that a replica has discarded.
const DISCARDED_WRITES_SHOWN_FOR: Duration = Duration::from_secs(3_600);

/// For how long `doctor` reports a failed snapshot. No later one may be needed, as when the peer
/// that it was for is gone.
const FAILED_SNAPSHOT_SHOWN_FOR: Duration = Duration::from_secs(600);

/// Why a replica serves nothing while it hangs.
pub(crate) const HANGS: &str = "the replica hangs in its file of rows, or in a command";
pub(crate) const HANGS_IN_CALL: &str =
    "a command or a query of the program, or a copy of its state, takes very long";

pub(crate) fn error_of_hang(group: &str, status: &GroupStatus) -> Error {
    let cause = status.cause_of_hang();
    Error::new(Code::GroupStopped, format!("call {group:?} at another node; on this one, {cause}"))
}

/// The state of a group, for operators and clients.
#[derive(Debug)]
pub(crate) struct GroupStatus {
    clock: NodeClock,
    now: Mutex<(Status, Index)>,
    /// The snapshots of the group that are on this node, oldest first.
    snapshots: Mutex<Vec<Manifest>>,
    /// When and why the last snapshot has failed, if it has.
    snapshot_failure: Mutex<Option<(Time, SnapshotFailure)>>,
    /// Set while this node has a replica on disk.
    pub(crate) storage: Mutex<Option<crate::answers::StorageReport>>,
    /// Whether that replica is still trying a new `upcast` on its states, or rebuilds its indexes
    /// because of a new release.
    pub(crate) is_checking_upcast: AtomicBool,
    /// Whether that replica has stopped because a commit to its file does not end.
    pub(crate) has_hanging_commit: AtomicBool,
    /// Whether the replica hangs, and so cannot report that it has stopped.
    pub(crate) is_hanging: AtomicBool,
    /// Whether it does so in the user's code.
    pub(crate) hangs_in_call: AtomicBool,
    pub(crate) notices: Notices,
    /// The new fields whose values were discarded, and when that last happened.
    pub(crate) discarded_writes: Mutex<SortedMap<&'static str, Time>>,
    /// Whether the group waits for the snapshots with which a change of its members begins.
    is_paused_for_change: AtomicBool,
    release: Mutex<ReleaseStatus>,
    key_lifetime_ms: AtomicU64,
    /// Whether the replica has calls in progress, for which it needs ticks.
    has_calls: AtomicBool,
    /// Whether this node knows where to send commands. It may, even without a replica.
    has_route: AtomicBool,
    /// The time from which it needs a tick for its timers or messages.
    wake_at: Mutex<Option<Time>>,
    pub(crate) feed: Feed,
    pub(crate) is_region: bool,
    /// The latest span that a replica of the region has had here, and its epoch.
    pub(crate) owned: Mutex<Option<(consensus_core::spans::Span, u64)>>,
    /// The id of the hand-over in which the replica is the source, and what it gives away.
    pub(crate) giving: Mutex<Option<(u64, consensus_core::spans::Given)>>,
    /// Whether the region was called since it was measured.
    pub(crate) was_called: AtomicBool,
    singletons: Mutex<consensus_core::sorted::SortedSet<String>>,
    /// Whether the replica has everything that was committed while it had no leader.
    caught_up: AtomicBool,
    /// Notifies of a new leader or membership. Unlike a `watch` channel, it wakes receivers in a
    /// fixed order, so that test runs can be repeated.
    changes: broadcast::Sender<()>,
    /// Notifies of newly applied entries.
    applies: broadcast::Sender<()>,
    /// The time by the voters' clocks, and when it was read.
    voter_time: Mutex<(Time, WallTime)>,
    transactions: Mutex<TransactionStatus>,
    byzantine: Mutex<Option<ByzantineStatus>>,
    pub(crate) pbft_log: Mutex<PbftLog>,
    /// Under EPaxos: the instances of this node on the fast path, and all of them.
    pub(crate) paths: Mutex<Option<[u64; 2]>>,
    pub(crate) interferes_by_key: bool,
    /// Set under Multi-Paxos, unless the group is sharded.
    pub(crate) quorum_rule: Mutex<Option<QuorumRule>>,
    comparison: Mutex<Option<(Index, Verdict)>>,
    /// The membership with which this node started the group, once it has.
    first_members: OnceLock<Membership>,
    /// Whether the group may be new to a cluster that is already running.
    is_added_later: AtomicBool,
    /// Whether the roles have not started, because the first members were not known.
    awaits_roles: AtomicBool,
}

/// The state of a group whose replicas do not trust each other.
#[derive(Clone, Debug)]
pub(crate) struct ByzantineStatus {
    pub(crate) keys: Arc<EpochKeys>,
    /// The evidence against each faulty replica, with its file.
    pub(crate) evidence: Vec<(EvidenceFile, Option<PathBuf>)>,
}

/// What only the roles know of the log of a group under PBFT.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PbftLog {
    /// The time that the next command sees at least.
    pub(crate) time: WallTime,
    /// Whether no quorum can agree on the last snapshot that this process has taken.
    pub(crate) is_snapshot_disputed: bool,
}

/// The keys of a group under PBFT in its present epoch.
#[derive(Debug)]
pub(crate) struct EpochKeys {
    pub(crate) signer: Signer,
    /// The proofs of the changes that have led to this epoch.
    pub(crate) proofs: Arc<[EpochProof]>,
    /// The keyring that this node's owner approves as the next one.
    pub(crate) approved: Option<Arc<Keyring>>,
}

impl EpochKeys {
    pub(crate) fn keyring(&self) -> &Keyring {
        self.signer.verifier().keyring()
    }
}

/// The releases of a group's members, as far as this node knows them.
#[derive(Clone, Debug)]
pub(crate) struct ReleaseStatus {
    /// The versions that the group uses.
    pub(crate) versions: Versions,
    /// The version of this node's program.
    pub(crate) program: u32,
    /// The versions that each member's program knows. `None` for a member that has not reported
    /// them.
    pub(crate) members: SortedMap<NodeId, Option<Versions>>,
    /// Why this node applies no more entries of the group, if that is so.
    pub(crate) stopped: Option<String>,
    /// The members whose replicas hold before a call, this node included.
    pub(crate) holds: SortedMap<NodeId, Hold>,
    /// The call at which this node holds, if the group can fail it.
    pub(crate) failable: Option<Place>,
    /// The other members that have reported that they have stopped.
    pub(crate) stopped_on: Vec<NodeId>,
}

impl GroupStatus {
    pub(crate) fn new(clock: NodeClock) -> Self {
        let status = Status { role: "follower", ..Status::default() };
        let now = Mutex::new((status, Index::ZERO));
        let release = Mutex::new(ReleaseStatus {
            versions: Versions::FIRST,
            program: 1,
            members: SortedMap::new(),
            stopped: None,
            holds: SortedMap::new(),
            failable: None,
            stopped_on: Vec::new(),
        });
        let voter_time = Mutex::new((clock.now(), WallTime::default()));
        Self {
            notices: Notices::new(clock.clone()),
            clock,
            now,
            snapshots: Mutex::default(),
            snapshot_failure: Mutex::default(),
            storage: Mutex::default(),
            quorum_rule: Mutex::default(),
            is_checking_upcast: AtomicBool::new(false),
            is_hanging: AtomicBool::new(false),
            hangs_in_call: AtomicBool::new(false),
            has_hanging_commit: AtomicBool::new(false),
            discarded_writes: Mutex::default(),
            is_paused_for_change: AtomicBool::new(false),
            release,
            key_lifetime_ms: AtomicU64::new(KEY_LIFETIME.as_millis() as u64),
            has_calls: AtomicBool::new(false),
            has_route: AtomicBool::new(false),
            caught_up: AtomicBool::new(false),
            changes: broadcast::Sender::new(1),
            applies: broadcast::Sender::new(1),
            voter_time,
            transactions: Mutex::default(),
            byzantine: Mutex::default(),
            pbft_log: Mutex::default(),
            paths: Mutex::default(),
            interferes_by_key: false,
            wake_at: Mutex::default(),
            feed: Feed::default(),
            is_region: false,
            owned: Mutex::default(),
            giving: Mutex::default(),
            was_called: AtomicBool::new(false),
            singletons: Mutex::default(),
            comparison: Mutex::default(),
            first_members: OnceLock::new(),
            is_added_later: AtomicBool::new(false),
            awaits_roles: AtomicBool::new(false),
        }
    }

    pub(crate) fn set_first_members(&self, members: Membership) {
        self.first_members.set(members).ok();
    }

    /// Returns `None` while the group waits for its first members, and so has no roles.
    pub(crate) fn first_members(&self) -> Option<&Membership> {
        self.first_members.get()
    }

    pub(crate) fn set_awaits_roles(&self, awaits: bool) {
        self.awaits_roles.store(awaits, Ordering::Release);
    }

    pub(crate) fn awaits_roles(&self) -> bool {
        self.awaits_roles.load(Ordering::Acquire)
    }

    /// Returns how many of these voters an election and a commit need, if the group can have other
    /// sizes than its protocol's usual ones.
    pub(crate) fn quorum_sizes(&self, voters: &Members) -> Option<Quorums> {
        lock(&self.quorum_rule).as_ref()?.expected(voters)
    }

    /// Returns how many of these voters must take part in a commit.
    pub(crate) fn commit_quorum(&self, voters: &Members) -> usize {
        if let Some(keys) = self.epoch_keys() {
            return keys.keyring().quorum();
        }
        self.quorum_sizes(voters).map_or_else(|| voters.majority(), |sizes| sizes.accept())
    }

    pub(crate) fn set_paused_for_change(&self, is_paused: bool) {
        self.is_paused_for_change.store(is_paused, Ordering::Relaxed);
    }

    pub(crate) fn is_paused_for_change(&self) -> bool {
        self.is_paused_for_change.load(Ordering::Relaxed)
    }

    pub(crate) fn set_added_later(&self) {
        self.is_added_later.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_added_later(&self) -> bool {
        self.is_added_later.load(Ordering::Relaxed)
    }

    /// Stores the keys of a group under PBFT. The evidence of an earlier epoch is no longer shown.
    pub(crate) fn set_epoch_keys(&self, keys: EpochKeys) {
        let mut status = lock(&self.byzantine);
        let epoch = keys.keyring().epoch();
        let same_epoch = status.take().filter(|former| former.keys.keyring().epoch() == epoch);
        let evidence = same_epoch.map(|former| former.evidence).unwrap_or_default();
        *status = Some(ByzantineStatus { keys: Arc::new(keys), evidence });
    }

    pub(crate) fn epoch_keys(&self) -> Option<Arc<EpochKeys>> {
        lock(&self.byzantine).as_ref().map(|status| Arc::clone(&status.keys))
    }

    pub(crate) fn add_evidence(&self, evidence: EvidenceFile, path: Option<PathBuf>) {
        if let Some(status) = lock(&self.byzantine).as_mut() {
            status.evidence.push((evidence, path));
        }
    }

    pub(crate) fn byzantine(&self) -> Option<ByzantineStatus> {
        lock(&self.byzantine).clone()
    }

    /// Stores the result of a comparison of states. Returns whether the verdict has changed.
    pub(crate) fn set_comparison(&self, index: Index, verdict: Verdict) -> bool {
        lock(&self.comparison)
            .replace((index, verdict.clone()))
            .is_none_or(|(_, old)| old != verdict)
    }

    /// Forgets what was known of a replica that is deleted.
    pub(crate) fn clear_replica(&self) {
        lock(&self.snapshots).clear();
        *lock(&self.snapshot_failure) = None;
        *lock(&self.storage) = None;
        self.is_checking_upcast.store(false, Ordering::Relaxed);
        self.has_hanging_commit.store(false, Ordering::Relaxed);
        *lock(&self.comparison) = None;
    }

    pub(crate) fn comparison(&self) -> Option<(Index, Verdict)> {
        lock(&self.comparison).clone()
    }

    pub(crate) fn set_status(&self, status: Status) {
        let mut now = lock(&self.now);
        let Status { leader, membership, .. } = &now.0;
        let changes = (*leader, membership) != (status.leader, &status.membership);
        now.0 = status;
        drop(now);
        if changes {
            self.changes.send(()).ok();
        }
    }

    pub(crate) fn set_applied(&self, applied: Index) {
        lock(&self.now).1 = applied;
        self.applies.send(()).ok();
    }

    pub(crate) fn set_transactions(&self, transactions: TransactionStatus) {
        *lock(&self.transactions) = transactions;
    }

    pub(crate) fn transactions(&self) -> TransactionStatus {
        *lock(&self.transactions)
    }

    pub(crate) fn set_voter_time(&self, now: Time, time: WallTime) {
        *lock(&self.voter_time) = (now, time);
    }

    /// Returns the time by the voters' clocks, as far as this node knows it.
    pub(crate) fn voter_time(&self) -> WallTime {
        let (read, time) = *lock(&self.voter_time);
        time + self.clock.now().since(read)
    }

    pub(crate) fn snapshots(&self) -> Vec<Manifest> {
        lock(&self.snapshots).clone()
    }

    /// Returns why a snapshot has recently failed, unless a later one has succeeded. A peer's
    /// snapshot is also no longer needed once the replica has caught up from the log.
    pub(crate) fn snapshot_failure(&self) -> Option<String> {
        let (failed_at, failure) = lock(&self.snapshot_failure).clone()?;
        let applied = lock(&self.now).1;
        let is_needed = failure.received_index.is_none_or(|index| applied < index);
        let is_recent = self.clock.now() < failed_at + FAILED_SNAPSHOT_SHOWN_FOR;
        (is_needed && is_recent).then_some(failure.reason)
    }

    /// Forgets that this node could not write a snapshot, which is no longer needed.
    pub(crate) fn forget_failed_write(&self) {
        lock(&self.snapshot_failure).take_if(|(_, failure)| failure.received_index.is_none());
    }

    /// Returns the length of the latest snapshot.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        lock(&self.snapshots).last().map_or(0, |snapshot| snapshot.length)
    }

    pub(crate) fn set_release(&self, release: ReleaseStatus) {
        *lock(&self.release) = release;
    }

    /// Returns the releases of the present members.
    pub(crate) fn release(&self) -> ReleaseStatus {
        let membership = self.membership();
        let mut release = lock(&self.release).clone();
        release.members.retain(|node, _| membership.is_member(*node));
        release.holds.retain(|node, _| membership.is_member(*node));
        release.stopped_on.retain(|node| membership.is_member(*node));
        if self.is_hanging.load(Ordering::Relaxed) {
            release.stopped = Some(self.cause_of_hang().to_owned());
        }
        release
    }

    /// Returns the versions that the group uses.
    pub(crate) fn versions(&self) -> Versions {
        lock(&self.release).versions
    }

    pub(crate) fn set_key_lifetime(&self, lifetime: Duration) {
        self.key_lifetime_ms.store(lifetime.as_millis() as u64, Ordering::Relaxed);
    }

    /// Returns for how long a call can rely on the group to keep an idempotency key.
    pub(crate) fn key_lifetime(&self) -> Duration {
        Duration::from_millis(self.key_lifetime_ms.load(Ordering::Relaxed))
    }

    /// Returns the new fields whose values were discarded in the last hour.
    pub(crate) fn discarded_fields(&self) -> Vec<String> {
        let now = self.clock.now();
        let mut writes = lock(&self.discarded_writes).clone();
        writes.retain(|_, last_write| now.since(*last_write) < DISCARDED_WRITES_SHOWN_FOR);
        writes.into_keys().map(str::to_owned).collect()
    }

    pub(crate) fn is_stopped(&self) -> bool {
        lock(&self.release).stopped.is_some() || self.is_hanging.load(Ordering::Relaxed)
    }

    pub(crate) fn cause_of_hang(&self) -> &'static str {
        if self.hangs_in_call.load(Ordering::Relaxed) { HANGS_IN_CALL } else { HANGS }
    }

    /// Returns whether the replica hangs in a read of its file, or because of a write.
    pub(crate) fn hangs_on_disk(&self) -> bool {
        let hangs_in_read =
            self.is_hanging.load(Ordering::Relaxed) && !self.hangs_in_call.load(Ordering::Relaxed);
        hangs_in_read || self.has_hanging_commit.load(Ordering::Relaxed)
    }

    /// Returns whether this node answers a read after a token without asking a peer.
    pub(crate) fn reads_tokens_alone(&self) -> bool {
        let has_trusted_leader = lock(&self.paths).is_none() && lock(&self.byzantine).is_none();
        has_trusted_leader && self.has_caught_up() && !self.is_stopped()
    }

    /// Waits for an answer of the replica. Returns `None` if that hangs.
    pub(crate) async fn unless_hanging<T>(&self, answer: impl Future<Output = T>) -> Option<T> {
        let mut answer = std::pin::pin!(answer);
        while !self.is_hanging.load(Ordering::Relaxed) {
            if let Ok(answer) = tokio::time::timeout(Duration::from_secs(1), &mut answer).await {
                return Some(answer);
            }
        }
        None
    }

    pub(crate) fn set_calls(&self, any: bool) {
        self.has_calls.store(any, Ordering::Relaxed);
    }

    pub(crate) fn set_route(&self, is_known: bool) {
        self.has_route.store(is_known, Ordering::Relaxed);
    }

    pub(crate) fn has_route(&self) -> bool {
        self.has_route.load(Ordering::Relaxed)
    }

    pub(crate) fn set_caught_up(&self, caught_up: bool) {
        self.caught_up.store(caught_up, Ordering::Relaxed);
    }

    pub(crate) fn has_caught_up(&self) -> bool {
        self.caught_up.load(Ordering::Relaxed)
    }

    /// Returns whether the name is new on this node.
    pub(crate) fn add_singleton(&self, name: &str) -> bool {
        lock(&self.singletons).insert(name.to_owned())
    }

    pub(crate) fn has_singletons(&self) -> bool {
        !lock(&self.singletons).is_empty()
    }

    pub(crate) fn set_wake_at(&self, at: Option<Time>) {
        *lock(&self.wake_at) = at;
    }

    /// Returns whether the replica has no calls, timers, messages or streams.
    pub(crate) fn is_idle(&self) -> bool {
        !self.has_calls.load(Ordering::Relaxed)
            && lock(&self.wake_at).is_none()
            && !self.feed.has_followers()
    }

    pub(crate) fn needs_tick(&self) -> bool {
        self.has_calls.load(Ordering::Relaxed)
            || lock(&self.wake_at).is_some_and(|at| at <= self.clock.now())
    }

    pub(crate) fn read(&self) -> (Status, Index) {
        lock(&self.now).clone()
    }

    pub(crate) fn membership(&self) -> Membership {
        lock(&self.now).0.membership.clone()
    }

    /// Returns whether this replica leads and has a valid lease.
    pub(crate) fn holds_lease(&self) -> bool {
        let until = lock(&self.now).0.lease_until;
        until.is_some_and(|until| self.clock.now() < until)
    }

    /// Returns a receiver that is notified of a new leader or membership.
    pub(crate) fn follow(&self) -> broadcast::Receiver<()> {
        self.changes.subscribe()
    }

    /// Returns a receiver that is notified of newly applied entries.
    pub(crate) fn follow_applied(&self) -> broadcast::Receiver<()> {
        self.applies.subscribe()
    }
}

impl SnapshotListener for GroupStatus {
    fn set_snapshots(&self, snapshots: Vec<Manifest>) {
        *lock(&self.snapshots) = snapshots;
    }

    fn set_failure(&self, failure: Option<SnapshotFailure>) {
        *lock(&self.snapshot_failure) = failure.map(|failure| (self.clock.now(), failure));
    }

    fn is_readable_on(&self, node: NodeId) -> bool {
        // A leader that has diverged may still be asked for its snapshot.
        if matches!(self.comparison(), Some((_, Verdict::Diverged(_)))) {
            return false;
        }
        let ReleaseStatus { versions, members, .. } = &*lock(&self.release);
        match members.get(&if self.is_region { super::region::node_of(node) } else { node }) {
            Some(Some(known)) => versions.and(*known) == *versions,
            Some(None) | None => true,
        }
    }
}
