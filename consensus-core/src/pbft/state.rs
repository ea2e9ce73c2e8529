//! The state that all roles share.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
};

use super::{
    Pbft,
    config::Config,
    evidence::Evidence,
    keys::Digest,
    message::{
        Batch, Checkpoint, Commit, Message, NewView, Sequence, Signed, StableCheckpoint, View,
        ViewChange,
    },
    record::Record,
    requests::Requests,
    slots::{Slot, Slots},
    state_transfer::StateTransfer,
};
use crate::{
    log::Index,
    members::NodeId,
    process::{Address, Effect, Effects, RoleId, Token},
    snapshot::SnapshotId,
    time::{Time, WallTime},
};

/// The state of a replica apart from its role.
#[derive(Clone, Debug)]
pub struct State {
    pub(super) config: Config,
    pub(super) view: View,
    /// The message that began the view; `None` in the first view.
    pub(super) new_view: Option<Signed<NewView>>,
    /// The latest view change of each replica.
    pub(super) view_changes: BTreeMap<NodeId, Signed<ViewChange>>,
    /// How many views this replica has left since it last executed a batch.
    pub(super) failed_views: u32,

    /// The positions after the stable checkpoint, and decisions before it for slow replicas.
    pub(super) slots: Slots,
    pub(super) batches: BTreeMap<Digest, Batch>,
    pub(super) requests: Requests,

    pub(super) executed: Sequence,
    pub(super) index: Index,
    /// The time of the last executed batch.
    pub(super) time: WallTime,
    /// This node's wall clock at a time of its monotonic clock.
    pub(super) clock: Option<(Time, WallTime)>,

    pub(super) stable: StableCheckpoint,
    /// The checkpoints of each replica that are not stable yet.
    pub(super) checkpoints: BTreeMap<Sequence, BTreeMap<NodeId, Signed<Checkpoint>>>,
    /// Checkpoints whose state is not saved yet.
    pub(super) unsaved: BTreeMap<Sequence, (Index, WallTime)>,
    /// The saved states from the stable checkpoint on.
    pub(super) saved: BTreeMap<Sequence, SnapshotId>,
    pub(super) transfer: Option<StateTransfer>,

    pub(super) records: Records,
    pub(super) next_retry: Time,
    /// How many times the replica has told others what it lacks.
    pub(super) retries: u64,
    pub(super) evidence: BTreeMap<NodeId, Evidence>,
}

/// The records that were handed to the host, and what waits for them.
#[derive(Clone, Debug, Default)]
pub(super) struct Records {
    pub(super) last: Token,
    pub(super) durable: Token,
    /// This replica's own votes. They count once they are durable.
    votes: VecDeque<(Token, OwnVote)>,
    /// Earlier records can be removed once this one is durable.
    pub(super) compaction: Option<(Token, Token)>,
}

/// A vote of this replica that it must not forget.
#[derive(Clone, Debug)]
pub(super) enum OwnVote {
    Commit(Signed<Commit>),
    Checkpoint(Signed<Checkpoint>),
}

impl State {
    pub(super) fn blank(config: Config, now: Time) -> Self {
        Self {
            config,
            view: View::default(),
            new_view: None,
            view_changes: BTreeMap::new(),
            failed_views: 0,
            slots: Slots::new(),
            batches: BTreeMap::new(),
            requests: Requests::default(),
            executed: Sequence::default(),
            index: Index::ZERO,
            time: WallTime::default(),
            clock: None,
            stable: StableCheckpoint::default(),
            checkpoints: BTreeMap::new(),
            unsaved: BTreeMap::new(),
            saved: BTreeMap::new(),
            transfer: None,
            records: Records::default(),
            next_retry: now,
            retries: 0,
            evidence: BTreeMap::new(),
        }
    }

    /// Returns the view.
    pub fn view(&self) -> View {
        self.view
    }

    /// Returns the last position that was executed, and the number of commands up to there.
    pub fn executed(&self) -> (Sequence, Index) {
        (self.executed, self.index)
    }

    /// Returns the last stable checkpoint.
    pub fn stable(&self) -> &StableCheckpoint {
        &self.stable
    }

    /// Returns the proof against each replica that has signed two statements that contradict each
    /// other.
    pub fn evidence(&self) -> impl Iterator<Item = &Evidence> {
        self.evidence.values()
    }

    /// Returns the digest of the batch that was decided at a position, if this replica knows it.
    pub fn decided(&self, sequence: Sequence) -> Option<Digest> {
        let proof = self.slots.get(&sequence)?.decided.as_ref()?;
        proof.proposal().map(|proposal| proposal.digest)
    }

    pub(super) fn primary(&self) -> NodeId {
        self.config.primary(self.view)
    }

    pub(super) fn is_primary(&self) -> bool {
        self.primary() == self.config.id()
    }

    /// Returns the position's slot; `None` if it is outside of the window.
    pub(super) fn slot(&mut self, sequence: Sequence) -> Option<&mut Slot> {
        let stable = self.stable.sequence();
        let ahead = sequence.0.checked_sub(stable.0)?;
        let is_open = (1..=self.config.window()).contains(&ahead);
        is_open.then(|| self.slots.entry(sequence).or_default())
    }

    /// Writes a record, and returns its token.
    pub(super) fn persist(&mut self, record: Record, out: &mut Effects<Pbft>) -> Token {
        self.records.last = self.records.last.next();
        out.push(Effect::Persist { token: self.records.last, record });
        self.records.last
    }

    pub(super) fn send(
        to: NodeId,
        message: Message,
        after: Option<Token>,
        out: &mut Effects<Pbft>,
    ) {
        out.push(Effect::Send { to: Address { node: to, seat: RoleId::ONLY }, message, after });
    }

    /// Sends a message to all other replicas.
    pub(super) fn send_all(
        &self,
        message: &Message,
        after: Option<Token>,
        out: &mut Effects<Pbft>,
    ) {
        for replica in self.config.replicas().filter(|replica| *replica != self.config.id()) {
            Self::send(replica, message.clone(), after, out);
        }
    }

    /// Keeps a vote of this replica until its record is durable.
    pub(super) fn count_when_durable(&mut self, token: Token, vote: OwnVote) {
        self.records.votes.push_back((token, vote));
    }

    /// Counts this replica's votes whose records are durable now.
    pub(super) fn on_persisted(&mut self, upto: Token, out: &mut Effects<Pbft>) {
        self.records.durable = self.records.durable.max(upto);
        while let Some((_, vote)) = self.records.votes.pop_front_if(|(token, _)| *token <= upto) {
            match vote {
                OwnVote::Commit(vote) => self.count_commit(vote, out),
                OwnVote::Checkpoint(vote) => self.count_checkpoint(vote, out),
            }
        }
        if let Some((_, before)) = self.records.compaction.take_if(|(token, _)| *token <= upto) {
            out.push(Effect::Compact { before });
        }
    }

    /// Keeps the first proof against each replica.
    pub(super) fn accuse(&mut self, evidence: Evidence) {
        tracing::error!(
            replica = %evidence.replica(),
            "a replica has signed two statements that contradict each other: it is faulty"
        );
        self.evidence.entry(evidence.replica()).or_insert(evidence);
    }

    /// Removes what was accepted in the view that ends. The proofs of what was prepared remain.
    pub(super) fn leave_view(&mut self) {
        for slot in self.slots.values_mut() {
            mem::take(&mut slot.accepted);
        }
    }
}
