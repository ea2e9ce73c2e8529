//! The actor that runs the transactions of a node. It makes no decisions:
//! [`consensus_core::transaction::Coordinator`] does.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use actix::{Actor, AsyncContext, Context, Handler, Message, WrapFuture};
use bytes::Bytes;
use consensus_core::{
    GroupId, Outcome,
    sorted::SortedMap,
    transaction::{FORGET_MAX, TransactionCommand, TransactionId},
};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use super::{
    atomic_commit::{self, CommitProtocol},
    attempt::{Attempt, End, Setbacks},
    branch::{Plan, PlannedCall},
    requests::claim,
    services::TransactionServices,
};
use crate::{
    base::{
        abort::AbortOnPanic,
        error::{Code, Error, Result},
        runtime::{self, guarded},
    },
    config::sharding::root_id,
    group::write_pause::WritePause,
};

/// How long the coordinator collects finished transactions before it tells their homes.
const FORGET_AFTER: Duration = Duration::from_millis(100);

/// The pause while this node does not host a new region yet.
const HOSTING_PAUSE: Duration = Duration::from_millis(20);

/// Runs the transactions that begin on a node.
pub(crate) struct Coordinator {
    services: Arc<TransactionServices>,
    write_pause: Arc<WritePause>,
    /// Transactions whose homes can forget the decision.
    finished: SortedMap<GroupId, Vec<TransactionId>>,
}

/// Runs a transaction.
pub(crate) struct Run {
    pub(crate) plan: Plan,
    pub(crate) timeout: Duration,
    /// Gets the replies, in the order of the calls.
    pub(crate) answer: oneshot::Sender<Result<Vec<Bytes>>>,
}

/// Runs a transaction of services, whose decision is stored outside of groups.
pub(crate) struct RunWithoutGroup {
    pub(crate) protocol: CommitProtocol,
    pub(crate) calls: Vec<PlannedCall>,
    pub(crate) timeout: Duration,
    /// Gets the replies, in the order of the calls.
    pub(crate) answer: oneshot::Sender<Result<Vec<Bytes>>>,
}

/// All participants have carried out a transaction, so its home can forget the decision.
pub(super) struct Finished {
    pub(super) home: GroupId,
    pub(super) id: TransactionId,
}

/// Tells the homes which decisions they can forget.
struct Forget;

impl Message for Run {
    type Result = ();
}

impl Message for RunWithoutGroup {
    type Result = ();
}

impl Message for Finished {
    type Result = ();
}

impl Message for Forget {
    type Result = ();
}

impl Coordinator {
    /// Starts the coordinator of a node on this thread.
    pub(crate) fn launch(services: &Arc<TransactionServices>, write_pause: Arc<WritePause>) {
        let coordinator =
            Self { services: Arc::clone(services), write_pause, finished: SortedMap::new() };
        services.set_coordinator(runtime::start_actor(coordinator));
    }
}

impl Actor for Coordinator {
    type Context = Context<Self>;
}

impl Handler<Run> for Coordinator {
    type Result = ();

    fn handle(&mut self, run: Run, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("coordinator");
        let coordinator = ctx.address();
        let pause = Arc::clone(&self.write_pause);
        let services = Arc::clone(&self.services);
        let task = async move {
            let Run { plan, timeout, answer } = run;
            answer.send(repeat(&services, plan, timeout, coordinator, &pause).await).ok();
        };
        ctx.spawn(guarded(task).into_actor(self));
    }
}

impl Handler<RunWithoutGroup> for Coordinator {
    type Result = ();

    fn handle(&mut self, run: RunWithoutGroup, ctx: &mut Self::Context) {
        let RunWithoutGroup { protocol, calls, timeout, answer } = run;
        let services = Arc::clone(&self.services);
        let task = async move {
            answer.send(atomic_commit::commit(services, protocol, calls, timeout).await).ok();
        };
        ctx.spawn(guarded(task).into_actor(self));
    }
}

impl Handler<Finished> for Coordinator {
    type Result = ();

    fn handle(&mut self, Finished { home, id }: Finished, ctx: &mut Self::Context) {
        if self.finished.is_empty() {
            ctx.notify_later(Forget, FORGET_AFTER);
        }
        let finished = self.finished.entry(home).or_default();
        finished.push(id);
        if finished.len() >= FORGET_MAX {
            self.forget(ctx);
        }
    }
}

impl Handler<Forget> for Coordinator {
    type Result = ();

    fn handle(&mut self, _: Forget, ctx: &mut Self::Context) {
        self.forget(ctx);
    }
}

impl Coordinator {
    fn forget(&mut self, ctx: &mut Context<Self>) {
        for (home, ids) in std::mem::take(&mut self.finished) {
            let services = Arc::clone(&self.services);
            let task = async move {
                // If this fails, the leader of the home forgets them later.
                services.send_to_group(home, &TransactionCommand::Forget { ids }, None).await.ok();
            };
            ctx.spawn(guarded(task).into_actor(self));
        }
    }
}

/// Runs a transaction, and repeats it if another one was in the way, until the time is over.
async fn repeat(
    services: &TransactionServices,
    plan: Plan,
    timeout: Duration,
    coordinator: actix::Addr<Coordinator>,
    pause: &WritePause,
) -> Result<Vec<Bytes>> {
    let plan = Arc::new(plan);
    let deadline = Instant::now() + timeout;
    let mut setbacks = Setbacks::default();
    let mut moves = 0;
    loop {
        if pause.is_on() && timeout_at(deadline, pause.wait_for_end()).await.is_err() {
            return Err(Error::new(Code::Busy, "a backup has paused transactions; call again"));
        }
        let began = Instant::now();
        let end = match plan.routed() {
            Err(error) if error.code() == Code::Moved => End::Moved(None, error),
            routed => run_once(services, routed?, setbacks, deadline, &coordinator).await?,
        };
        match end {
            End::Answered(result) => return result,
            End::Moved(region, _) if Instant::now() < deadline => {
                match region
                    .as_deref()
                    .and_then(|region| plan.home.info.services().router(root_id(region)))
                {
                    Some(router) => router.refresh(region.as_deref(), moves).await,
                    None => tokio::time::sleep(HOSTING_PAUSE).await,
                }
                moves += 1;
            }
            End::Moved(_, error) => return Err(error),
            End::Conflict if Instant::now() < deadline => setbacks.on_conflict(),
            End::Expired if Instant::now() < deadline => setbacks.on_expiry(began.elapsed()),
            End::Expired => {
                let message = "the transaction took longer than its timeout; allow more time";
                return Err(Error::new(Code::Deadline, message));
            }
            End::Conflict => break,
        }
    }
    let message = "until the deadline, other transactions had locked or changed what this one uses; \
                   call again";
    Err(Error::new(Code::Conflict, message))
}

/// Runs one attempt.
async fn run_once(
    services: &TransactionServices,
    plan: Arc<Plan>,
    setbacks: Setbacks,
    deadline: Instant,
    coordinator: &actix::Addr<Coordinator>,
) -> Result<End> {
    let id = services.draw_id()?;
    let left = deadline.saturating_duration_since(Instant::now());
    let claimed = match claim(&plan, id, left).await {
        ControlFlow::Continue(claimed) => claimed,
        ControlFlow::Break(Err(error)) if error.code() == Code::Moved => {
            return Ok(End::Moved(
                plan.key_home.as_ref().map(|home| home.info.name.to_string()),
                error,
            ));
        }
        ControlFlow::Break(result) => return Ok(End::Answered(result)),
    };
    let (ended, end) = oneshot::channel();
    let attempt = Attempt::new(plan, id, claimed, setbacks, deadline, (ended, coordinator.clone()));
    // It continues after the caller has its answer, until the participants have theirs.
    runtime::spawn(attempt.run());
    end.await.map_err(|_| Error::stopping(Outcome::Unknown))
}
