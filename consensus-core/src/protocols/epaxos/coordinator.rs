//! How a node collects the votes of a ballot: the fast path and the slow path.

use std::collections::{BTreeMap, BTreeSet};

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    instance::{Ballot, Id, Rank, Value, Vector, Vote},
    message::{Body, Reply, Request},
    mutant::Mutant,
    recovery::Validation,
    state::{Out, State},
};
use crate::base::{
    bug_switch::mutant, patience::heartbeats_to_carry, sorted::SortedMap, time::Time,
};

/// How many heartbeat intervals a repeat waits at most for requests that may be queued on a link.
const EXTRA_INTERVALS_MAX: u32 = 15;

/// The ballots that this node runs, and what it knows of those of other nodes.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Attempts {
    pub(super) running: BTreeMap<Id, Attempt>,
    /// When a message of another node's recovery arrived last.
    pub(super) foreign: BTreeMap<Id, Time>,
    /// The instances that so many nodes have pre-accepted unchanged that each fast quorum has one.
    pub(super) widely_voted: BTreeSet<Id>,
    /// The recoveries that wait for other instances.
    pub(super) waiting: BTreeSet<Id>,
    /// Whether an instance that they wait for may have changed.
    pub(super) has_news: bool,
}

/// One phase of a ballot that this node runs: its request, and the replies so far.
#[derive(Clone, Debug, Hash)]
pub(super) struct Attempt {
    pub(super) ballot: Ballot,
    pub(super) request: Request,
    pub(super) replies: SortedMap<Rank, Reply>,
    pub(super) validation: Option<Validation>,
    pub(super) began: Time,
    /// When the request was sent last.
    sent: Time,
}

impl Attempts {
    pub(super) fn drop_all(&mut self, covered: Vector) {
        self.running.retain(|id, _| !covered.covers(*id));
        self.foreign.retain(|id, _| !covered.covers(*id));
        self.widely_voted.retain(|id| !covered.covers(*id));
    }

    pub(super) fn on_committed(&mut self, id: Id) {
        self.running.remove(&id);
        self.foreign.remove(&id);
        self.widely_voted.remove(&id);
        self.has_news = true;
    }
}

impl State {
    /// Begins a phase of a ballot: sends `request` to the peers, and stores an attempt that
    /// collects their replies, in place of that of the previous phase. This node votes first, and
    /// that is durable before others see it.
    ///
    /// `validation` is given only with `Validate`. It limits the request to the nodes that have
    /// answered `Recover`.
    pub(super) fn ask(
        &mut self,
        id: Id,
        ballot: Ballot,
        request: Request,
        validation: Option<Validation>,
        out: &mut Out,
    ) {
        let own_reply = self.answer(id, ballot, &request, out);
        let replies = SortedMap::from_iter(own_reply.map(|reply| (self.config.me, reply)));
        let attempt =
            Attempt { ballot, request, replies, validation, began: self.now, sent: self.now };
        for to in self.config.others().filter(|peer| attempt.awaits(*peer)) {
            self.send(to, Body::Request(id, ballot, attempt.request.clone()), out);
        }
        self.attempts.running.insert(id, attempt);
        // In a group of one node, the own vote is already a quorum.
        self.evaluate(id, out);
    }

    /// Begins the accept phase of a ballot, for a value or for a Nop.
    pub(super) fn ask_to_accept(
        &mut self,
        id: Id,
        ballot: Ballot,
        value: Option<Value>,
        out: &mut Out,
    ) {
        self.ask(id, ballot, Request::Accept(value), None, out);
    }

    /// Counts a reply to the running phase, and begins the next phase if that is possible now. A
    /// refusal carries the higher ballot that its sender has joined, and ends this node's attempt.
    ///
    /// Replies to earlier ballots and phases are ignored, except for a reply to `Recover` during a
    /// validation. That vote may settle the value, so that the validation need not finish.
    pub(super) fn on_reply(
        &mut self,
        from: Rank,
        id: Id,
        ballot: Ballot,
        reply: Reply,
        out: &mut Out,
    ) {
        let Some(attempt) = self.attempts.running.get_mut(&id) else { return };
        if matches!(reply, Reply::Refused) && ballot > attempt.ballot {
            self.yield_to(id, ballot);
            // This node joins the higher ballot, so that its next recovery begins above it.
            self.write(id, Vote { ballot, ..self.instances.vote(id) }, None, out);
            return;
        }
        if ballot != attempt.ballot {
            return;
        }
        let answers_request = match attempt.request {
            Request::PreAccept(_) => matches!(reply, Reply::PreAccept(_)),
            Request::Accept(_) => matches!(reply, Reply::Accept),
            Request::Recover => matches!(reply, Reply::Recover(..)),
            Request::Validate(_) => matches!(reply, Reply::Validate(_)),
        };
        if answers_request && attempt.awaits(from) {
            attempt.replies.insert(from, reply);
            self.evaluate(id, out);
        } else if let Request::Validate(_) = attempt.request
            && let Reply::Recover(vote, batch) = &reply
        {
            self.on_late_vote(from, id, ballot, *vote, batch.as_ref(), out);
        }
    }

    /// Ends this node's ballot, since another node runs a higher one. So an owner that has answered
    /// a recovery never takes the fast path.
    pub(super) fn yield_to(&mut self, id: Id, ballot: Ballot) {
        let is_lower =
            self.attempts.running.get(&id).is_some_and(|attempt| attempt.ballot < ballot);
        if is_lower {
            self.attempts.running.remove(&id);
        }
        // `is_abandoned` leaves the other node time to finish, counted from now.
        self.attempts.foreign.insert(id, self.now);
    }

    /// Acts on the replies to the running phase of `id`, once a majority has answered. The handler
    /// of that phase commits the instance, begins the next phase, or keeps waiting.
    pub(super) fn evaluate(&mut self, id: Id, out: &mut Out) {
        let Some(attempt) = self.attempts.running.get(&id) else { return };
        if attempt.replies.len() < self.config.quorum() {
            return;
        }
        let attempt = attempt.clone();
        match &attempt.request {
            Request::PreAccept(value) => self.choose_path(id, &attempt, value, out),
            Request::Accept(value) => self.decide(id, value.as_ref(), out),
            Request::Recover => self.choose_value(id, &attempt, out),
            Request::Validate(value) => self.end_validation(id, &attempt, value, out),
        }
    }

    /// Continues with the replies of a quorum to `PreAccept`: commits on the fast path, begins the
    /// slow path, or waits for more replies.
    ///
    /// Only replies that equal the proposal count for the fast path, so a recovery knows the only
    /// value that it can have (EPX-P12).
    fn choose_path(&mut self, id: Id, attempt: &Attempt, proposal: &Value, out: &mut Out) {
        let mut dependencies = proposal.dependencies;
        for reply in attempt.replies.values() {
            if let Reply::PreAccept(reported) = reply {
                dependencies = dependencies.union(*reported);
            }
        }
        let is_unchanged =
            dependencies == proposal.dependencies || self.has_bug(Mutant::FastWithNewDependencies);
        let fast_quorum = usize::from(self.config.count()) - self.config.spared();
        mutant! { let fast_quorum = wrong::fast_quorum_is_majority(self, fast_quorum) }
        let value = Value { dependencies, batch: proposal.batch.clone() };
        if is_unchanged && attempt.replies.len() >= fast_quorum {
            self.fast_commits += 1;
            self.decide(id, Some(&value), out);
            return;
        }

        let may_still_reply = |peer: &Rank| attempt.awaits(*peer) && self.can_commit(*peer);
        let replies_max =
            attempt.replies.len() + self.config.others().filter(may_still_reply).count();
        let is_fast_path_possible = is_unchanged && replies_max >= fast_quorum;
        // The wait for a fast quorum ends when the request has to be repeated.
        let was_repeated = attempt.sent > attempt.began;
        if !is_fast_path_possible || was_repeated {
            self.ask_to_accept(id, attempt.ballot, Some(value), out);
        }
    }

    /// Commits a value or a Nop, and tells all peers.
    ///
    /// An owner that forgot its commit would let a recovery choose a Nop. So the instance is
    /// executed only when the commit is durable (EPX-P06).
    fn decide(&mut self, id: Id, value: Option<&Value>, out: &mut Out) {
        let dependencies = value.map(|value| value.dependencies);
        self.write_commit(id, dependencies, None, out);
        // The commands are left out, since the requests of this ballot have carried them.
        self.broadcast(&Body::Commit(id, dependencies, None), out);
        // `on_persisted` passes it to the executor when this record is durable.
        self.deciding.push_back((self.persisting, id));
    }

    /// Repeats each request that is overdue, to the peers that are up and have not replied,
    /// since messages may be lost. It then evaluates the replies again, so that a proposal which
    /// has a majority stops waiting for a fast quorum and takes the slow path.
    pub(super) fn repeat_requests(&mut self, out: &mut Out) {
        let bytes_in_flight: usize = self.attempts.running.values().map(Attempt::bytes).sum();
        // The replies queue behind about as many bytes, since the peers propose too.
        let extra_intervals = heartbeats_to_carry(2 * bytes_in_flight).min(EXTRA_INTERVALS_MAX);
        let wait = self.config.timeout() / 2 + self.config.log.heartbeat * extra_intervals;
        let mut due = Vec::new();
        for (id, attempt) in &mut self.attempts.running {
            if self.now >= attempt.sent + wait {
                attempt.sent = self.now;
                due.push((*id, attempt.clone()));
            }
        }
        for (id, attempt) in due {
            for to in self.config.others() {
                if attempt.replies.contains_key(&to) || !self.is_heard(to) {
                    continue;
                }
                // A validation awaits only the nodes that had answered `Recover`. The others get
                // `Recover` again, since a late vote may end the validation (`on_late_vote`).
                let request =
                    if attempt.awaits(to) { attempt.request.clone() } else { Request::Recover };
                self.send(to, Body::Request(id, attempt.ballot, request), out);
            }
            // This makes a recovery that still waits send `Waiting` again.
            self.attempts.waiting.remove(&id);
            self.evaluate(id, out);
        }
    }
}

impl Attempt {
    /// Returns the size of the commands in the request.
    fn bytes(&self) -> usize {
        self.request.value().map_or(0, |value| value.batch.bytes())
    }

    /// Tells whether the reply of a node is missing. A validation asks only its own quorum.
    pub(super) fn awaits(&self, node: Rank) -> bool {
        let is_asked =
            self.validation.as_ref().is_none_or(|validation| validation.quorum.contains(&node));
        is_asked && !self.replies.contains_key(&node)
    }
}
