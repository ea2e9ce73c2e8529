//! The actor of a replica of an eventual group. It steps the core, and carries out its effects.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::IntoFuture,
    mem,
    ops::Range,
    sync::{Arc, OnceLock},
    time::Duration,
};

use actix::{Actor, ActorContext, Context, Handler, Message, MessageResult};
use consensus_core::{
    GroupId, NodeId, Ticket, Time,
    codec::Encode,
    eventual::{Action, Effect, Failure, Input, Level, Metadata, Replica, Request},
    internal::{assert_holds, check_eventual_indexes, pull_times},
};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::{
    containment::WatchedCalls,
    inbox::{Caller, Shared},
    request::Addressee,
};
use crate::{
    base::{abort::AbortOnPanic, clock::NodeClock, invariants, sync::lock},
    group::{
        calls::{call::Call, pending_call::CallSink},
        containment::Watched,
    },
    net::transport::{Item, Kind, Links, PeerTable, Standing},
    storage::journal::Records,
};

/// The interval at which the status is published.
const STATUS_EVERY: Duration = Duration::from_millis(100);

/// The maximum number of calls that wait until a new group has begun, or for a peer's equal call.
const WAITING_CALLS_MAX: usize = 8_192;

/// For how long a node expects its removal after it was last told of it. An operator may give up.
const LEAVING_FOR: Duration = Duration::from_secs(30);

/// What the actor needs of its node.
pub(crate) struct Services {
    pub(crate) group: Addressee,
    /// The id of the data in the journal and in frames.
    pub(crate) data: GroupId,
    pub(crate) clock: NodeClock,
    pub(crate) records: Records,
    pub(crate) links: Links,
    pub(crate) peer_table: PeerTable,
    /// The client of the group's log, which starts after this actor.
    pub(crate) log: Arc<OnceLock<Arc<dyn CallSink>>>,
}

/// The replica of an eventual group.
pub(crate) struct EventualReplica {
    pub(super) core: Replica,
    services: Services,
    shared: Arc<Shared>,
    effects: Vec<Effect>,
    callers: BTreeMap<Ticket, Caller>,
    ticket: Ticket,
    published_at: Time,
    /// Whether the cluster refuses this node. Its writes would reach no other replica.
    is_excluded: bool,
    /// The time in which this node is about to be removed, and so acknowledges no write alone.
    leaving: Range<Time>,
    /// The open writes at the level `one` that may wait for their session, and so run much later.
    session_writes: BTreeSet<Ticket>,
    has_begun: bool,
    /// `None` in a cluster in memory.
    watched: Option<Arc<WatchedCalls>>,
    /// The calls that cannot start yet, in the order of their arrival.
    waiting: Vec<Arrival>,
    idle: Vec<oneshot::Sender<()>>,
}

/// A call that the core has not seen yet.
struct Arrival {
    asked_at: Time,
    request: Request,
    caller: Caller,
    /// The answer at the deadline, once the call has had to wait.
    obstacle: Option<Failure>,
}

impl EventualReplica {
    /// Creates the actor, and the data that it shares.
    pub(crate) fn new(core: Replica, services: Services) -> (Self, Arc<Shared>) {
        let shared = Arc::new(Shared {
            calls: Some(Vec::new()).into(),
            status: core.status().into(),
            published_at: services.clock.now().into(),
            are_watches_closed: false.into(),
        });
        let actor = Self {
            has_begun: !core.status().voters.is_empty(),
            core,
            services,
            shared: Arc::clone(&shared),
            effects: Vec::new(),
            callers: BTreeMap::new(),
            ticket: Ticket(0),
            published_at: Time::ZERO,
            is_excluded: false,
            leaving: Time::ZERO..Time::ZERO,
            session_writes: BTreeSet::new(),
            watched: None,
            waiting: Vec::new(),
            idle: Vec::new(),
        };
        (actor, shared)
    }

    /// Lets the watchdog see all later calls.
    pub(super) fn watch_calls(&mut self, watched: Watched) {
        let watched = WatchedCalls::new(watched, Arc::clone(&self.shared));
        self.core.set_tracker(Arc::clone(&watched) as _);
        self.watched = Some(watched);
    }

    /// Takes the calls that have just arrived.
    fn take_calls(&mut self) {
        let asked_at = self.services.clock.now();
        let calls = lock(&self.shared.calls).as_mut().map(mem::take).unwrap_or_default();
        let arrive = |(request, caller)| Arrival { asked_at, request, caller, obstacle: None };
        self.waiting.extend(calls.into_iter().map(arrive));
        self.review_waiting_calls();
    }

    /// Starts the calls that need not wait, and ends those whose deadlines have passed.
    fn review_waiting_calls(&mut self) {
        let now = self.services.clock.now();
        let mut ready = Vec::with_capacity(self.waiting.len());
        // A write must not pass an earlier one to its key.
        let mut blocked_keys = BTreeSet::new();
        for mut call in mem::take(&mut self.waiting) {
            let waited = now.since(call.asked_at);
            if let Some(failure) = call.obstacle.take().filter(|_| waited >= call.request.timeout) {
                call.caller.answer(&self.services.group, Err(failure));
                continue;
            }
            let is_write = !matches!(call.request.action, Action::Query(_));
            let is_blocked = is_write && blocked_keys.contains(&call.request.key);
            let queued = is_blocked.then_some(Failure::Busy(self.waiting.len()));
            let Some(obstacle) = self.obstacle_of(&call).or(queued) else {
                call.request.timeout = call.request.timeout.saturating_sub(waited);
                ready.push((call.request, call.caller));
                continue;
            };
            if self.waiting.len() >= WAITING_CALLS_MAX {
                call.caller.answer(&self.services.group, Err(Failure::Busy(WAITING_CALLS_MAX)));
                continue;
            }
            if is_write && !is_blocked {
                blocked_keys.insert(call.request.key.clone());
            }
            self.waiting.push(Arrival { obstacle: Some(obstacle), ..call });
        }
        self.start_calls(ready);
    }

    /// Returns why a call must wait: the group has not begun, or a peer is stuck in an equal call.
    fn obstacle_of(&self, call: &Arrival) -> Option<Failure> {
        if !self.has_begun && self.services.peer_table.standing() == Standing::Member {
            return Some(Failure::NoReplica);
        }
        let is_suspected = self.watched.as_ref()?.is_suspected(&call.request, call.asked_at);
        is_suspected.then_some(Failure::Harmful)
    }

    /// Notifies `waiter` when no caller waits.
    pub(super) fn notify_when_idle(&mut self, waiter: oneshot::Sender<()>) {
        self.idle.push(waiter);
        self.step(Vec::new());
    }

    /// The node stops, so the queries of watches must not wait any more.
    pub(super) fn close_watches(&mut self) {
        self.core.close_watches(&mut self.effects);
        self.step(Vec::new());
    }

    fn start_calls(&mut self, waiting: Vec<(Request, Caller)>) {
        let mut calls = Vec::with_capacity(waiting.len());
        let is_leaving = self.leaving.contains(&self.services.clock.now());
        for (mut request, caller) in waiting {
            let is_write = !matches!(request.action, Action::Query(_));
            if is_leaving && is_write && request.level == Level::One {
                request.level = Level::Quorum;
            }
            if self.is_excluded {
                caller.answer(&self.services.group, Err(Failure::NoReplica));
            } else {
                self.ticket = Ticket(self.ticket.0 + 1);
                self.callers.insert(self.ticket, caller);
                if is_write && request.level == Level::One && request.after.is_some() {
                    self.session_writes.insert(self.ticket);
                }
                calls.push((self.ticket, request));
            }
        }
        self.step(vec![Input::Calls(calls)]);
    }

    /// Passes inputs to the core, carries out their effects, and publishes the status when it is due.
    fn step(&mut self, inputs: Vec<Input>) {
        let clocks = (self.services.clock.now(), self.services.clock.wall());
        for input in inputs {
            self.core.step(clocks, input, &mut self.effects);
        }
        while !self.effects.is_empty() {
            if let Some(durable) = self.carry_out() {
                self.core.step(clocks, Input::Persisted(durable), &mut self.effects);
            }
        }
        if clocks.0.since(self.published_at) >= STATUS_EVERY {
            self.published_at = clocks.0;
            *lock(&self.shared.published_at) = clocks.0;
            if let Some(checks) = invariants::checks() {
                assert_holds(check_eventual_indexes(&self.core, checks), &"an eventual replica");
            }
            *lock(&self.shared.status) = self.core.status();
            self.is_excluded = match self.services.peer_table.standing() {
                Standing::Member | Standing::Waiting => false,
                Standing::Removed
                | Standing::Refused(_)
                | Standing::Copy(_)
                | Standing::OldDisk(_) => true,
            };
        }
        if self.callers.is_empty() && self.waiting.is_empty() {
            for waiter in self.idle.drain(..) {
                _ = waiter.send(());
            }
        }
    }

    /// Carries out the waiting effects. Returns the last token if the node stores no records.
    fn carry_out(&mut self) -> Option<consensus_core::Token> {
        let Services { group, data, records, links, log, .. } = &self.services;
        let mut written = Vec::new();
        let mut compacted = None;
        let mut items = BTreeMap::<NodeId, Vec<Item>>::new();
        for effect in self.effects.drain(..) {
            match effect {
                Effect::Persist { token, record } => written.push((token, record)),
                Effect::Send(to, message) => {
                    let bytes = message.encoded().into();
                    let item = Item { group: *data, kind: Kind::Message, bytes };
                    items.entry(to).or_default().push(item);
                }
                Effect::Answer(ticket, result) => {
                    if self.session_writes.remove(&ticket) {
                        self.leaving.start = self.services.clock.now();
                    }
                    self.callers
                        .remove(&ticket)
                        .expect("a call is answered once")
                        .answer(group, result);
                }
                Effect::Compact(before) => compacted = Some(before),
                // The core proposes it again if it has no effect.
                Effect::Propose(command) => {
                    if let Some(log) = log.get() {
                        let call = Call::<()>::of_command::<Metadata>(Arc::clone(log), &command);
                        crate::base::runtime::spawn(call.into_future());
                    }
                }
                Effect::Ran(..) => {}
            }
        }
        for (peer, items) in items {
            links.send(peer, items);
        }
        let durable = records.append(*data, &written);
        if let Some(before) = compacted {
            records.compact(*data, before);
        }
        durable
    }
}

impl Actor for EventualReplica {
    type Context = Context<Self>;
}

impl Drop for EventualReplica {
    /// Ends the waiting calls. Their callers learn that the node stops.
    fn drop(&mut self) {
        let calls = lock(&self.shared.calls).take();
        drop(calls);
    }
}

/// Calls wait.
pub(crate) struct Wake;

impl Message for Wake {
    type Result = ();
}

/// Inputs for the core.
pub(crate) struct Step(pub(crate) Vec<Input>);

impl Message for Step {
    type Result = ();
}

/// The version of the framework that the group's log uses.
pub(crate) struct Raise(pub(crate) u32);

impl Message for Raise {
    type Result = ();
}

/// Calls a function with the actor, for any rare request.
pub(super) struct Run(pub(super) Box<dyn FnOnce(&mut EventualReplica) + Send>);

impl Message for Run {
    type Result = ();
}

/// Requests a [`DataReport`], and announces the removal of a node.
pub(crate) struct ReportData {
    pub(crate) here: NodeId,
    pub(crate) leaving: Option<NodeId>,
}

impl Message for ReportData {
    type Result = DataReport;
}

/// How far a replica has followed a change of the members.
#[derive(Serialize, Deserialize)]
pub(crate) struct DataReport {
    pub(crate) voters: Vec<NodeId>,
    pub(crate) is_counted: bool,
    /// The replica has all that the leaving node had so long ago.
    pub(crate) pulled_ago: Option<Duration>,
    /// For so long, this replica has acknowledged no write alone.
    pub(crate) leaving_for: Option<Duration>,
}

/// Ends the actor.
pub(crate) struct Stop;

impl Message for Stop {
    type Result = ();
}

impl Handler<Wake> for EventualReplica {
    type Result = ();

    fn handle(&mut self, _: Wake, _: &mut Self::Context) {
        let _guard = AbortOnPanic("eventual replica");
        self.take_calls();
    }
}

impl Handler<Step> for EventualReplica {
    type Result = ();

    fn handle(&mut self, Step(inputs): Step, _: &mut Self::Context) {
        let _guard = AbortOnPanic("eventual replica");
        self.has_begun |= inputs.iter().any(
            |input| matches!(input, Input::Metadata(_, members) if !members.voters.is_empty()),
        );
        self.step(inputs);
        if !self.waiting.is_empty() {
            self.review_waiting_calls();
        }
    }
}

impl Handler<Raise> for EventualReplica {
    type Result = ();

    fn handle(&mut self, Raise(framework): Raise, _: &mut Self::Context) {
        let _guard = AbortOnPanic("eventual replica");
        self.core.raise(framework, &mut self.effects);
        self.step(Vec::new());
    }
}

impl Handler<Run> for EventualReplica {
    type Result = ();

    fn handle(&mut self, Run(job): Run, _: &mut Self::Context) {
        let _guard = AbortOnPanic("eventual replica");
        job(self);
    }
}

impl Handler<ReportData> for EventualReplica {
    type Result = MessageResult<ReportData>;

    fn handle(&mut self, request: ReportData, _: &mut Self::Context) -> Self::Result {
        let _guard = AbortOnPanic("eventual replica");
        let ReportData { here, leaving } = request;
        let now = self.services.clock.now();
        let status = self.core.status();
        // While this node votes, its successor may still be copying, and there may be no quorum.
        if leaving == Some(here) && !status.voters.contains(&here) {
            let since = if self.leaving.contains(&now) { self.leaving.start } else { now };
            self.leaving = since..now + LEAVING_FOR;
        }
        let pull = pull_times(&self.core).into_iter().find(|(peer, _)| Some(*peer) == leaving);
        let writes_alone = !self.leaving.contains(&now) || !self.session_writes.is_empty();
        let report = DataReport {
            voters: status.voters.clone(),
            is_counted: status.is_counted,
            pulled_ago: pull.map(|(_, began)| now.since(began)),
            leaving_for: (!writes_alone).then(|| now.since(self.leaving.start)),
        };
        // What an operator reads next must not be older than this report.
        *lock(&self.shared.status) = status;
        MessageResult(report)
    }
}

impl Handler<Stop> for EventualReplica {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}
