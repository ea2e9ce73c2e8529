//! The state that all roles share, and how the effects of the shared log reach the host.

use std::hash::{Hash, Hasher};

#[cfg(feature = "mutants")]
use super::wrong;
use super::{Message, Notification, Record, Standing, Vote, Zab, Zxid, mutant::Mutant};
use crate::{
    base::{
        bug_switch::{Bugs, mutant},
        time::Time,
    },
    contract::{
        error::RecoverError,
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects, Input, Ticket, Token},
    },
    protocols::{
        raft::{self, Raft, Term},
        tail::{HasTail, Tail},
    },
    storage::snapshot::Order,
};

/// The configuration of a replica, from [`configure`](crate::LogProtocol::configure).
#[derive(Clone, Debug)]
pub struct Config {
    pub(super) log: raft::Config,
    pub(super) bugs: Bugs<Mutant>,
}

/// The state of a replica apart from its role.
#[derive(Clone, Debug)]
pub struct State {
    /// The accepted epoch, the history and the snapshots.
    pub(super) log: raft::State,
    /// The effects of `log` in this step.
    pub(super) effects: Effects<Raft>,
    /// The latest round of elections that this node has taken part in.
    pub(super) round: u64,
    /// The leader of the role `Following`.
    pub(super) followed: Option<NodeId>,
    /// The leader, once a quorum has its history.
    route: Option<NodeId>,
    /// The transfers that are done when the successor serves, or when this node gives it up.
    transfers: Vec<Ticket>,
    #[cfg_attr(not(feature = "mutants"), expect(dead_code))]
    bugs: Bugs<Mutant>,
}

/// An input, by the part that handles it.
pub(super) enum Incoming {
    Message(NodeId, Message),
    ForLog(Input<Raft>),
}

impl From<Input<Zab>> for Incoming {
    /// Separates the messages of peers, which Zab's roles must look at first, from all other
    /// inputs. Those are only retyped for the Raft log on which Zab runs.
    #[inline]
    fn from(input: Input<Zab>) -> Self {
        Self::ForLog(match input {
            Input::Receive { from, message } => return Self::Message(from, message),
            Input::Tick => Input::Tick,
            Input::Submit(submissions) => Input::Submit(submissions),
            Input::Persisted { upto } => Input::Persisted { upto },
            Input::Snapshot(report) => Input::Snapshot(report),
            Input::Control(control) => Input::Control(control),
        })
    }
}

impl State {
    /// Rebuilds the state from the journal. Each record wraps one of Raft, whose log holds all that
    /// is durable: the accepted epoch and the history. Elections and the leader are not stored.
    pub(super) fn recover(
        config: Config,
        now: Time,
        records: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let records = Vec::from_iter(records.into_iter().map(|(token, record)| (token, record.0)));
        Ok(Self {
            log: raft::State::recover(config.log, now, records)?,
            effects: Effects::default(),
            round: 0,
            followed: None,
            route: None,
            transfers: Vec::new(),
            bugs: config.bugs,
        })
    }

    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        self.log.fingerprint(&|node| node, out);
        (self.round, self.route, &self.transfers).hash(out);
    }

    #[cfg(feature = "mutants")]
    pub(super) fn has_bug(&self, mutant: Mutant) -> bool {
        self.bugs.has(mutant)
    }

    /// Stores the part of a snapshot in a message that the present role would otherwise discard.
    ///
    /// On a slow link, heartbeats wait behind the parts, so the follower keeps losing its leader,
    /// and most parts arrive before it has joined again. Keeping them lets the transfer finish. A
    /// snapshot has only committed entries, so it is safe to store in any role.
    pub(super) fn keep_snapshot_part(
        &self,
        from: NodeId,
        message: &Message,
        out: &mut Effects<Zab>,
    ) {
        let (Message::Sync(log_message) | Message::Broadcast(log_message)) = message else {
            return;
        };
        let raft::Message::InstallSnapshot { term, snapshot, part, bytes } = log_message else {
            return;
        };
        let is_useful = term.0 == self.epoch() && snapshot.index > self.log.committed();
        if is_useful {
            let order =
                Order::Store { from, snapshot: *snapshot, part: *part, bytes: bytes.clone() };
            out.push(Effect::Snapshot(order));
        }
    }

    pub(super) fn id(&self) -> NodeId {
        self.log.config().id()
    }

    /// Returns the accepted epoch.
    pub(super) fn epoch(&self) -> u64 {
        self.log.term().0
    }

    pub(super) fn route(&self) -> Option<NodeId> {
        self.route
    }

    /// Returns the zxid of the last entry, by which elections and discovery compare histories.
    pub(super) fn last(&self) -> Zxid {
        let log = self.log.log();
        let last = Zxid { epoch: log.last_term().0, counter: log.last_index() };
        mutant! { let last = wrong::last_zxid(self, last) }
        last
    }

    /// Returns this node's vote for itself, or `None` if it may not campaign, reaches no quorum, or
    /// is unfit to lead, as with a full disk. The best vote spreads to all nodes, so a candidate
    /// that cannot lead would keep all others from winning.
    ///
    /// `is_successor` marks the target of a transfer, whose vote beats those with equal histories.
    pub(super) fn own_vote(&self, is_successor: bool) -> Option<Vote> {
        let log = &self.log;
        let could_lead =
            log.may_campaign() && log.membership().reached_by_majority(|node| log.is_present(node));
        if !could_lead {
            return None;
        }
        let priority = log.offered_priority()?;
        Some(Vote { last: self.last(), is_successor, priority, candidate: self.id() })
    }

    /// Tells whether a notification begins the election of the present leader's successor.
    pub(super) fn is_transfer(&self, Notification { epoch, standing, .. }: &Notification) -> bool {
        let Standing::Looking(Some(vote)) = standing else { return false };
        let is_of_this_epoch = *epoch == self.epoch() && vote.last.epoch == self.epoch();
        vote.is_successor && is_of_this_epoch && vote.last >= self.last()
    }

    /// Tells whether a node was removed for good. It may not know that.
    pub(super) fn is_retired(&self, node: NodeId) -> bool {
        self.log.membership_at(self.log.committed()).is_retired(node)
    }

    /// Accepts and persists an epoch if it is later than the accepted one. `leader` is stored as
    /// Raft's vote, and is the only node for whose discovery this node counts in that epoch. With
    /// `None` it counts for no node, and only ensures that it next chooses or reports no lower
    /// epoch.
    pub(super) fn accept_epoch(
        &mut self,
        epoch: u64,
        leader: Option<NodeId>,
        out: &mut Effects<Zab>,
    ) {
        if epoch > self.epoch() {
            self.log.accept_term(Term(epoch), leader, &mut self.effects);
            self.flush(out);
        }
    }

    /// Sends a message that promises nothing.
    pub(super) fn send(&self, to: NodeId, message: Message, out: &mut Effects<Zab>) {
        out.push(Effect::Send { to: self.log.config().peer(to), message, after: None });
    }

    /// Sends a message once the accepted epoch and the history are durable (ZAB-P12).
    pub(super) fn promise(&self, to: NodeId, message: Message, out: &mut Effects<Zab>) {
        let after = self.log.barrier();
        out.push(Effect::Send { to: self.log.config().peer(to), message, after });
    }

    /// Tells a node this one's role, round and accepted epoch.
    pub(super) fn notify(&self, to: NodeId, standing: Standing, out: &mut Effects<Zab>) {
        let notification = Notification { round: self.round, epoch: self.epoch(), standing };
        self.send(to, Message::Notification(notification), out);
    }

    /// Sends calls to this leader from now on, and reports the waiting transfers as done.
    pub(super) fn set_route(&mut self, leader: Option<NodeId>, out: &mut Effects<Zab>) {
        if self.route != leader {
            self.route = leader;
            out.push(Effect::Route { leader });
        }
        for ticket in self.transfers.drain(..) {
            out.push(Effect::Done { ticket });
        }
    }

    /// Gives up the leader, or the leadership.
    pub(super) fn disconnect(&mut self, out: &mut Effects<Zab>) {
        self.log.follow(None, &mut self.effects);
        self.set_route(None, out);
    }

    /// Passes an input to the log during an election or discovery, when no role of Raft runs but
    /// syncs, snapshots and calls must still be handled. Returns whether the accepted epoch has
    /// risen, which a snapshot of a later epoch causes. A node in discovery must then give up.
    pub(super) fn step_without_leader(
        &mut self,
        now: Time,
        input: Input<Raft>,
        out: &mut Effects<Zab>,
    ) -> bool {
        let has_risen = self.log.step_without_leader(now, input, &mut self.effects);
        self.flush(out);
        has_risen
    }

    /// Passes on the effects of the log, in a role that does not lead.
    pub(super) fn flush(&mut self, out: &mut Effects<Zab>) {
        self.flush_with(|_, message| Message::Broadcast(message), out);
    }

    /// Turns the effects that the Raft log has collected into Zab's, and passes them to the host.
    /// `wrap` makes Zab's message for a receiver, since a leader's depends on its phase and on
    /// whether that node has acknowledged the epoch.
    #[inline]
    pub(super) fn flush_with(
        &mut self,
        wrap: impl Fn(NodeId, raft::Message) -> Message,
        out: &mut Effects<Zab>,
    ) {
        for effect in self.effects.drain() {
            let translated = match effect {
                Effect::Persist { token, record } => {
                    Effect::Persist { token, record: Record(record) }
                }
                Effect::Send { to, message, after } => {
                    Effect::Send { to, message: wrap(to.node, message), after }
                }
                Effect::Apply(decided) => Effect::Apply(decided),
                Effect::ReadReady { ticket, at } => Effect::ReadReady { ticket, at },
                Effect::Answer { ticket, error } => Effect::Answer { ticket, error },
                // The successor of a transfer leads, but does not serve yet. `set_route` reports
                // the transfer as done later, so that the operator's next call finds a leader.
                Effect::Done { ticket } if self.route.is_none() && self.log.leader().is_some() => {
                    self.transfers.push(ticket);
                    continue;
                }
                Effect::Done { ticket } => Effect::Done { ticket },
                // The log names a leader before a quorum has its history, so `set_route` decides.
                Effect::Route { .. } => continue,
                Effect::Compact { before } => Effect::Compact { before },
                Effect::Snapshot(order) => Effect::Snapshot(order),
            };
            out.push(translated);
        }
    }
}

impl HasTail for State {
    fn set_tail(&mut self, tail: Tail) {
        self.log.set_tail(tail);
    }

    fn drop_tail(&mut self, last: Index) {
        self.log.drop_tail(last);
    }
}
