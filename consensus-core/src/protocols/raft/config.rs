//! The configuration of a Raft replica, and its limits.

use std::time::Duration;

use super::{mutant::Mutant, progress::Window};
use crate::{
    base::bug_switch::Bugs,
    contract::{
        membership::{Membership, voters::NodeId},
        process::{Address, GroupId, RoleId},
    },
    protocols::{
        leadership::{ConfigError, PRIORITY_DEFAULT, check_lease, check_timing},
        tail::Tail,
    },
    storage::snapshot::SnapshotThresholds,
};

/// The configuration of one replica. Every `Config` is valid, since the builder checks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    id: NodeId,
    group: GroupId,
    membership: Membership,
    election_timeout: Duration,
    heartbeat: Duration,
    pre_vote: bool,
    check_quorum: bool,
    lease: bool,
    clock_drift: u8,
    rests: bool,
    announces_commits: bool,
    priority: u8,
    seed: u64,
    reads_from: u64,
    append_bytes_max: usize,
    append_window: usize,
    catch_up_slack: u64,
    append_window_bytes: usize,
    proposals_max: usize,
    proposals_bytes_max: usize,
    snapshot_entries: u64,
    snapshot_bytes: usize,
    snapshot_window: u32,
    tail_entries: u64,
    tail_bytes: usize,
    catch_up_bytes: usize,
    bugs: Bugs<Mutant>,
}

impl Config {
    /// Starts the configuration of the replica of `group` on node `id`.
    ///
    /// `membership` is the group's first membership, the same on all its first members. It is empty
    /// on a node that joins later. Memberships in the log override it.
    pub fn builder(id: NodeId, group: GroupId, membership: impl Into<Membership>) -> Builder {
        Builder {
            config: Self {
                id,
                group,
                membership: membership.into(),
                election_timeout: Duration::from_millis(1_000),
                heartbeat: Duration::from_millis(100),
                pre_vote: true,
                check_quorum: true,
                lease: false,
                // More than the rate at which time services correct a clock.
                clock_drift: 10,
                rests: true,
                announces_commits: false,
                priority: PRIORITY_DEFAULT,
                seed: id.number() ^ group.0,
                reads_from: 0,
                // Keeps a frame far below the transport's limit of 4 MiB.
                append_bytes_max: 1 << 20,
                // Enough to fill a round trip. A follower that falls behind takes no more memory
                // than this.
                append_window: 64,
                // About as many entries as are in flight to a follower under load.
                catch_up_slack: 1_000,
                append_window_bytes: 16 << 20,
                // Queueing more commands only adds latency.
                proposals_max: 16_384,
                // The log in memory grows by the bytes in flight, here and on each follower.
                proposals_bytes_max: 64 << 20,
                // Bounds the entries that a restart replays, and the log's size in memory and on
                // disk.
                snapshot_entries: 100_000,
                snapshot_bytes: 64 << 20,
                // Chunks of 1 MiB. Four fill a link and leave room on it for heartbeats.
                snapshot_window: 4,
                // About as many entries as a follower misses during a restart or a short outage.
                tail_entries: 5_000,
                tail_bytes: 16 << 20,
                // About as many bytes as are written while a snapshot is sent.
                catch_up_bytes: 128 << 20,
                bugs: Bugs::default(),
            },
        }
    }

    /// Returns the node that this replica runs on.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the group.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the first membership of the group, empty on a node that joins later.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns the shortest time without a message of a leader after which a follower campaigns.
    pub fn election_timeout(&self) -> Duration {
        self.election_timeout
    }

    /// Returns the interval between a leader's heartbeats.
    pub fn heartbeat(&self) -> Duration {
        self.heartbeat
    }

    /// Tells whether a replica holds a pre-vote before it campaigns.
    pub fn pre_vote(&self) -> bool {
        self.pre_vote
    }

    /// Tells whether a leader without answers of a majority steps down, and whether voters refuse
    /// candidates while their leader is alive.
    pub fn check_quorum(&self) -> bool {
        self.check_quorum
    }

    /// Tells whether this replica uses leases: as a voter it promises the leader to refuse other
    /// candidates, and as the leader it answers reads under such promises.
    pub fn lease(&self) -> bool {
        self.lease
    }

    /// Returns by how many percent, at most, the clocks of two members differ in rate.
    pub fn clock_drift(&self) -> u8 {
        self.clock_drift
    }

    /// Tells whether a leader announces that its whole log is committed.
    pub fn announces_commits(&self) -> bool {
        self.announces_commits
    }

    /// Tells whether the group stops its heartbeats while it is idle.
    pub fn rests(&self) -> bool {
        self.rests
    }

    /// Returns the priority of this replica as a leader.
    pub fn priority(&self) -> u8 {
        self.priority
    }

    /// Returns the seed of the election timer.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns the id after which this run of the process numbers its requests for read indices.
    pub fn reads_from(&self) -> u64 {
        self.reads_from
    }

    /// Returns the bytes of commands after which an Append is full.
    pub fn append_bytes_max(&self) -> usize {
        self.append_bytes_max
    }

    /// Returns how many Appends to one follower may be unanswered.
    pub fn append_window(&self) -> usize {
        self.append_window
    }

    /// Returns how many entries a learner may lack and still become a voter.
    pub fn catch_up_slack(&self) -> u64 {
        self.catch_up_slack
    }

    /// Returns how many bytes of commands to one follower may be unanswered.
    pub fn append_window_bytes(&self) -> usize {
        self.append_window_bytes
    }

    /// Returns how many commands, and how many reads, may be in flight.
    pub fn proposals_max(&self) -> usize {
        self.proposals_max
    }

    /// Returns how many bytes of commands may be in flight before more are refused.
    pub fn proposals_bytes_max(&self) -> usize {
        self.proposals_bytes_max
    }

    /// Returns how much may be unanswered by one follower.
    pub(super) fn window(&self) -> Window {
        Window { appends: self.append_window, bytes: self.append_window_bytes }
    }

    /// Returns after how many entries a snapshot is taken.
    pub fn snapshot_entries(&self) -> u64 {
        self.snapshot_entries
    }

    /// Returns after how many bytes of commands a snapshot is taken.
    pub fn snapshot_bytes(&self) -> usize {
        self.snapshot_bytes
    }

    /// Returns the number of entries and bytes after which a snapshot is taken.
    pub(super) fn snapshot_thresholds(&self) -> SnapshotThresholds {
        let entries = self.snapshot_entries;
        let bytes = self.snapshot_bytes;
        SnapshotThresholds { entries, bytes, node: self.id }
    }

    /// Returns how many parts of a snapshot may be in flight to a follower.
    pub fn snapshot_window(&self) -> u32 {
        self.snapshot_window
    }

    /// Returns how many entries that a snapshot covers stay in memory, for slow followers.
    pub fn tail_entries(&self) -> u64 {
        self.tail_entries
    }

    /// Returns how many bytes of commands covered by a snapshot stay in memory, for slow followers.
    /// The lower of this limit and [`tail_entries`](Self::tail_entries) applies.
    pub fn tail_bytes(&self) -> usize {
        self.tail_bytes
    }

    pub(super) fn set_tail(&mut self, tail: Tail) {
        self.tail_entries = tail.entries;
        self.tail_bytes = tail.bytes;
    }

    /// Returns how many bytes of commands stay in memory for a follower that is receiving an older
    /// snapshot.
    pub fn catch_up_bytes(&self) -> usize {
        self.catch_up_bytes
    }

    /// Tells whether this known bug is switched on.
    pub(super) fn has_bug(&self, mutant: Mutant) -> bool {
        self.bugs.has(mutant)
    }

    /// Returns the address of this group's replica on `node`.
    pub fn peer(&self, node: NodeId) -> Address {
        Address { node, seat: RoleId::ONLY }
    }
}

/// Builds a [`Config`].
#[derive(Clone, Debug)]
pub struct Builder {
    config: Config,
}

impl Builder {
    /// Sets the shortest election timeout T; each is drawn from T to 2T. Default 1 s.
    ///
    /// It must be several heartbeats long: one lost heartbeat should not cost an election.
    #[must_use]
    pub fn election_timeout(mut self, timeout: Duration) -> Self {
        self.config.election_timeout = timeout;
        self
    }

    /// Sets how often a leader sends heartbeats. Default 100 ms.
    #[must_use]
    pub fn heartbeat(mut self, interval: Duration) -> Self {
        self.config.heartbeat = interval;
        self
    }

    /// Sets whether a replica holds a pre-vote before it campaigns (dissertation 9.6). Default
    /// true.
    ///
    /// Without pre-vote, a replica that was cut off comes back with a later term and deposes a
    /// working leader. All members should have the same setting.
    #[must_use]
    pub fn pre_vote(mut self, enabled: bool) -> Self {
        self.config.pre_vote = enabled;
        self
    }

    /// Sets whether a leader steps down after an election timeout without answers of a majority,
    /// and whether voters refuse other candidates while their leader is alive (dissertation 6.2,
    /// 4.2.3). Default true. While disks are slow, the leader waits three more timeouts.
    ///
    /// Without it, a leader that is cut off stays leader until the network recovers, although it
    /// can commit nothing. And a replica that does not receive the leader's messages disturbs the
    /// replicas that do. All members should have the same setting.
    #[must_use]
    pub fn check_quorum(mut self, enabled: bool) -> Self {
        self.config.check_quorum = enabled;
        self
    }

    /// Sets whether the replica uses leases (dissertation 6.4.1). Default false.
    ///
    /// As a voter it promises the leader for how long it refuses other candidates. As the leader it
    /// answers [`ReadLevel::Lease`](crate::ReadLevel) from its own state while promises of a
    /// majority last. Leases need [`check_quorum`](Self::check_quorum), which makes voters refuse
    /// other candidates. All members should have the same setting; a leader does not rely on
    /// members without leases. A member that restarts with a shorter election timeout than before,
    /// or without `check_quorum`, breaks the promises that it gave. Change these settings only
    /// while no member has leases.
    #[must_use]
    pub fn lease(mut self, enabled: bool) -> Self {
        self.config.lease = enabled;
        self
    }

    /// Sets by how many percent, at most, the clocks of two members differ in rate. Valid from 1 to
    /// 50, default 10.
    ///
    /// Leases are shorter by this share. They are safe only while the bound holds. A clock that
    /// stops while others run breaks it, so the clock of a machine must also count the time that
    /// the machine is suspended.
    #[must_use]
    pub fn clock_drift(mut self, percent: u8) -> Self {
        self.config.clock_drift = percent;
        self
    }

    /// Sets whether a leader tells the others at its next tick that its whole log is committed.
    /// Otherwise they learn that with the next heartbeat, as in the paper. Default false.
    #[must_use]
    pub fn announces_commits(mut self, announces: bool) -> Self {
        self.config.announces_commits = announces;
        self
    }

    /// Sets whether an idle leader stops its heartbeats, and its followers stop their election
    /// timers. Default true.
    ///
    /// The host must report a node that does not answer ([`Control::Silent`](super::Control)).
    /// Otherwise the followers of a crashed leader never learn of the crash.
    #[must_use]
    pub fn rests(mut self, rests: bool) -> Self {
        self.config.rests = rests;
        self
    }

    /// Sets the priority of this replica as a leader, from 0 to 255. Default 100.
    ///
    /// Let T be the election timeout. Without a leader, a replica of priority 100 campaigns after T
    /// to 2T. A higher priority narrows that range, down to T to 1.25 T at 255. A lower priority
    /// delays the campaign by T/100 for each step. A replica of priority 0 campaigns after 5T to
    /// 6T, if no other replica has campaigned. Without [pre-vote](Self::pre_vote) all replicas
    /// campaign after T to 2T. A leader also transfers leadership to a follower of higher priority,
    /// once that follower has all committed entries and has answered for ten election timeouts
    /// without a gap.
    #[must_use]
    pub fn priority(mut self, priority: u8) -> Self {
        self.config.priority = priority;
        self
    }

    /// Seeds the election timer; replicas of a group should differ. Default: node id xor group.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.config.seed = seed;
        self
    }

    /// Sets the id after which this run of the process numbers its requests for read indices.
    /// Default 0.
    ///
    /// An answer names only the id of its request, and may arrive after the requesting process has
    /// restarted. The host must therefore start each run at ids that no earlier run has used, for
    /// example by drawing `id` at random below 2^63. Otherwise an answer to an earlier run's
    /// request may confirm a read that was issued after it (RAFT-P17).
    #[must_use]
    pub fn reads_from(mut self, id: u64) -> Self {
        self.config.reads_from = id;
        self
    }

    /// Sets the bytes of commands after which an Append is full. Default 1 MiB.
    #[must_use]
    pub fn append_bytes_max(mut self, bytes: usize) -> Self {
        self.config.append_bytes_max = bytes;
        self
    }

    /// Sets how many Appends to one follower may be unanswered. Default 64.
    #[must_use]
    pub fn append_window(mut self, appends: usize) -> Self {
        self.config.append_window = appends;
        self
    }

    /// Sets how many entries a learner may lack and still become a voter (dissertation 4.2.1).
    /// Default 1,000.
    ///
    /// With a high limit, the new voter may delay commits until it has caught up. With a low limit,
    /// a learner may never become a voter under load.
    #[must_use]
    pub fn catch_up_slack(mut self, entries: u64) -> Self {
        self.config.catch_up_slack = entries;
        self
    }

    /// Sets how many bytes of commands to one follower may be unanswered before it is sent no more.
    /// Default 16 MiB.
    ///
    /// The last Append may exceed the limit, so that one Append can always be sent.
    #[must_use]
    pub fn append_window_bytes(mut self, bytes: usize) -> Self {
        self.config.append_window_bytes = bytes;
        self
    }

    /// Sets how many commands, and how many reads, may be in flight. Default 16,384.
    #[must_use]
    pub fn proposals_max(mut self, proposals: usize) -> Self {
        self.config.proposals_max = proposals;
        self
    }

    /// Sets how many bytes of commands may be in flight before more are refused. Default 64 MiB.
    #[must_use]
    pub fn proposals_bytes_max(mut self, bytes: usize) -> Self {
        self.config.proposals_bytes_max = bytes;
        self
    }

    /// Sets after how many entries a snapshot is taken. Default 100,000.
    ///
    /// After a snapshot of more than 1 MiB, the next one waits until as many bytes of commands have
    /// been committed as that snapshot has, but at most four times
    /// [`snapshot_bytes`](Self::snapshot_bytes).
    #[must_use]
    pub fn snapshot_entries(mut self, entries: u64) -> Self {
        self.config.snapshot_entries = entries;
        self
    }

    /// Sets after how many bytes of commands a snapshot is taken. Default 64 MiB.
    #[must_use]
    pub fn snapshot_bytes(mut self, bytes: usize) -> Self {
        self.config.snapshot_bytes = bytes;
        self
    }

    /// Sets how many parts of a snapshot may be in flight to a follower. Default 4.
    #[must_use]
    pub fn snapshot_window(mut self, parts: u32) -> Self {
        self.config.snapshot_window = parts;
        self
    }

    /// Sets how many entries covered by a snapshot stay in memory, so that a follower that is
    /// slightly behind needs no snapshot. Default 5,000.
    #[must_use]
    pub fn tail_entries(mut self, entries: u64) -> Self {
        self.config.tail_entries = entries;
        self
    }

    /// Sets how many bytes of commands covered by a snapshot stay in memory. The lower of this
    /// limit and [`tail_entries`](Self::tail_entries) applies. Default 16 MiB.
    #[must_use]
    pub fn tail_bytes(mut self, bytes: usize) -> Self {
        self.config.tail_bytes = bytes;
        self
    }

    /// Sets how many bytes of commands stay in memory for a follower that is receiving an older
    /// snapshot and needs them next. Default 128 MiB.
    #[must_use]
    pub fn catch_up_bytes(mut self, bytes: usize) -> Self {
        self.config.catch_up_bytes = bytes;
        self
    }

    /// Switches a known bug on, for tests that must find it.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn mutant(mut self, mutant: Mutant) -> Self {
        self.config.bugs = Bugs::only(mutant);
        self
    }

    /// Builds the configuration.
    ///
    /// # Errors
    /// [`ConfigError`] with the rule that the values break.
    pub fn build(self) -> Result<Config, ConfigError> {
        let config = self.config;
        if !config.membership.is_empty() && !config.membership.is_member(config.id) {
            return Err(ConfigError::NotAMember { id: config.id });
        }
        check_timing(config.election_timeout, config.heartbeat)?;
        check_lease(config.lease, config.check_quorum, config.clock_drift)?;
        let bounds = [
            config.append_window,
            config.append_window_bytes,
            config.append_bytes_max,
            config.proposals_max,
            config.proposals_bytes_max,
            usize::try_from(config.snapshot_entries).unwrap_or(usize::MAX),
            config.snapshot_bytes,
            config.snapshot_window as usize,
        ];
        if bounds.contains(&0) {
            return Err(ConfigError::ZeroBound);
        }
        Ok(config)
    }
}
