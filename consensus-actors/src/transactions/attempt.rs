//! One attempt at a transaction: carries out what the core's coordinator requests, and tells it the
//! answers.

use std::{sync::Arc, time::Duration};

use actix::Addr;
use bytes::Bytes;
use consensus_core::{
    Index, Outcome, WallTime,
    transaction::{self, DEMAND_GRACE, Effect, Event, KeyHome, Role, TransactionId, Verdict},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until},
};

use super::{
    branch::{HomeGroup, Plan},
    coordinator::{Coordinator, Finished},
    replies::Replies,
};
use crate::base::{
    error::{Code, Error, Result},
    known_bugs::KnownBug,
};

/// How an attempt ended for its caller.
pub(super) enum End {
    /// The caller gets this result.
    Answered(Result<Vec<Bytes>>),
    /// Another transaction was in the way. This one can be repeated.
    Conflict,
    /// A group's time was later than this node knew. The transaction can be repeated.
    Expired,
    /// Keys have moved from this region, or to one that this node lacks. It can be planned again.
    Moved(Option<String>, Error),
}

/// How many times a transaction is tried before the groups that it only reads are locked, too.
const OPTIMISTIC_ATTEMPTS: u32 = 3;

/// No group's time is assumed to be further ahead of what this node knows: a hundred years.
const TIME_AHEAD_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

/// What an attempt learns from the earlier ones.
#[derive(Clone, Copy, Default)]
pub(super) struct Setbacks {
    /// How many have failed.
    attempts: u32,
    /// By how much the time of some group may be ahead of what this node knows.
    time_ahead: Duration,
}

impl Setbacks {
    pub(super) fn on_conflict(&mut self) {
        self.attempts += 1;
    }

    /// A node without a replica does not see that the time in a region's log is ahead of the
    /// clocks. So each attempt that expires too early makes the next one expire later.
    pub(super) fn on_expiry(&mut self, attempt_took: Duration) {
        self.attempts += 1;
        // A long attempt may have been given up by its home, although all clocks are right.
        if attempt_took < DEMAND_GRACE && !KnownBug::LogTimeUnknown.is_back() {
            self.time_ahead = (self.time_ahead * 4).clamp(Duration::from_secs(1), TIME_AHEAD_MAX);
        }
    }
}

/// What a participant has answered.
pub(super) enum Answered {
    /// The replies to its calls, and the index of the state that they come from.
    Replies(Vec<Bytes>, Index),
    /// The home has committed the transaction before, with its own and the other replies.
    Repeated(Vec<Bytes>, Bytes),
    /// The reason why the transaction fails, if the coordinator decides so.
    Failed(Error),
    Nothing,
}

/// An event for the coordinator, with the answer of the participant. `None` is the home.
pub(super) type Received = (Event, Option<usize>, Answered);

/// One attempt.
pub(super) struct Attempt {
    pub(super) plan: Arc<Plan>,
    /// The group that stores the decision.
    pub(super) home: HomeGroup,
    pub(super) roles: Vec<Role>,
    pub(super) id: TransactionId,
    pub(super) expires: WallTime,
    deadline: Instant,
    coordinator: transaction::Coordinator,
    effects: Vec<Effect>,
    pub(super) replies: Replies,
    /// The index at which each reader has answered.
    pub(super) read_at: Vec<Index>,
    /// Why the transaction fails.
    error: Option<Error>,
    ended: Option<oneshot::Sender<End>>,
    actor: Addr<Coordinator>,
    events: (mpsc::UnboundedSender<Received>, mpsc::UnboundedReceiver<Received>),
    /// The number of requests without an answer.
    waiting: usize,
}

impl Attempt {
    /// Prepares an attempt. `claimed` is the answer to the claim of its key.
    pub(super) fn new(
        plan: Arc<Plan>,
        id: TransactionId,
        claimed: Option<KeyHome>,
        setbacks: Setbacks,
        deadline: Instant,
        (ended, actor): (oneshot::Sender<End>, Addr<Coordinator>),
    ) -> Self {
        let is_ordered = setbacks.attempts > 0;
        let locks_reads = setbacks.attempts >= OPTIMISTIC_ATTEMPTS;
        let key_home = if claimed == Some(KeyHome::Former) { None } else { plan.key_home.as_ref() };
        let home = key_home.unwrap_or(&plan.home).clone();
        let begins = matches!(claimed, Some(KeyHome::Former | KeyHome::OwnAfterFormer));
        let roles = plan.roles(home.info.id, locks_reads);
        let mut effects = Vec::new();
        let coordinator =
            transaction::Coordinator::start(roles.clone(), is_ordered, begins, &mut effects);
        let left = deadline.saturating_duration_since(Instant::now());
        Self {
            id,
            expires: plan.time(&home.info) + setbacks.time_ahead + left,
            home,
            deadline,
            coordinator,
            effects,
            replies: Replies::new(plan.calls),
            read_at: vec![Index::ZERO; roles.len()],
            error: None,
            ended: Some(ended),
            actor,
            events: mpsc::unbounded_channel(),
            waiting: 0,
            roles,
            plan,
        }
    }

    /// Runs until all participants know the decision, or have not answered in time.
    pub(super) async fn run(mut self) {
        loop {
            for effect in std::mem::take(&mut self.effects) {
                self.carry_out(effect);
            }
            if self.waiting == 0 {
                return;
            }
            let is_answered = self.ended.is_none();
            let received = tokio::select! {
                biased;
                received = self.events.1.recv() => {
                    self.waiting -= 1;
                    received
                }
                () = sleep_until(self.deadline), if !is_answered => {
                    Some((Event::Deadline, None, Answered::Nothing))
                }
            };
            let Some((event, participant, answered)) = received else { return };
            self.note(participant, answered);
            self.coordinator.on_event(event, &mut self.effects);
        }
    }

    /// Stores the answer of a participant.
    fn note(&mut self, participant: Option<usize>, answered: Answered) {
        let branch = match participant {
            Some(participant) => self.plan.branches.get(participant),
            None => self.home_branch().and_then(|at| self.plan.branches.get(at)),
        };
        match answered {
            Answered::Replies(replies, index) => {
                if let Some(branch) = branch {
                    self.replies.set(&branch.positions, replies);
                }
                if let Some(place) = participant.and_then(|at| self.read_at.get_mut(at)) {
                    *place = index;
                }
            }
            Answered::Repeated(home, others) => {
                let result = self.replies.repeated(home, &others);
                self.answer(End::Answered(result));
            }
            // It has not been applied, so the coordinator aborts.
            Answered::Failed(error) if error.code() == Code::Moved => {
                let region =
                    branch.map_or(&*self.home.info.name, |branch| branch.name()).to_owned();
                self.answer(End::Moved(Some(region), error));
            }
            Answered::Failed(error) => {
                self.error.get_or_insert(error);
            }
            Answered::Nothing => {}
        }
    }

    /// Returns the branch of the home, if it has calls.
    pub(super) fn home_branch(&self) -> Option<usize> {
        self.plan.branch_of(self.home.info.id)
    }

    fn answer(&mut self, end: End) {
        if let Some(ended) = self.ended.take() {
            ended.send(end).ok();
        }
    }

    /// Sends a request, and passes its answer to the coordinator.
    pub(super) fn request(&mut self, request: impl Future<Output = Received> + 'static) {
        self.waiting += 1;
        let events = self.events.0.clone();
        crate::base::runtime::spawn(async move {
            events.send(request.await).ok();
        });
    }

    pub(super) fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Begin => self.begin(),
            Effect::Read(participant) => self.read(participant),
            Effect::Prepare { participant, waits } => self.prepare(participant, waits),
            Effect::Check(participant) => self.check(participant),
            Effect::Commit => self.commit(),
            Effect::Resolve => self.resolve(),
            Effect::Finish(participant, decision) => self.finish(participant, decision),
            Effect::Forget => {
                self.actor.do_send(Finished { home: self.home.info.id, id: self.id });
            }
            Effect::Answer(verdict) => self.end(verdict),
        }
    }

    /// Answers the caller, or lets the transaction be repeated.
    fn end(&mut self, verdict: Verdict) {
        let error = self.error.take();
        let late = |participant: Option<usize>| {
            let branch = participant.and_then(|at| self.plan.branches.get(at));
            let name = branch.map_or(&*self.home.info.name, |branch| branch.name());
            let message = format!("{name:?} did not answer before the deadline of the transaction");
            Error::new(Code::Deadline, message)
        };
        let end = match verdict {
            Verdict::Committed => End::Answered(self.replies.take()),
            Verdict::Conflict => End::Conflict,
            Verdict::CommittedWithoutReplies => {
                let message =
                    "the transaction is committed, but its replies are lost; read the state";
                let error = Error::new(Code::AlreadyAnswered, message);
                End::Answered(Err(error.with_outcome(Outcome::Applied)))
            }
            Verdict::Refused(participant) | Verdict::TimedOut(participant) => {
                End::Answered(Err(error.unwrap_or_else(|| late(participant))))
            }
            Verdict::Expired => End::Expired,
            Verdict::Unknown => {
                let advice = match self.plan.key_home {
                    Some(_) => "retry it with the same idempotency key to learn its result",
                    None => "read the state before you retry it",
                };
                let message = format!(
                    "the deadline passed while {:?} committed the transaction {}; it may have been \
                     applied: {advice}",
                    self.home.info.name, self.id
                );
                let error = Error::new(Code::Deadline, message).with_outcome(Outcome::Unknown);
                End::Answered(Err(error))
            }
        };
        self.answer(end);
    }
}
