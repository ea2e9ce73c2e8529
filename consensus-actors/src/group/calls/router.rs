//! Sends each call for a root of a family to the region that has its key.
//!
//! The routes may be outdated. A region then answers `Moved`, and the router asks it for the new
//! owner and sends the call again. It never does so after a timeout, since sessions do not move.
//! `route_order.rs` keeps the commands to one key in order meanwhile.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use consensus_core::{
    CommitToken, GroupId, Outcome, ReadLevel,
    client::{Ask, CallError},
    effects::EffectQuery,
    replica::with_key_of,
    sorted::SortedMap,
    spans::{Layout, Owner, Ownership, Routes, Span},
};
use tokio::{
    runtime::Handle,
    time::{Instant, sleep, timeout_at},
};

use super::{
    call::Call,
    encoding::operation,
    fence::Fence,
    node_request::{NodeRequest, ROUTED_KEYS_MAX},
    pending_call::{CallSink, HostedGroupInfo, PendingCall, RemoteGroup, Responder},
    route_order::{Lines, Turn},
    source::Source,
};
use crate::{
    base::{
        error::{Code, Error, Result},
        runtime::spawn_on,
        sync::lock,
    },
    group::eventual::request::EventualOptions,
    telemetry::trace::Parent,
};

/// What each repeat adds to the pause before the next.
const PAUSE_PER_REPEAT: Duration = Duration::from_millis(1);

/// The longest pause between two repeats.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// How often a request without a deadline is repeated. That takes about five seconds.
const REPEATS_MAX: u32 = 125;

/// The deadline of a request for owners.
const ASK_DEADLINE: Duration = Duration::from_millis(500);

/// The age at which a remote client renews its routes in the background.
const RENEW_AFTER: Duration = Duration::from_secs(1);

/// The age of a remote client's routes at which its calls wait for new ones. A region that was
/// deleted meanwhile would not answer.
const ROUTES_AGE_MAX: Duration = Duration::from_secs(5);

type Sink = Arc<dyn CallSink>;

/// Returns the receiver of calls to a region, by its name.
type Connect = Box<dyn Fn(&str) -> Option<Sink> + Send + Sync>;

/// Takes the calls for one root, and passes each on to a region.
pub(crate) struct Router {
    me: Weak<Self>,
    root: Sink,
    connect: Connect,
    /// The deadline of calls that have none of their own.
    deadline: Duration,
    /// Runs the router's tasks, because the thread of a caller may have no timers.
    runtime: Handle,
    table: Mutex<Table>,
    lines: Arc<Lines>,
    /// Locked while a request for owners is under way, so that callers that wait share one request.
    last_request: tokio::sync::Mutex<Option<OwnersRequest>>,
}

/// A request for the present owners that the router has sent.
struct OwnersRequest {
    /// The region that was asked, if the caller named one.
    region: Option<String>,
    sent_at: Instant,
}

struct Table {
    routes: Arc<Routes>,
    /// The owners in the routes, each with its receiver once it was called.
    sinks: SortedMap<String, Option<Sink>>,
    /// In a remote client that knows of a split: when it last asked for routes.
    renewed: Option<Instant>,
    /// In a remote client: the keys of the calls that have failed since then.
    misrouted: BTreeSet<String>,
}

/// What is needed to send a call again.
pub(crate) struct Retry {
    router: Arc<Router>,
    ask: Ask,
    is_delete: bool,
    may_batch: bool,
    source: Source,
    fence: Option<Arc<Fence>>,
    has_commit_token: bool,
    until: Instant,
    repeats: u32,
    /// Only the commands of callers have one.
    turn: Option<Turn>,
    /// The region that has got the call.
    sink: Option<Sink>,
    /// `Unknown` if a former owner may have applied the command, which then has an idempotency key.
    outcome: Outcome,
}

/// A span, with the group that owns it according to the routes.
#[derive(Clone)]
pub(crate) struct Part {
    /// `None` if the group is called directly.
    router: Option<Arc<Router>>,
    pub(crate) layout: Layout,
    pub(crate) span: Span,
    pub(crate) sink: Sink,
    /// If set, a read after this token has all that was committed before the present scan began.
    pub(crate) confirmed: Option<CommitToken>,
}

impl Router {
    /// Creates a router that sends all calls to `root` until it learns of other regions, which it
    /// reaches through `connect`. Its tasks run on the present runtime.
    pub(crate) fn new(
        root: Sink,
        layout: Layout,
        deadline: Duration,
        connect: Connect,
    ) -> Arc<Self> {
        let table = Table {
            routes: Arc::new(Routes::new(layout, root.name())),
            sinks: [(root.name().to_owned(), Some(Arc::clone(&root)))].into(),
            renewed: None,
            misrouted: BTreeSet::new(),
        };
        // `me` lets methods that have only `&self` hand out the router, as each `Part` needs it.
        Arc::new_cyclic(|me| Self {
            me: me.clone(),
            root,
            connect,
            deadline,
            runtime: Handle::current(),
            table: Mutex::new(table),
            lines: Arc::default(),
            last_request: Default::default(),
        })
    }

    pub(crate) fn routes(&self) -> Arc<Routes> {
        Arc::clone(&lock(&self.table).routes)
    }

    pub(crate) fn is_split(&self) -> bool {
        lock(&self.table).sinks.len() > 1
    }

    pub(crate) fn is_owner(&self, region: &str) -> bool {
        lock(&self.table).sinks.contains_key(region)
    }

    /// Notes that a region has owned a span since an epoch, so that calls for these keys go to it.
    /// Owners from the same or a later epoch stay, so an outdated report does no harm.
    pub(crate) fn learn(&self, span: &Span, region: &str, epoch: u64) {
        let Table { routes, sinks, .. } = &mut *lock(&self.table);
        let is_up_to_date = !routes.lacks(span, epoch);
        if is_up_to_date {
            return;
        }
        let former_owners =
            Vec::from_iter(routes.owners.within(span).map(|(_, owner)| owner.name.clone()));
        Arc::make_mut(routes).learn(span, &Owner { name: region.to_owned(), epoch });
        // `sinks` must name only present owners, because `is_owner` and `is_split` rely on it. The
        // new owner is connected at its first call.
        sinks.entry(region.to_owned()).or_default();
        for name in &former_owners {
            let still_owns_keys = routes.owners.values().any(|owner| owner.name == *name);
            if !still_owns_keys {
                sinks.remove(name);
            }
        }
    }

    /// Returns whether the routes show that keys have ever changed their owner.
    fn have_keys_moved(&self) -> bool {
        self.routes().owners.values().any(|owner| owner.epoch > 0)
    }

    fn moved(&self) -> Error {
        Error::of_call(&CallError::Moved(Outcome::NotApplied), self.root.name())
    }

    /// Returns the receiver of calls to an owner. The first use connects to it.
    fn sink(&self, sinks: &mut SortedMap<String, Option<Sink>>, owner: &Owner) -> Result<Sink> {
        let known = sinks.get_mut(&owner.name).ok_or_else(|| self.moved())?;
        if known.is_none() {
            *known = (self.connect)(&owner.name);
        }
        known.clone().ok_or_else(|| self.moved())
    }

    /// Returns the region that has a key.
    pub(crate) fn owner(&self, key: &[u8]) -> Result<Sink> {
        let Table { routes, sinks, .. } = &mut *lock(&self.table);
        let is_unsplit = sinks.len() == 1;
        if is_unsplit {
            return Ok(Arc::clone(&self.root));
        }
        self.sink(sinks, routes.owners.of_key(routes.layout, key))
    }

    /// Returns the region that has the key of a request according to the present routes.
    fn owner_of(&self, ask: &Ask) -> Option<Sink> {
        with_key_of(operation(ask), |key| self.owner(key).ok())?
    }

    /// Divides a span among its owners.
    fn parts(&self, span: &Span) -> Result<Vec<Part>> {
        let Table { routes, sinks, .. } = &mut *lock(&self.table);
        let mut parts = Vec::new();
        for (span, owner) in routes.owners.within(span) {
            let sink = self.sink(sinks, owner)?;
            parts.push(Part {
                router: self.me.upgrade(),
                layout: routes.layout,
                span,
                sink,
                confirmed: None,
            });
        }
        Ok(parts)
    }

    /// Updates the routes, so that a request can be repeated at the right region. `region` is the
    /// one that has answered `Moved`, if any. A node asks that region for the owners, and without
    /// one only pauses. A remote client asks the node that it is connected to.
    ///
    /// A task does this, after a pause that grows with `repeats`. It runs even if the returned
    /// future is dropped.
    pub(crate) fn refresh(
        self: &Arc<Self>,
        region: Option<&str>,
        repeats: u32,
    ) -> impl Future<Output = ()> + use<> {
        let router = Arc::clone(self);
        let region = region.map(str::to_owned);
        let needed_since = Instant::now();
        let task = spawn_on(&self.runtime, async move {
            if repeats > 0 {
                sleep((PAUSE_PER_REPEAT * repeats).min(PAUSE_MAX)).await;
            }
            let mut last_request = router.last_request.lock().await;
            // Many calls fail at once when keys move. One request serves all that failed before it.
            let was_asked_meanwhile = last_request
                .as_ref()
                .is_some_and(|request| request.region == region && request.sent_at >= needed_since);
            if was_asked_meanwhile {
                return;
            }
            *last_request = Some(OwnersRequest { region: region.clone(), sent_at: Instant::now() });
            if router.root.remote().is_some() {
                router.learn_from_node(region).await;
            } else if let Some(region) = region {
                router.learn_from_region(&region).await;
            }
        });
        async {
            task.await.ok();
        }
    }

    /// Updates a remote client's routes with those of the node that it is connected to. `region` is
    /// the one that has answered `Moved`, if any. If the request fails, the routes stay as they
    /// are.
    async fn learn_from_node(&self, region: Option<String>) {
        let ask = |request: NodeRequest| {
            request.call::<Routes>(Arc::clone(&self.root)).deadline(ASK_DEADLINE * 2)
        };
        let keys = self.take_keys_to_route();
        let mut answer = ask(NodeRequest::Routes(region.clone())).await;
        if answer.as_ref().is_err_and(|error| error.code() == Code::Forbidden) {
            answer = ask(NodeRequest::RoutesNear { region, keys }).await;
        }
        if let Ok(Routes { layout, owners }) = answer {
            Arc::make_mut(&mut lock(&self.table).routes).layout = layout;
            for (span, owner) in owners.parts() {
                self.learn(&span, &owner.name, owner.epoch);
            }
        }
        // `must_wait_for_routes` counts the age of the routes from this time. Routes that name only
        // the root do not expire.
        let renewed = self.is_split().then(Instant::now);
        lock(&self.table).renewed = renewed;
    }

    /// Notes that a remote client needs the owner of a key.
    fn note_misrouted(&self, key: &[u8]) {
        let misrouted = &mut lock(&self.table).misrouted;
        if self.root.remote().is_some() && misrouted.len() < ROUTED_KEYS_MAX {
            misrouted.insert(String::from_utf8_lossy(key).into_owned());
        }
    }

    /// Returns the keys whose owners are needed: those of failed calls, and one of each known span.
    fn take_keys_to_route(&self) -> Vec<String> {
        let Table { routes, misrouted, .. } = &mut *lock(&self.table);
        let known = routes.owners.parts().filter(|(_, owner)| owner.epoch > 0);
        let keys = std::mem::take(misrouted).into_iter().chain(known.map(|(span, _)| span.start));
        keys.take(ROUTED_KEYS_MAX).collect()
    }

    /// Asks a region that has answered `Moved` where its keys have gone, and updates the routes. If
    /// that fails, they stay as they are. A region that the routes no longer name is not asked,
    /// since they already have its successors.
    async fn learn_from_region(&self, region: &str) {
        if !self.is_owner(region) {
            return;
        }
        let Some(sink) = (self.connect)(region) else { return };
        let call = Call::<Option<Ownership>>::of_effect_query(sink, &EffectQuery::Ownership);
        let Ok(Some(ownership)) = call.deadline(ASK_DEADLINE).await else { return };
        for (span, owner) in ownership.owners(region) {
            self.learn(span, &owner.name, owner.epoch);
        }
    }

    /// Returns whether a remote client's routes are so old that requests must wait for new ones:
    /// they may name a deleted region, which would not even answer `Moved`. Routes that are only
    /// due for renewal are renewed in the background. Those of a node or of an unsplit root never
    /// expire.
    fn must_wait_for_routes(self: &Arc<Self>) -> bool {
        if self.root.remote().is_none() {
            return false;
        }
        let Some(age) = lock(&self.table).renewed.map(|renewed| renewed.elapsed()) else {
            return false;
        };
        if (RENEW_AFTER..ROUTES_AGE_MAX).contains(&age) {
            // The new time keeps the following calls from starting renewals of their own.
            lock(&self.table).renewed = Some(Instant::now());
            drop(self.refresh(None, 0));
        }
        age >= ROUTES_AGE_MAX
    }

    /// Makes a query linearizable if its commit token may be that of a former owner. The present
    /// owner would refuse that token, and a linearizable query also sees the write that the token
    /// stands for.
    fn linearize_if_token_is_foreign(&self, call: &mut PendingCall, owner: &dyn CallSink) {
        let is_of_other_group =
            call.after.is_some_and(|token| token.group() != GroupId::named(owner.name()));
        if is_of_other_group && self.have_keys_moved() {
            call.after = None;
            call.eventual.after = None;
            make_linearizable(&mut call.ask);
        }
    }
}

/// Lets a query see every earlier write. A lease read does so already. It keeps its level, so that
/// a group without leases refuses it wherever its key is.
fn make_linearizable(ask: &mut Ask) {
    let Ask::Query { level, .. } = ask else { return };
    let keeps_level = *level == ReadLevel::Lease;
    if !keeps_level {
        *level = ReadLevel::Linearizable;
    }
}

impl CallSink for Router {
    /// Passes a call to the region that has its key. A `Retry` with a copy of the request goes with
    /// it, so that the call can be sent again within its deadline if the key has moved.
    ///
    /// A remote client whose routes have expired gets new ones first. A query whose commit token
    /// may be that of a former owner becomes linearizable.
    fn accept(self: Arc<Self>, mut call: PendingCall) {
        let Some(owner) = with_key_of(operation(&call.ask), |key| self.owner(key).ok()) else {
            // The call names no key.
            return Arc::clone(&self.root).accept(call);
        };
        let sink = match owner {
            Some(owner) if !self.must_wait_for_routes() => {
                self.linearize_if_token_is_foreign(&mut call, &*owner);
                Some(owner)
            }
            // Without a region the call fails with `Moved`, and is repeated with new routes.
            Some(_) | None => None,
        };
        let keeps_order = call.is_new_work() && !matches!(call.ask, Ask::Query { .. });
        let join = |key: &[u8]| self.lines.join(key, call.source, sink.as_ref());
        let turn = keeps_order.then(|| with_key_of(operation(&call.ask), join)).flatten();
        // Without a region, the call first fails, and so gets new routes.
        let must_wait = sink.is_some() && turn.as_ref().is_some_and(|turn| !turn.is_running());
        let until =
            Instant::now() + call.deadline.map_or(self.deadline, crate::base::duration::bounded);
        let retry = Box::new(Retry {
            router: self,
            ask: call.ask.clone(),
            is_delete: call.eventual.is_delete,
            may_batch: call.may_batch,
            source: call.source,
            fence: call.fence.clone(),
            has_commit_token: call.after.is_some(),
            until,
            repeats: 0,
            turn,
            sink,
            outcome: Outcome::NotApplied,
        });
        if !must_wait {
            return retry.send(call);
        }
        let runtime = retry.router.runtime.clone();
        let error = retry.router.moved();
        spawn_on(&runtime, retry.send_in_turn(error, call.answer));
    }

    fn group(&self) -> Option<&HostedGroupInfo> {
        self.root.group()
    }

    fn name(&self) -> &str {
        self.root.name()
    }

    fn remote(&self) -> Option<&RemoteGroup> {
        self.root.remote()
    }

    fn router(&self) -> Option<Arc<Router>> {
        self.me.upgrade()
    }
}

impl Retry {
    /// Passes the call to the chosen region. A failure comes back to [`Self::on_error`].
    fn send(self: Box<Self>, mut call: PendingCall) {
        let sink = self.sink.clone().ok_or_else(|| self.router.moved());
        call.answer.retry = Some(self);
        match sink {
            Ok(sink) => sink.accept(call),
            Err(error) => call.refuse(error),
        }
    }

    /// Handles the failure of a routed call. If outdated routes may be the cause, a task sends the
    /// call again with new ones, as long as its deadline allows. Any other error goes to the
    /// caller.
    #[cold]
    pub(super) fn on_error(mut self: Box<Self>, error: Error, answer: Responder) {
        let owner = self.router.owner_of(&self.ask);
        let has_new_owner =
            self.sink.as_ref().zip(owner).is_some_and(|(old, new)| old.name() != new.name());
        // The region was deleted while this node was cut off.
        let is_deleted =
            error.code() == Code::Stopping && has_new_owner && !matches!(self.ask, Ask::Command(_));
        // The token may be that of a region that these routes do not have yet.
        let has_foreign_token = error.code() == Code::ForeignToken;
        // Once an attempt may have been applied, no later error may claim that the call was not.
        if error.outcome() != Outcome::NotApplied {
            self.outcome = error.outcome();
        }
        let error = error.having(self.outcome);
        let may_new_routes_help = error.code() == Code::Moved || is_deleted || has_foreign_token;
        if let Some(turn) = self.turn.as_mut().filter(|_| self.outcome != Outcome::Applied) {
            turn.step_back();
        }
        if !may_new_routes_help {
            return answer.send(Err(error));
        }
        let runtime = self.router.runtime.clone();
        spawn_on(&runtime, async move {
            if !has_new_owner {
                with_key_of(operation(&self.ask), |key| self.router.note_misrouted(key));
                let called_region = self.sink.as_ref().map(|sink| sink.name());
                self.router.refresh(called_region, self.repeats).await;
            }
            if has_foreign_token && !self.may_be_token_of_region().await {
                return answer.send(Err(error));
            }
            // The token may be valid, so the caller gets an error that invites a retry.
            let error = if has_foreign_token { self.router.moved() } else { error };
            let error = error.having(self.outcome);
            self.send_in_turn(error, answer).await;
        });
    }

    /// Sends the call once the earlier commands to its key allow that, or fails it with `error`.
    async fn send_in_turn(mut self: Box<Self>, error: Error, answer: Responder) {
        let Self { router, ask, turn: Some(turn), until, .. } = &mut *self else {
            let owner = self.router.owner_of(&self.ask);
            return self.send_again(owner, error, answer);
        };
        match timeout_at(*until, turn.wait(|| router.owner_of(ask))).await {
            Ok(Some((owner, _sending))) => self.send_again(owner, error, answer),
            Ok(None) | Err(_) => answer.send(Err(error)),
        }
    }

    fn time_left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    /// Returns whether a refused token may be that of a region that was split off. A refresh of the
    /// routes can fail or bring outdated ones, so only the root can say that it was never split.
    async fn may_be_token_of_region(&self) -> bool {
        if self.router.have_keys_moved() {
            return true;
        }
        if !self.has_commit_token {
            return false;
        }
        let time_left = self.time_left();
        if time_left.is_zero() {
            return true;
        }
        let root = Arc::clone(&self.router.root);
        let query = Call::<Option<Ownership>>::of_effect_query(root, &EffectQuery::Ownership);
        match query.deadline(time_left).await {
            Ok(ownership) => ownership.is_some_and(|ownership| ownership.epoch > 0),
            // An eventual family refuses the query, and has no regions. After any other error, it
            // is safe to assume a split, because a linearizable query sees every write.
            Err(error) => error.code() != Code::WrongProtocol,
        }
    }

    /// Sends the call to the present owner of its key, or fails it with `error` if its time is over.
    /// Its commit token is left out, because it may be that of a former owner. A query becomes
    /// linearizable, so it still sees the token's write.
    fn send_again(mut self: Box<Self>, owner: Option<Sink>, error: Error, answer: Responder) {
        let time_left = self.time_left();
        if time_left.is_zero() {
            return answer.send(Err(error));
        }
        // A replica that lags may not know yet that it has the key.
        make_linearizable(&mut self.ask);
        self.sink = owner;
        self.repeats += 1;
        let call = PendingCall {
            ask: self.ask.clone(),
            after: None,
            eventual: EventualOptions { is_delete: self.is_delete, ..Default::default() },
            may_batch: self.may_batch,
            source: self.source,
            fence: self.fence.clone(),
            age_ms: 0,
            parent: Parent::default(),
            deadline: Some(time_left),
            answer,
        };
        self.send(call);
    }
}

impl Part {
    /// Returns a span of a group that is called directly.
    pub(crate) fn of_group(sink: Sink, layout: Layout, span: Span) -> Self {
        Self { router: None, layout, span, sink, confirmed: None }
    }

    /// Divides a span of a group among the regions that own it, so that a scan or a stream can ask
    /// each of them. A group without a router is a single part. While the routes are too old or
    /// name a region that cannot be called, it refreshes them and tries again, and finally fails
    /// with `Moved`.
    ///
    /// `span_for` returns the span for a layout, which a remote client may learn only with new
    /// routes.
    pub(crate) async fn find(
        group: &Sink,
        span_for: &(dyn Fn(Layout) -> Span + Sync),
    ) -> Result<Vec<Self>> {
        let Some(router) = group.router() else {
            let span = span_for(Layout::Hash);
            return Ok(vec![Self::of_group(Arc::clone(group), Layout::Hash, span)]);
        };
        for repeats in 0..REPEATS_MAX {
            let span = span_for(router.routes().layout);
            match router.parts(&span) {
                Ok(parts) if !router.must_wait_for_routes() => return Ok(parts),
                Ok(_) | Err(_) => router.refresh(None, repeats).await,
            }
        }
        Err(router.moved())
    }

    /// Returns the whole span of the owner of this part's first position.
    fn region_span(&self) -> Span {
        let Some(router) = &self.router else { return Span::default() };
        // The start is a position already, and the layout `range` does not hash it again.
        router.routes().owners.span_of(Layout::Range, self.span.start.as_bytes())
    }

    /// Returns all that the owner of this part's first position has of `bounds`.
    pub(crate) fn widened_within(self, bounds: &Span) -> Self {
        let span = self.region_span().and(bounds).expect("the part lies within the bounds");
        Self { span, ..self }
    }

    /// Fails as if the keys had moved, unless the group is called directly.
    pub(crate) fn report_as_moved(&self) -> Result {
        match &self.router {
            Some(router) => Err(router.moved()),
            None => Ok(()),
        }
    }

    /// Returns whether the routes say that a region begins where this part does.
    pub(crate) fn begins_region(&self) -> bool {
        self.region_span().start == self.span.start
    }

    /// Fails if the group is known to have no keys any more.
    pub(crate) async fn check(&self) -> Result {
        let Some(router) = &self.router else { return Ok(()) };
        if router.must_wait_for_routes() {
            router.refresh(None, 0).await;
        }
        if router.is_owner(self.sink.name()) { Ok(()) } else { Err(router.moved()) }
    }

    /// Refreshes the routes if a request has failed because its keys moved, so that the caller can
    /// repeat it. Returns the request's error in any other case, and after too many repeats.
    pub(crate) async fn recover(&self, error: Error, repeats: u32) -> Result {
        let Some(router) = &self.router else { return Err(error) };
        if repeats >= REPEATS_MAX {
            return Err(error);
        }
        let has_lost_keys = error.code() == Code::Moved || !router.is_owner(self.sink.name());
        if !has_lost_keys {
            return Err(error);
        }
        router.note_misrouted(self.span.start.as_bytes());
        router.refresh(Some(self.sink.name()), repeats).await;
        Ok(())
    }
}
