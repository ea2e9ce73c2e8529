//! Trips, which are sagas of several steps, and the agency that books them. The agency is outside
//! all nodes. It loses, delays and duplicates requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};

use super::{
    saga_effects::{StepEffects, Steps},
    tours,
};
use crate::{
    base::sync::lock,
    saga::{
        BoxFuture, Class, EffectKey, Graph, Guard, Guarded, Op, Request, Retry, Saga, SagaCx,
        SagaDefinition, SagaId, Step, StepId, StepOutcome, Undo,
    },
    testing::virtual_time::{machines::Machines, platform::spawn, random::Random},
};

/// How many steps a trip has, of which the first three can be undone.
pub(super) const STEPS: u16 = 5;
pub(super) const UNDONE: u16 = 3;

const TRIP_STEPS: Steps =
    Steps { compensatable: UNDONE as usize, dependencies: &[(0, 2), (1, 3), (2, 3), (3, 4)] };

/// A trip that is not paid for within this time is undone.
pub(super) const DEADLINE: Duration = Duration::from_secs(120);

/// A trip books a flight and a room at the same time, and a seat after the flight. Then it pays for
/// them, and then it sends a letter.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Trip {
    /// The step that the agency refuses, if there is one.
    pub(super) refused: Option<u16>,
}

impl SagaDefinition for Trip {
    type Output = u16;

    fn graph() -> Graph {
        let retry = Retry {
            attempts_max: Some(60),
            base: Duration::from_millis(100),
            cap: Duration::from_secs(5),
        };
        let step = |name: &str, class, after: &[u16]| Step {
            name: name.to_owned(),
            class,
            after: after.iter().copied().map(StepId).collect(),
            timeout: Duration::from_secs(5),
            retry,
        };
        let steps = vec![
            step("flight", Class::Compensatable, &[]),
            step("room", Class::Compensatable, &[]),
            step("seat", Class::Compensatable, &[0]),
            step("pay", Class::Pivot, &[]),
            step("mail", Class::Retriable, &[3]),
        ];
        Graph::new(("trip", 1), Some(DEADLINE), steps).expect("the steps make a saga")
    }

    fn act<'a>(&'a self, step: StepId, cx: &'a SagaCx) -> BoxFuture<'a, StepOutcome<Bytes>> {
        let refuses = self.refused == Some(step.0);
        Box::pin(async move { cx.get::<AgencyClient>().act(cx.request(), refuses).await.encoded() })
    }

    fn undo<'a>(&'a self, _: StepId, cx: &'a SagaCx, _: Option<Bytes>) -> BoxFuture<'a, Undo> {
        Box::pin(cx.get::<AgencyClient>().undo(cx.request()))
    }
}

/// A saga of three steps, one after the other, which do nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct EmptySaga;

impl SagaDefinition for EmptySaga {
    type Output = u16;

    fn graph() -> Graph {
        let classes = [Class::Compensatable, Class::Compensatable, Class::Pivot];
        let step = |(place, class): (u16, Class)| Step {
            name: format!("step-{place}"),
            class,
            after: (0..place).map(StepId).collect(),
            timeout: Duration::from_secs(5),
            retry: Retry::default(),
        };
        let steps = (0..).zip(classes).map(step).collect();
        Graph::new(("empty", 1), None, steps).expect("the steps make a saga")
    }

    fn act<'a>(&'a self, step: StepId, _: &'a SagaCx) -> BoxFuture<'a, StepOutcome<Bytes>> {
        Box::pin(async move { StepOutcome::<u16>::Done(step.0).encoded() })
    }

    fn undo<'a>(&'a self, _: StepId, _: &'a SagaCx, _: Option<Bytes>) -> BoxFuture<'a, Undo> {
        Box::pin(async { Undo::Done })
    }
}

/// A request on its way to the agency.
struct Asked {
    of: Request,
    refuses: bool,
    reply: oneshot::Sender<Guarded<u16>>,
}

/// A node's access to the agency.
pub(super) struct AgencyClient {
    node: u64,
    agency: Agency,
}

impl AgencyClient {
    pub(super) async fn act(&self, request: Request, refuses: bool) -> StepOutcome<u16> {
        self.ask(request, refuses).await.map_or(StepOutcome::Unknown, StepOutcome::from)
    }

    pub(super) async fn undo(&self, request: Request) -> Undo {
        match self.ask(request, false).await {
            Some(Guarded::Done(_)) => Undo::Done,
            Some(Guarded::Rejected(cause)) => Undo::Failed(cause),
            Some(Guarded::Refused) | None => Undo::Unknown,
        }
    }

    /// Counts the effects of a saga's step as those of a step of a tour.
    pub(super) fn assign(&self, key: EffectKey, tour: u64, step: usize) {
        lock(&self.agency.inner).steps_of_tours.insert((key.saga, key.step), (tour, step));
    }

    async fn ask(&self, of: Request, refuses: bool) -> Option<Guarded<u16>> {
        let (reply, answer) = oneshot::channel();
        lock(&self.agency.inner).asked.entry(of.key).or_default().insert(self.node);
        self.agency.requests.send(Asked { of, refuses, reply }).ok()?;
        answer.await.ok()
    }
}

/// The agency: the requests that it knows, and the effects that happened.
#[derive(Clone)]
pub(super) struct Agency {
    inner: Arc<Mutex<Inner>>,
    requests: mpsc::UnboundedSender<Asked>,
}

#[derive(Default)]
struct Inner {
    guard: Guard,
    /// The effects in the order in which they happened.
    effects: Vec<EffectKey>,
    /// The tour to which a step of a saga belongs, and its number there.
    steps_of_tours: BTreeMap<(SagaId, StepId), (u64, usize)>,
    /// The nodes that have requested each effect.
    asked: BTreeMap<EffectKey, BTreeSet<u64>>,
}

impl Inner {
    /// Returns the effects of each step. `step_of` skips those of other sagas.
    fn effects_by_step(
        &self,
        step_count: usize,
        step_of: impl Fn(&EffectKey) -> Option<usize>,
    ) -> Vec<StepEffects> {
        let mut steps = vec![StepEffects::default(); step_count];
        for (moment, key) in self.effects.iter().enumerate() {
            let Some(step) = step_of(key) else { continue };
            match key.op {
                Op::Action => steps[step].done.push(moment),
                Op::Undo => steps[step].undone.push(moment),
            }
        }
        steps
    }
}

impl Agency {
    pub(super) fn open(machines: &Rc<Machines>, mut random: Random) -> Self {
        let (requests, mut received) = mpsc::unbounded_channel();
        let agency = Self { inner: Arc::default(), requests };
        let serving = agency.clone();
        let machines = Rc::clone(machines);
        spawn(async move {
            while let Some(asked) = received.recv().await {
                spawn(serving.clone().serve(asked, Rc::clone(&machines), random.fork()));
            }
        });
        agency
    }

    pub(super) fn client(&self, node: u64) -> AgencyClient {
        AgencyClient { node, agency: self.clone() }
    }

    /// Handles a request: it arrives later, perhaps twice, or never. The same is true for the
    /// reply.
    async fn serve(self, asked: Asked, machines: Rc<Machines>, mut random: Random) {
        const LOST: Duration = Duration::from_secs(60);
        let Asked { of, refuses, reply } = asked;
        if random.chance(50) {
            machines.count("step's request lost");
            return sleep(LOST).await;
        }
        let delay_max_ms = if random.chance(50) { 20_000 } else { 300 };
        sleep(Duration::from_millis(random.between(0, delay_max_ms))).await;
        let told = self.carry_out(of, refuses, &machines);
        if random.chance(50) {
            machines.count("step's reply lost");
            sleep(LOST).await;
        }
        sleep(Duration::from_millis(random.between(0, 300))).await;
        reply.send(told).ok();
        if random.chance(100) {
            machines.count("step's request doubled");
            sleep(Duration::from_millis(random.between(0, 90_000))).await;
            self.carry_out(of, refuses, &machines);
        }
    }

    fn carry_out(&self, of: Request, refuses: bool, machines: &Machines) -> Guarded<u16> {
        let mut inner = lock(&self.inner);
        let Inner { guard, effects, .. } = &mut *inner;
        let step = of.key.step.0;
        let told = match of.key.op {
            Op::Action => guard.act(of, || {
                if refuses {
                    return Err("booked out");
                }
                effects.push(of.key);
                Ok(step)
            }),
            Op::Undo => {
                let undone = guard.undo(of, |_: u16| {
                    effects.push(of.key);
                    Ok::<_, &str>(())
                });
                match undone {
                    Guarded::Done(()) => Guarded::Done(step),
                    Guarded::Rejected(cause) => Guarded::Rejected(cause),
                    Guarded::Refused => Guarded::Refused,
                }
            }
        };
        if told == Guarded::Refused {
            machines.count("step's request too late");
        }
        told
    }

    /// Returns the effects that a node has requested.
    pub(super) fn asked_by(&self, node: u64) -> BTreeSet<EffectKey> {
        let inner = lock(&self.inner);
        let by = inner.asked.iter().filter(|(_, nodes)| nodes.contains(&node));
        by.map(|(key, _)| *key).collect()
    }

    /// Returns the steps that more than one node has requested. The flag is true for compensations.
    pub(super) fn handed_over(&self) -> BTreeSet<(StepId, bool)> {
        let inner = lock(&self.inner);
        let several = inner.asked.iter().filter(|(_, nodes)| nodes.len() > 1);
        several.map(|(key, _)| (key.step, key.op == Op::Undo)).collect()
    }

    /// Checks that a trip ended completely, and that each of its effects happened once.
    pub(super) fn check(&self, saga: SagaId, ended: &Saga<u16>) {
        let what = format!("{saga:?} {ended:?}");
        assert!(matches!(ended, Saga::Completed(_) | Saga::Compensated { .. }), "{what}");
        let step_of = |key: &EffectKey| (key.saga == saga).then_some(usize::from(key.step.0));
        let effects = lock(&self.inner).effects_by_step(usize::from(STEPS), step_of);
        TRIP_STEPS.check(&what, &effects, matches!(ended, Saga::Completed(_)));
    }

    pub(super) fn effects_of_tour(&self, id: u64) -> Vec<StepEffects> {
        let inner = lock(&self.inner);
        inner.effects_by_step(tours::STEP_COUNT, |key| {
            let (tour, step) = inner.steps_of_tours.get(&(key.saga, key.step))?;
            (*tour == id).then_some(*step)
        })
    }
}
