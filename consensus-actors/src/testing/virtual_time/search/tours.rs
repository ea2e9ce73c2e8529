//! Tours, which are sagas that lock keys and run other sagas as steps. Their callers compete for a
//! few keys, and cancel some tours.
//!
//! The agency lists the effects of a tour and of its two stays as those of one saga. Their moments
//! show for how long the tour must have held each key.

use std::{collections::BTreeMap, ops::RangeInclusive, rc::Rc, time::Duration};

use consensus_actors::prelude::*;
use tokio::time::{sleep, timeout};

use super::{
    name_calls::RECOVERY,
    rest::within,
    saga_effects::{StepEffects, Steps},
    service::Service,
    trip_orders::TRIP_TIME_MAX,
    trips::AgencyClient,
};
use crate::{
    base::error::Code,
    saga::{LockKeys, Saga, SagaCx, StepOutcome, Undo},
    testing::virtual_time::{faults::Cluster, random::Random},
};

/// The number of keys that tours lock.
const GUIDES: u64 = 4;

/// The numbers of the steps. A stay has a bed, and then a meal.
const SIGN_UP: usize = 0;
const BEDS: [usize; 2] = [1, 3];
const PAY: usize = 5;
pub(super) const STEP_COUNT: usize = 6;

const STEPS: Steps =
    Steps { compensatable: PAY, dependencies: &[(0, 1), (1, 2), (0, 3), (3, 4), (2, 5), (4, 5)] };

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Tour {
    id: u64,
    guides: Vec<String>,
    /// Whether the start is refused if a guide is taken.
    is_impatient: bool,
    guides_of_stays: [Vec<String>; 2],
    /// The step that the agency refuses, if there is one.
    refused: Option<usize>,
}

#[saga(version = 1, holds = keys)]
impl Tour {
    fn keys(&self) -> LockKeys {
        if self.is_impatient {
            LockKeys::or_refused(&self.guides)
        } else {
            LockKeys::waiting(&self.guides)
        }
    }

    #[step(undo = withdraw)]
    async fn sign_up(&self, cx: &SagaCx) -> StepOutcome<u16> {
        self.book(SIGN_UP, cx).await
    }

    async fn withdraw(&self, cx: &SagaCx) -> Undo {
        cx.get::<AgencyClient>().undo(cx.request()).await
    }

    #[step(undo = undo_stay, after(sign_up), timeout = "20s")]
    async fn first_stay(&self, cx: &SagaCx) -> StepOutcome<u16> {
        cx.saga(Stay { tour: self.clone(), number: 0 }).await
    }

    #[step(undo = undo_stay, after(sign_up), timeout = "20s")]
    async fn second_stay(&self, cx: &SagaCx) -> StepOutcome<u16> {
        cx.saga(Stay { tour: self.clone(), number: 1 }).await
    }

    async fn undo_stay(&self, cx: &SagaCx) -> Undo {
        cx.undo_saga().await
    }

    #[step(pivot)]
    async fn pay(&self, cx: &SagaCx) -> StepOutcome<u16> {
        self.book(PAY, cx).await
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Stay {
    tour: Tour,
    number: usize,
}

#[saga(version = 1, holds = keys)]
impl Stay {
    fn keys(&self) -> LockKeys {
        LockKeys::waiting(&self.tour.guides_of_stays[self.number])
    }

    #[step(undo = give_back)]
    async fn bed(&self, cx: &SagaCx) -> StepOutcome<u16> {
        self.tour.book(BEDS[self.number], cx).await
    }

    #[step(undo = give_back, after(bed))]
    async fn meal(&self, cx: &SagaCx) -> StepOutcome<u16> {
        self.tour.book(BEDS[self.number] + 1, cx).await
    }

    async fn give_back(&self, cx: &SagaCx) -> Undo {
        cx.get::<AgencyClient>().undo(cx.request()).await
    }
}

impl Tour {
    async fn book(&self, step: usize, cx: &SagaCx) -> StepOutcome<u16> {
        let agency = cx.get::<AgencyClient>();
        agency.assign(cx.key(), self.id, step);
        agency.act(cx.request(), self.refused == Some(step)).await
    }

    /// Returns the moments during which the tour must have held each key: from the first effect of
    /// the saga that locks it, to the last effect of the whole tour.
    fn holds(&self, effects: &[StepEffects]) -> Vec<(&str, RangeInclusive<usize>)> {
        let moments = effects.iter().flat_map(|step| step.done.iter().chain(&step.undone));
        let Some(last) = moments.max() else { return Vec::new() };
        let lockers = [
            (&self.guides, SIGN_UP),
            (&self.guides_of_stays[0], BEDS[0]),
            (&self.guides_of_stays[1], BEDS[1]),
        ];
        let mut holds = Vec::new();
        for (guides, first_step) in lockers {
            if let Some(first) = effects[first_step].done.first() {
                holds.extend(guides.iter().map(|guide| (guide.as_str(), *first..=*last)));
            }
        }
        holds
    }
}

/// A tour that a caller has tried to start.
#[derive(Clone)]
pub(super) struct TourOrder {
    tour: Tour,
    /// The highest id at the moment when the start was acknowledged.
    started_by: Option<u64>,
    is_cancelled: bool,
}

pub(super) type TourOrders = BTreeMap<u64, TourOrder>;

/// A restored saga is stuck and keeps its keys, so each cluster has guides of its own.
fn guide(service: &Service, number: u64) -> String {
    format!("guide-{}-{number}", service.generation)
}

fn place_order(service: &Service, random: &mut Random) -> Tour {
    let mut draw_guides = |thousandths| {
        let numbers = (0..GUIDES).filter(|_| random.chance(thousandths));
        Vec::from_iter(numbers.map(|number| guide(service, number)))
    };
    let tour = Tour {
        id: service.model.borrow_mut().new_id(),
        guides: draw_guides(300),
        guides_of_stays: [draw_guides(200), draw_guides(200)],
        is_impatient: random.chance(150),
        refused: random.chance(400).then(|| random.between(0, PAY as u64) as usize),
    };
    let order = TourOrder { tour: tour.clone(), started_by: None, is_cancelled: false };
    service.model.borrow_mut().tours.insert(tour.id, order);
    tour
}

/// Orders one tour after the other, until it is aborted.
pub(super) async fn keep_ordering(service: Rc<Service>, mut random: Random) {
    // A failed start is repeated, or a long outage would leave hundreds for the last check.
    let mut unanswered = None;
    loop {
        sleep(service.draw_time(100, 1_200, &mut random)).await;
        let Some(host) = service.any_host(&mut random) else { continue };
        let tour = unanswered.take().unwrap_or_else(|| place_order(&service, &mut random));
        let id = tour.id;
        let Ok(run) = host.sagas().start_once(&id.to_string(), tour.clone()).await else {
            unanswered = Some(tour);
            continue;
        };
        let started_by = service.model.borrow_mut().new_id();
        update_order(&service, id, |order| order.started_by = Some(started_by));
        if random.chance(200) {
            sleep(Duration::from_millis(random.between(0, 1_500))).await;
            let is_cancelled = host.sagas().cancel(run.id(), "the guest is ill").await.is_ok();
            update_order(&service, id, |order| order.is_cancelled = is_cancelled);
        }
        timeout(RECOVERY, run.wait()).await.ok();
    }
}

fn update_order(service: &Service, id: u64, change: impl FnOnce(&mut TourOrder)) {
    change(service.model.borrow_mut().tours.get_mut(&id).expect("it was placed"));
}

/// Checks that every tour ends completely, that the keys have kept tours apart, and are free again.
pub(super) async fn check(service: &Service, random: &mut Random) {
    let orders = service.model.borrow().tours.clone();
    let mut ended = Vec::new();
    for order in orders.into_values() {
        let what = format!("tour {}", order.tour.id);
        let finished = async || {
            let ended = finish(service, &order.tour, random).await;
            if ended.is_err() {
                retry_often_resumed(service).await;
            }
            ended
        };
        let is_completed = within(TRIP_TIME_MAX, &what, finished).await;
        assert!(!(is_completed && order.is_cancelled), "{what} completes after its cancellation");
        let effects = service.agency.effects_of_tour(order.tour.id);
        STEPS.check(&what, &effects, is_completed);
        service.machines.count(if is_completed { "tour completed" } else { "tour undone" });
        ended.push((order, effects));
    }
    check_locks(&ended);

    let needs_all_guides = Tour {
        id: service.model.borrow_mut().new_id(),
        guides: (0..GUIDES).map(|number| guide(service, number)).collect(),
        is_impatient: true,
        guides_of_stays: Default::default(),
        refused: Some(SIGN_UP),
    };
    let finished = async || finish(service, &needs_all_guides, random).await;
    within(RECOVERY, "the release of all keys", finished).await;
}

/// Does what the operator is told to do about a saga that has waited through many changes of the
/// leader. It is stuck then, and keeps its keys.
async fn retry_often_resumed(service: &Service) {
    let Some(host) = service.hosts().pop() else { return };
    let sagas = host.sagas();
    for listed in sagas.stuck(None).await.unwrap_or_default() {
        if let Some(Saga::Stuck { cause, .. }) = &listed.standing
            && cause.contains("many executors resumed it")
        {
            sagas.retry(listed.id, "faults have ended").await.ok();
        }
    }
}

/// Orders a tour again, and waits for its end. Returns whether it has completed.
async fn finish(service: &Service, tour: &Tour, random: &mut Random) -> Result<bool, String> {
    let sagas = service.any_host(random).ok_or("no node runs")?.sagas();
    let run = sagas.start_once(&tour.id.to_string(), tour.clone()).await;
    let run = run.map_err(|error| {
        let may_be_refused = tour.is_impatient || error.code() != Code::KeyHeld;
        assert!(may_be_refused, "tour {} does not wait for its keys", tour.id);
        error.to_string()
    })?;
    let ended = timeout(RECOVERY, run.wait()).await.map_err(|_| "it still runs")?;
    match ended.map_err(|error| error.to_string())? {
        Saga::Completed(_) => Ok(true),
        Saga::Compensated { .. } => Ok(false),
        unfinished @ (Saga::Stuck { .. } | Saga::Abandoned) => Err(format!("{unfinished:?}")),
    }
}

/// Checks that no two tours have held a key at once, and that tours get a key in the order of their
/// starts. A stay may overtake, since its tour may have waited longer.
fn check_locks(ended: &[(TourOrder, Vec<StepEffects>)]) {
    for (place, (earlier, earlier_effects)) in ended.iter().enumerate() {
        for (later, later_effects) in &ended[place + 1..] {
            let ids = [earlier.tour.id, later.tour.id];
            for (guide, held) in earlier.tour.holds(earlier_effects) {
                let mut rivals = later.tour.holds(later_effects);
                rivals.retain(|(other, _)| *other == guide);
                let overlaps = |(_, other): &(_, RangeInclusive<usize>)| {
                    held.start() <= other.end() && other.start() <= held.end()
                };
                assert!(!rivals.iter().any(overlaps), "the tours {ids:?} hold {guide} at once");
            }
            let was_started_first = earlier.started_by.is_some_and(|id| id < later.tour.id);
            let shares_guide =
                earlier.tour.guides.iter().any(|own| later.tour.guides.contains(own));
            let sign_ups =
                [earlier_effects, later_effects].map(|steps| steps[SIGN_UP].done.first());
            let is_overtaken = matches!(sign_ups, [Some(first), Some(second)] if second < first);
            assert!(
                !(was_started_first && shares_guide && is_overtaken),
                "the tours {ids:?} get their keys out of order"
            );
        }
    }
}

mod tests {
    use super::*;

    /// Returns a completed tour with a guide, whose steps were done at these moments.
    fn completed(id: u64, moments: [usize; STEP_COUNT]) -> (TourOrder, Vec<StepEffects>) {
        let tour = Tour {
            id,
            guides: vec!["guide".to_owned()],
            is_impatient: false,
            guides_of_stays: Default::default(),
            refused: None,
        };
        let effects = moments.map(|moment| StepEffects { done: vec![moment], undone: Vec::new() });
        (TourOrder { tour, started_by: Some(id), is_cancelled: false }, effects.to_vec())
    }

    // Goal: the check refuses each of these wrong histories.
    #[test]
    #[should_panic(expected = "hold guide at once")]
    fn key_of_a_stay_must_be_held_until_its_tour_ends() {
        let (mut first, effects) = completed(1, [0, 1, 2, 3, 4, 11]);
        first.tour.guides_of_stays[0] = std::mem::take(&mut first.tour.guides);
        check_locks(&[(first, effects), completed(2, [5, 6, 7, 8, 9, 10])]);
    }

    #[test]
    #[should_panic(expected = "out of order")]
    fn tour_must_not_overtake_one_that_waits() {
        check_locks(&[completed(1, [6, 7, 8, 9, 10, 11]), completed(2, [0, 1, 2, 3, 4, 5])]);
    }
}
