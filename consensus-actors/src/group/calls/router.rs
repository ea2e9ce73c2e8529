//! Sends each call for a root of a family to the region that has its key.
//!
//! The routes may be outdated. A region then answers `Moved`, and the router asks it for the new
//! owner and sends the call again. It never does so after a timeout, since sessions do not move.

use std::{
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use consensus_core::{
    GroupId, Outcome, ReadLevel,
    client::{Ask, CallError},
    effects::EffectQuery,
    ranges::{Layout, Owner, Ownership, Routes, Span},
    replica::with_key_of,
    sorted::SortedMap,
};
use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};

use super::{
    call::Call,
    encoding::operation,
    node_request::NodeRequest,
    pending_call::{CallSink, HostedGroupInfo, PendingCall, RemoteGroup, Responder},
};
use crate::{
    base::{
        error::{Code, Error, Result},
        sync::lock,
    },
    group::eventual::request::EventualOptions,
    telemetry::trace::Parent,
};

/// What each repeat adds to the pause before the next, and the longest pause.
const PAUSE: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(50));

/// How often a request without a deadline is repeated. That takes about five seconds.
const REPEATS_MAX: u32 = 125;

/// The deadline of a request for owners.
const ASK_DEADLINE: Duration = Duration::from_millis(500);

/// The age at which a remote client renews its routes, and that at which calls wait for that. A
/// region that was deleted meanwhile would not answer.
const RENEW_AFTER: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(5));

type Sink = Arc<dyn CallSink>;

/// Returns the receiver of calls to a region, by its name.
type Connect = Box<dyn Fn(&str) -> Option<Sink> + Send + Sync>;

pub(crate) struct Router {
    me: Weak<Self>,
    root: Sink,
    connect: Connect,
    /// The deadline of calls that have none of their own.
    deadline: Duration,
    /// The thread of a caller may have no timers.
    runtime: Handle,
    table: Mutex<Table>,
    /// The region that was asked last for owners, and when. Callers that wait share one request.
    asked: tokio::sync::Mutex<Option<(Option<String>, Instant)>>,
}

struct Table {
    routes: Arc<Routes>,
    /// The owners in the routes, each with its receiver once it was called.
    sinks: SortedMap<String, Option<Sink>>,
    /// In a remote client that knows of a split: when it last asked for routes.
    renewed: Option<Instant>,
}

/// What is needed to send a call again.
pub(crate) struct Retry {
    router: Arc<Router>,
    ask: Ask,
    is_delete: bool,
    may_batch: bool,
    until: Instant,
    repeats: u32,
    /// The region that has got the call.
    sink: Option<Sink>,
    /// `Unknown` if a former owner may have applied the command, which then has an idempotency key.
    outcome: Outcome,
}

/// The group that is taken to own a span.
#[derive(Clone)]
pub(crate) struct Part {
    router: Option<Arc<Router>>,
    pub(crate) layout: Layout,
    pub(crate) span: Span,
    pub(crate) sink: Sink,
}

impl Router {
    /// Creates a router whose tasks run on the present runtime.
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
        };
        Arc::new_cyclic(|me| Self {
            me: me.clone(),
            root,
            connect,
            deadline,
            runtime: Handle::current(),
            table: Mutex::new(table),
            asked: Default::default(),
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

    /// Notes that a region has owned a span since an epoch.
    pub(crate) fn learn(&self, span: &Span, region: &str, epoch: u64) {
        let Table { routes, sinks, .. } = &mut *lock(&self.table);
        if routes.lacks(span, epoch) {
            let former = Vec::from_iter(routes.owners.within(span).map(|(_, it)| it.name.clone()));
            Arc::make_mut(routes).learn(span, &Owner { name: region.to_owned(), epoch });
            sinks.entry(region.to_owned()).or_default();
            for name in
                former.iter().filter(|name| routes.owners.values().all(|it| it.name != **name))
            {
                sinks.remove(name);
            }
        }
    }

    fn moved(&self) -> Error {
        Error::of_call(&CallError::Moved(Outcome::NotApplied), self.root.name())
    }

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
        match sinks.len() {
            1 => Ok(Arc::clone(&self.root)),
            _ => self.sink(sinks, routes.owners.of_key(routes.layout, key)),
        }
    }

    fn parts(&self, span: &Span) -> Result<Vec<Part>> {
        let Table { routes, sinks, .. } = &mut *lock(&self.table);
        routes
            .owners
            .within(span)
            .map(|(span, owner)| {
                Ok(Part {
                    router: self.me.upgrade(),
                    layout: routes.layout,
                    span,
                    sink: self.sink(sinks, owner)?,
                })
            })
            .collect()
    }

    /// Asks the region that has answered `Moved` for the owners. That begins at once, after a pause
    /// that grows with `repeats`.
    pub(crate) fn refresh(
        self: &Arc<Self>,
        region: Option<&str>,
        repeats: u32,
    ) -> impl Future<Output = ()> + use<> {
        let (router, region, began) = (Arc::clone(self), region.map(str::to_owned), Instant::now());
        let task = self.runtime.spawn(async move {
            if repeats > 0 {
                sleep((PAUSE.0 * repeats).min(PAUSE.1)).await;
            }
            let mut last = router.asked.lock().await;
            if last.as_ref().is_none_or(|(asked, at)| *asked != region || *at < began) {
                *last = Some((region.clone(), Instant::now()));
                router.ask(region).await;
            }
        });
        async { drop(task.await) }
    }

    async fn ask(&self, region: Option<String>) -> Option<()> {
        if self.root.remote().is_some() {
            let routes = NodeRequest::Routes(region)
                .call::<Routes>(Arc::clone(&self.root))
                .deadline(ASK_DEADLINE * 2)
                .await;
            if let Ok(Routes { layout, owners }) = routes {
                Arc::make_mut(&mut lock(&self.table).routes).layout = layout;
                owners.parts().for_each(|(span, it)| self.learn(&span, &it.name, it.epoch));
            }
            let renewed = self.is_split().then(Instant::now);
            lock(&self.table).renewed = renewed;
        } else {
            let region = region.filter(|it| self.is_owner(it))?;
            let own = Call::<Option<Ownership>>::of_effect_query(
                (self.connect)(&region)?,
                &EffectQuery::Ownership,
            )
            .deadline(ASK_DEADLINE)
            .await
            .ok()??;
            own.owners(&region).for_each(|(span, it)| self.learn(span, &it.name, it.epoch));
        }
        Some(())
    }

    /// Returns whether requests must wait for new routes. Starts to renew routes that are less old.
    fn is_too_old(self: &Arc<Self>) -> bool {
        let Some(age) = self.root.remote().and_then(|_| Some(lock(&self.table).renewed?.elapsed()))
        else {
            return false;
        };
        if (RENEW_AFTER.0..RENEW_AFTER.1).contains(&age) {
            lock(&self.table).renewed = Some(Instant::now());
            drop(self.refresh(None, 0));
        }
        age >= RENEW_AFTER.1
    }

    /// Makes a query linearizable if its commit token may be that of a former owner.
    fn replace_token(&self, call: &mut PendingCall, owner: &dyn CallSink) {
        let token = call.after.or_else(|| call.eventual.after.as_ref()?.commit_token());
        if token.is_some_and(|it| it.group() != GroupId::named(owner.name()))
            && self.routes().owners.values().any(|it| it.epoch > 0)
        {
            (call.after, call.eventual.after) = (None, None);
            make_linearizable(&mut call.ask);
        }
    }
}

fn make_linearizable(ask: &mut Ask) {
    if let Ask::Query { level, .. } = ask {
        *level = ReadLevel::Linearizable;
    }
}

impl CallSink for Router {
    fn accept(self: Arc<Self>, mut call: PendingCall) {
        let Some(owner) = with_key_of(operation(&call.ask), |key| self.owner(key).ok()) else {
            return Arc::clone(&self.root).accept(call);
        };
        let sink = owner.filter(|_| !self.is_too_old());
        sink.iter().for_each(|it| self.replace_token(&mut call, &**it));
        let until =
            Instant::now() + call.deadline.map_or(self.deadline, crate::base::duration::bounded);
        let retry = Retry {
            router: self,
            ask: call.ask.clone(),
            is_delete: call.eventual.is_delete,
            may_batch: call.may_batch,
            until,
            repeats: 0,
            sink,
            outcome: Outcome::NotApplied,
        };
        Box::new(retry).send(call);
    }

    fn group(&self) -> Option<&HostedGroupInfo> {
        self.root.group()
    }

    fn remote(&self) -> Option<&RemoteGroup> {
        self.root.remote()
    }

    fn router(&self) -> Option<Arc<Router>> {
        self.me.upgrade()
    }
}

impl Retry {
    fn send(self: Box<Self>, mut call: PendingCall) {
        let sink = self.sink.clone().ok_or_else(|| self.router.moved());
        call.answer.retry = Some(self);
        match sink {
            Ok(sink) => sink.accept(call),
            Err(error) => call.refuse(error),
        }
    }

    fn owner(&self) -> Option<Sink> {
        with_key_of(operation(&self.ask), |key| self.router.owner(key).ok())?
    }

    /// Sends the call again, or passes the error on.
    #[cold]
    pub(super) fn on_error(mut self: Box<Self>, error: Error, answer: Responder) {
        let has_new_owner =
            self.sink.as_ref().zip(self.owner()).is_some_and(|(old, new)| old.name() != new.name());
        // The region was deleted while this node was cut off.
        let is_deleted =
            error.code() == Code::Stopping && has_new_owner && !matches!(self.ask, Ask::Command(_));
        let is_foreign = error.code() == Code::ForeignToken;
        if error.outcome() != Outcome::NotApplied {
            self.outcome = error.outcome();
        }
        let error = error.with_outcome(self.outcome);
        if !(error.code() == Code::Moved || is_deleted || is_foreign) {
            return answer.send(Err(error));
        }
        self.router.runtime.clone().spawn(async move {
            if !has_new_owner {
                self.router.refresh(self.sink.as_ref().map(|it| it.name()), self.repeats).await;
            }
            let left = self.until.saturating_duration_since(Instant::now());
            // Another caller may have known of the first split earlier.
            if left.is_zero()
                || is_foreign && self.router.routes().owners.values().all(|it| it.epoch == 0)
            {
                return answer.send(Err(error));
            }
            // A replica that lags may not know yet that it has the key.
            make_linearizable(&mut self.ask);
            (self.sink, self.repeats) = (self.owner(), self.repeats + 1);
            let eventual = EventualOptions { is_delete: self.is_delete, ..Default::default() };
            let call = PendingCall {
                ask: self.ask.clone(),
                after: None,
                eventual,
                may_batch: self.may_batch,
                parent: Parent::default(),
                deadline: Some(left),
                answer,
            };
            self.send(call);
        });
    }
}

impl Part {
    /// Returns a span of a group that is called directly.
    pub(crate) fn of_group(sink: Sink, layout: Layout, span: Span) -> Self {
        Self { router: None, layout, span, sink }
    }

    /// Returns the parts of a group's span, which may depend on the layout.
    pub(crate) async fn find(
        group: &Sink,
        span: &(dyn Fn(Layout) -> Span + Sync),
    ) -> Result<Vec<Self>> {
        let Some(router) = group.router() else {
            return Ok(vec![Self::of_group(Arc::clone(group), Layout::Hash, span(Layout::Hash))]);
        };
        for repeats in 0..REPEATS_MAX {
            match router.parts(&span(router.routes().layout)) {
                Ok(parts) if !router.is_too_old() => return Ok(parts),
                Ok(_) | Err(_) => router.refresh(None, repeats).await,
            }
        }
        Err(router.moved())
    }

    /// Returns the whole span of the owner of this part's first position.
    pub(crate) fn widened(self) -> Self {
        let span = self
            .router
            .as_ref()
            .map(|it| it.routes().owners.span_of(Layout::Range, self.span.start.as_bytes()));
        Self { span: span.unwrap_or_default(), ..self }
    }

    /// Fails as if the keys had moved, unless the group is called directly.
    pub(crate) fn report_as_moved(&self) -> Result {
        self.router.as_ref().map_or(Ok(()), |router| Err(router.moved()))
    }

    /// Returns whether the routes say that a region begins where this part does.
    pub(crate) fn begins_region(&self) -> bool {
        self.clone().widened().span.start == self.span.start
    }

    /// Fails if the group is known to have no keys any more.
    pub(crate) async fn check(&self) -> Result {
        let Some(router) = &self.router else { return Ok(()) };
        if router.is_too_old() {
            router.refresh(None, 0).await;
        }
        if router.is_owner(self.sink.name()) { Ok(()) } else { Err(router.moved()) }
    }

    /// Returns the error of a request, unless the request can be repeated with new routes.
    pub(crate) async fn recover(&self, error: Error, repeats: u32) -> Result {
        let router = self.router.as_ref().filter(|it| {
            repeats < REPEATS_MAX && (error.code() == Code::Moved || !it.is_owner(self.sink.name()))
        });
        router.ok_or(error)?.refresh(Some(self.sink.name()), repeats).await;
        Ok(())
    }
}
