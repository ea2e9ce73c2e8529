//! How one epoch ends, and the next one begins.
//!
//! An *epoch* is one run of the protocol with fixed voters. No instance, ballot or vote outlives
//! it, so the quorums of two epochs need not overlap. This is the stop sign of Lamport, Malkhi and
//! Zhou, "Reconfiguring a State Machine" (2010). A change has four steps:
//!
//! 1. **Stop.** A barrier names the next members. A replica executes nothing after it, and takes
//!    no more calls. It still votes, so that its peers can reach the stop too.
//! 2. **Seal.** Each replica saves a snapshot at the stop, and tells its peers. If it cannot save
//!    one, it fetches a peer's.
//! 3. **Switch.** Once a majority has sealed, the instances are no longer needed. The replica
//!    forgets them, and announces the next epoch. A node that hears of it switches too. If that
//!    node has not reached the stop, it votes without a state until it has fetched a snapshot.
//! 4. **Joint phase.** The membership is joint until a majority of the new voters has a snapshot.
//!    The outgoing nodes do not vote, but offer their snapshots, which may be the only ones.

use std::mem;

use serde::{Deserialize, Serialize};

use super::{
    VOTERS_MAX,
    instance::Rank,
    message::{Body, Fact, Message},
    state::{LastBarrier, Out, State},
};
use crate::{
    base::{
        sorted::{SortedMap, SortedSet},
        time::Time,
    },
    contract::{
        error::SubmitError,
        log::Index,
        membership::{Membership, voters::NodeId},
    },
};

/// An epoch, as records and announcements describe it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Epoch {
    /// The first epoch has the number 0.
    pub(super) number: u64,
    /// The index at which the previous epoch has stopped.
    pub(super) start: Index,
    /// The members, which are joint during the joint phase.
    pub(super) members: Membership,
}

impl Epoch {
    /// Tells whether a replica can run with these members.
    pub(super) fn can_run_with(members: &Membership) -> bool {
        (1..=VOTERS_MAX).contains(&members.voters().voters().len())
            && members.outgoing().voters().len() <= VOTERS_MAX
    }
}

/// What a replica has heard about the two ends of its epoch.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct EpochProgress {
    /// When the replica has switched or restarted.
    pub(super) entered_at: Time,
    /// The peers that have announced a snapshot for this epoch, and when they last did.
    holders: SortedMap<Rank, Time>,
    /// The peers that have a durable snapshot at the stop.
    sealed: SortedSet<Rank>,
    /// When a snapshot that the change needs may be tried again.
    save_again_at: Time,
}

impl State {
    pub(crate) fn has_reached_stop(&self) -> bool {
        self.next_members.is_some()
    }

    /// Ends the execution of this epoch at the present index.
    pub(super) fn on_stop_executed(&mut self, out: &mut Out) {
        self.snapshots.is_wanted |= self.snapshots.base.next_members.is_none();
        // This refuses the waiting reads, since the next epoch may have changed the state already.
        self.review_peers(out);
        // No replica executes these commands, so their callers can send them again.
        self.end_all_proposals(&SubmitError::NotLeader { leader: None }, out);
    }

    /// Repeats what may have failed or been lost. It runs once in each heartbeat interval.
    pub(super) fn tick_epoch(&mut self, out: &mut Out) {
        let needs_snapshot =
            (self.lacks_seal() || !self.has_base_in_epoch()) && !self.snapshots.is_lost;
        if needs_snapshot && self.now >= self.epoch_progress.save_again_at {
            self.epoch_progress.save_again_at = self.now + self.config.timeout();
            self.snapshots.want_unless_taking();
        }
        self.advance_epoch(out);
    }

    /// Tells the peers how far this node is with a change, and takes the step that this allows.
    pub(super) fn advance_epoch(&mut self, out: &mut Out) {
        if self.has_sealed() {
            self.broadcast(&Body::Sealed, out);
        }
        self.announce(out);
        self.end_joint_phase_if_safe(out);
        self.switch_if_sealed(out);
    }

    /// Tells whether the journal names a snapshot from which this epoch's instances can be executed.
    pub(super) fn has_base_in_epoch(&self) -> bool {
        self.snapshots.base.index >= self.config.epoch.start
    }

    fn holds_snapshot(&self) -> bool {
        self.has_base_in_epoch() && self.snapshots.is_durable()
    }

    fn lacks_seal(&self) -> bool {
        self.has_reached_stop() && self.snapshots.base.next_members.is_none()
    }

    /// Tells whether this replica must fetch the snapshot at the stop, since its own has failed.
    ///
    /// That happens if it has restarted after the trial with a release that converts the state.
    /// Such a release saves nothing until the group is raised, and a stopped group cannot be
    /// raised.
    pub(super) fn needs_seal_of_peer(&self) -> bool {
        self.lacks_seal() && self.snapshots.has_failed
    }

    /// Returns the peers that are up, and have a snapshot at the stop.
    pub(super) fn sealed_peers(&self) -> impl Iterator<Item = Rank> {
        self.epoch_progress.sealed.iter().copied().filter(|peer| self.is_heard(*peer))
    }

    fn has_sealed(&self) -> bool {
        self.snapshots.base.next_members.is_some() && self.snapshots.is_durable()
    }

    pub(super) fn on_sealed(&mut self, from: Rank, out: &mut Out) {
        self.epoch_progress.sealed.insert(from);
        self.switch_if_sealed(out);
    }

    /// Begins the next epoch if a majority has sealed this one. With fewer snapshots, the loss of a
    /// minority could take the state along.
    fn switch_if_sealed(&mut self, out: &mut Out) {
        let Some(next_members) = &self.next_members else { return };
        let sealed = self.epoch_progress.sealed.len() + usize::from(self.has_sealed());
        let needed = self.config.quorum();
        if sealed >= needed {
            let members = self.config.members().next_toward(next_members);
            let number = self.config.epoch.number + 1;
            self.switch(Epoch { number, start: self.index, members }, out);
        }
    }

    /// Replaces the state of the protocol by a blank one for a later epoch.
    fn switch(&mut self, epoch: Epoch, out: &mut Out) {
        self.set_route(None, out);
        // A node that has missed the stop cannot tell which of its commands have preceded it.
        self.end_all_proposals(&SubmitError::LeadershipLost, out);

        let is_at_stop = self.index == epoch.start && !self.snapshots.is_lost;
        let blank = Self::blank(self.config.in_epoch(epoch.clone()), self.now);
        let former = mem::replace(self, blank);
        self.snapshots = former.snapshots.for_next_epoch(is_at_stop.then_some(epoch.start));
        self.inherit(former);
        if is_at_stop {
            // The host has this state, even if it has not been saved yet.
            self.continue_after_stop();
        }
        // All votes of the new epoch follow this record in the journal, and wait for the disk.
        let record = self.persist(Fact::Switch(epoch, self.snapshots.base.clone()), out);
        self.snapshots.record = Some(record);
        // The first announcements and heartbeats leave at once, because callers are waiting.
        self.on_tick(out);
    }

    /// Lets this epoch execute on the state with which the previous one has ended.
    pub(super) fn continue_after_stop(&mut self) {
        self.index = self.config.epoch.start;
        self.barrier = LastBarrier { id: None, index: self.index };
        self.snapshots.is_lost = false;
    }

    /// Takes over what belongs to the process, and not to an epoch.
    fn inherit(&mut self, former: Self) {
        self.persisting = former.persisting;
        self.durable = former.durable;
        self.is_full = former.is_full;
        self.is_behind = former.is_behind;
        self.peers.has_resigned = former.peers.has_resigned;
        self.peers.is_stopped = former.peers.is_stopped;
        self.reads = former.reads;
        self.changes.waiting = former.changes.waiting;
        self.own_commits = former.own_commits;
        self.fast_commits = former.fast_commits;
    }

    /// Announces the epoch to all members during the joint phase. Afterwards, it goes only to silent
    /// ones, which may not know yet that they are members.
    fn announce(&self, out: &mut Out) {
        let members = self.config.members();
        let me = self.config.log.id;
        if self.config.epoch.number == 0 || !members.is_member(me) {
            return;
        }
        for member in members.members().filter(|member| *member != me) {
            let is_heard = self.config.rank(member).is_some_and(|rank| self.is_heard(rank));
            if members.is_joint() || !is_heard {
                self.announce_to(member, out);
            }
        }
    }

    fn announce_to(&self, node: NodeId, out: &mut Out) {
        let announcement = Body::Announce(self.config.epoch.clone(), self.holds_snapshot());
        self.send_to_node(node, announcement, out);
    }

    /// Returns the rank of a message's sender, unless the message does not count in this epoch.
    pub(super) fn check_epoch(
        &self,
        from: NodeId,
        message: &Message,
        out: &mut Out,
    ) -> Option<Rank> {
        let epoch = self.config.epoch.number;
        if message.epoch != epoch {
            // Only heartbeats are answered, which limits the rate.
            if message.epoch < epoch && matches!(*message.body, Body::Heartbeat(_)) {
                self.announce_to(from, out);
            }
            return None;
        }
        let sender = self.config.rank(from)?;
        let is_between_voters = sender < self.config.count() && self.config.is_voter();
        (is_between_voters || message.body.transfers_snapshot()).then_some(sender)
    }

    pub(super) fn on_announce(
        &mut self,
        from: NodeId,
        announced: &Epoch,
        holds_snapshot: bool,
        out: &mut Out,
    ) {
        if announced.number > self.config.epoch.number {
            self.switch(announced.clone(), out);
        }
        let is_joint = self.config.members().is_joint();
        let is_outdated = announced.number < self.config.epoch.number
            || (announced.members.is_joint() && !is_joint);
        if is_outdated {
            return self.announce_to(from, out);
        }
        if let Some(holder) = self.config.rank(from)
            && holds_snapshot
        {
            self.epoch_progress.holders.insert(holder, self.now);
        }
        if is_joint && !announced.members.is_joint() {
            self.end_joint_phase(out);
        }
        self.end_joint_phase_if_safe(out);
        self.review_peers(out);
    }

    /// Returns the peers that have lately announced a snapshot. Voters come first.
    pub(super) fn holders(&self) -> impl Iterator<Item = Rank> {
        let is_recent = |at: Time| self.now < at + self.config.timeout();
        let recent = self.epoch_progress.holders.iter().filter(move |(_, at)| is_recent(**at));
        recent.map(|(holder, _)| *holder)
    }

    /// Ends the joint phase if a majority of the voters has a snapshot.
    fn end_joint_phase_if_safe(&mut self, out: &mut Out) {
        let peers =
            self.epoch_progress.holders.keys().filter(|peer| **peer < self.config.count()).count();
        let voters = peers + usize::from(self.config.is_voter() && self.holds_snapshot());
        let is_safe = voters >= self.config.quorum();
        if self.config.members().is_joint() && is_safe {
            self.end_joint_phase(out);
        }
    }

    /// Removes the outgoing nodes. This completes the change, and allows the next one.
    fn end_joint_phase(&mut self, out: &mut Out) {
        let joint = self.config.members().clone();
        let epoch = Epoch { members: joint.after_joint(), ..self.config.epoch };
        self.config = self.config.in_epoch(epoch);
        self.epoch_progress.holders.retain(|holder, _| *holder < self.config.count());
        for member in joint.members().filter(|member| *member != self.config.log.id) {
            self.announce_to(member, out);
        }
        self.persist_base(out);
        self.review_change(out);
    }
}
