//! The transactions of a node under one protocol, as one process.
//!
//! Each transaction has its own roles on each node that takes part. They are created by the first
//! request or message about the transaction, which names its nodes.
//!
//! A transaction is deleted when it has ended on all of its nodes. A node on which it has ended
//! asks the others from time to time. Each node decides for itself, and old messages do no harm
//! after that: the host votes to abort if it does not know the work.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::hosted_message::{IDS_MAX, Message, Record};
use crate::{
    base::{
        codec::{Decode, Encode},
        sorted::SortedMap,
        time::Time,
    },
    contract::{
        colocated_roles::{AllRoles, ColocatedRoles, Entry, Roles},
        error::{RecoverError, SubmitError},
        instances::Instances,
        log::{Decided, Index},
        membership::voters::NodeId,
        process::{Address, Effect, Effects, Input, Process, RoleId, Ticket, Token},
    },
    protocols::{
        atomic_commit::{
            Control as RoleControl, DECIDED, Decision, Transaction, TransactionId, VOTE_REQUESTED,
            Vote, paxos_commit,
        },
        directory::{CommitVote, Rank},
    },
};

/// The maximum number of transactions that a node keeps.
pub const TRANSACTIONS_MAX: usize = 1 << 16;

/// The pause between two questions whether transactions have ended.
const QUESTION_PAUSE: std::time::Duration = std::time::Duration::from_secs(5);

/// What a participant knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It has not voted.
    NotVoted,
    /// It has voted, and waits for the decision.
    InDoubt,
    /// It knows the decision.
    Decided(Decision),
}

/// A role of a protocol for atomic commit.
pub trait CommitRole: Roles<Record: Encode + Decode, Control = RoleControl> {
    /// Returns whether this role still has something to do for the transaction.
    fn is_open(&self) -> bool;

    /// Returns what the participant knows; `None` for other roles.
    fn standing(&self) -> Option<Standing>;
}

/// A request of the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Control {
    /// Start a transaction at this node, its coordinator. Answered by `Apply` with the decision.
    Begin {
        /// The id, which was never used before.
        id: TransactionId,
        /// The id that the answer repeats.
        ticket: Ticket,
        /// The nodes.
        transaction: Transaction,
    },
    /// The vote of this node's participant.
    Vote {
        /// The transaction.
        id: TransactionId,
        /// The vote.
        vote: Vote,
        /// What the host must know to carry out the decision, also after a restart.
        note: Bytes,
    },
    /// The host has carried out the decision.
    CarriedOut {
        /// The transaction.
        id: TransactionId,
    },
    /// Return the decision, if there is one. If the participant has not voted, the decision for it
    /// is to abort, and the host must not vote to commit later.
    Resolve {
        /// The transaction.
        id: TransactionId,
        /// The id that the answer repeats.
        ticket: Ticket,
    },
    /// The journal needs space: old records that are still needed must be written again.
    MakeRoom,
}

/// What the host is told about a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// The host must vote for its participant.
    VoteRequested(TransactionId),
    /// The host must carry out the decision, and confirm that. It gets the note of its vote, or an
    /// empty one if it has not voted.
    Decided(TransactionId, Decision, Bytes),
    /// The answer to a request; `None` if there is no decision yet.
    Answer(Ticket, Option<Decision>),
}

impl Report {
    /// Reads a report from an effect.
    pub fn read(decided: &Decided) -> Option<Self> {
        let mut command = decided.command.clone().unwrap_or_default();
        if let Some(ticket) = decided.ticket {
            return Some(Self::Answer(ticket, Decision::decode(&mut command).ok()));
        }
        let id = TransactionId::decode(&mut command).ok()?;
        Some(match Decision::decode(&mut command) {
            Ok(decision) => Self::Decided(id, decision, command),
            Err(_) => Self::VoteRequested(id),
        })
    }

    fn into_effect<P: Process>(self) -> Effect<P> {
        let (index, command, ticket) = match self {
            Self::VoteRequested(id) => (VOTE_REQUESTED, id.encoded(), None),
            Self::Decided(id, decision, note) => {
                (DECIDED, [&id.encoded()[..], &decision.encoded(), &note].concat(), None)
            }
            Self::Answer(ticket, Some(decision)) => (DECIDED, decision.encoded(), Some(ticket)),
            Self::Answer(ticket, None) => (Index::ZERO, Vec::new(), Some(ticket)),
        };
        Effect::Apply(vec![Decided { index, command: Some(command.into()), ticket }])
    }
}

/// The transactions of a node.
#[derive(Clone, Debug)]
pub struct Transactions<R: CommitRole> {
    node: NodeId,
    instances: Instances<TransactionId, R>,
    /// The nodes of each transaction, and the note of this node's vote.
    transactions: BTreeMap<TransactionId, (Transaction, Bytes)>,
    /// Transactions whose roles have something to do. They get ticks.
    open: BTreeSet<TransactionId>,
    /// Transactions whose decision the host has not carried out.
    reported: BTreeSet<TransactionId>,
    /// Transactions that have ended here, with the nodes on which they may be open.
    ended: BTreeMap<TransactionId, BTreeSet<NodeId>>,
    /// When the other nodes are asked next.
    question_at: Time,
    /// The callers of `Begin` that have no answer yet.
    callers: BTreeMap<Ticket, TransactionId>,
    stage: Stage,
}

/// Whether the acceptors are still in use.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Stage {
    Open,
    /// The acceptors are being replaced, and the roles have stopped.
    Sealed,
    /// The directory has committed these transactions, and aborted all others.
    Concluded(BTreeSet<TransactionId>),
}

impl Transactions<paxos_commit::Role> {
    /// Stops all roles for good, because other acceptors take over. Returns the accepted votes. The
    /// host must seal the process again after each restart.
    pub fn seal(&mut self) -> Vec<CommitVote> {
        if self.stage == Stage::Open {
            self.stage = Stage::Sealed;
        }
        let mut votes = Vec::new();
        for (&id, (transaction, _)) in &self.transactions {
            let role =
                self.instances.roles(&id).and_then(|roles| roles.role(paxos_commit::ACCEPTOR));
            let Some(paxos_commit::Role::Acceptor(acceptor)) = role else { continue };
            let decision = self.decision(id).or_else(|| acceptor.decision());
            for participant in transaction.participants().voters() {
                let chosen = decision.map(|decision| (Rank::CHOSEN, decision == Decision::Commit));
                let accepted = acceptor.accepted().and_then(|accepted| {
                    let rank = accepted.ballot.map(Rank::from).unwrap_or_default();
                    let vote = *accepted.votes.get(&participant)?;
                    Some((rank, vote == Vote::Prepared))
                });
                votes.push(CommitVote { id, participant, accepted: chosen.or(accepted) });
            }
        }
        votes
    }

    /// Takes the transactions that the directory has committed when it replaced the acceptors. The
    /// next tick reports the decisions.
    pub fn conclude(&mut self, committed: &BTreeSet<TransactionId>) {
        self.stage = Stage::Concluded(self.ids().filter(|id| committed.contains(id)).collect());
    }
}

impl<R: CommitRole> Transactions<R> {
    /// Returns the transactions that this node keeps.
    pub fn ids(&self) -> impl Iterator<Item = TransactionId> {
        self.transactions.keys().copied()
    }

    /// Returns what this node's participant knows of a transaction.
    pub fn standing(&self, id: TransactionId) -> Standing {
        let roles = self.instances.roles(&id).into_iter().flat_map(ColocatedRoles::roles);
        { roles }.find_map(CommitRole::standing).unwrap_or(Standing::NotVoted)
    }

    /// Returns the decision, if this node's participant or the directory has one.
    fn decision(&self, id: TransactionId) -> Option<Decision> {
        match (self.standing(id), &self.stage) {
            (Standing::Decided(decision), _) => Some(decision),
            (_, Stage::Concluded(committed)) if committed.contains(&id) => Some(Decision::Commit),
            (_, Stage::Concluded(_)) => Some(Decision::Abort),
            (_, Stage::Open | Stage::Sealed) => None,
        }
    }

    fn has_ended(&self, id: &TransactionId) -> bool {
        let is_open = |roles: &ColocatedRoles<R>| roles.roles().any(CommitRole::is_open);
        !self.reported.contains(id) && !self.instances.roles(id).is_some_and(is_open)
    }

    /// Notes the nodes of a transaction. Returns false if there are too many transactions.
    fn create(&mut self, id: TransactionId, transaction: &Transaction, now: Time) -> bool {
        let is_created = self.instances.create(&id, now, TRANSACTIONS_MAX);
        if is_created {
            let new = || (transaction.clone(), Bytes::new());
            self.transactions.entry(id).or_insert_with(new);
        }
        is_created
    }

    fn on_control(&mut self, now: Time, control: Control, out: &mut Effects<Self>) {
        match control {
            Control::Begin { ticket, .. } if self.stage != Stage::Open => {
                out.push(Report::Answer(ticket, Some(Decision::Abort)).into_effect());
            }
            Control::Begin { id, ticket, transaction } => {
                if !self.create(id, &transaction, now) {
                    let error = SubmitError::Busy { limit: TRANSACTIONS_MAX };
                    return out.push(Effect::Answer { ticket, error });
                }
                self.callers.insert(ticket, id);
                let begin = RoleControl::Begin { ticket, transaction };
                self.step_roles(id, now, Input::Control(begin), out);
            }
            Control::Vote { id, vote, note } => {
                // It is part of all records from now on, and so of the one with the vote.
                if let Some((_, before)) = self.transactions.get_mut(&id)
                    && before.is_empty()
                {
                    *before = note;
                }
                self.step_roles(id, now, Input::Control(RoleControl::Vote(vote)), out);
            }
            Control::CarriedOut { id } => {
                self.reported.remove(&id);
                if matches!(self.stage, Stage::Concluded(_)) {
                    self.answer_callers(out);
                    self.delete(id, out);
                }
                self.update_ended(id);
            }
            Control::Resolve { id, ticket } => {
                let decision = match self.standing(id) {
                    Standing::NotVoted => Some(Decision::Abort),
                    Standing::InDoubt | Standing::Decided(_) => self.decision(id),
                };
                out.push(Report::Answer(ticket, decision).into_effect());
            }
            Control::MakeRoom => {
                for (token, id, entry) in self.instances.rewrite() {
                    out.push(self.persist(token, id, entry));
                }
                // After a restart, the journal may have only records of deleted transactions. Then
                // nothing was written, so no `Persisted` will release them.
                if let Some(before) = self.instances.compact() {
                    out.push(Effect::Compact { before });
                }
            }
        }
    }

    /// Passes an input to the roles of a transaction, and handles their effects.
    fn step_roles(
        &mut self,
        id: TransactionId,
        now: Time,
        input: Input<ColocatedRoles<R>>,
        out: &mut Effects<Self>,
    ) {
        if self.stage != Stage::Open {
            return;
        }
        for effect in self.instances.step(&id, now, input) {
            self.handle_effect(id, effect, out);
        }
        self.update_ended(id);
    }

    fn persist(&self, token: Token, id: TransactionId, entry: Entry<R::Record>) -> Effect<Self> {
        let (transaction, note) = self.transactions.get(&id).expect("its nodes are known").clone();
        Effect::Persist { token, record: Record::Role { id, transaction, note, entry } }
    }

    /// Passes an effect of the roles to the host.
    fn handle_effect(
        &mut self,
        id: TransactionId,
        effect: Effect<ColocatedRoles<R>>,
        out: &mut Effects<Self>,
    ) {
        match effect {
            Effect::Persist { token, record } => out.push(self.persist(token, id, record)),
            Effect::Send { to, message, after } => {
                let (transaction, _) = self.transactions.get(&id).expect("its nodes are known");
                let transaction = transaction.clone();
                let message = Message::Role { id, transaction, message };
                out.push(Effect::Send { to, message, after });
            }
            Effect::Compact { before } => out.push(Effect::Compact { before }),
            Effect::Answer { ticket, error } => {
                self.callers.remove(&ticket);
                out.push(Effect::Answer { ticket, error });
            }
            Effect::Apply(reports) => {
                for Decided { index, command, ticket } in reports {
                    let decision = command.and_then(|bytes| Decision::decode_all(bytes).ok());
                    let report = match (ticket, decision) {
                        (Some(ticket), decision) => {
                            self.callers.remove(&ticket);
                            Report::Answer(ticket, decision)
                        }
                        (None, Some(decision)) if index == DECIDED => {
                            self.reported.insert(id);
                            let note = self.transactions.get(&id).map(|(_, note)| note.clone());
                            Report::Decided(id, decision, note.unwrap_or_default())
                        }
                        (None, _) => Report::VoteRequested(id),
                    };
                    out.push(report.into_effect());
                }
            }
            // Transactions have no log, no leader and no snapshots.
            Effect::ReadReady { .. }
            | Effect::Done { .. }
            | Effect::Route { .. }
            | Effect::Snapshot(_) => {}
        }
    }

    /// Records whether a transaction has ended on this node.
    fn update_ended(&mut self, id: TransactionId) {
        let Some((transaction, _)) = self.transactions.get(&id) else { return };
        if !self.has_ended(&id) {
            self.ended.remove(&id);
            self.open.insert(id);
            return;
        }
        self.open.remove(&id);
        let nodes = transaction.participants().voters().chain([transaction.coordinator()]);
        let others = nodes.filter(|node| *node != self.node);
        self.ended.entry(id).or_insert_with(|| others.collect());
    }

    /// Deletes the transactions that have ended on all of their nodes. Asks the other nodes about
    /// the rest.
    fn delete_ended(&mut self, out: &mut Effects<Self>) {
        let mut questions: SortedMap<NodeId, Vec<TransactionId>> = SortedMap::new();
        let mut deletable = Vec::new();
        for (id, nodes) in &self.ended {
            if nodes.is_empty() {
                deletable.push(*id);
            }
            for node in nodes {
                questions.entry(*node).or_default().push(*id);
            }
        }
        for id in deletable {
            self.delete(id, out);
        }
        for (node, ids) in questions {
            for ids in ids.chunks(IDS_MAX) {
                send(node, Message::HaveEnded(ids.to_vec()), out);
            }
        }
    }

    fn delete(&mut self, id: TransactionId, out: &mut Effects<Self>) {
        let token = self.instances.remove(&id);
        self.transactions.remove(&id);
        self.open.remove(&id);
        self.ended.remove(&id);
        out.push(Effect::Persist { token, record: Record::Removed { id } });
    }

    fn answer_callers(&mut self, out: &mut Effects<Self>) {
        for (ticket, id) in std::mem::take(&mut self.callers) {
            out.push(Report::Answer(ticket, self.decision(id)).into_effect());
        }
    }

    /// Reports the directory's decisions. A transaction is deleted once the host has carried it out.
    fn report_conclusions(&mut self, out: &mut Effects<Self>) {
        self.answer_callers(out);
        for id in self.ids().filter(|id| !self.reported.contains(id)).collect::<Vec<_>>() {
            let is_needed = match self.standing(id) {
                // `Resolve` aborts a branch for which this node has not voted.
                Standing::NotVoted => false,
                Standing::InDoubt => true,
                Standing::Decided(_) => !self.ended.contains_key(&id),
            };
            match self.decision(id).zip(self.transactions.get(&id)) {
                Some((decision, (_, note))) if is_needed => {
                    out.push(Report::Decided(id, decision, note.clone()).into_effect());
                    self.reported.insert(id);
                }
                Some(_) | None => self.delete(id, out),
            }
        }
    }

    fn on_tick(&mut self, now: Time, out: &mut Effects<Self>) {
        match self.stage {
            Stage::Open => {}
            Stage::Sealed => return,
            Stage::Concluded(_) => return self.report_conclusions(out),
        }
        for id in self.open.clone() {
            self.step_roles(id, now, Input::Tick, out);
        }
        if now >= self.question_at {
            self.question_at = now + QUESTION_PAUSE;
            self.delete_ended(out);
        }
    }

    fn on_receive(
        &mut self,
        now: Time,
        from: NodeId,
        message: Message<R::Message>,
        out: &mut Effects<Self>,
    ) {
        if self.stage != Stage::Open {
            return;
        }
        match message {
            Message::Role { id, transaction, message } => {
                if self.create(id, &transaction, now) {
                    self.step_roles(id, now, Input::Receive { from, message }, out);
                }
            }
            Message::HaveEnded(mut ids) => {
                ids.retain(|id| self.has_ended(id));
                send(from, Message::Ended(ids), out);
            }
            Message::Ended(ids) => {
                for id in ids {
                    if let Some(nodes) = self.ended.get_mut(&id) {
                        nodes.remove(&from);
                    }
                }
            }
        }
    }
}

/// Sends a message that is not for a role.
fn send<R: CommitRole>(
    node: NodeId,
    message: Message<R::Message>,
    out: &mut Effects<Transactions<R>>,
) {
    let to = Address { node, seat: RoleId(0) };
    out.push(Effect::Send { to, message, after: None });
}

impl<R: CommitRole> Process for Transactions<R> {
    type Config = R::Common;
    type Message = Message<R::Message>;
    type Record = Record<R::Record>;
    type Control = Control;

    fn recover(
        common: R::Common,
        now: Time,
        records: impl IntoIterator<Item = (Token, Self::Record)>,
    ) -> Result<Self, RecoverError> {
        let node = R::node(&common);
        let mut transactions = BTreeMap::new();
        let records = records.into_iter().map(|(token, record)| match record {
            Record::Role { id, transaction, note, entry } => {
                transactions.insert(id, (transaction, note));
                (token, id, Some(entry))
            }
            Record::Removed { id } => {
                transactions.remove(&id);
                (token, id, None)
            }
        });
        let instances = Instances::recover(common, now, records)?;
        let open = transactions.keys().copied().collect();
        Ok(Self {
            node,
            instances,
            transactions,
            open,
            reported: BTreeSet::new(),
            ended: BTreeMap::new(),
            question_at: now + QUESTION_PAUSE,
            callers: BTreeMap::new(),
            stage: Stage::Open,
        })
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Effects<Self>) {
        match input {
            Input::Tick => self.on_tick(now, out),
            Input::Receive { from, message } => self.on_receive(now, from, message, out),
            Input::Persisted { upto } => {
                for (id, upto) in self.instances.on_persisted(upto) {
                    self.step_roles(id, now, Input::Persisted { upto }, out);
                }
                if let Some(before) = self.instances.compact() {
                    out.push(Effect::Compact { before });
                }
            }
            Input::Control(control) => self.on_control(now, control, out),
            Input::Submit(_) | Input::Snapshot(_) => {
                unreachable!("transactions get requests by id, and have no snapshots")
            }
        }
    }
}

impl<R: CommitRole> AllRoles for Transactions<R> {
    const NAME: &'static str = "transactions";

    fn needs_no_ticks(&self) -> bool {
        self.open.is_empty() && self.ended.is_empty()
    }
}
