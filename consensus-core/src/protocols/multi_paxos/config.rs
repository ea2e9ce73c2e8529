//! The configuration of a node's roles, and its limits.

use std::time::Duration;

use super::{
    ACCEPTOR, LEARNER, PROPOSER,
    mutant::Mutant,
    quorum_rule::{QuorumRule, SafeSizes},
};
use crate::{
    base::bug_switch::Bugs,
    contract::{
        membership::{Membership, voters::NodeId},
        process::{Address, GroupId},
    },
    protocols::{
        leadership::{self, PRIORITY_DEFAULT, check_lease, check_timing},
        single_decree::paxos::{self, Quorums},
        tail::Tail,
    },
    storage::snapshot::SnapshotThresholds,
};

/// The reason why values are no valid configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A rule for leaders of any log protocol.
    #[error(transparent)]
    Leader(#[from] leadership::ConfigError),
    /// A rule for quorums.
    #[error(transparent)]
    Quorum(#[from] paxos::ConfigError),
}

/// The configuration of one node's roles, the same for all three. It is always valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    id: NodeId,
    group: GroupId,
    membership: Membership,
    prepare: Option<usize>,
    accept: Option<usize>,
    /// Without a rule, all nodes have the two sizes above.
    quorum_rule: Option<QuorumRule>,
    /// What the rule gives for the membership. Each answer of an acceptor needs it.
    safe_sizes: Option<SafeSizes>,
    catch_up_slack: u64,
    election_timeout: Duration,
    heartbeat: Duration,
    lease: bool,
    announces_commits: bool,
    clock_drift: u8,
    priority: u8,
    seed: u64,
    reads_from: u64,
    accept_bytes_max: usize,
    accept_window: usize,
    accept_window_bytes: usize,
    proposals_max: usize,
    proposals_bytes_max: usize,
    snapshot_entries: u64,
    snapshot_bytes: usize,
    snapshot_window: u32,
    tail_entries: u64,
    tail_bytes: usize,
    bugs: Bugs<Mutant>,
}

impl Config {
    /// Starts the configuration of the roles of node `id` in `group`.
    ///
    /// The voters of `membership` are acceptors, and all its members are learners. `membership` is
    /// the group's initial membership, the same on all initial nodes. A node that joins later
    /// starts with an empty one.
    pub fn builder(id: NodeId, group: GroupId, membership: impl Into<Membership>) -> Builder {
        let membership = membership.into();
        Builder {
            config: Self {
                id,
                group,
                membership,
                prepare: None,
                accept: None,
                quorum_rule: None,
                safe_sizes: None,
                catch_up_slack: 1_000,
                election_timeout: Duration::from_secs(1),
                heartbeat: Duration::from_millis(100),
                lease: false,
                announces_commits: false,
                clock_drift: 10,
                priority: PRIORITY_DEFAULT,
                seed: id.number() ^ group.0,
                reads_from: 0,
                accept_bytes_max: 1 << 20,
                accept_window: 64,
                accept_window_bytes: 16 << 20,
                proposals_max: 16_384,
                proposals_bytes_max: 64 << 20,
                snapshot_entries: 100_000,
                snapshot_bytes: 64 << 20,
                snapshot_window: 4,
                tail_entries: 5_000,
                tail_bytes: 16 << 20,
                bugs: Bugs::default(),
            },
        }
    }

    /// Returns the node that the roles run on.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the group.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the membership.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns the acceptors.
    pub fn acceptors(&self) -> impl ExactSizeIterator<Item = NodeId> + '_ {
        self.membership.voters().voters()
    }

    /// Returns whether `node` is an acceptor.
    pub fn is_acceptor(&self, node: NodeId) -> bool {
        self.membership.is_voter(node)
    }

    /// Replaces the membership.
    pub(super) fn reconfigure(&mut self, membership: Membership) {
        self.membership = membership;
        self.update_safe_sizes();
    }

    pub(super) fn set_quorum_rule(&mut self, rule: Option<QuorumRule>) {
        self.quorum_rule = rule;
        self.update_safe_sizes();
    }

    fn update_safe_sizes(&mut self) {
        let voters = self.membership.voters();
        self.safe_sizes = self.quorum_rule.as_ref().and_then(|rule| rule.safe(voters));
    }

    /// Returns the fewest promises with which another proposer may lead.
    pub(super) fn rival_prepare(&self) -> usize {
        self.safe_sizes.map_or_else(|| self.quorums().prepare(), |sizes| sizes.rival_prepare)
    }

    /// Returns how many acceptors each phase needs.
    pub fn quorums(&self) -> Quorums {
        if let Some(sizes) = self.safe_sizes {
            return sizes.own;
        }
        let majorities = Quorums::majorities(self.membership.voters());
        // A membership for which these sizes are invalid is never chosen.
        self.quorums_of(&self.membership).unwrap_or(majorities)
    }

    /// Returns how many acceptors each phase would need under `membership`.
    ///
    /// # Errors
    /// As [`Quorums::new`]: the configured sizes do not fit this number of acceptors.
    pub(super) fn quorums_of(
        &self,
        membership: &Membership,
    ) -> Result<Quorums, paxos::ConfigError> {
        let (prepare, accept) = self.quorum_sizes(membership);
        let configured = Quorums::new(membership.voters(), prepare, accept)?;
        let by_rule = self.quorum_rule.as_ref().and_then(|rule| rule.expected(membership.voters()));
        Ok(by_rule.unwrap_or(configured))
    }

    /// Returns the sizes of both quorums under `membership`, even if they are invalid for it.
    pub(super) fn quorum_sizes(&self, membership: &Membership) -> (usize, usize) {
        let majority = membership.voters().majority();
        (self.prepare.unwrap_or(majority), self.accept.unwrap_or(majority))
    }

    /// Returns how many slots a learner may lack and still become a voter.
    pub fn catch_up_slack(&self) -> u64 {
        self.catch_up_slack
    }

    /// Returns the shortest time without a message from a leader after which a proposer campaigns.
    pub fn election_timeout(&self) -> Duration {
        self.election_timeout
    }

    /// Returns the interval between a leader's heartbeats.
    pub fn heartbeat(&self) -> Duration {
        self.heartbeat
    }

    /// Tells whether a leader announces that its whole log is committed.
    pub fn announces_commits(&self) -> bool {
        self.announces_commits
    }

    /// Returns whether the node uses leases.
    pub fn lease(&self) -> bool {
        self.lease
    }

    /// Returns the largest difference in rate between the clocks of two members, in percent.
    pub fn clock_drift(&self) -> u8 {
        self.clock_drift
    }

    /// Returns this node's priority as a leader.
    pub fn priority(&self) -> u8 {
        self.priority
    }

    /// Returns the seed of the random election timeouts.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns the id after which this start of the process numbers its requests for read indices.
    pub fn reads_from(&self) -> u64 {
        self.reads_from
    }

    /// Returns the bytes of commands after which an Accept is full.
    pub fn accept_bytes_max(&self) -> usize {
        self.accept_bytes_max
    }

    /// Returns how many Accepts to one acceptor may be unanswered.
    pub fn accept_window(&self) -> usize {
        self.accept_window
    }

    /// Returns how many bytes of commands in unanswered Accepts stop the leader from sending more
    /// to one acceptor.
    pub fn accept_window_bytes(&self) -> usize {
        self.accept_window_bytes
    }

    /// Returns how many commands, and how many reads, may be in flight.
    pub fn proposals_max(&self) -> usize {
        self.proposals_max
    }

    /// Returns how many bytes of commands may be in flight before more are refused.
    pub fn proposals_bytes_max(&self) -> usize {
        self.proposals_bytes_max
    }

    /// Returns after how many slots a snapshot is taken.
    pub fn snapshot_entries(&self) -> u64 {
        self.snapshot_entries
    }

    /// Returns after how many bytes of commands a snapshot is taken.
    pub fn snapshot_bytes(&self) -> usize {
        self.snapshot_bytes
    }

    /// Returns how many slots or bytes of commands make a snapshot due.
    pub(super) fn snapshot_thresholds(&self) -> SnapshotThresholds {
        let entries = self.snapshot_entries;
        let bytes = self.snapshot_bytes;
        SnapshotThresholds { entries, bytes, node: self.id }
    }

    /// Returns how many parts of a snapshot may be in flight.
    pub fn snapshot_window(&self) -> u32 {
        self.snapshot_window
    }

    /// Returns how many slots that a snapshot covers stay in memory, for slow learners.
    pub fn tail_entries(&self) -> u64 {
        self.tail_entries
    }

    /// Returns the limit in bytes for the commands in these slots.
    pub fn tail_bytes(&self) -> usize {
        self.tail_bytes
    }

    pub(super) fn set_tail(&mut self, tail: Tail) {
        self.tail_entries = tail.entries;
        self.tail_bytes = tail.bytes;
    }

    /// Returns the known bug that was put back, for modules that do not have the configuration.
    pub(super) fn bugs(&self) -> Bugs<Mutant> {
        self.bugs
    }

    /// Returns whether this known bug was put back.
    pub(super) fn has_bug(&self, mutant: Mutant) -> bool {
        self.bugs.has(mutant)
    }

    /// Returns the address of a node's proposer.
    pub(super) fn proposer(&self, node: NodeId) -> Address {
        Address { node, seat: PROPOSER }
    }

    /// Returns the address of a node's acceptor.
    pub(super) fn acceptor(&self, node: NodeId) -> Address {
        Address { node, seat: ACCEPTOR }
    }

    /// Returns the address of a node's learner.
    pub(super) fn learner(&self, node: NodeId) -> Address {
        Address { node, seat: LEARNER }
    }
}

/// Builds a [`Config`].
#[derive(Clone, Debug)]
pub struct Builder {
    config: Config,
}

impl Builder {
    /// Sets how many acceptors each phase needs. The sizes are the same on all nodes and do not
    /// change with the membership. Default: majorities.
    #[must_use]
    pub fn quorums(self, quorums: Quorums) -> Self {
        self.quorum_sizes(Some(quorums.prepare()), Some(quorums.accept()))
    }

    /// Sets how many acceptors the first and the second phase need. `None` stands for a majority of
    /// the current voters.
    #[must_use]
    pub fn quorum_sizes(mut self, prepare: Option<usize>, accept: Option<usize>) -> Self {
        self.config.prepare = prepare;
        self.config.accept = accept;
        self
    }

    /// Sets how many slots a learner may lack and still become a voter. Default 1,000.
    #[must_use]
    pub fn catch_up_slack(mut self, catch_up_slack: u64) -> Self {
        self.config.catch_up_slack = catch_up_slack;
        self
    }

    /// Sets the shortest time T without a message from the leader after which a proposer campaigns.
    /// Each timeout is drawn from T to 2T. Default 1 s.
    #[must_use]
    pub fn election_timeout(mut self, election_timeout: Duration) -> Self {
        self.config.election_timeout = election_timeout;
        self
    }

    /// Sets how often a leader sends heartbeats. Default 100 ms.
    #[must_use]
    pub fn heartbeat(mut self, heartbeat: Duration) -> Self {
        self.config.heartbeat = heartbeat;
        self
    }

    /// Sets whether a leader tells the others at its next tick that its whole log is committed.
    /// Otherwise they learn that with the next heartbeat, as in the paper. Default false.
    #[must_use]
    pub fn announces_commits(mut self, announces: bool) -> Self {
        self.config.announces_commits = announces;
        self
    }

    /// Sets whether the node uses leases. Its acceptor then promises the leader to refuse other
    /// ballots for a while, and its proposer answers reads under such a lease when it leads.
    /// Default false.
    ///
    /// All members should have the same setting. A leader does not count acceptors without leases
    /// for its lease.
    #[must_use]
    pub fn lease(mut self, lease: bool) -> Self {
        self.config.lease = lease;
        self
    }

    /// Sets the largest difference in rate between the clocks of two members, in percent (1 to 50).
    /// Default 10.
    #[must_use]
    pub fn clock_drift(mut self, clock_drift: u8) -> Self {
        self.config.clock_drift = clock_drift;
        self
    }

    /// Sets this node's priority as a leader, from 0 to 255. A node of higher priority tends to
    /// campaign earlier. Default 100.
    #[must_use]
    pub fn priority(mut self, priority: u8) -> Self {
        self.config.priority = priority;
        self
    }

    /// Sets the seed of the random election timeouts. It should differ between nodes. Default:
    /// derived from node and group.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.config.seed = seed;
        self
    }

    /// Sets the id after which this start of the process numbers its requests for read indices. No
    /// earlier run of the node's process may have used the ids that follow. Default 0.
    #[must_use]
    pub fn reads_from(mut self, reads_from: u64) -> Self {
        self.config.reads_from = reads_from;
        self
    }

    /// Sets the bytes of commands after which an Accept is full. Default 1 MiB.
    #[must_use]
    pub fn accept_bytes_max(mut self, accept_bytes_max: usize) -> Self {
        self.config.accept_bytes_max = accept_bytes_max;
        self
    }

    /// Sets how many Accepts to one acceptor may be unanswered. Default 64.
    #[must_use]
    pub fn accept_window(mut self, accept_window: usize) -> Self {
        self.config.accept_window = accept_window;
        self
    }

    /// Sets how many bytes of commands in unanswered Accepts stop the leader from sending more to
    /// one acceptor. Default 16 MiB.
    #[must_use]
    pub fn accept_window_bytes(mut self, accept_window_bytes: usize) -> Self {
        self.config.accept_window_bytes = accept_window_bytes;
        self
    }

    /// Sets how many commands, and how many reads, may be in flight. Default 16,384.
    #[must_use]
    pub fn proposals_max(mut self, proposals_max: usize) -> Self {
        self.config.proposals_max = proposals_max;
        self
    }

    /// Sets how many bytes of commands may be in flight before more are refused. Default 64 MiB.
    #[must_use]
    pub fn proposals_bytes_max(mut self, proposals_bytes_max: usize) -> Self {
        self.config.proposals_bytes_max = proposals_bytes_max;
        self
    }

    /// Sets after how many slots a snapshot is taken. Default 100,000.
    #[must_use]
    pub fn snapshot_entries(mut self, snapshot_entries: u64) -> Self {
        self.config.snapshot_entries = snapshot_entries;
        self
    }

    /// Sets after how many bytes of commands a snapshot is taken. Default 64 MiB.
    #[must_use]
    pub fn snapshot_bytes(mut self, snapshot_bytes: usize) -> Self {
        self.config.snapshot_bytes = snapshot_bytes;
        self
    }

    /// Sets how many parts of a snapshot a learner may request at a time. Default 4.
    #[must_use]
    pub fn snapshot_window(mut self, snapshot_window: u32) -> Self {
        self.config.snapshot_window = snapshot_window;
        self
    }

    /// Sets how many slots that a snapshot covers stay in memory, so that a learner that is
    /// slightly behind needs no snapshot. Default 5,000.
    #[must_use]
    pub fn tail_entries(mut self, tail_entries: u64) -> Self {
        self.config.tail_entries = tail_entries;
        self
    }

    /// Sets the limit in bytes for the commands in these slots. Default 16 MiB.
    #[must_use]
    pub fn tail_bytes(mut self, tail_bytes: usize) -> Self {
        self.config.tail_bytes = tail_bytes;
        self
    }

    /// Puts a known bug back, for tests that must find it.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn mutant(mut self, mutant: Mutant) -> Self {
        self.config.bugs = Bugs::only(mutant);
        self
    }

    /// Finishes the configuration.
    ///
    /// # Errors
    /// [`ConfigError`] with the rule that the values break.
    pub fn build(self) -> Result<Config, ConfigError> {
        let config = self.config;
        // A node that joins later starts with an empty membership.
        if !config.membership.is_empty() {
            if !config.membership.is_member(config.id) {
                return Err(leadership::ConfigError::NotAMember { id: config.id }.into());
            }
            config.quorums_of(&config.membership)?;
        }
        check_timing(config.election_timeout, config.heartbeat)?;
        check_lease(config.lease, true, config.clock_drift)?;
        let bounds = [
            config.accept_bytes_max,
            config.accept_window,
            config.accept_window_bytes,
            config.proposals_max,
            config.proposals_bytes_max,
            usize::try_from(config.snapshot_entries).unwrap_or(usize::MAX),
            config.snapshot_bytes,
            config.snapshot_window as usize,
        ];
        if bounds.contains(&0) {
            return Err(leadership::ConfigError::ZeroBound.into());
        }
        Ok(config)
    }
}
