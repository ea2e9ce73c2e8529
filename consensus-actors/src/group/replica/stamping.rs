//! The timestamps of commands.

use consensus_core::{
    NodeId, StateMachine, Time, WallTime,
    client::Ask,
    codec::Encode,
    replica::{GroupCommand, VoterClocks},
};
use tokio::sync::oneshot;

use super::{Replica, ReplicaContext};

/// The first version of the framework in which replicas know [`GroupCommand::Advance`].
const ADVANCES_FROM: u32 = 1;

/// The voters' clocks, as far as a replica knows them.
pub(super) struct Stamps {
    clocks: VoterClocks,
    /// When the peers' reports are evaluated next.
    due: Time,
    /// The current timestamp for commands.
    pub(super) latest: WallTime,
    /// When the clocks were read for it. Commands share this reading.
    pub(super) read_at: Time,
}

impl Stamps {
    pub(super) fn new(node: NodeId) -> Self {
        Self {
            clocks: VoterClocks::new(node),
            due: Time::ZERO,
            read_at: Time::ZERO,
            latest: WallTime::default(),
        }
    }

    /// Makes sure that the peers' reports are evaluated before the next timestamp. The leader of a
    /// new term has received reports from a majority.
    pub(super) fn expire(&mut self) {
        self.due = Time::ZERO;
    }
}

impl<S: StateMachine> Replica<S> {
    /// Reads the clocks. Returns the monotonic time and the timestamp for commands.
    pub(super) fn read_clocks(&mut self) -> (Time, WallTime) {
        let Self {
            context: ReplicaContext { clock, reports, group_status, heartbeat, .. },
            stamps,
            ..
        } = self;
        let now = clock.now();
        stamps.read_at = now;
        // Peers send reports about as often, and their clock readings are advanced in between.
        let is_due = now >= stamps.due;
        if is_due {
            let peer_clocks = reports.peers().into_iter();
            let peer_clocks =
                peer_clocks.map(|(peer, (report, received))| (peer, report.clocks, received));
            stamps.clocks.update(&group_status.membership(), peer_clocks);
            stamps.due = now + *heartbeat;
        }
        // Under PBFT, the primary's clock may have moved the time in the log far ahead.
        let has_jumped = self.replica.now() > stamps.latest;
        stamps.latest = stamps.clocks.stamp(now, clock.reading(now), self.replica.now());
        if is_due || has_jumped {
            group_status.set_voter_time(now, stamps.latest);
        }
        if is_due {
            self.advance_time(now);
        }
        (now, self.stamps.latest)
    }

    /// Returns whether the voters' clocks allow the time in the log to advance to `to`.
    pub(super) fn may_advance(&self, to: WallTime) -> bool {
        let now = self.context.clock.now();
        self.stamps.clocks.have_reached(to, now, self.context.clock.reading(now))
    }

    /// Advances the time in the log, if this replica leads a group whose clocks were corrected.
    fn advance_time(&mut self, now: Time) {
        let Self { context, stamps, replica, client, .. } = self;
        if client.leader() != Some(context.node)
            || replica.versions().framework < ADVANCES_FROM
            || context.byzantine.is_some()
        {
            return;
        }
        let reading = context.clock.reading(now);
        let Some(to) = stamps.clocks.advance(now, reading, replica.now()) else { return };
        tracing::info!(group = %context.name, "clocks were corrected: advancing the log time");
        let command = GroupCommand::Advance { to }.encoded().into();
        let (answer, _) = oneshot::channel();
        // If too many calls are in progress, this is repeated later.
        client.call(Ask::Command(command), answer, stamps.latest, now + context.deadline).ok();
    }
}
