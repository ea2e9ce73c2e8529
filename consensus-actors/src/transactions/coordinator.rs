//! The actor that runs the transactions of a node. It makes no decisions:
//! [`consensus_core::transaction::Coordinator`] does.

use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};

use actix::{Actor, Addr, Context, Handler, Message};
use bytes::Bytes;
use consensus_core::{
    GroupId, Outcome,
    sorted::{SortedMap, SortedSet},
    transaction::{BusyKeys, FORGET_MAX, TransactionCommand, TransactionId},
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use super::{
    admission::{Admission, Admitted},
    atomic_commit::{self, CommitProtocol},
    attempt::{Attempt, End, Setbacks},
    branch::{Plan, PlannedCall},
    joining::KeyedCall,
    key::are_scopes_known,
    services::TransactionServices,
};
use crate::{
    base::{
        error::{Code, Error, Result},
        runtime,
    },
    config::sharding::root_id,
    group::{
        calls::{fence::Fence, source::Source},
        write_pause::{POLL_EVERY, WritePause},
    },
    net::transport::Reports,
    surroundings::Limits,
    telemetry::recorder::Metrics,
};

/// How long the coordinator collects finished transactions before it tells their homes.
const FORGET_AFTER: Duration = Duration::from_millis(100);

/// The pause while this node does not host a new region yet, or does not know a group's versions.
const HOSTING_PAUSE: Duration = Duration::from_millis(20);

/// Runs the transactions that begin on a node.
///
/// Each gets its own task, because an actor's context would poll all of them whenever one wakes.
pub(crate) struct Coordinator(Rc<Coordination>);

/// What the transactions of a node share.
pub(super) struct Coordination {
    services: Arc<TransactionServices>,
    write_pause: Arc<WritePause>,
    busy_keys: RefCell<BusyKeys>,
    doubtful_key_homes: RefCell<SortedSet<GroupId>>,
    /// Transactions whose homes can forget the decision.
    finished: RefCell<SortedMap<GroupId, Vec<TransactionId>>>,
}

/// Passes transactions to the coordinator from any thread. Their admission bounds its mailbox.
pub(super) struct CoordinatorHandle {
    address: Addr<Coordinator>,
    admission: Admission,
}

/// The replies of a transaction, in the order of its calls.
type Replies = Result<Vec<Bytes>>;

/// Runs a transaction.
struct Run {
    work: Work,
    admitted: Admitted,
    deadline: Instant,
    source: Source,
    answer: oneshot::Sender<Replies>,
}

enum Work {
    /// A transaction whose decision is stored in a group.
    WithHome { plan: Arc<Plan>, first_routes: Option<Arc<Plan>> },
    /// A transaction of services, whose decision is stored outside of groups.
    WithoutGroup { protocol: CommitProtocol, calls: Vec<PlannedCall>, fence: Option<Arc<Fence>> },
}

impl Message for Run {
    type Result = ();
}

impl Coordinator {
    /// Starts the coordinator of a node on this thread.
    pub(crate) fn launch(
        services: &Arc<TransactionServices>,
        write_pause: Arc<WritePause>,
        limits: &Limits,
        metrics: &Metrics,
        reports: &Reports,
    ) {
        let coordination = Coordination {
            services: Arc::clone(services),
            write_pause,
            busy_keys: RefCell::new(BusyKeys::new(limits.busy_factor)),
            doubtful_key_homes: RefCell::default(),
            finished: RefCell::default(),
        };
        services.set_coordinator(CoordinatorHandle {
            address: runtime::start_actor(Self(Rc::new(coordination))),
            admission: Admission::new(metrics.of_gate("transaction", None), reports.clone()),
        });
    }
}

impl CoordinatorHandle {
    pub(super) fn is_running(&self) -> bool {
        self.address.connected()
    }

    pub(super) async fn run(&self, plan: Arc<Plan>, timeout: Duration) -> Replies {
        let timeout = plan.limit_to_key_lifetime(timeout);
        let deadline = Instant::now() + timeout;
        let first_routes = plan.routed().ok();
        let admitted = self.admission.admit(first_routes.as_ref().unwrap_or(&plan), timeout)?;
        self.submit(Work::WithHome { plan, first_routes }, admitted, deadline).await
    }

    pub(super) async fn run_without_group(
        &self,
        protocol: CommitProtocol,
        calls: Vec<PlannedCall>,
        timeout: Duration,
    ) -> Replies {
        let deadline = Instant::now() + timeout;
        let admitted = self.admission.admit_services(&calls, timeout)?;
        let work = Work::WithoutGroup { protocol, calls, fence: Fence::current() };
        self.submit(work, admitted, deadline).await
    }

    async fn submit(&self, work: Work, admitted: Admitted, deadline: Instant) -> Replies {
        let source = Source::current();
        let (answer, answered) = oneshot::channel();
        self.address.do_send(Run { work, admitted, deadline, source, answer });
        answered.await.map_err(|_| Error::stopping(Outcome::Unknown))?
    }
}

impl Actor for Coordinator {
    type Context = Context<Self>;
}

impl Handler<Run> for Coordinator {
    type Result = ();

    fn handle(&mut self, run: Run, _: &mut Self::Context) {
        // actix also handles the waiting messages of an actor that it drops.
        if !runtime::is_running() {
            return;
        }
        let coordination = Rc::clone(&self.0);
        let Run { work, admitted, deadline, source, answer } = run;
        let transaction = async move {
            let replies = match admitted.turn(|| answer.is_closed()).await {
                Ok((place, _key_use)) => {
                    // The box keeps a transaction small while it waits.
                    place.leave(Box::pin(coordination.commit(work, deadline)).await)
                }
                Err(refusal) => Err(refusal),
            };
            answer.send(replies).ok();
        };
        if source != Source::Caller {
            runtime::spawn(source.scope(transaction));
        } else {
            runtime::spawn(transaction);
        }
    }
}

impl Coordination {
    async fn commit(self: &Rc<Self>, work: Work, deadline: Instant) -> Replies {
        match work {
            Work::WithHome { plan, first_routes } => {
                self.repeat(plan, first_routes, deadline).await
            }
            Work::WithoutGroup { protocol, calls, fence } => {
                let services = Arc::clone(&self.services);
                atomic_commit::commit(services, protocol, calls, fence, deadline).await
            }
        }
    }

    /// Waits while a backup or a moment pauses any group of a transaction.
    async fn await_end_of_pause(&self, plan: &Plan, deadline: Instant) -> Result {
        let pause = &self.write_pause;
        let groups = || plan.branches.iter().filter_map(|branch| branch.group());
        while pause.holds_all() || groups().any(|group| pause.holds(&group.name)) {
            if Instant::now() >= deadline {
                let message = "a backup or a moment has paused transactions; call again";
                return Err(Error::new(Code::Busy, message));
            }
            sleep(POLL_EVERY).await;
        }
        Ok(())
    }

    /// Runs a transaction, and repeats it if another one was in the way, until the time is over.
    async fn repeat(
        self: &Rc<Self>,
        mut plan: Arc<Plan>,
        mut first_routes: Option<Arc<Plan>>,
        deadline: Instant,
    ) -> Result<Vec<Bytes>> {
        let first_began = Instant::now();
        let begin_call = || self.services.keyed_attempts.begin_call(deadline - first_began);
        let mut keyed_call = plan.has_key().then(begin_call);
        let mut setbacks = Setbacks::default();
        let mut moves = 0;
        loop {
            self.await_end_of_pause(&plan, deadline).await?;
            let began = Instant::now();
            let end = match first_routes.take().map_or_else(|| plan.routed(), Ok) {
                Err(error) if error.code() == Code::Moved => End::Moved(None, error),
                routed => {
                    let routed = routed?;
                    if !are_scopes_known(&routed, deadline)? {
                        // Meanwhile, a backup may begin or keys may move.
                        sleep(HOSTING_PAUSE).await;
                        continue;
                    }
                    let drawn = self.services.draw_id()?;
                    let id = keyed_call.as_mut().map_or(drawn, |call| call.add_attempt(drawn));
                    let progress = keyed_call.as_ref().map(KeyedCall::progress);
                    let _listing = plan.has_services().then(|| self.services.running.list(id));
                    Attempt::new(self, routed, id, setbacks, first_began, deadline, progress)
                        .run()
                        .await
                }
            };
            match end {
                End::Answered(result) => return result,
                End::Moved(region, _) if Instant::now() < deadline => {
                    let region = region.as_deref();
                    match region.and_then(|region| self.services.router(root_id(region))) {
                        Some(router) => router.refresh(region, moves).await,
                        None => sleep(HOSTING_PAUSE).await,
                    }
                    moves += 1;
                }
                End::Moved(_, error) => return Err(error),
                End::ClaimFirst(key_home) => setbacks.claim_first(key_home),
                End::ClaimScope => {
                    setbacks.claim_scope();
                    // A transitional call has had its turn at the family, where others wait for it.
                    if let Some(call) = keyed_call.as_mut().filter(|_| plan.key_home.is_some()) {
                        call.overtake();
                    }
                }
                End::Yielded(earlier) => {
                    let call = keyed_call.as_mut().expect("only the claim of a key yields");
                    call.join(&self.services, earlier, deadline).await?;
                }
                End::Conflict if Instant::now() < deadline => setbacks.on_conflict(),
                End::Blocked(keys) if Instant::now() < deadline => {
                    plan = Arc::new(plan.holding(&keys));
                    setbacks.on_conflict();
                }
                End::Expired if Instant::now() < deadline => setbacks.on_expiry(began.elapsed()),
                End::Expired => {
                    let message = "the transaction took longer than its timeout; allow more time";
                    return Err(Error::new(Code::Deadline, message));
                }
                End::Conflict | End::Blocked(_) => break,
            }
        }
        let message = "until the deadline, other transactions had locked or changed what this one \
                       uses; call again";
        Err(Error::new(Code::Conflict, message))
    }

    /// Counts the keys of an attempt. Returns the group whose keys are much busier than the others.
    pub(super) fn busy_group(&self, plan: &Plan) -> Option<GroupId> {
        let branches = plan.branches.iter();
        let calls = branches.filter_map(|branch| Some((branch.group()?.id, &branch.calls[..])));
        let busy = self.busy_keys.borrow_mut().count(calls)?;
        let info = plan.branches.get(plan.branch_of(busy)?)?.group()?;
        (info.status.versions().allows_busy_homes()).then_some(busy)
    }

    /// Returns whether the last claim at a group has succeeded quickly. If not, the group may be
    /// down, or callers may be repeating many calls. Attempts then lock nothing before their claims.
    pub(super) fn expects_smooth_claim(&self, key_home: GroupId) -> bool {
        !self.doubtful_key_homes.borrow().contains(&key_home)
    }

    pub(super) fn note_claim(&self, key_home: GroupId, is_smooth: bool) {
        let mut doubtful_key_homes = self.doubtful_key_homes.borrow_mut();
        if is_smooth {
            doubtful_key_homes.remove(&key_home);
        } else {
            doubtful_key_homes.insert(key_home);
        }
    }

    /// Notes that all participants have carried out a transaction. Its home is told later, together
    /// with other such transactions.
    pub(super) fn on_finished(self: &Rc<Self>, home: GroupId, id: TransactionId) {
        let mut finished = self.finished.borrow_mut();
        let ids = finished.entry(home).or_default();
        ids.push(id);
        if ids.len() == 1 {
            runtime::spawn(Rc::clone(self).forget_later(home));
        }
    }

    async fn forget_later(self: Rc<Self>, home: GroupId) {
        sleep(FORGET_AFTER).await;
        let ids = self.finished.borrow_mut().remove(&home).unwrap_or_default();
        for ids in ids.chunks(FORGET_MAX) {
            let forget = TransactionCommand::Forget { ids: ids.to_vec() };
            // If this fails, the leader of the home forgets them later.
            self.services.send_to_group(home, &forget, None).await.ok();
        }
    }
}
