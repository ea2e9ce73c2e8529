//! Leadership transfer (dissertation 3.10).
//!
//! During a transfer, the leader accepts no commands. It sends the chosen follower all entries, and
//! then tells it to campaign at once. Voters need not stay loyal to the leader in that election.
//! The transfer ends when a replica leads a later term. The leader gives it up after an election
//! timeout.
//!
//! The order to campaign may arrive late. The follower obeys it only in the same term, and only if
//! its log ends as the order states. So a leader that gives up a transfer appends an entry. Once
//! that is committed, a late order can no longer lead to a successful election. Until then, the
//! leader must not rely on its voters' loyalty (RAFT-P19).
//!
//! A replica's state of leadership transfers: whether one is running, and what allows the replica
//! to campaign. `transfer.rs` describes how a leader transfers leadership.

use std::{
    collections::BTreeSet,
    hash::{Hash, Hasher},
    time::Duration,
};

use super::{
    Raft,
    fitness::HUNG_TIMEOUTS,
    leader::Leader,
    message::{Message, Payload, Term},
    state::State,
    timer::TimedOut,
};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        error::{SubmitError, TransferError},
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects, Submission, Ticket},
        quorum::Quorum,
    },
    protocols::leadership::PRIORITY_DEFAULT,
};

/// The leader's record of which followers could take over, apart from their logs.
#[derive(Clone, Debug, Default)]
pub(super) struct TransferCandidates {
    known: SortedMap<NodeId, KnownFollower>,
    /// Until this time, the leader starts no transfer on its own.
    no_transfer_until: Time,
    /// The time since which this replica's disk has been full.
    full_since: Option<Time>,
}

/// A follower that has answered.
#[derive(Clone, Copy, Debug)]
struct KnownFollower {
    last_answer: Time,
    /// The time since which it has answered without a gap.
    answering_since: Time,
    /// Its priority as a leader; `None` while it is unfit.
    priority: Option<u8>,
}

/// For how many election timeouts a follower must have answered before the leader transfers
/// leadership to it on its own, and the minimum time between two such attempts. Otherwise
/// leadership would move each time an unstable follower comes back.
const STABLE_TIMEOUTS: u32 = 10;

impl TransferCandidates {
    /// Notes that a follower answered.
    pub(super) fn note_answer(&mut self, follower: NodeId, now: Time, longest_gap: Duration) {
        let priority = Some(PRIORITY_DEFAULT);
        let new = KnownFollower { last_answer: now, answering_since: now, priority };
        let follower = self.known.entry(follower).or_insert(new);
        if now.since(follower.last_answer) > longest_gap {
            follower.answering_since = now;
        }
        follower.last_answer = now;
    }

    /// Tells whether a follower has answered within an election timeout.
    pub(super) fn has_answered_recently(&self, state: &State, now: Time, follower: NodeId) -> bool {
        let recent =
            |follower: &KnownFollower| now < follower.last_answer + state.config.election_timeout();
        self.known.get(&follower).is_some_and(recent)
    }
}

/// A follower that could take over from this leader now.
struct Successor {
    node: NodeId,
    follower: KnownFollower,
    priority: u8,
    /// The last index that is known to be durable on it.
    matched: Index,
    /// Whether it has all committed entries.
    has_caught_up: bool,
}

impl Leader {
    /// Starts a transfer to `to`, or to the fittest follower, on a request with `ticket`.
    pub(super) fn on_transfer(
        &mut self,
        state: &mut State,
        now: Time,
        ticket: Ticket,
        to: Option<NodeId>,
        out: &mut Effects<Raft>,
    ) {
        if to == Some(state.id()) {
            // This replica already leads, perhaps because the request was repeated.
            out.push(Effect::Done { ticket });
            return;
        }
        if let Err(error) = self.begin_transfer(state, now, to, out) {
            out.push(Effect::Answer { ticket, error: error.into() });
            return;
        }
        let Some(transfer) = &mut state.handover.under_way else { return };
        let limit = state.config.proposals_max();
        if transfer.tickets.len() >= limit {
            out.push(Effect::Answer { ticket, error: SubmitError::Busy { limit } });
            return;
        }
        transfer.tickets.push(ticket);
    }

    /// Refuses commands during a transfer to `to`. The client must send them to the next leader.
    pub(super) fn refuse_during_transfer(
        &mut self,
        to: NodeId,
        submissions: Vec<Submission>,
        out: &mut Effects<Raft>,
    ) {
        for Submission { ticket, .. } in submissions {
            out.push(Effect::Answer { ticket, error: SubmitError::Transferring { to } });
        }
    }

    /// Starts a transfer, unless the same one is running.
    fn begin_transfer(
        &mut self,
        state: &mut State,
        now: Time,
        to: Option<NodeId>,
        out: &mut Effects<Raft>,
    ) -> Result<(), TransferError> {
        if let Some(to) = to.filter(|to| !state.may_lead(*to)) {
            return Err(TransferError::NotAVoter { to });
        }
        if let Some(chosen) = state.transfers_to() {
            let same = to.is_none_or(|to| to == chosen);
            return if same { Ok(()) } else { Err(TransferError::UnderWay { to: chosen }) };
        }
        let best = || self.best_successor(state, now);
        let to = to.or_else(best).ok_or(TransferError::NoFollower)?;

        let term = state.term();
        let due = now + state.config.election_timeout();
        state.handover.under_way = Some(Transfer { term, to, tickets: Vec::new(), due });
        self.send_timeout_now(state, to, out);
        Ok(())
    }

    /// Returns the followers that could lead and have answered within an election timeout.
    fn transfer_candidates(&self, state: &State, now: Time) -> impl Iterator<Item = Successor> {
        self.progress().filter_map(move |(node, progress)| {
            let follower = *self.transfer_candidates.known.get(&node)?;
            let is_recent = now < follower.last_answer + state.config.election_timeout();
            if !state.may_lead(node) || !is_recent {
                return None;
            }
            let priority = follower.priority?;
            let matched = progress.matched();
            let has_caught_up = matched >= state.committed();
            Some(Successor { node, follower, priority, matched, has_caught_up })
        })
    }

    /// Returns the fittest follower to lead. Followers with all committed entries come first, then
    /// those of higher priority, then those with more entries.
    fn best_successor(&self, state: &State, now: Time) -> Option<NodeId> {
        let rank = |successor: &Successor| {
            (successor.has_caught_up, successor.priority, successor.matched)
        };
        self.transfer_candidates(state, now).max_by_key(rank).map(|successor| successor.node)
    }

    /// Returns the follower that should replace this leader: it has a higher priority and all
    /// committed entries, and has answered for [`STABLE_TIMEOUTS`] election timeouts. Of several,
    /// the one of the highest priority.
    fn preferred_follower(&self, state: &State, now: Time) -> Option<NodeId> {
        let own_priority = state.config.priority();
        let stable = state.config.election_timeout() * STABLE_TIMEOUTS;
        let is_preferred = |Successor { follower, priority, has_caught_up, .. }: &Successor| {
            let time_limit = state.config.election_timeout() / 2;
            let is_there = now.since(follower.last_answer) < time_limit;
            let is_stable = is_there && now.since(follower.answering_since) >= stable;
            *priority > own_priority && *has_caught_up && is_stable
        };
        let preferred = self.transfer_candidates(state, now).filter(is_preferred);
        preferred.max_by_key(|successor| successor.priority).map(|successor| successor.node)
    }

    /// Tells whether this replica's disk is full, and a majority of the voters can take commands
    /// without it once they have caught up. An election needs their disks, too. Followers have an
    /// election timeout to report that their disks are full.
    fn should_leave_full_disk(&mut self, state: &State, now: Time) -> bool {
        if !state.storage_full() {
            self.transfer_candidates.full_since = None;
            return false;
        }
        let since = *self.transfer_candidates.full_since.get_or_insert(now);
        if now < since + state.config.election_timeout() {
            return false;
        }
        if !self.transfer_candidates(state, now).any(|successor| successor.has_caught_up) {
            return false;
        }
        // The others may lag. They may need a snapshot that only the successor has room to write.
        let fit: BTreeSet<NodeId> =
            self.transfer_candidates(state, now).map(|successor| successor.node).collect();
        let membership = state.membership();
        let known = &self.transfer_candidates;
        let is_witness =
            |node| membership.is_witness(node) && known.has_answered_recently(state, now, node);
        Quorum::of(membership).reached(|node| fit.contains(&node) || is_witness(node))
    }

    /// Tells whether this replica's disk stalls, and another leader would do better.
    fn should_leave_stalled_disk(&self, state: &State, now: Time) -> bool {
        if !state.disk_stalls() {
            return false;
        }
        let is_quick = |node| self.progress.get(&node).is_some_and(|progress| !progress.is_slow());
        self.transfer_candidates(state, now).any(|successor| is_quick(successor.node))
            || state.has_disk_stalled_for(state.config.election_timeout() * HUNG_TIMEOUTS)
    }

    /// Gives up a transfer that takes too long. Starts one if another leader would be better: this
    /// replica's disk stalls or is full, or a follower has a higher priority.
    pub(super) fn manage_transfers(
        &mut self,
        state: &mut State,
        now: Time,
        out: &mut Effects<Raft>,
    ) {
        self.give_up_transfer(state, now, out);
        if state.transfers_to().is_some() || now < self.transfer_candidates.no_transfer_until {
            return;
        }
        let is_full = self.should_leave_full_disk(state, now);
        let to = if self.should_leave_stalled_disk(state, now) || is_full {
            self.best_successor(state, now)
        } else {
            self.preferred_follower(state, now)
        };
        let Some(to) = to else { return };
        tracing::info!(%to, stalls = state.disk_stalls(), is_full, "starts a leadership transfer");
        let begun = self.begin_transfer(state, now, Some(to), out);
        assert!(begun.is_ok(), "the chosen follower may lead, and no other transfer is running");
    }

    /// Tells whether a follower of higher priority is reachable. It should replace this leader, at
    /// once or after it has answered for long enough.
    pub(super) fn has_preferred_follower(&self, state: &State) -> bool {
        let own = state.config.priority();
        self.transfer_candidates.known.iter().any(|(node, follower)| {
            let is_there = state.is_present(*node) && state.may_lead(*node);
            is_there && follower.priority.is_some_and(|priority| priority > own)
        })
    }

    /// Counts followers whose nodes are reachable as having answered, since the group was at rest.
    pub(super) fn refresh_last_answers(&mut self, state: &State, now: Time) {
        for (node, follower) in self.transfer_candidates.known.iter_mut() {
            if state.is_present(*node) {
                follower.last_answer = now;
            }
        }
    }

    /// Notes a follower's priority as a leader. If the follower is unfit, a transfer to it ends.
    pub(super) fn on_priority(
        &mut self,
        state: &mut State,
        now: Time,
        follower: NodeId,
        priority: Option<u8>,
        out: &mut Effects<Raft>,
    ) {
        if let Some(follower) = self.transfer_candidates.known.get_mut(&follower) {
            follower.priority = priority;
        }
        if priority.is_none()
            && let Some(transfer) = &mut state.handover.under_way
            && transfer.to == follower
        {
            transfer.due = now;
            self.give_up_transfer(state, now, out);
        }
    }

    /// Tells a follower to campaign, if leadership is being transferred to it and it has the whole
    /// log. The order is repeated on each answer of the follower, since it may be lost.
    pub(super) fn send_timeout_now(
        &self,
        state: &mut State,
        follower: NodeId,
        out: &mut Effects<Raft>,
    ) {
        if state.transfers_to() != Some(follower) {
            return;
        }
        let last_index = state.log.last_index();
        let matched = self.progress().find(|(node, _)| *node == follower);
        if matched.is_none_or(|(_, progress)| progress.matched() < last_index) {
            return;
        }
        state.handover.lease_blocked_until = last_index.next();
        let term = state.term();
        let last_term = state.log.last_term();
        let message = Message::TimeoutNow { term, last_index, last_term };
        out.push(Effect::Send { to: state.config.peer(follower), message, after: None });
    }

    /// Gives up a transfer that takes too long, and continues to lead.
    fn give_up_transfer(&mut self, state: &mut State, now: Time, out: &mut Effects<Raft>) {
        let late = |transfer: &mut Transfer| now >= transfer.due;
        let Some(transfer) = state.handover.under_way.take_if(late) else { return };
        let to = transfer.to;
        let pause = state.config.election_timeout() * STABLE_TIMEOUTS;
        self.transfer_candidates.no_transfer_until = now + pause;
        tracing::warn!(%to, term = state.term().0, "gives up the leadership transfer");
        for ticket in transfer.tickets {
            let error = TransferError::Aborted { to }.into();
            out.push(Effect::Answer { ticket, error });
        }
        if state.handover.lease_blocked_until > state.log.last_index() {
            // A late order to campaign then no longer matches the end of the follower's log.
            self.append(state, vec![Payload::NoOp], out);
        }
    }
}

/// What allows a replica to campaign.
#[derive(Clone, Debug)]
pub(super) enum CampaignTrigger {
    /// Its election timer ran out.
    TimedOut(TimedOut),
    /// The leader of its term told the replica to campaign.
    OrderedByLeader(LeaderOrderedCampaign),
}

/// Proof that the leader of the current term told this replica to campaign, and that its log is the
/// one that the leader named.
#[derive(Clone, Debug)]
pub(super) struct LeaderOrderedCampaign(());

/// A replica's state of transfers, as the leader that started one, and after it stepped down.
#[derive(Clone, Debug, Default)]
pub(super) struct Handover {
    pub(super) under_way: Option<Transfer>,
    /// Until this entry is committed, a follower that was told to campaign in this leader's term
    /// might still win.
    pub(super) lease_blocked_until: Index,
}

/// A running transfer. It stays after the leader's term has ended, until a new leader is known.
#[derive(Clone, Debug)]
pub(super) struct Transfer {
    /// The term of the leader that started it.
    pub(super) term: Term,
    pub(super) to: NodeId,
    /// The requests that wait for the transfer, if any.
    pub(super) tickets: Vec<Ticket>,
    pub(super) due: Time,
}

impl Handover {
    pub(super) fn fingerprint(&self, name: &impl Fn(NodeId) -> NodeId, out: &mut impl Hasher) {
        let Self { under_way, lease_blocked_until } = self;
        let of =
            |Transfer { term, to, tickets, due: _ }: &Transfer| (*term, name(*to), tickets.clone());
        (under_way.as_ref().map(of), lease_blocked_until).hash(out);
    }
}

impl State {
    /// Returns the member that leadership is being transferred to.
    pub fn transfers_to(&self) -> Option<NodeId> {
        self.handover.under_way.as_ref().map(|transfer| transfer.to)
    }

    /// Tells whether another member may be elected although this leader is alive: a transfer is
    /// running, or an order to campaign may still arrive. No lease is valid in this state
    /// (RAFT-P19, L4).
    pub fn may_be_succeeded(&self) -> bool {
        self.handover.under_way.is_some() || self.committed() < self.handover.lease_blocked_until
    }

    /// Tells whether leadership may be transferred to `node`: it is a voter and stores commands.
    pub(super) fn may_lead(&self, node: NodeId) -> bool {
        let membership = self.membership();
        membership.voters().is_voter(node) && !membership.is_witness(node)
    }

    /// Resets the state of an earlier term as leader. Followers ignore orders to campaign of an
    /// earlier term.
    pub(super) fn clear_lease_block(&mut self) {
        self.handover.lease_blocked_until = Index::ZERO;
    }

    /// Proves that the leader told this replica to campaign with exactly the log that it has. If
    /// the order arrives late, the log is longer, and there is no proof (RAFT-P19).
    pub(super) fn accept_campaign_order(
        &self,
        last_index: Index,
        last_term: Term,
    ) -> Option<LeaderOrderedCampaign> {
        let same = (last_index, last_term) == (self.log.last_index(), self.log.last_term());
        (same && self.may_campaign()).then_some(LeaderOrderedCampaign(()))
    }

    /// Ends a transfer, since `leader` leads a later term.
    pub(super) fn conclude_transfer(&mut self, leader: NodeId, out: &mut Effects<Raft>) {
        let Some(transfer) = self.handover.under_way.take() else { return };
        assert!(transfer.term < self.term(), "a transfer ends with its term");
        for ticket in transfer.tickets {
            out.push(if leader == transfer.to {
                Effect::Done { ticket }
            } else if leader == self.id() {
                let error = TransferError::Aborted { to: transfer.to }.into();
                Effect::Answer { ticket, error }
            } else {
                // The request can be repeated at the new leader.
                let error = SubmitError::NotLeader { leader: Some(leader) };
                Effect::Answer { ticket, error }
            });
        }
    }

    /// Gives up a transfer that ended this replica's leadership but led to no new leader in time.
    pub(super) fn expire_transfer(&mut self, now: Time, out: &mut Effects<Raft>) {
        let term = self.term();
        let leads = self.leader() == Some(self.id());
        // This replica may have lost its majority and stepped down, although no replica leads a
        // later term.
        let lapsed =
            |transfer: &mut Transfer| (transfer.term < term || !leads) && now >= transfer.due;
        let Some(transfer) = self.handover.under_way.take_if(lapsed) else { return };
        for ticket in transfer.tickets {
            out.push(Effect::Answer { ticket, error: SubmitError::LeadershipLost });
        }
    }
}
