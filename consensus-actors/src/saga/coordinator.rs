//! The actor that carries out sagas while its node leads the group of their logs. On every node, it
//! also answers callers that wait for a saga.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, Message,
    SpawnHandle, WrapFuture,
};
use consensus_core::{
    CommitToken, GroupId, Index, NodeId, Time,
    saga::{AppendError, AttemptOutcome, Call, CoordinatorId, Entry, Epoch, Place, SagaId, Seq},
};
use tokio::{
    sync::{broadcast, oneshot},
    time::sleep,
};

use super::{
    attempt::{self, StepThread},
    cx::Common,
    definition::Definitions,
    executor::{Claim, ExecutorState},
    store::{Answer, Command, Fact, News, Query, Reply, SagaStore, Standing},
    tree::{LiveRequests, LiveState},
    waiters::SagaWaiters,
};
use crate::{
    base::{
        abort::AbortOnPanic,
        clock::NodeClock,
        error::{Code, Error, Result},
        runtime, simulation,
    },
    group::{calls::source::Source, hosted::Group},
    replicated::client::Client,
    surroundings::Thread,
};

/// The pause before a failed action is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a call to the group of the logs may take before it is repeated.
const DEADLINE: Duration = Duration::from_secs(5);

/// The parts of its node that a coordinator uses.
pub(super) struct NodeContext {
    pub(super) node: NodeId,
    /// The id of the coordinator, if this node is the first to carry out the sagas.
    pub(super) id: CoordinatorId,
    pub(super) name: Arc<str>,
    pub(super) client: Client<SagaStore>,
    pub(super) group: Arc<Group>,
    pub(super) definitions: Arc<Definitions>,
    pub(super) common: Arc<Common>,
    pub(super) steps: StepThread,
    pub(super) clock: NodeClock,
}

impl NodeContext {
    /// Reads the clock for pauses and deadlines, which includes the time that a simulation skips.
    fn now(&self) -> Time {
        let skipped = simulation::hooks().map(|simulation| simulation.skipped());
        self.clock.now() + skipped.unwrap_or_default()
    }
}

pub(super) struct Coordinator {
    context: NodeContext,
    role: Role,
    waiters: SagaWaiters,
    /// Whether a query for news is in flight, and whether another one is needed afterwards.
    is_querying: bool,
    must_query: bool,
    /// Whether a timer will repeat the query.
    is_query_planned: bool,
    /// The next timer: when it is due, and its handle.
    timer: Option<(Time, SpawnHandle)>,
}

/// What the coordinator does at present.
enum Role {
    /// Another node leads.
    Idle,
    /// This node leads, and is claiming an epoch.
    Claiming,
    /// This node carries out the sagas. When the watch is dropped, the running attempts are
    /// aborted.
    Executing(Box<ExecutorState>, broadcast::Sender<()>),
}

/// A message for the coordinator.
pub(super) enum Input {
    /// The leader may have changed.
    LeaderChanged,
    /// The replica on this node applied something.
    Applied,
    /// The result of a claim.
    Claimed(Result<Claim>),
    /// The result of a write in this epoch.
    Written(Epoch, Result<Result<(), AppendError>>),
    /// The outcome of an attempt, and why it is unknown, if it is.
    Replied { call: Call, outcome: AttemptOutcome, reason: Option<String> },
    /// The answer to a query for news: the epoch in which it was sent, the news, and the log index
    /// of the state that was read.
    NewsReceived(Option<Epoch>, Result<(News, Index)>),
    /// A caller waits until a saga has ended or is stuck.
    WaitForSaga { saga: SagaId, since: Index, to: oneshot::Sender<Result<Standing>> },
    /// A caller waits for the result of an operator's command.
    WaitForCommand { number: u64, to: oneshot::Sender<Result<Option<String>>> },
    /// An operator reads the present requests of a saga.
    ReadLiveState { saga: SagaId, to: oneshot::Sender<LiveState> },
    /// An operator reads why sagas repeat their steps. Only the executor answers.
    ReadLastErrors { sagas: Vec<SagaId>, to: oneshot::Sender<Vec<Option<String>>> },
    /// The metrics read how often the most persistent failure was tried. Only the executor answers.
    ReadAttemptsMax(oneshot::Sender<u32>),
}

impl Message for Input {
    type Result = ();
}

impl Coordinator {
    /// Starts a coordinator, on the arbiter of its node if there is one.
    pub(super) fn launch(context: NodeContext, thread: &Thread) -> Addr<Self> {
        let coordinator = Self {
            context,
            role: Role::Idle,
            waiters: SagaWaiters::default(),
            is_querying: false,
            must_query: false,
            is_query_planned: false,
            timer: None,
        };
        thread.start_actor(coordinator)
    }

    fn leader(&self) -> Option<NodeId> {
        self.context.group.status().leader
    }

    fn leads(&self) -> bool {
        self.leader() == Some(self.context.node)
    }

    /// Takes over the sagas if this node leads and has not done so. Drops them if another node
    /// leads.
    fn check_leadership(&mut self, ctx: &mut Context<Self>) {
        match (&self.role, self.leads()) {
            (Role::Idle, true) => {
                self.role = Role::Claiming;
                let client = self.context.client.clone();
                let coordinator = ctx.address();
                let id = self.context.id;
                runtime::spawn(async move {
                    let claimed = Source::Framework.scope(claim(&client, id)).await;
                    coordinator.do_send(Input::Claimed(claimed));
                });
            }
            (Role::Executing(executor, _), false) => {
                let epoch = executor.epoch.0;
                tracing::info!(group = %self.context.name, epoch, "no longer runs the sagas");
                self.role = Role::Idle;
            }
            (Role::Idle | Role::Claiming, false) | (Role::Claiming | Role::Executing(..), true) => {
            }
        }
    }

    /// Drops the sagas. After a pause, takes them over again if this node still leads.
    fn restart_executor(&mut self, ctx: &mut Context<Self>) {
        self.role = Role::Idle;
        ctx.run_later(RETRY_PAUSE, |coordinator, ctx| {
            let _guard = AbortOnPanic("saga coordinator");
            coordinator.check_leadership(ctx);
        });
    }

    /// Sends a query for news, if a caller or the executor waits for any.
    fn query_news(&mut self, ctx: &mut Context<Self>) {
        if self.is_querying {
            self.must_query = true;
            return;
        }
        let (sagas, wishes) = self.waiters.awaited();
        let (epoch, execute) = match &mut self.role {
            Role::Executing(executor, _) => (Some(executor.epoch), Some(executor.read_position())),
            Role::Idle | Role::Claiming => (None, None),
        };
        if sagas.is_empty() && wishes.is_empty() && execute.is_none() {
            return;
        }
        self.is_querying = true;
        self.must_query = false;
        let query = Query::News { sagas, wishes, execute };
        // Index zero lets this node's own replica answer. Whatever it applies later triggers
        // another query.
        let here = CommitToken::new(GroupId::named(&self.context.name), Index::ZERO);
        let call = self.context.client.answer(&query).after(here).deadline(DEADLINE).token();
        let coordinator = ctx.address();
        runtime::spawn(async move {
            let heard =
                Source::Framework.scope(call).await.and_then(|(answer, token)| match answer {
                    Answer::News(news) => Ok((news, token.index())),
                    other => Err(unexpected_answer(&other)),
                });
            coordinator.do_send(Input::NewsReceived(epoch, heard));
        });
    }

    /// Sends the requests and the write that the executor has ready, and sets the timer.
    fn send_ready_work(&mut self, ctx: &mut Context<Self>) {
        let Role::Executing(executor, lifetime) = &mut self.role else { return };
        let steps = &self.context.steps;
        for attempt in executor.take_attempts() {
            attempt::launch(attempt, steps, ctx.address(), lifetime.subscribe());
        }
        let due = executor.due();
        if let Some(facts) = executor.next_write() {
            self.write(facts, ctx);
        }
        self.set_timer(due, ctx);
    }

    /// Sets the timer to this time. Without a time, removes it.
    fn set_timer(&mut self, due: Option<Time>, ctx: &mut Context<Self>) {
        if self.timer.map(|(at, _)| at) == due {
            return;
        }
        if let Some((_, timer)) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        let Some(due) = due else { return };
        let time_left = due.since(self.context.now());
        let waiting = simulation::as_program("saga", async move { sleep(time_left).await });
        let timer = waiting.into_actor(self).map(|(), coordinator, ctx| {
            let _guard = AbortOnPanic("saga coordinator");
            coordinator.timer = None;
            let Role::Executing(executor, _) = &mut coordinator.role else { return };
            executor.tick(coordinator.context.now());
            coordinator.send_ready_work(ctx);
        });
        self.timer = Some((due, ctx.spawn(timer)));
    }

    fn write(&self, facts: Vec<Fact>, ctx: &mut Context<Self>) {
        let Role::Executing(executor, _) = &self.role else { return };
        let epoch = executor.epoch;
        let call = self.context.client.apply(&Command::Write { epoch, facts }).deadline(DEADLINE);
        let coordinator = ctx.address();
        runtime::spawn(async move {
            let written = Source::Framework.scope(call).await.and_then(|reply| match reply {
                Reply::Written(written) => Ok(written),
                other => Err(unexpected_answer(&other)),
            });
            coordinator.do_send(Input::Written(epoch, written));
        });
    }

    /// Stops the actor if the error says that the node is stopping. Returns whether it did.
    fn stop_with_node(&self, error: &Error, ctx: &mut Context<Self>) -> bool {
        let ends = error.code() == Code::Stopping;
        if ends {
            ctx.stop();
        }
        ends
    }
}

/// Returns the error for an answer that does not belong to the question.
fn unexpected_answer(answer: &impl std::fmt::Debug) -> Error {
    let message = format!("the group of the sagas sent an unexpected answer: {answer:?}");
    Error::new(Code::Undecodable, message)
}

/// Claims an epoch, then reads all logs. After the claim, earlier executors can append nothing to
/// them.
async fn claim(client: &Client<SagaStore>, id: CoordinatorId) -> Result<Claim> {
    let (reply, token) = client.apply(&Command::Claim(id)).deadline(DEADLINE).token().await?;
    let Reply::Claimed(claimed) = reply else { return Err(unexpected_answer(&reply)) };
    let mut logs: BTreeMap<SagaId, (Place, Vec<Entry>)> = BTreeMap::new();
    let mut from = (SagaId(0), Seq(1));
    loop {
        let query = Query::Records { from, only: false };
        let page = client.answer(&query).after(token).deadline(DEADLINE).await?;
        let Answer::Records(page) = page else { return Err(unexpected_answer(&page)) };
        let Some((saga, _, last)) = page.last() else {
            return Ok(Claim { claimed, logs });
        };
        from = (*saga, last.seq.next());
        for (saga, place, entry) in page {
            logs.entry(saga).or_insert_with(|| (place, Vec::new())).1.push(entry);
        }
    }
}

impl Actor for Coordinator {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if !runtime::is_running() {
            return;
        }
        let _guard = AbortOnPanic("saga coordinator");
        forward(self.context.group.log.status.follow(), ctx.address(), || Input::LeaderChanged);
        forward(self.context.group.log.status.follow_applied(), ctx.address(), || Input::Applied);
        self.check_leadership(ctx);
    }
}

/// Sends a message to the coordinator after each change.
fn forward(mut changes: broadcast::Receiver<()>, to: Addr<Coordinator>, message: fn() -> Input) {
    runtime::spawn(async move {
        // A missed notification counts like a received one.
        while !matches!(changes.recv().await, Err(broadcast::error::RecvError::Closed)) {
            if to.send(message()).await.is_err() {
                return;
            }
        }
    });
}

impl Handler<Input> for Coordinator {
    type Result = ();

    fn handle(&mut self, input: Input, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("saga coordinator");
        match input {
            Input::LeaderChanged => self.check_leadership(ctx),
            Input::Applied => self.query_news(ctx),
            Input::Claimed(claimed) => self.on_claimed(claimed, ctx),
            Input::Written(epoch, written) => self.on_written(epoch, written, ctx),
            Input::Replied { call, outcome, reason } => {
                self.on_replied(&call, outcome, reason, ctx)
            }
            Input::NewsReceived(epoch, heard) => self.on_news_received(epoch, heard, ctx),
            Input::WaitForSaga { saga, since, to } => {
                self.waiters.wait_for_saga(saga, since, to);
                self.query_news(ctx);
            }
            Input::WaitForCommand { number, to } => {
                self.waiters.wait_for_command(number, to);
                self.query_news(ctx);
            }
            Input::ReadLiveState { saga, to } => self.on_read_live_state(saga, to),
            Input::ReadLastErrors { sagas, to } => {
                if let Role::Executing(executor, _) = &self.role {
                    to.send(sagas.into_iter().map(|saga| executor.last_error(saga)).collect()).ok();
                }
            }
            Input::ReadAttemptsMax(to) => {
                if let Role::Executing(executor, _) = &self.role {
                    to.send(executor.attempts_max()).ok();
                }
            }
        }
    }
}

impl Coordinator {
    fn on_claimed(&mut self, claimed: Result<Claim>, ctx: &mut Context<Self>) {
        if !matches!(self.role, Role::Claiming) {
            return;
        }
        match claimed {
            Ok(claim) if self.leads() => {
                let group = &*self.context.name;
                tracing::info!(
                    group,
                    epoch = claim.claimed.epoch.0,
                    sagas = claim.logs.len(),
                    "runs the sagas now"
                );
                let NodeContext { definitions, common, .. } = &self.context;
                let shared = (Arc::clone(definitions), Arc::clone(common));
                let executor = ExecutorState::new(claim, shared, self.context.now());
                self.role = Role::Executing(Box::new(executor), broadcast::Sender::new(1));
                self.send_ready_work(ctx);
                self.query_news(ctx);
            }
            Ok(_) => self.restart_executor(ctx),
            Err(error) => {
                if !self.stop_with_node(&error, ctx) {
                    tracing::debug!(group = %self.context.name, "cannot take over sagas: {error}");
                    self.restart_executor(ctx);
                }
            }
        }
    }

    fn on_written(
        &mut self,
        epoch: Epoch,
        written: Result<Result<(), AppendError>>,
        ctx: &mut Context<Self>,
    ) {
        let Role::Executing(executor, _) = &mut self.role else { return };
        if executor.epoch != epoch {
            return;
        }
        match written {
            Ok(Ok(())) => {
                executor.handle_written(self.context.now());
                self.send_ready_work(ctx);
            }
            // The log is ahead of this executor, so the executor restarts from the log.
            Ok(Err(error)) => {
                tracing::info!(group = %self.context.name, "restarts the saga executor: {error}");
                self.restart_executor(ctx);
            }
            Err(error) if self.stop_with_node(&error, ctx) => {}
            Err(error) => {
                tracing::debug!(group = %self.context.name, "cannot write saga logs yet: {error}");
                ctx.run_later(RETRY_PAUSE, move |coordinator, ctx| {
                    let _guard = AbortOnPanic("saga coordinator");
                    let Role::Executing(executor, _) = &coordinator.role else { return };
                    if executor.epoch == epoch
                        && let Some(facts) = executor.unconfirmed_write()
                    {
                        coordinator.write(facts, ctx);
                    }
                });
            }
        }
    }

    fn on_replied(
        &mut self,
        call: &Call,
        outcome: AttemptOutcome,
        reason: Option<String>,
        ctx: &mut Context<Self>,
    ) {
        let Role::Executing(executor, _) = &mut self.role else { return };
        if executor.epoch == call.epoch {
            executor.note_reason(call, reason);
            executor.handle_reply(call, outcome, self.context.now());
            self.send_ready_work(ctx);
        }
    }

    fn on_news_received(
        &mut self,
        epoch: Option<Epoch>,
        heard: Result<(News, Index)>,
        ctx: &mut Context<Self>,
    ) {
        self.is_querying = false;
        match heard {
            Ok((news, index)) => {
                self.waiters.answer(&news, index);
                if let Role::Executing(executor, _) = &mut self.role
                    && epoch == Some(executor.epoch)
                {
                    executor.handle_news(&news, self.context.now());
                }
                self.send_ready_work(ctx);
                if self.must_query || news.more {
                    self.query_news(ctx);
                } else if self.is_witness() {
                    // A witness applies nothing, so only a repeated query shows that a saga has ended.
                    self.query_later(ctx);
                }
            }
            Err(error) => {
                if !self.stop_with_node(&error, ctx) {
                    tracing::debug!(group = %self.context.name, "cannot query sagas yet: {error}");
                    self.query_later(ctx);
                }
            }
        }
    }

    fn is_witness(&self) -> bool {
        self.context.group.log.status.membership().is_witness(self.context.node)
    }

    fn query_later(&mut self, ctx: &mut Context<Self>) {
        if self.is_query_planned {
            return;
        }
        self.is_query_planned = true;
        ctx.run_later(RETRY_PAUSE, |coordinator, ctx| {
            let _guard = AbortOnPanic("saga coordinator");
            coordinator.is_query_planned = false;
            coordinator.query_news(ctx);
        });
    }

    fn on_read_live_state(&self, saga: SagaId, to: oneshot::Sender<LiveState>) {
        let under_way = match &self.role {
            Role::Executing(executor, _) if self.leads() => {
                let (under_way, reasons) = executor.under_way(saga);
                Some(LiveRequests { now: self.context.now(), under_way, reasons })
            }
            // Another node leads now, so this executor is about to be replaced.
            Role::Executing(..) | Role::Idle | Role::Claiming => None,
        };
        let in_charge = self.leader().map(NodeId::number);
        // The caller may have stopped waiting.
        to.send(LiveState { in_charge, under_way }).ok();
    }
}
