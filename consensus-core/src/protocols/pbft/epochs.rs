//! How one epoch ends, and the next one begins.
//!
//! An *epoch* is one run of the protocol with one keyring. Signatures cover the keyring, so no vote
//! outlives its epoch. This is the stop sign of Lamport, Malkhi and Zhou, "Reconfiguring a State
//! Machine" (2010). After `changes.rs` has produced a stop, there are four steps:
//!
//! 1. **Stop.** The stop is decided like a batch. A replica executes nothing after it, but still
//!    votes and answers its peers, so that they reach the stop too.
//! 2. **Seal.** Each replica takes a checkpoint at the stop. Its signature covers the next keyring.
//! 3. **Switch.** The checkpoints of a quorum are an [`EpochProof`]. A replica that has the proof
//!    forgets its votes, and begins in the first view. Positions and the client table continue. A
//!    replica without the snapshot fetches it, like any replica that is far behind.
//! 4. **Joint phase.** The outgoing replica remains a member until a quorum of the new replicas has
//!    reported that it has the state. It does not vote, but offers its snapshot.

use std::mem;

use super::{
    Pbft,
    changes::Changes,
    checkpoints::HostState,
    epoch_proof::{EpochProof, PROOFS_MAX, Succession, final_clients_digest, proofs_after},
    keyring::Keyring,
    keys::Digest,
    message::{Message, Progress, Sequence, StableCheckpoint, View, Watermark},
    record::Record,
    request_pool::RequestPool,
    state::State,
    transition::{PACKED, Transition},
};
use crate::{
    base::sorted::SortedMap,
    contract::{
        membership::{
            Membership,
            change::WaitingChanges,
            voters::{Members, NodeId},
        },
        process::Effects,
    },
};

/// What a replica keeps from one epoch to the next.
#[derive(Clone, Debug, Default)]
pub(super) struct Epochs {
    /// The requests of operators. They wait until the joint phase has ended.
    pub(super) waiting: WaitingChanges,
    /// The members, as [`State::update_membership`] has last computed them.
    membership: Membership,
    /// Whether the epoch has changed in the present step, so that the role must change too.
    pub(super) has_switched: bool,
    /// Whether the host has yet to learn of the present keys.
    has_new_keys: bool,
}

impl State {
    /// Returns the configuration, which has the keys of the present epoch.
    pub fn config(&self) -> &super::Config {
        &self.config
    }

    /// Returns whether the keys or the members have changed since the last call.
    pub fn take_has_new_keys(&mut self) -> bool {
        mem::take(&mut self.epochs.has_new_keys)
    }

    /// Returns the members. There are none on a node that waits to be added.
    pub fn membership(&self) -> Membership {
        if self.waits_to_join() { Membership::default() } else { self.epochs.membership.clone() }
    }

    /// Returns whether this is a new node that has seen no sign that its keyring is in force.
    pub(super) fn waits_to_join(&self) -> bool {
        self.config.log.membership.is_empty() && self.is_blank()
    }

    /// Returns whether the replica has neither a state nor the proof of a change. It then only
    /// assumes that the group uses its keyring.
    fn is_blank(&self) -> bool {
        self.executed == Sequence::default() && self.config.proofs().is_empty()
    }

    /// Returns whether the present keyring has this replica, with a key that it can sign with.
    pub(super) fn is_voter(&self) -> bool {
        self.config.keyring().replica(self.config.id()) == Some(&self.config.signer().public())
    }

    /// Returns whether this replica has executed the stop of its epoch.
    pub(crate) fn has_executed_stop(&self) -> bool {
        self.changes.successor.is_some()
    }

    /// Returns whether a quorum has yet to report that it has the state with which the epoch began.
    pub(super) fn is_in_joint_phase(&self) -> bool {
        self.watermark.sequence() < self.config.start()
    }

    /// Returns the peers that may have a snapshot.
    pub(super) fn snapshot_sources(&self) -> Vec<NodeId> {
        let members = self.epochs.membership.members();
        members.filter(|member| *member != self.config.id()).collect()
    }

    /// Ends the execution of this epoch, and takes its last checkpoint.
    pub(super) fn execute_stop(&mut self, next: Keyring, out: &mut Effects<Pbft>) {
        self.clients.change_keys(self.config.keyring(), &next);
        self.changes.successor = Some(next);
        self.apply_empty_entry(out);
        self.take_checkpoint(out);
    }

    /// Returns what a checkpoint at this position says about a client table with this digest.
    pub(super) fn signed_clients_digest(&self, sequence: Sequence, clients: Digest) -> Digest {
        if let Some(next) = &self.changes.successor
            && sequence == self.executed
        {
            return final_clients_digest(clients, next);
        }
        // A slow replica hashes its snapshot of the stop when it has switched already.
        if sequence == self.config.start() {
            return final_clients_digest(clients, self.config.keyring());
        }
        clients
    }

    /// Begins the next epoch, since a quorum has signed the checkpoint at the stop.
    pub(super) fn on_sealed(
        &mut self,
        next: Keyring,
        checkpoint: StableCheckpoint,
        out: &mut Effects<Pbft>,
    ) {
        let mut proofs = self.config.proofs().to_vec();
        proofs.push(EpochProof {
            previous: self.config.keyring().without_clients(),
            next,
            checkpoints: checkpoint.checkpoints.clone(),
            clients: checkpoint.clients.digest(),
        });
        self.switch(Succession { proofs, checkpoint }, out);
    }

    /// Returns what a peer needs to enter this epoch. The first epoch needs nothing.
    pub(super) fn succession(&self) -> Option<Succession> {
        let proofs = self.config.proofs();
        let checkpoint = || self.checkpoints.latest.clone();
        (!proofs.is_empty())
            .then(|| Succession { proofs: proofs.to_vec(), checkpoint: checkpoint() })
    }

    /// Follows the changes that this replica has missed.
    pub(super) fn on_succession(&mut self, offered: Succession, out: &mut Effects<Pbft>) {
        let Some(proofs) = self.verified_proofs(&offered.proofs) else { return };
        let mut next_config = self.config.clone();
        next_config.enter_epoch(&proofs);
        if offered.checkpoint.sequence() >= next_config.start()
            && next_config.proves_checkpoint(&offered.checkpoint)
        {
            self.switch(Succession { proofs, checkpoint: offered.checkpoint }, out);
        }
    }

    /// Returns this replica's proofs together with the valid ones of a peer, if those add anything.
    fn verified_proofs(&self, offered: &[EpochProof]) -> Option<Vec<EpochProof>> {
        let earlier = if self.is_blank() {
            self.proofs_up_to_own_epoch(offered)
        } else {
            self.config.proofs().to_vec()
        };
        let reached = earlier.last().map_or_else(|| self.config.keyring(), |proof| &proof.next);
        let verifier = self.config.verifier().with_replicas_of(reached);
        let proofs = [&earlier, proofs_after(&verifier, offered)].concat();
        (*proofs != **self.config.proofs()).then_some(proofs)
    }

    /// Returns the offered proofs of the changes that have led to this replica's keyring. A new node
    /// has no keys of its own for them, so it verifies them with those that its owner has listed.
    ///
    /// If the group has skipped this replica's keyring, the last proof leads to a later one.
    fn proofs_up_to_own_epoch(&self, offered: &[EpochProof]) -> Vec<EpochProof> {
        let mut proofs = Vec::new();
        let mut next = self.config.keyring();
        while let Some(proof) = offered.iter().find(|proof| proof.next.epoch() >= next.epoch()) {
            let skips_own_keyring = proofs.is_empty() && proof.next.epoch() > next.epoch();
            let is_linked = skips_own_keyring || proof.next.digest() == next.digest();
            if !is_linked || !self.is_proven_by_listed_keys(proof, next) {
                break;
            }
            proofs.insert(0, proof.clone());
            next = &proof.previous;
        }
        proofs
    }

    /// Returns whether a proof ends a listed epoch that comes before `known`.
    fn is_proven_by_listed_keys(&self, proof: &EpochProof, known: &Keyring) -> bool {
        let history = self.config.history();
        let Some(previous) = history.find(proof.previous.digest()) else { return false };
        // Keys that were retired long ago may be stolen. So the signers must be the replicas of a
        // keyring that the owner still trusts, apart from one.
        let trusted = history.find(proof.next.digest()).map_or(known, |listed| &**listed);
        let has_recent_signers = previous.is_one_step_from(trusted);
        has_recent_signers
            && previous.epoch() < known.epoch()
            && proof.ends(&self.config.verifier().with_replicas_of(previous))
    }

    /// Enters the epoch of the last proof.
    fn switch(&mut self, mut succession: Succession, out: &mut Effects<Pbft>) {
        let surplus = succession.proofs.len().saturating_sub(PROOFS_MAX);
        succession.proofs.drain(..surplus);
        if let Some(proven) = succession.checkpoint.checkpoint()
            && self.has_signed_other_than(proven)
        {
            self.checkpoints.host_state = HostState::Lost;
        }
        // All votes of the new epoch follow this record, and wait for the disk.
        self.persist(Transition::Succession(succession.clone()).into(), out);
        self.set_epoch(succession);
        self.begin_epoch(out);
    }

    /// Lets a blank replica move to a later listed keyring if a quorum of that keyring has signed
    /// `checkpoint`. This replica has then begun a new group with an outdated list of keys.
    pub(super) fn correct_first_keyring(
        &mut self,
        checkpoint: &StableCheckpoint,
        out: &mut Effects<Pbft>,
    ) {
        if !self.is_blank() {
            return;
        }
        let listed = self.config.history().keyrings().iter();
        let mut later = listed.filter(|keyring| keyring.epoch() > self.config.keyring().epoch());
        let in_force = later.rfind(|keyring| {
            let mut next_config = self.config.clone();
            next_config.set_keyring(keyring);
            next_config.proves_checkpoint(checkpoint)
        });
        if let Some(in_force) = in_force.cloned() {
            self.persist(Record::Keyring(in_force.digest()), out);
            self.set_keyring(&in_force);
            self.begin_epoch(out);
        }
    }

    fn begin_epoch(&mut self, out: &mut Effects<Pbft>) {
        let epoch = self.config.keyring().epoch();
        tracing::info!(epoch, members = self.membership().describe(), "a new epoch begins");
        self.epochs.has_switched = true;
        // Callers are waiting, so the peers are asked at once for what this replica lacks.
        self.retry.restart(self.now);
        self.sign_own_request_again(out);
        self.adopt_latest(out);
    }

    /// Adopts a succession that is verified, or that was read from the journal.
    pub(super) fn set_epoch(&mut self, Succession { proofs, checkpoint }: Succession) {
        let Some(last) = proofs.last() else { return };
        self.set_keyring(&last.next);
        self.config.enter_epoch(&proofs);
        let start = self.config.start();
        self.slots = self.slots.split_off(&start.next());
        self.checkpoints.forget_tables_before(start);
        if checkpoint.sequence() > self.checkpoints.latest.sequence() {
            self.checkpoints.latest = checkpoint;
        }
        self.on_keys_changed();
    }

    /// Forgets all that was signed under the present keyring, unless `next` is the same one. A new
    /// node may have voted under its keyring before it gets the proof, and is bound by those votes.
    pub(super) fn set_keyring(&mut self, next: &Keyring) {
        if next.digest() == self.config.keyring().digest() {
            return;
        }
        self.config.set_keyring(next);
        self.view = View::default();
        self.new_view = None;
        self.view_changes.clear();
        self.suspicion.forget_views();
        self.watermark = Watermark::default();
        self.executed_votes.clear();
        self.slots.clear();
        self.batches.clear();
        self.pool = RequestPool::default();
        self.checkpoints.votes.clear();
        self.records.commits.clear();
        self.evidence.clear();
        self.changes = Changes::default();
        self.decisions = SortedMap::new();
        self.on_keys_changed();
    }

    pub(super) fn on_keys_changed(&mut self) {
        self.epochs.has_new_keys = true;
        self.update_membership();
    }

    /// Computes the members from the keyrings. Ids that only earlier keyrings have are retired.
    pub(super) fn update_membership(&mut self) {
        let config = &self.config;
        let present = config.keyring();
        let members_of =
            |keyring: &Keyring| Membership::from(Members::from_iter(keyring.replicas()));
        let listed = config.history().keyrings().iter().map(|keyring| &**keyring);
        let proven = config.proofs().iter().map(|proof| &proof.previous);
        let earlier = listed.chain(proven).filter(|keyring| keyring.epoch() < present.epoch());
        let mut members = members_of(present).with_retired(earlier.flat_map(Keyring::replicas));
        if let Some(last) = config.proofs().last()
            && self.is_in_joint_phase()
        {
            members = members_of(&last.previous).next_toward(&members);
        }
        for member in members.members() {
            let address = config.log.membership.contact(member).unwrap_or_default();
            members = members.with_contact(member, address);
        }
        self.epochs.membership = members;
    }

    /// Removes the outgoing replica, and tells the operators that their change is done.
    pub(super) fn end_joint_phase(&mut self, out: &mut Effects<Pbft>) {
        self.update_membership();
        let members = self.membership();
        self.epochs.waiting.answer(&members, out);
    }

    /// Handles a message whose sender or receiver has no vote in the receiver's epoch. Such nodes
    /// only exchange proofs and snapshots.
    pub(super) fn on_message_without_vote(
        &mut self,
        from: NodeId,
        message: Message,
        out: &mut Effects<Pbft>,
    ) {
        let is_member = self.epochs.membership.is_member(from);
        match message {
            Message::Progress(theirs) => self.send_epoch(from, theirs, out),
            Message::Batch(PACKED, batch) => {
                if let Some(Transition::Succession(succession)) = Transition::unpack(&batch) {
                    self.on_succession(succession, out);
                }
            }
            Message::Watermark(proof) => self.on_watermark(proof, out),
            Message::Stable(proof) => self.correct_first_keyring(&proof, out),
            Message::FetchState(snapshot, part) if is_member => {
                self.on_fetch_state(from, snapshot, part, out)
            }
            Message::StatePart(part) if is_member => self.on_state_part(from, part, out),
            Message::Request(_)
            | Message::PrePrepare(..)
            | Message::Prepare(_)
            | Message::Commit(_)
            | Message::Checkpoint(_)
            | Message::ViewChange(_)
            | Message::NewView(_)
            | Message::Executed(_)
            | Message::Suspect(_)
            | Message::FetchDecisions(_)
            | Message::Decisions(_)
            | Message::FetchBatch(..)
            | Message::Batch(..)
            | Message::FetchState(..)
            | Message::StatePart(_)
            | Message::Evidence(_) => {}
        }
    }

    /// Sends a node the proof of this epoch and its watermark, if the node lacks them. A replica
    /// enters an epoch with a checkpoint, so one with an earlier checkpoint is in an earlier epoch.
    pub(super) fn send_epoch(&self, to: NodeId, theirs: Progress, out: &mut Effects<Pbft>) {
        if theirs.stable < self.config.start()
            && let Some(succession) = self.succession()
        {
            self.send(to, Transition::Succession(succession).into(), out);
        }
        if theirs.watermark < self.watermark.sequence() {
            self.send(to, Message::Watermark(self.watermark.clone()), out);
        }
    }
}
