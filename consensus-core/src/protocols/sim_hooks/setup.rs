//! The older configuration of simulated replicas, for protocols that implement
//! [`LogProtocol::config`](crate::LogProtocol::config) instead of `configure`.

use std::time::Duration;

use super::log::Snapshots;
use crate::{
    contract::{
        membership::{Membership, voters::NodeId},
        process::GroupId,
    },
    protocols::log_protocol::LogConfig,
};

/// The older configuration of a simulated replica. [`LogConfig`] replaces it.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The node.
    pub id: NodeId,
    /// The group.
    pub group: GroupId,
    /// The group's first membership; empty for a node that joins later.
    pub membership: Membership,
    /// The seed of the replica's random numbers.
    pub seed: u64,
    /// The number after which this process numbers its requests for read indexes. No earlier
    /// process of this node has used a higher one.
    pub reads_from: u64,
    /// The shortest time without a leader after which one is elected.
    pub election_timeout: Duration,
    /// How often a leader sends heartbeats.
    pub heartbeat: Duration,
    /// Whether a replica runs a pre-vote before it campaigns, if the protocol makes that optional.
    pub pre_vote: bool,
    /// Whether a leader steps down when it receives nothing from a majority, if the protocol makes
    /// that optional.
    pub check_quorum: bool,
    /// Whether the replica takes part in leases, if the protocol has them.
    pub lease: bool,
    /// By how many hundredths, at most, the clocks of two nodes differ in rate.
    pub clock_drift: u8,
    /// Whether the group becomes quiescent while there is nothing to do.
    pub rests: bool,
    /// How much the replica is preferred as a leader, if the protocol has one.
    pub priority: u8,
    /// The bytes of commands after which a message is full.
    pub append_bytes_max: usize,
    /// How many messages to a follower may be unanswered.
    pub append_window: usize,
    /// How many members make a quorum in each of the two phases, if the protocol makes that
    /// optional; majorities if `None`.
    pub quorums: Option<(usize, usize)>,
    /// How many entries a learner may lack to become a voter.
    pub catch_up_slack: u64,
    /// How many bytes of commands to a follower may be unanswered.
    pub append_window_bytes: usize,
    /// When snapshots are taken, and how much of the log is kept after one.
    pub snapshots: Snapshots,
    /// The known bug that is put back.
    #[cfg(feature = "mutants")]
    pub bug: Option<crate::protocols::mutants::Bug>,
}

impl From<&LogConfig> for Setup {
    fn from(config: &LogConfig) -> Self {
        let majority = config.membership.voters().majority();
        let quorums = (config.phase1.unwrap_or(majority), config.phase2.unwrap_or(majority));
        Self {
            id: config.id,
            group: config.group,
            membership: config.membership.clone(),
            seed: config.seed,
            reads_from: config.reads_from,
            election_timeout: config.election_timeout,
            heartbeat: config.heartbeat,
            pre_vote: config.pre_vote,
            check_quorum: config.check_quorum,
            lease: config.lease,
            clock_drift: config.clock_drift,
            rests: config.rests,
            priority: config.priority,
            append_bytes_max: config.append_bytes_max,
            append_window: config.append_window,
            quorums: config.phase1.or(config.phase2).map(|_| quorums),
            catch_up_slack: config.catch_up_slack,
            append_window_bytes: config.append_window_bytes,
            snapshots: Snapshots {
                entries: config.snapshot_entries,
                bytes: config.snapshot_bytes,
                window: config.snapshot_window,
                tail_entries: config.tail_entries,
                tail_bytes: config.tail_bytes,
                fed_bytes: config.fed_bytes,
                // Only the host uses these two. No protocol does, so `LogConfig` does not have
                // them.
                chunk_bytes: 1 << 20,
                keep: 2,
            },
            #[cfg(feature = "mutants")]
            bug: config.bug,
        }
    }
}

impl From<&Setup> for LogConfig {
    fn from(setup: &Setup) -> Self {
        let mut config = Self::new(setup.id, setup.group, setup.membership.clone());
        config.seed = setup.seed;
        config.reads_from = setup.reads_from;
        config.election_timeout = setup.election_timeout;
        config.heartbeat = setup.heartbeat;
        config.pre_vote = setup.pre_vote;
        config.check_quorum = setup.check_quorum;
        config.lease = setup.lease;
        config.clock_drift = setup.clock_drift;
        config.rests = setup.rests;
        config.priority = setup.priority;
        config.phase1 = setup.quorums.map(|(phase1, _)| phase1);
        config.phase2 = setup.quorums.map(|(_, phase2)| phase2);
        config.append_bytes_max = setup.append_bytes_max;
        config.append_window = setup.append_window;
        config.append_window_bytes = setup.append_window_bytes;
        config.catch_up_slack = setup.catch_up_slack;
        config.snapshot_entries = setup.snapshots.entries;
        config.snapshot_bytes = setup.snapshots.bytes;
        config.snapshot_window = setup.snapshots.window;
        config.tail_entries = setup.snapshots.tail_entries;
        config.tail_bytes = setup.snapshots.tail_bytes;
        config.fed_bytes = setup.snapshots.fed_bytes;
        #[cfg(feature = "mutants")]
        {
            config.bug = setup.bug;
        }
        config
    }
}
