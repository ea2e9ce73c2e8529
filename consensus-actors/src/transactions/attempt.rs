//! One attempt at a transaction: carries out what the core's coordinator requests, and tells it the
//! answers.
//!
//! An attempt with an idempotency key claims it, so that no earlier attempt can commit any more. To
//! save a round, its first requests to groups go out together with the claim. Their answers count
//! only after the claim has succeeded: a group may refuse merely because an earlier attempt has
//! committed, and the caller must then get the replies of that attempt.

use std::{pin::pin, rc::Rc, sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    GroupId, Index, Outcome, WallTime,
    internal::check_coordinator,
    transaction::{
        self, Answer, DEMAND_GRACE, Effect, Event, KeyHome, Role, TransactionCommand,
        TransactionId, Verdict,
    },
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    branch::{HomeGroup, Plan},
    coordinator::Coordination,
    joining::Progress,
    replies::Replies,
    requests::{describe, of_begin},
    services::send,
};
use crate::base::{
    error::{Code, Error, Result},
    invariants::assert_if_simulated,
    known_bugs::KnownBug,
    runtime::{self, LocalFuture},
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
    /// The claim was slow, or its answer calls for another home. The next attempt is planned for
    /// this answer, and sends nothing beside its claim.
    ClaimFirst(KeyHome),
    /// The claim has yielded to this attempt of another call.
    Yielded(TransactionId),
}

/// How many times a transaction is tried before the groups that it only reads are locked, too,
/// and before it keeps to the order of locks although a key is busy.
const OPTIMISTIC_ATTEMPTS: u32 = 3;

/// How long an attempt keeps its locks while its claim has no answer. The key's group may lack a
/// quorum, or its hand-over may be waiting for transactions that need these locks.
const QUICK_CLAIM_MAX: Duration = Duration::from_millis(250);

/// No group's time is assumed to be further ahead of what this node knows: a hundred years.
const TIME_AHEAD_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

/// What an attempt learns from the earlier ones.
#[derive(Clone, Copy, Default)]
pub(super) struct Setbacks {
    /// How many have failed.
    attempts: u32,
    /// By how much the time of some group may be ahead of what this node knows.
    time_ahead: Duration,
    /// The answer to the last claim, if it was slow or unexpected.
    key_home: Option<KeyHome>,
}

impl Setbacks {
    pub(super) fn claim_first(&mut self, key_home: KeyHome) {
        self.key_home = Some(key_home);
    }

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
    /// When the first attempt of the call began.
    pub(super) first_began: Instant,
    deadline: Instant,
    /// Set if the transaction has an idempotency key.
    progress: Option<Arc<Progress>>,
    /// The answer to an earlier claim, for which `home` was chosen.
    known_key_home: Option<KeyHome>,
    pub(super) coordinator: transaction::Coordinator,
    effects: Vec<Effect>,
    pub(super) replies: Replies,
    /// The index at which each reader has answered.
    pub(super) read_at: Vec<Index>,
    /// Why the transaction fails.
    error: Option<Error>,
    /// The result for the caller. The first one counts.
    end: Option<End>,
    coordination: Rc<Coordination>,
    /// The requests without an answer.
    requests: FuturesUnordered<LocalFuture<Received>>,
}

impl Attempt {
    /// Chooses the home and the roles. Nothing is sent yet.
    pub(super) fn new(
        coordination: &Rc<Coordination>,
        plan: Arc<Plan>,
        id: TransactionId,
        setbacks: Setbacks,
        first_began: Instant,
        deadline: Instant,
        progress: Option<Arc<Progress>>,
    ) -> Box<Self> {
        let is_ordered = setbacks.attempts > 0;
        let is_optimistic = setbacks.attempts < OPTIMISTIC_ATTEMPTS;
        // With readers, the home is locked as long as any other group, so moving it gains nothing.
        let may_move_home = is_optimistic && !plan.has_readers();
        let busy_group = if may_move_home { coordination.busy_group(&plan) } else { None };
        let expected_key_home = setbacks.key_home.unwrap_or(KeyHome::Own);
        let other_home = match &plan.key_home {
            Some(_) if expected_key_home == KeyHome::Former => None,
            Some(key_home) => Some(key_home.clone()),
            None => busy_group.and_then(|group| plan.home_at(group)),
        };
        let home = other_home.unwrap_or_else(|| plan.home.clone());
        let roles = plan.roles(home.info.id, busy_group == Some(home.info.id), !is_optimistic);
        let begins_at_former_home = expected_key_home != KeyHome::Own;
        let mut effects = Vec::new();
        let coordinator = transaction::Coordinator::start(
            roles.clone(),
            is_ordered,
            begins_at_former_home,
            &mut effects,
        );
        let left = deadline.saturating_duration_since(Instant::now());
        Box::new(Self {
            id,
            expires: plan.time(&home.info) + setbacks.time_ahead + left,
            home,
            first_began,
            deadline,
            progress,
            known_key_home: setbacks.key_home,
            coordinator,
            effects,
            replies: Replies::new(plan.calls),
            read_at: vec![Index::ZERO; roles.len()],
            error: None,
            end: None,
            coordination: Rc::clone(coordination),
            requests: FuturesUnordered::new(),
            roles,
            plan,
        })
    }

    /// Runs until the result is known. The participants then get the decision in another task.
    pub(super) async fn run(mut self: Box<Self>) -> End {
        let plan = Arc::clone(&self.plan);
        let end = match &plan.key_home {
            Some(key_home) => self.decide_with_key(key_home).await,
            None => self.decide().await,
        };
        if !self.requests.is_empty() {
            runtime::spawn(async move {
                while let Some(received) = self.requests.next().await {
                    self.on_received(received);
                }
            });
        }
        end
    }

    /// Claims the idempotency key, and then decides.
    async fn decide_with_key(&mut self, key_home: &HomeGroup) -> End {
        if let Err(end) = self.claim(key_home).await {
            self.abort_branches();
            return end;
        }
        let end = self.decide().await;
        let is_refused = matches!(&end, End::Answered(Err(error)) if error.code() == Code::Refused);
        if !is_refused || KnownBug::RefusalUnconfirmed.is_back() {
            return end;
        }
        // A later call with the same key may have overtaken this one, and caused the refusal by its
        // commit. A second claim finds that out.
        let answer = self.abort_and_await(pin!(self.send_claim(key_home))).await;
        self.read_claim(key_home, answer).err().unwrap_or(end)
    }

    /// Claims the idempotency key. Fails if the attempt must not go on.
    async fn claim(&mut self, key_home: &HomeGroup) -> Result<(), End> {
        let mut answer = pin!(self.send_claim(key_home));
        if self.may_run_beside_claim(key_home.info.id) {
            self.carry_out_effects();
        }
        let quick_answer = timeout(QUICK_CLAIM_MAX, &mut answer).await;
        let is_smooth =
            matches!(&quick_answer, Ok(Ok(answer)) if KeyHome::of(answer) == Some(KeyHome::Own));
        self.coordination.note_claim(key_home.info.id, is_smooth);
        let answer = match quick_answer {
            Ok(answer) => answer,
            Err(_) => self.abort_and_await(answer).await,
        };
        let found = self.read_claim(key_home, answer)?;
        let expected = self.known_key_home.unwrap_or(KeyHome::Own);
        let is_aborted = self.coordinator.is_answered();
        if found != expected || is_aborted { Err(End::ClaimFirst(found)) } else { Ok(()) }
    }

    fn send_claim(&self, key_home: &HomeGroup) -> impl Future<Output = Result<Answer>> + use<> {
        let key = key_home.key.clone().expect("the home of a key has that key");
        let command = TransactionCommand::Begin { id: self.id, key };
        send(Arc::clone(&key_home.sink), &command, Some(self.time_left()))
    }

    /// Returns where the decision is stored if a claim has succeeded, and else the attempt's end.
    fn read_claim(&self, key_home: &HomeGroup, answer: Result<Answer>) -> Result<KeyHome, End> {
        match answer {
            Ok(Answer::Repeated { .. }) if KnownBug::VoteBeforeClaim.is_back() => Ok(KeyHome::Own),
            Ok(Answer::Repeated { replies, others }) => {
                Err(End::Answered(self.replies.repeated(replies, &others)))
            }
            Ok(Answer::Locked { by }) => Err(End::Yielded(by)),
            Ok(answer) => {
                KeyHome::of(&answer).ok_or_else(|| End::Answered(Err(describe(&answer, &[]))))
            }
            Err(error) if error.code() == Code::Moved => {
                Err(End::Moved(Some(key_home.info.name.to_string()), error))
            }
            Err(error) => Err(End::Answered(Err(of_begin(error)))),
        }
    }

    /// Returns whether the first requests may be sent before the claim is answered.
    fn may_run_beside_claim(&self, key_home: GroupId) -> bool {
        // A service runs the user's code, which must not happen for a repeat.
        !self.roles.contains(&Role::Service)
            && matches!(self.effects.first(), Some(Effect::Read(_) | Effect::Prepare { .. }))
            && self.known_key_home.is_none()
            && self.coordination.expects_smooth_claim(key_home)
    }

    /// Releases any locks while it waits for a claim. The next attempt cannot begin sooner, since
    /// this claim could arrive after its own, and would then keep it from committing.
    async fn abort_and_await<T>(&mut self, mut claim: impl Future<Output = T> + Unpin) -> T {
        self.abort_branches();
        loop {
            tokio::select! {
                biased;
                answer = &mut claim => return answer,
                Some(received) = self.requests.next() => self.on_received(received),
            }
        }
    }

    /// Aborts what was requested beside the claim, if anything was.
    fn abort_branches(&mut self) {
        if !self.requests.is_empty() {
            // For the coordinator, this event means that the caller waits no longer.
            self.on_received((Event::Deadline, None, Answered::Nothing));
        }
    }

    /// Passes the participants' answers to the coordinator, until there is a result.
    async fn decide(&mut self) -> End {
        self.carry_out_effects();
        let mut deadline = pin!(sleep_until(self.deadline));
        loop {
            if let Some(end) = self.end.take() {
                return end;
            }
            let received = tokio::select! {
                biased;
                Some(received) = self.requests.next() => received,
                () = &mut deadline => (Event::Deadline, None, Answered::Nothing),
            };
            self.on_received(received);
        }
    }

    fn on_received(&mut self, (event, participant, answered): Received) {
        if let Some(progress) = &self.progress {
            progress.note_answer();
        }
        self.note(participant, answered);
        self.coordinator.on_event(event, &mut self.effects);
        assert_if_simulated(&event, || check_coordinator(&self.coordinator));
        self.carry_out_effects();
    }

    fn carry_out_effects(&mut self) {
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            self.carry_out(effect);
        }
        self.effects = effects;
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
        self.end.get_or_insert(end);
    }

    /// Adds a request, whose answer is passed to the coordinator.
    pub(super) fn request(&mut self, request: impl Future<Output = Received> + 'static) {
        self.requests.push(Box::pin(request));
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
            Effect::Forget => self.coordination.on_finished(self.home.info.id, self.id),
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
