//! The trait by which users define a saga, and the definitions that are registered on a node.

use std::{collections::BTreeSet, future::Future, num::NonZeroU32, pin::Pin, sync::Arc};

use bytes::Bytes;
use consensus_core::{
    saga::{self as core, Graph, Op, StepId},
    sorted::SortedMap,
};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    cx::SagaCx,
    lock_keys::LockKeys,
    outcome::{StepOutcome, Undo, of_action, of_undo},
    testing::SagaTest,
    unknown,
};
use crate::{
    base::error::{Code, Error, Result},
    group::calls::encoding::decode,
    group::calls::step_keys,
};

/// The future of a step or of its compensation.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A saga definition. The type is the saga's input and defines the steps.
///
/// A step may be requested more than once, also by executors that do not know of each other. All
/// requests for the same effect have the same key ([`SagaCx::key`]). If the effect must happen only
/// once, the participant has to check the key: a replicated state uses a [`Guard`](super::Guard),
/// an external service an idempotency key. The outcome of a step is unknown if the step panics, if
/// it takes longer than its timeout, or if its node stops.
///
/// The attribute [`#[saga]`](macro@crate::saga) generates the implementation from an impl block.
/// Written by hand, it looks like this:
/// ```no_run
/// use std::time::Duration;
///
/// use consensus_actors::{
///     prelude::*,
///     saga::{
///         BoxFuture, Bytes, Class, Graph, Retry, SagaCx, SagaDefinition, Step, StepId,
///         StepOutcome, Undo,
///     },
/// };
///
/// # struct Hotels;
/// # impl Hotels {
/// #     async fn book(&self, _: String, _: u32) -> std::io::Result<Option<u64>> { Ok(Some(17)) }
/// #     async fn cancel(&self, _: String) -> std::io::Result<()> { Ok(()) }
/// # }
/// #[derive(Clone, Serialize, Deserialize)]
/// struct Travel {
///     nights: u32,
/// }
///
/// impl SagaDefinition for Travel {
///     type Output = u64;
///
///     fn graph() -> Graph {
///         let (timeout, retry) = (Duration::from_secs(5), Retry::default());
///         let (name, class) = ("hotel".to_owned(), Class::Compensatable);
///         let hotel = Step { name, class, after: Vec::new(), timeout, retry };
///         Graph::new(("travel", 1), None, vec![hotel]).expect("the steps fit together")
///     }
///
///     fn act<'a>(&'a self, _: StepId, cx: &'a SagaCx) -> BoxFuture<'a, StepOutcome<Bytes>> {
///         let key = cx.key().to_string();
///         Box::pin(async {
///             let outcome = match cx.get::<Hotels>().book(key, self.nights).await {
///                 Ok(Some(booking)) => StepOutcome::Done(booking),
///                 Ok(None) => StepOutcome::Rejected("no room is free"),
///                 // After a timeout, the room may have been booked.
///                 Err(error) => StepOutcome::unknown(error),
///             };
///             outcome.encoded()
///         })
///     }
///
///     fn undo<'a>(&'a self, _: StepId, cx: &'a SagaCx, _: Option<Bytes>) -> BoxFuture<'a, Undo> {
///         let key = cx.action().to_string();
///         Box::pin(async {
///             match cx.get::<Hotels>().cancel(key).await {
///                 Ok(()) => Undo::Done,
///                 Err(error) => Undo::unknown(error),
///             }
///         })
///     }
/// }
/// # fn main() {}
/// ```
pub trait SagaDefinition: Serialize + DeserializeOwned + Clone + Send + Sync + 'static {
    /// The output of the last step, which is also the output of the saga.
    type Output: Serialize + DeserializeOwned + Send + 'static;

    /// Returns the steps.
    ///
    /// Sagas that are under way depend on everything in the graph except timeouts, retries and the
    /// deadline. When anything else changes, give the graph a new version, and keep the old type
    /// registered until none of its sagas is left.
    fn graph() -> Graph;

    /// Returns the keys that the saga locks while it is under way. By default it locks none.
    fn holds(&self) -> LockKeys {
        LockKeys::nothing()
    }

    /// Returns how many calls of a step may run at once, among all sagas of this type. As many
    /// calls of its compensation may run beside them. By default there is no limit.
    fn step_concurrency(_step: StepId) -> Option<NonZeroU32> {
        None
    }

    /// Carries a step out.
    fn act<'a>(&'a self, step: StepId, cx: &'a SagaCx) -> BoxFuture<'a, StepOutcome<Bytes>>;

    /// Undoes a step. `output` is the output of the step, if it is known. The step may never have
    /// been carried out; then there is nothing to undo.
    fn undo<'a>(
        &'a self,
        step: StepId,
        cx: &'a SagaCx,
        output: Option<Bytes>,
    ) -> BoxFuture<'a, Undo>;

    /// Tests the saga with this input, with which all steps must succeed. The test makes steps
    /// fail, repeats and loses requests, and crashes executors, at every point where that is
    /// possible. It needs no node.
    fn test(self) -> SagaTest<Self> {
        SagaTest::new(self)
    }
}

/// The future of an attempt at a step or at its compensation.
type Running = BoxFuture<'static, core::AttemptOutcome>;

fn run_typed<S: SagaDefinition>(
    input: Bytes,
    cx: SagaCx,
    output: Option<Bytes>,
    outlasts_rejections: bool,
) -> Running {
    Box::pin(async move {
        let input = match decode::<S>(&input) {
            Ok(input) => input,
            Err(error) => {
                unknown::record(error);
                return core::AttemptOutcome::Unknown;
            }
        };
        let step = cx.key().step;
        let attempt = async {
            match cx.key().op {
                Op::Action => of_action(input.act(step, &cx).await),
                Op::Undo => of_undo(input.undo(step, &cx, output).await),
            }
        };
        step_keys::scope(cx.request(), outlasts_rejections, attempt).await
    })
}

/// A registered definition, with its type erased.
#[derive(Clone)]
pub(super) struct Registered {
    pub(super) graph: Arc<Graph>,
    /// Checks that an input can be decoded.
    pub(super) check_input: fn(&Bytes) -> Result,
    run_typed: fn(Bytes, SagaCx, Option<Bytes>, bool) -> Running,
    pub(super) digest: u128,
    pub(super) concurrency: fn(StepId) -> Option<NonZeroU32>,
    /// For each step, all steps that it waits for, directly or indirectly.
    before: Arc<SortedMap<StepId, BTreeSet<StepId>>>,
}

impl Registered {
    pub(super) fn new<S: SagaDefinition>() -> Self {
        let graph = Arc::new(S::graph());
        let mut before: SortedMap<StepId, BTreeSet<StepId>> = SortedMap::new();
        for (id, _) in graph.steps() {
            let mut all: BTreeSet<StepId> = graph.before(id).collect();
            let through: Vec<StepId> = all.iter().copied().collect();
            all.extend(through.iter().filter_map(|step| before.get(step)).flatten());
            before.insert(id, all);
        }
        Self {
            digest: graph.digest(),
            graph,
            check_input: |input| decode::<S>(input).map(drop),
            run_typed: run_typed::<S>,
            concurrency: S::step_concurrency,
            before: Arc::new(before),
        }
    }

    /// Carries out a step or its compensation, depending on the key in `cx`.
    pub(super) fn run(&self, input: Bytes, cx: SagaCx, output: Option<Bytes>) -> Running {
        let class = self.graph.step(cx.key().step).map(|step| step.class);
        let outlasts_rejections = cx.key().op == Op::Undo || class == Some(core::Class::Retriable);
        (self.run_typed)(input, cx, output, outlasts_rejections)
    }

    /// Returns all steps that a step waits for, directly or indirectly.
    pub(super) fn before(&self, step: StepId) -> impl Iterator<Item = StepId> {
        self.before.get(&step).into_iter().flatten().copied()
    }
}

/// The definitions that are registered on a node, by digest.
#[derive(Clone, Default)]
pub(super) struct Definitions(SortedMap<u128, Registered>);

impl Definitions {
    pub(super) fn add<S: SagaDefinition>(&mut self) -> Result {
        let registered = Registered::new::<S>();
        let graph = &registered.graph;
        let same = |other: &Registered| {
            let other = &other.graph;
            (other.name(), other.version()) == (graph.name(), graph.version())
        };
        if self.0.values().any(same) {
            let message = format!(
                "two sagas are registered as {graph}; give one of them another name or version"
            );
            return Err(Error::new(Code::Config, message));
        }
        self.0.insert(registered.digest, registered);
        Ok(())
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.values().map(|registered| registered.graph.name())
    }

    pub(super) fn find(&self, digest: u128) -> Option<&Registered> {
        self.0.get(&digest)
    }
}
