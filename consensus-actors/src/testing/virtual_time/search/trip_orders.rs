//! The callers that order trips, and the check that each trip ends completely.

use std::{rc::Rc, time::Duration};

use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::{
    name_calls::RECOVERY,
    program::SAGAS,
    rest::{await_equal_states, within},
    service::Service,
    trips::{DEADLINE, STEPS, Trip},
};
use crate::{
    saga::Saga,
    testing::virtual_time::{faults::Cluster, platform::spawn, random::Random},
};

/// How long a trip may take to end in a cluster without faults.
pub(super) const TRIP_TIME_MAX: Duration = Duration::from_secs(300);

/// A trip that a caller has tried to start.
#[derive(Clone)]
pub(super) struct Order {
    pub(super) key: String,
    pub(super) trip: Trip,
    placed_at: Instant,
}

impl Order {
    /// Records a new order. Some orders have a step that is refused.
    pub(super) fn place(service: &Service, random: &mut Random) -> Self {
        let step = random.between(0, u64::from(STEPS) * 2) as u16;
        // No step after the pivot is refused.
        let trip = Trip { refused: Some(step).filter(|step| *step < STEPS - 1) };
        let mut model = service.model.borrow_mut();
        let order = Self { key: model.new_id().to_string(), trip, placed_at: Instant::now() };
        model.orders.push(order.clone());
        order
    }

    fn check_deadline(&self, ended: &Saga<u16>) {
        let is_late = matches!(ended, Saga::Compensated { failed: None, .. });
        let is_due = self.placed_at.elapsed() >= DEADLINE;
        assert!(!is_late || is_due, "trip {} is undone before its deadline: {ended:?}", self.key);
    }
}

/// Starts callers, and a task that moves the lead of the sagas. All run until they are aborted.
pub(super) fn start(
    service: &Rc<Service>,
    caller_count: usize,
    transfer_within: Duration,
    random: &mut Random,
) -> Vec<JoinHandle<()>> {
    let mut tasks =
        vec![spawn(keep_transferring(Rc::clone(service), transfer_within, random.fork()))];
    for _ in 0..caller_count {
        tasks.push(spawn(keep_ordering(Rc::clone(service), random.fork())));
    }
    tasks
}

/// Orders one trip after the other, and stops waiting for some before their end.
async fn keep_ordering(service: Rc<Service>, mut random: Random) {
    loop {
        sleep(service.draw_time(100, 1_200, &mut random)).await;
        let order = Order::place(&service, &mut random);
        let Some(host) = service.any_host(&mut random) else { continue };
        let patience_ms = if random.chance(300) { random.between(0, 2_000) } else { 60_000 };
        let ordering = async {
            let run = host.sagas().start_once(&order.key, order.trip.clone()).await.ok()?;
            run.wait().await.ok()
        };
        match timeout(Duration::from_millis(patience_ms), ordering).await {
            Ok(Some(ended)) => {
                order.check_deadline(&ended);
                service.machines.count("trip whose caller was told");
            }
            Ok(None) => {}
            Err(_) => service.machines.count("trip whose caller left"),
        }
    }
}

/// Transfers the lead of the sagas' group again and again.
async fn keep_transferring(service: Rc<Service>, pause_max: Duration, mut random: Random) {
    loop {
        sleep(Duration::from_millis(random.between(100, pause_max.as_millis() as u64))).await;
        let to = random.pick(&service.nodes());
        if let Some(host) = service.any_host(&mut random)
            && host.sagas().transfer(Some(to)).deadline("5s").await.is_ok()
        {
            service.machines.count("lead of the sagas transferred");
        }
    }
}

/// Checks that every trip ends completely, and that all replicas reach the same state.
pub(super) async fn check(service: &Service, random: &mut Random) {
    let orders = service.model.borrow().orders.clone();
    for order in orders {
        let what = format!("trip {}", order.key);
        let ended =
            within(TRIP_TIME_MAX, &what, async || finish(service, &order, random).await).await;
        order.check_deadline(&ended);
        service.machines.count(match &ended {
            Saga::Completed(_) => "trip completed",
            Saga::Compensated { failed: Some(_), .. } => "trip refused",
            _ => "trip too late",
        });
    }
    await_equal_states(service, SAGAS, async |host| host.sagas().replica().await).await;
}

/// Orders a trip again, waits for its end, and checks its effects.
async fn finish(
    service: &Service,
    order: &Order,
    random: &mut Random,
) -> Result<Saga<u16>, String> {
    let sagas = service.any_host(random).ok_or("no node runs")?.sagas();
    let run = sagas.start_once(&order.key, order.trip.clone()).await;
    let run = run.map_err(|error| error.to_string())?;
    let ended = timeout(RECOVERY, run.wait()).await.map_err(|_| "it still runs")?;
    let ended = ended.map_err(|error| error.to_string())?;
    if let Saga::Stuck { cause, .. } = ended {
        sagas.retry(run.id(), "faults have ended").await.ok();
        return Err(format!("it is stuck: {cause}"));
    }
    service.agency.check(run.id(), &ended);
    Ok(ended)
}
