//! One attempt at a transaction: carries out what the core's coordinator requests, and tells it the
//! answers.

use std::{collections::BTreeMap, pin::pin, rc::Rc, sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Index, Outcome, WallTime,
    internal::{KeptReplies, check_coordinator},
    replica::Rejection,
    transaction::{
        self, Answer, DEMAND_GRACE, Effect, Event, KeyHome, Role, TransactionId, Verdict, Vote,
    },
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{
    branch::{HomeGroup, Plan},
    coordinator::Coordination,
    joining::Progress,
    replies::Replies,
    requests::describe,
};
use crate::base::{
    error::{Code, Error, Result},
    invariants::assert_if_simulated,
    runtime::{self, LocalFuture},
};

/// How an attempt ended for its caller.
pub(super) enum End {
    /// The caller gets this result.
    Answered(Result<Vec<Bytes>>),
    /// Another transaction was in the way. This one can be repeated.
    Conflict,
    /// Other transactions have locked these keys, which the procedure uses. This one can be repeated.
    Blocked(Vec<Bytes>),
    /// A group's time was later than this node knew. The transaction can be repeated.
    Expired,
    /// Keys have moved from this region, or to one that this node lacks. It can be planned again.
    Moved(Option<String>, Error),
    /// The claim was slow, or its answer calls for another home. The next attempt is planned for
    /// this answer, and sends nothing beside its claim.
    ClaimFirst(KeyHome),
    /// Another attempt has claimed the key at its scope, so the next one must do that too.
    ClaimScope,
    /// The claim has yielded to this attempt of another call.
    Yielded(TransactionId),
}

/// How many times a transaction is tried before the groups that it only reads are locked, too,
/// and before it keeps to the order of locks although a key is busy.
const OPTIMISTIC_ATTEMPTS: u32 = 3;

/// For so long the caller of a committed transaction waits until its services have committed too.
pub(super) const SERVICE_COMMIT_WAIT: Duration = Duration::from_secs(2);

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
    claims_scope: bool,
}

impl Setbacks {
    pub(super) fn claim_scope(&mut self) {
        self.claims_scope = true;
    }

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
        if attempt_took < DEMAND_GRACE {
            self.time_ahead = (self.time_ahead * 4).clamp(Duration::from_secs(1), TIME_AHEAD_MAX);
        }
    }
}

/// What a participant has answered.
pub(super) enum Answered {
    /// The replies to its calls, and the index of the state that they come from.
    Replies(Vec<Bytes>, Index),
    /// The replies to its calls, and the time that these have seen.
    Tried(Vec<Bytes>, WallTime),
    /// The transaction was committed before, with the home's and the other replies.
    Repeated(Vec<Bytes>, Bytes),
    /// The reason why the transaction fails, if the coordinator decides so.
    Failed(Error),
    /// The same if the reason is the result of a call, which depends on the state.
    /// The answer has the call's position in the whole transaction.
    Refused(Answer),
    /// Another attempt has claimed the idempotency key.
    Superseded,
    /// Other transactions have locked these keys, which the procedure uses.
    Blocked(Vec<Bytes>),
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
    pub(super) known_key_home: Option<KeyHome>,
    /// Whether a key with a scope is claimed before anything else is sent.
    pub(super) claims_scope: bool,
    /// Whether a call has refused the transaction, or has failed.
    pub(super) has_refusal: bool,
    /// That answer, if it is the reason for the caller, and a repeat must get it too.
    pub(super) final_refusal: Option<Answer>,
    /// What the scope must store under the key, once the transaction is committed.
    pub(super) kept_replies: KeptReplies,
    pub(super) coordinator: transaction::Coordinator,
    pub(super) effects: Vec<Effect>,
    pub(super) replies: Replies,
    /// The index at which each reader has answered.
    pub(super) read_at: Vec<Index>,
    /// The branches that must have one time, each with the time that its calls have seen.
    pub(super) times: BTreeMap<usize, WallTime>,
    /// Why the transaction fails.
    error: Option<Error>,
    /// The result for the caller. The first one counts.
    end: Option<End>,
    pub(super) coordination: Rc<Coordination>,
    /// The requests without an answer.
    pub(super) requests: FuturesUnordered<LocalFuture<Received>>,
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
        // A fence is checked while all groups are locked, the home too.
        let is_optimistic = setbacks.attempts < OPTIMISTIC_ATTEMPTS && plan.fence.is_none();
        let timed = plan.branches.iter().enumerate().filter(|(_, branch)| branch.can_share_time());
        let mut times = BTreeMap::from_iter(timed.map(|(at, _)| (at, WallTime::default())));
        let shares_time = times.len() > 1;
        // A procedure must not run before the time that an earlier call has seen.
        let has_procedure = plan.procedure_branch().is_some();
        if !shares_time && !has_procedure {
            times.clear();
        }
        // A home that prepares is locked as long as any other group, so moving it gains nothing.
        let may_move_home = is_optimistic && !plan.has_readers() && !shares_time && !has_procedure;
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
        let coordinator = if shares_time { coordinator.sharing_time() } else { coordinator };
        // A service runs the user's code, which must not happen for a repeat.
        let claims_scope = setbacks.claims_scope || plan.has_services();
        let left = deadline.saturating_duration_since(Instant::now());
        Box::new(Self {
            id,
            expires: plan.time(&home.info) + setbacks.time_ahead + left,
            home,
            first_began,
            deadline,
            progress,
            known_key_home: setbacks.key_home,
            claims_scope,
            has_refusal: false,
            final_refusal: None,
            kept_replies: KeptReplies::default(),
            coordinator,
            effects,
            replies: Replies::new(plan.calls),
            read_at: vec![Index::ZERO; roles.len()],
            times,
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
        let (Ok(end) | Err(end)) = self.decide_with_key().await;
        if self.plan.has_services() && matches!(end, End::Answered(Ok(_))) {
            // A group makes readers wait for its part, but a database would show the old rows.
            let limit = self.deadline.min(Instant::now() + SERVICE_COMMIT_WAIT);
            while let Ok(Some(received)) = timeout_at(limit, self.requests.next()).await {
                self.on_received(received);
            }
        }
        if !self.requests.is_empty() {
            runtime::spawn(async move {
                while let Some(received) = self.requests.next().await {
                    self.on_received(received);
                }
            });
        }
        end
    }

    /// Passes the participants' answers to the coordinator, until there is a result.
    pub(super) async fn decide(&mut self) -> End {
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

    pub(super) fn on_received(&mut self, (event, participant, answered): Received) {
        if let Some(progress) = &self.progress {
            progress.note_answer();
        }
        self.note(participant, answered);
        // The scope needs the replies even if the caller has stopped waiting for them.
        if event == Event::Decided(Vote::Yes) && self.is_scope_apart() {
            self.kept_replies = KeptReplies::new(Vec::new(), self.replies.encoded());
        }
        self.coordinator.on_event(event, &mut self.effects);
        assert_if_simulated(&event, || check_coordinator(&self.coordinator));
        self.carry_out_effects();
    }

    pub(super) fn carry_out_effects(&mut self) {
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
            Answered::Tried(replies, time) => {
                if let Some((at, branch)) = participant.zip(branch) {
                    self.replies.set(&branch.positions, replies);
                    self.times.insert(at, time);
                }
            }
            Answered::Repeated(home, others) => {
                self.kept_replies = KeptReplies::new(home.clone(), others.clone());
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
            Answered::Refused(refusal) => {
                // Such a call succeeds once all members are updated, or its state has room.
                let is_early = matches!(
                    refusal,
                    Answer::Failed { rejection: Rejection::NotYet | Rejection::Busy, .. }
                );
                if self.error.is_none() && self.end.is_none() {
                    self.error = Some(describe(&refusal));
                    self.final_refusal = (!is_early).then_some(refusal);
                }
                self.has_refusal = true;
            }
            Answered::Superseded if self.plan.scoped_key.is_some() && !self.claims_scope => {
                self.answer(End::ClaimScope);
            }
            Answered::Superseded => {
                self.error.get_or_insert_with(|| describe(&Answer::Superseded));
            }
            Answered::Blocked(keys) => self.answer(End::Blocked(keys)),
            Answered::Nothing => {}
        }
    }

    /// Returns the branch that the home's commit answers for, if there is one.
    pub(super) fn home_branch(&self) -> Option<usize> {
        self.plan.procedure_branch().or_else(|| self.plan.branch_of(self.home.info.id))
    }

    /// Returns whether the idempotency key belongs to a state outside of the home.
    pub(super) fn is_scope_apart(&self) -> bool {
        self.plan.scope().is_some_and(|(at, _)| Some(at) != self.home_branch())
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
            Effect::Retime(participant) => self.retime(participant),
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
        let error = self.error.take().map(explain_lost_answer);
        let late = |participant: Option<usize>| {
            let branch = participant.and_then(|at| self.plan.branches.get(at));
            let name = branch.map_or(&*self.home.info.name, |branch| branch.name());
            let message = format!("{name:?} did not answer before the deadline of the transaction");
            Error::new(Code::Deadline, message)
        };
        let end = match verdict {
            Verdict::Committed => End::Answered(self.replies.take()),
            // The scope may not have been asked, so this call knows nothing about earlier ones.
            Verdict::TimedOut(participant) if self.plan.scoped_key.is_some() => {
                let error = error.unwrap_or_else(|| late(participant));
                let note =
                    "an earlier call with this key may have committed, but this one has not: ";
                End::Answered(Err(error.with_prefix(note)))
            }
            Verdict::Conflict => End::Conflict,
            Verdict::CommittedWithoutReplies => {
                let message =
                    "the transaction is committed, but its replies are lost; read the state";
                let error = Error::new(Code::AlreadyAnswered, message);
                End::Answered(Err(error.having(Outcome::Applied)))
            }
            Verdict::Refused(participant) | Verdict::TimedOut(participant) => {
                End::Answered(Err(error.unwrap_or_else(|| late(participant))))
            }
            Verdict::Expired => End::Expired,
            Verdict::Unknown => {
                let advice = if self.plan.has_key() {
                    "retry it with the same idempotency key to learn its result"
                } else {
                    "read the state before you retry it"
                };
                let message = format!(
                    "the deadline passed while {:?} committed the transaction {}; it may have been \
                     applied: {advice}",
                    self.home.info.name, self.id
                );
                let error = Error::new(Code::Deadline, message).having(Outcome::Unknown);
                End::Answered(Err(error))
            }
        };
        self.answer(end);
    }
}

/// Rewords the error for a group's answer that an update has dropped. That may have been a mere vote,
/// so it does not show that anything was applied.
fn explain_lost_answer(error: Error) -> Error {
    if error.code() != Code::AlreadyAnswered {
        return error;
    }
    let message = "the answer of a group is no longer stored; repeat the transaction with its \
                   idempotency key, or read the state";
    Error::new(Code::AlreadyAnswered, message).having(error.outcome())
}
