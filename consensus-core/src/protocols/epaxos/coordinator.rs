//! How a node collects the votes of a ballot: the fast path and the slow path.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    instance::{Ballot, Id, Rank, Value, Vector, Vote},
    message::{Body, Reply, Request},
    mutant::Mutant,
    recovery::Validation,
    state::{Out, State},
};
use crate::base::{sorted::SortedMap, time::Time};

/// The ballots that this node runs, and what it knows of those of other nodes.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Attempts {
    pub(super) running: BTreeMap<Id, Attempt>,
    /// When a message of another node's recovery arrived last.
    pub(super) foreign: BTreeMap<Id, Time>,
    /// The instances that so many nodes have pre-accepted unchanged that each fast quorum has one.
    pub(super) widely_voted: BTreeSet<Id>,
    /// The recoveries that wait for other instances, and whether one of those may have changed.
    pub(super) waiting: BTreeSet<Id>,
    pub(super) has_news: bool,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Attempt {
    pub(super) ballot: Ballot,
    pub(super) request: Request,
    pub(super) replies: SortedMap<Rank, Reply>,
    pub(super) validation: Option<Validation>,
    pub(super) began: Time,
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
    /// Begins a phase of a ballot. This node votes first, and that is durable before others see it.
    pub(super) fn ask(
        &mut self,
        id: Id,
        ballot: Ballot,
        request: Request,
        validation: Option<Validation>,
        out: &mut Out,
    ) {
        let own = self.answer(id, ballot, &request, out).map(|it| (self.config.me, it));
        let (began, sent) = (self.now, self.now);
        let attempt = Attempt {
            ballot,
            request,
            replies: own.into_iter().collect(),
            validation,
            began,
            sent,
        };
        for to in self.config.others().filter(|it| attempt.awaits(*it)) {
            self.send(to, Body::Request(id, ballot, attempt.request.clone()), out);
        }
        self.attempts.running.insert(id, attempt);
        self.evaluate(id, out);
    }

    pub(super) fn on_reply(
        &mut self,
        from: Rank,
        id: Id,
        ballot: Ballot,
        reply: Reply,
        out: &mut Out,
    ) {
        let Some(attempt) = self.attempts.running.get_mut(&id) else { return };
        match (&attempt.request, &reply) {
            (_, Reply::Refused) if ballot > attempt.ballot => {
                self.yield_to(id, ballot);
                self.write(id, Vote { ballot, ..self.instances.vote(id) }, None, out);
            }
            _ if ballot != attempt.ballot => {}
            (Request::PreAccept(_), Reply::PreAccept(_))
            | (Request::Accept(_), Reply::Accept)
            | (Request::Recover, Reply::Recover(..))
            | (Request::Validate(_), Reply::Validate(_))
                if attempt.awaits(from) =>
            {
                attempt.replies.insert(from, reply);
                self.evaluate(id, out);
            }
            (Request::Validate(_), Reply::Recover(vote, batch)) => {
                self.on_late_vote(from, id, ballot, *vote, batch.as_ref(), out)
            }
            // It answers an earlier phase.
            (
                Request::PreAccept(_)
                | Request::Accept(_)
                | Request::Recover
                | Request::Validate(_),
                _,
            ) => {}
        }
    }

    /// Ends this node's ballot, since another node runs a higher one. So an owner that has answered
    /// a recovery never takes the fast path.
    pub(super) fn yield_to(&mut self, id: Id, ballot: Ballot) {
        let is_lower = self.attempts.running.get(&id).is_some_and(|it| it.ballot < ballot);
        if is_lower && !self.has_bug(Mutant::FastAfterRecover) {
            self.attempts.running.remove(&id);
        }
        self.attempts.foreign.insert(id, self.now);
    }

    /// Begins the next phase, if the replies allow it.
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

    /// Only replies that equal the proposal count for the fast path, so a recovery knows the only
    /// value that it can have (EPX-P12).
    fn choose_path(&mut self, id: Id, attempt: &Attempt, value: &Value, out: &mut Out) {
        let dependencies = attempt.replies.values().fold(value.dependencies, |all, reply| {
            if let Reply::PreAccept(more) = reply { all.union(*more) } else { all }
        });
        let is_unchanged =
            dependencies == value.dependencies || self.has_bug(Mutant::FastWithNewDependencies);
        let needed = match self.has_bug(Mutant::FastQuorumIsMajority) {
            true => self.config.quorum(),
            false => usize::from(self.config.count()) - self.config.spared(),
        };
        let value = Value { dependencies, batch: value.batch.clone() };
        if is_unchanged && attempt.replies.len() >= needed {
            self.paths[0] += 1;
            return self.decide(id, Some(&value), out);
        }
        let may_follow =
            self.config.others().filter(|it| attempt.awaits(*it) && self.commits(*it)).count();
        if !is_unchanged
            || attempt.replies.len() + may_follow < needed
            || attempt.sent > attempt.began
        {
            self.ask(id, attempt.ballot, Request::Accept(Some(value)), None, out);
        }
    }

    /// An owner that forgot its commit would let a recovery choose a Nop. So the instance is
    /// executed only when the commit is durable (EPX-P06).
    fn decide(&mut self, id: Id, value: Option<&Value>, out: &mut Out) {
        let dependencies = value.map(|it| it.dependencies);
        self.write_commit(id, dependencies, None, out);
        self.broadcast(&Body::Commit(id, dependencies, None), out);
        match self.has_bug(Mutant::CommitNotDurable) {
            true => self.pass_to_executor(id),
            false => self.deciding.push_back((self.persisting, id)),
        }
    }

    /// Sends the requests again that have had no reply for half a timeout.
    pub(super) fn repeat_requests(&mut self, out: &mut Out) {
        let mut due = Vec::new();
        for (id, attempt) in &mut self.attempts.running {
            if self.now >= attempt.sent + self.config.timeout() / 2 {
                attempt.sent = self.now;
                due.push((*id, attempt.clone()));
            }
        }
        for (id, attempt) in due {
            for to in self
                .config
                .others()
                .filter(|it| !attempt.replies.contains_key(it) && self.is_heard(*it))
            {
                // A node outside of a validation may have a vote that ends it.
                let request =
                    if attempt.awaits(to) { attempt.request.clone() } else { Request::Recover };
                self.send(to, Body::Request(id, attempt.ballot, request), out);
            }
            self.attempts.waiting.remove(&id);
            self.evaluate(id, out);
        }
    }
}

impl Attempt {
    pub(super) fn awaits(&self, node: Rank) -> bool {
        !self.replies.contains_key(&node)
            && self.validation.as_ref().is_none_or(|it| it.quorum.contains(&node))
    }
}
