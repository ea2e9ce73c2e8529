//! Raft's safety properties (figure 3), checked after every step of every test.
//!
//! The check that leases are disjoint: while one is valid, no replica leads a later term
//! (dissertation 6.4.1).

use std::collections::BTreeSet;

use super::{
    Leader, Raft, Role, State,
    message::{AppendResult, Message, Term},
    mirror::{Committed, Link, Mirror},
};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        log::Index,
        membership::{Membership, voters::NodeId},
        process::{Effect, Token},
    },
};

/// A property that does not hold, by its name in the paper where it has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// At most one leader can be elected in a given term.
    #[error("election safety: both {first} and {second} lead term {}", term.0)]
    ElectionSafety {
        /// The term.
        term: Term,
        /// Its first leader.
        first: NodeId,
        /// Another one.
        second: NodeId,
    },
    /// A leader never overwrites or deletes entries in its log.
    #[error("leader append-only: {node} changed its own log while it led term {}", term.0)]
    LeaderAppendOnly {
        /// The leader.
        node: NodeId,
        /// Its term.
        term: Term,
    },
    /// Logs that agree on the term at an index agree on everything up to it.
    #[error("log matching: {left} and {right} have the same term at {at} but differ before it")]
    LogMatching {
        /// A replica.
        left: NodeId,
        /// Another.
        right: NodeId,
        /// The index at which they agree.
        at: Index,
    },
    /// A committed entry is in the log of every leader of a later term.
    #[error("leader completeness: {leader} leads term {} without committed entry {at}", term.0)]
    LeaderCompleteness {
        /// The leader.
        leader: NodeId,
        /// Its term.
        term: Term,
        /// The entry that it lacks.
        at: Index,
    },
    /// Replicas commit the same entry at an index, and it never changes.
    #[error(
        "state machine safety: {node} committed an entry at {at} that differs from the earlier one"
    )]
    StateMachineSafety {
        /// The replica.
        node: NodeId,
        /// The index.
        at: Index,
    },
    /// A replica votes once a term, restarts included.
    #[error("one vote: {node} voted for {first} and for {second} in term {}", term.0)]
    OneVote {
        /// The voter.
        node: NodeId,
        /// The term.
        term: Term,
        /// Its first vote.
        first: NodeId,
        /// Its second vote.
        second: NodeId,
    },
    /// A term or the commit index of a running replica decreased, or indices are inconsistent.
    #[error("{node}: {what}")]
    Order {
        /// The replica.
        node: NodeId,
        /// What is out of order.
        what: &'static str,
    },
    /// A message promises something that is not durable on its sender.
    #[error("persist before promise: {node} {what}")]
    Promise {
        /// The sender.
        node: NodeId,
        /// The broken promise.
        what: &'static str,
    },
    /// A snapshot covers committed entries only.
    #[error(
        "{node} starts its log from a snapshot up to {at}, but another entry is committed there"
    )]
    SnapshotOfCommitted {
        /// The replica.
        node: NodeId,
        /// The index.
        at: Index,
    },
    /// While a leader holds a lease, no replica leads a later term (dissertation 6.4.1).
    #[error(
        "lease overlap: {leader} leads term {}, but {holder} still holds a lease of term {}",
        later.0,
        term.0
    )]
    LeaseOverlap {
        /// The replica that holds the lease.
        holder: NodeId,
        /// Its term.
        term: Term,
        /// The replica that leads.
        leader: NodeId,
        /// Its term.
        later: Term,
    },
    /// A committed entry is durable on a majority.
    #[error("entry {at} is committed, but durable on only {held} replicas")]
    CommittedOnMajority {
        /// The index of the entry.
        at: Index,
        /// How many replicas hold it durably.
        held: usize,
    },
}

/// Everything observed of a group so far. Each new observation is checked against it.
///
/// The test reports every event of a replica: each step with its effects, each sync of its disk,
/// each message when it is sent, and each recovery. Only changes are checked, so the cost does not
/// grow with the log.
#[derive(Clone, Debug, Default)]
pub struct Observer {
    leaders: SortedMap<Term, NodeId>,
    votes: SortedMap<(NodeId, Term), NodeId>,
    committed: Committed,
    /// The configuration whose majority committed the last entry.
    deciding: Membership,
    /// The latest committed configuration, and its index.
    membership: (Index, Membership),
    mirrors: SortedMap<NodeId, Mirror>,
    leases: Leases,
}

impl Observer {
    /// Checks a replica that was rebuilt from its disk: at the start, and after each crash.
    ///
    /// # Errors
    /// The first [`Violation`] found.
    pub fn recovered(&mut self, replica: &Raft) -> Result<(), Violation> {
        self.recovered_state(replica.state())
    }

    pub(crate) fn recovered_state(&mut self, state: &State) -> Result<(), Violation> {
        let node = state.config().id();
        let first = state.config().membership();
        if self.membership.1.is_empty() {
            self.membership.1 = first.clone();
            self.committed.first = first.clone();
        }
        let mirror = Mirror::of(state, &self.committed);
        let known = self.mirrors.get(&node);
        if known.is_some_and(|known| !known.can_recover_as(&mirror)) {
            return Err(Violation::Order {
                node,
                what: "the restart did not restore its durable state",
            });
        }
        self.mirrors.insert(node, mirror);
        self.log_matching(node, Index::ZERO)?;
        self.committed_on_majority()
    }

    /// Notes until when a replica answers reads under a lease, if it does. The times are of one
    /// clock for all replicas.
    ///
    /// # Errors
    /// [`Violation::LeaseOverlap`].
    pub fn leased(
        &mut self,
        node: NodeId,
        now: Time,
        until: Option<Time>,
    ) -> Result<(), Violation> {
        let Some(mirror) = self.mirrors.get(&node) else { return Ok(()) };
        self.leases.note(node, mirror.term, until);
        let leaders = self.mirrors.iter().filter(|(_, mirror)| mirror.leads);
        self.leases.check(now, leaders.map(|(leader, mirror)| (*leader, mirror.term)))
    }

    /// Returns the latest configuration that is committed.
    pub(super) fn membership(&self) -> &Membership {
        &self.membership.1
    }

    /// Returns the later configurations in all logs, which are not committed yet.
    pub(super) fn pending(&self) -> Vec<Membership> {
        let (at, _) = &self.membership;
        self.mirrors.values().flat_map(|mirror| mirror.configured_after(*at)).collect()
    }

    /// Describes what each replica has at `at`, and what was committed there.
    pub(super) fn holders(&self, at: Index) -> Vec<String> {
        let entry = |link: Option<Link>| match link {
            Some(link) => format!("an entry of term {} ({:08x})", link.term.0, link.prefix >> 32),
            None => "nothing".to_owned(),
        };
        let mut lines = vec![format!("committed at {at}: {}", entry(self.committed.chain.at(at)))];
        for (node, mirror) in &self.mirrors {
            let log = mirror.log.at(at);
            let disk = mirror.durable.log.at(at);
            let on_disk = if disk == log {
                "the same on its disk".to_owned()
            } else {
                format!("on its disk {}", entry(disk))
            };
            lines.push(format!("{node} has at {at}: {} ({on_disk})", entry(log)));
        }
        lines
    }

    /// Forgets a replica, since a test replaced the contents of its disk.
    pub fn forget(&mut self, node: NodeId) {
        self.mirrors.remove(&node);
    }

    /// Checks a replica after a step that returned `effects`.
    ///
    /// # Errors
    /// The first [`Violation`] found.
    pub fn observe(&mut self, replica: &Raft, effects: &[Effect<Raft>]) -> Result<(), Violation> {
        let leader = if let Role::Leader(leader) = replica.role() { Some(leader) } else { None };
        self.observe_state(replica.state(), leader, effects)
    }

    pub(crate) fn observe_state(
        &mut self,
        state: &State,
        leader: Option<&Leader>,
        effects: &[Effect<Raft>],
    ) -> Result<(), Violation> {
        let node = state.config().id();
        let known = self.mirrors.remove(&node);
        let mut mirror = known.unwrap_or_else(|| Mirror::of(state, &self.committed));
        let last = mirror.log.last();
        // A leader commits under the configuration that it had before the step.
        let deciding = mirror.membership().clone();
        let followed = mirror.apply_records(effects, &self.committed);
        let rewritten = followed.map_err(|at| Violation::SnapshotOfCommitted { node, at })?;
        let judged = order(node, &mirror, state, leader)
            .and_then(|()| leader_append_only(&mirror, state, leader.is_some(), rewritten, last));
        let committed = mirror.committed;
        mirror.term = state.term();
        mirror.committed = state.committed();
        mirror.stable = state.stable();
        mirror.leads = leader.is_some();
        self.mirrors.insert(node, mirror);
        judged?;
        self.compaction(node, effects)?;

        self.election_safety(node)?;
        if let Some(after) = rewritten {
            self.log_order(node, after)?;
            self.log_matching(node, after)?;
        }
        let known = self.committed.chain.last();
        self.state_machine_safety(node, committed, rewritten)?;
        if self.committed.chain.last() > known {
            // The first replica that reports an entry as committed is the one that committed it.
            self.deciding = deciding;
        }
        self.committed_on_majority()?;
        self.one_change(node)?;
        self.leader_completeness()
    }

    fn one_change(&self, node: NodeId) -> Result<(), Violation> {
        let Some(mirror) = self.mirrors.get(&node) else { return Ok(()) };
        let second = mirror.configured_after(self.membership.0).nth(1);
        let what = "the log has two configurations that are not committed";
        if second.is_some() { Err(Violation::Promise { node, what }) } else { Ok(()) }
    }

    fn compaction(&self, node: NodeId, effects: &[Effect<Raft>]) -> Result<(), Violation> {
        let Some(mirror) = self.mirrors.get(&node) else { return Ok(()) };
        let early = effects.iter().any(
            |effect| matches!(effect, Effect::Compact { before } if !mirror.may_compact(*before)),
        );
        let what = "deletes records that a restart needs";
        if early { Err(Violation::Promise { node, what }) } else { Ok(()) }
    }

    /// Notes that a replica's records up to `upto` are durable.
    ///
    /// # Errors
    /// [`Violation::OneVote`].
    pub fn durable(&mut self, node: NodeId, upto: Token) -> Result<(), Violation> {
        let Some(mirror) = self.mirrors.get_mut(&node) else { return Ok(()) };
        mirror.persist(upto);
        let term = mirror.durable.term;
        let voted_for = mirror.durable.voted_for;
        voted_for.map_or(Ok(()), |candidate| self.one_vote(node, term, candidate))
    }

    /// Checks a message when it is sent: everything that it promises must be durable.
    ///
    /// # Errors
    /// [`Violation::Promise`] and [`Violation::OneVote`].
    pub fn sent(&mut self, node: NodeId, to: NodeId, message: &Message) -> Result<(), Violation> {
        let Some(mirror) = self.mirrors.get(&node) else { return Ok(()) };
        if message.is_tentative() {
            return Ok(());
        }
        let durable = &mirror.durable;
        let term = message.term();
        let fail = |what| Err(Violation::Promise { node, what });
        if durable.term < term {
            return fail("sends a message of a term that is not durable");
        }
        // A message of an earlier term was true when it was created, and no replica counts it any
        // more.
        let is_present = durable.term == term;
        let candidate = match message {
            Message::Vote { last_index, last_term, .. } => {
                let held = durable.log.at(*last_index);
                if is_present && held.is_none_or(|held| held.term != *last_term) {
                    return fail("requests votes for entries that are not durable");
                }
                node
            }
            Message::VoteReply { granted: true, .. } => to,
            Message::AppendReply { result: AppendResult::Matched(index), .. } => {
                if is_present && durable.log.last() < *index {
                    return fail("acknowledges entries that are not durable");
                }
                return Ok(());
            }
            Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::VoteReply { granted: false, .. }
            | Message::Append { .. }
            | Message::AppendReply { result: AppendResult::Conflict { .. }, .. }
            | Message::Heartbeat { .. }
            | Message::HeartbeatReply { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. }
            | Message::TimeoutNow { .. }
            | Message::Rest { .. }
            | Message::RestReply { .. }
            | Message::InstallSnapshot { .. }
            | Message::SnapshotReply { .. } => return Ok(()),
        };
        if is_present && durable.voted_for != Some(candidate) {
            return fail("sends a vote that is not durable");
        }
        self.one_vote(node, term, candidate)
    }

    fn one_vote(&mut self, node: NodeId, term: Term, second: NodeId) -> Result<(), Violation> {
        let first = *self.votes.entry((node, term)).or_insert(second);
        if first == second { Ok(()) } else { Err(Violation::OneVote { node, term, first, second }) }
    }

    fn election_safety(&mut self, second: NodeId) -> Result<(), Violation> {
        let Some(mirror) = self.mirrors.get(&second).filter(|mirror| mirror.leads) else {
            return Ok(());
        };
        let term = mirror.term;
        let first = *self.leaders.entry(term).or_insert(second);
        if first == second {
            Ok(())
        } else {
            Err(Violation::ElectionSafety { term, first, second })
        }
    }

    fn log_order(&self, node: NodeId, after: Index) -> Result<(), Violation> {
        let Some(mirror) = self.mirrors.get(&node) else { return Ok(()) };
        let written = (after.0..=mirror.log.last().0).filter_map(|at| mirror.log.at(Index(at)));
        if written.is_sorted_by_key(|link| link.term) {
            return Ok(());
        }
        Err(Violation::Order { node, what: "terms decrease along the log" })
    }

    /// Compares the entries written after `after` with every other log. At the last index where the
    /// terms agree, the logs must agree on all earlier entries.
    fn log_matching(&self, left: NodeId, after: Index) -> Result<(), Violation> {
        let Some(mirror) = self.mirrors.get(&left) else { return Ok(()) };
        for (right, other) in self.mirrors.iter().filter(|(node, _)| **node != left) {
            let last = mirror.log.last().min(other.log.last());
            let pairs = (after.0 + 1..=last.0).rev().filter_map(|at| {
                Some((Index(at), mirror.log.at(Index(at))?, other.log.at(Index(at))?))
            });
            let mut agreeing = pairs.filter(|(_, mine, theirs)| mine.term == theirs.term);
            if let Some((at, mine, theirs)) = agreeing.next()
                && mine != theirs
            {
                return Err(Violation::LogMatching { left, right: *right, at });
            }
        }
        Ok(())
    }

    fn state_machine_safety(
        &mut self,
        node: NodeId,
        before: Index,
        rewritten: Option<Index>,
    ) -> Result<(), Violation> {
        let Some(mirror) = self.mirrors.get(&node) else { return Ok(()) };
        let from = rewritten.map_or(before, |after| before.min(after));
        for at in (from.0 + 1..=mirror.committed.0).map(Index) {
            let link = mirror.log.at(at);
            match (link, self.committed.chain.at(at)) {
                (Some(link), Some(known)) if link == known => {}
                (Some(link), None) => {
                    self.committed.push(at, link, mirror);
                    if let Some(membership) = mirror.configured_at(at) {
                        self.membership = (at, membership);
                    }
                }
                (Some(_), Some(_)) | (None, _) => {
                    return Err(Violation::StateMachineSafety { node, at });
                }
            }
        }
        Ok(())
    }

    fn committed_on_majority(&self) -> Result<(), Violation> {
        let at = self.committed.chain.last();
        let holds = |mirror: &Mirror| {
            mirror.stable >= at && mirror.log.at(at) == self.committed.chain.at(at)
        };
        let held: BTreeSet<NodeId> = self
            .mirrors
            .iter()
            .filter(|(_, mirror)| holds(mirror))
            .map(|(node, _)| *node)
            .collect();
        if at == Index::ZERO || self.deciding.reached_by_majority(|node| held.contains(&node)) {
            Ok(())
        } else {
            Err(Violation::CommittedOnMajority { at, held: held.len() })
        }
    }

    /// The leader of the latest term has all committed entries. Leaders of earlier terms may lack
    /// entries that were committed later.
    fn leader_completeness(&self) -> Result<(), Violation> {
        let Some((term, leader)) = self.leaders.last_key_value() else { return Ok(()) };
        let leads = |mirror: &&Mirror| mirror.leads && mirror.term == *term;
        let Some(mirror) = self.mirrors.get(leader).filter(leads) else { return Ok(()) };
        let last = self.committed.chain.last();
        if mirror.log.at(last) == self.committed.chain.at(last) {
            return Ok(());
        }
        let lacks = |at: &Index| mirror.log.at(*at) != self.committed.chain.at(*at);
        let at = (1..=last.0).map(Index).find(lacks).unwrap_or(last);
        Err(Violation::LeaderCompleteness { leader: *leader, term: *term, at })
    }
}

/// Checks a replica against the last observation of it. The mirror's log is already up to date.
fn order(
    node: NodeId,
    mirror: &Mirror,
    state: &State,
    leader: Option<&Leader>,
) -> Result<(), Violation> {
    let fail = |what| Err(Violation::Order { node, what });
    let last = state.log().last_index();
    let end = mirror.log.at(last).map(|link| link.term);
    if mirror.log.last() != last || end != Some(state.log().last_term()) {
        return fail("the log in memory differs from the written records");
    }
    if state.committed() > last || state.stable() > last {
        return fail("the commit index or the durable index is after the end of the log");
    }
    if state.log().last_term() > state.term() {
        return fail("the log has an entry of a later term than the replica's");
    }
    if let Some(leader) = leader
        && leader
            .progress()
            .any(|(_, progress)| progress.matched() >= progress.next() || progress.matched() > last)
    {
        return fail("a follower's progress contradicts itself or the leader's log");
    }
    if state.membership() != mirror.membership() {
        return fail("the configuration is not the latest one in the log");
    }
    if state.membership().is_joint() && leader.is_some_and(|leader| leader.changes.is_at_rest()) {
        return fail("the leader does not complete the change of a joint configuration");
    }
    if state.term() < mirror.term {
        return fail("the term decreased");
    }
    if state.committed() < mirror.committed {
        return fail("the commit index decreased");
    }
    Ok(())
}

fn leader_append_only(
    mirror: &Mirror,
    state: &State,
    leads: bool,
    rewritten: Option<Index>,
    last: Index,
) -> Result<(), Violation> {
    if leads && mirror.leads && mirror.term == state.term() && rewritten.is_some_and(|at| at < last)
    {
        return Err(Violation::LeaderAppendOnly { node: state.config().id(), term: state.term() });
    }
    Ok(())
}

/// The leases that replicas hold, by one clock for all replicas.
#[derive(Clone, Debug, Default)]
pub(super) struct Leases(SortedMap<NodeId, (Term, Time)>);

impl Leases {
    /// Notes until when a replica in `term` answers reads from its lease, if it has one.
    pub(super) fn note(&mut self, node: NodeId, term: Term, until: Option<Time>) {
        match until {
            Some(until) => self.0.insert(node, (term, until)),
            None => self.0.remove(&node),
        };
    }

    /// Checks the leases that are valid beyond `now` against the current leaders.
    pub(super) fn check(
        &self,
        now: Time,
        leaders: impl Iterator<Item = (NodeId, Term)> + Clone,
    ) -> Result<(), Violation> {
        for (holder, (term, until)) in &self.0 {
            if *until <= now {
                continue;
            }
            if let Some((leader, later)) = leaders.clone().find(|(_, later)| later > term) {
                let holder = *holder;
                let term = *term;
                return Err(Violation::LeaseOverlap { holder, term, leader, later });
            }
        }
        Ok(())
    }
}
