//! Sagas that are steps of sagas.

use std::time::Duration;

use consensus_actors::{
    MemoryCluster,
    prelude::*,
    saga::{LockKeys, Record, Saga, SagaCx, SagaId, Sagas, StepOutcome, Undo},
};

use crate::{
    nodes::with_fast_elections,
    sagas::{
        order::{Store, StoreClient},
        undone,
    },
};

/// The participants of the steps.
#[derive(Clone)]
struct Hotels {
    rooms: StoreClient,
    seats: StoreClient,
}

/// A booking: rooms and seats.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Booking {
    rooms: i64,
    seats: i64,
    key: Option<String>,
}

#[saga(version = 1, holds = keys)]
impl Booking {
    fn keys(&self) -> LockKeys {
        LockKeys::waiting(self.key.clone())
    }

    #[step(undo = free_rooms, retry(max = 20, backoff = "5ms..50ms"))]
    async fn rooms(&self, cx: &SagaCx) -> StepOutcome<i64> {
        cx.get::<Hotels>().rooms.take(cx.request(), self.rooms).await.into()
    }

    async fn free_rooms(&self, cx: &SagaCx) -> Undo {
        cx.get::<Hotels>().rooms.put_back(cx.request()).await.into()
    }

    #[step(undo = free_seats, retry(max = 20, backoff = "5ms..50ms"), after(rooms))]
    async fn seats(&self, cx: &SagaCx) -> StepOutcome<i64> {
        cx.get::<Hotels>().seats.take(cx.request(), self.seats).await.into()
    }

    async fn free_seats(&self, cx: &SagaCx) -> Undo {
        cx.get::<Hotels>().seats.put_back(cx.request()).await.into()
    }
}

/// A journey: a booking, and then a confirmation that may be refused.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Journey {
    booking: Booking,
    key: Option<String>,
    refused: bool,
    /// How long confirming takes, in milliseconds.
    lasts: u64,
    /// How long the step waits before it starts the booking, in milliseconds.
    delay: u64,
}

#[saga(version = 1, holds = keys)]
impl Journey {
    fn keys(&self) -> LockKeys {
        LockKeys::waiting(self.key.clone())
    }

    #[step(undo = unbook, timeout = "20s", retry(max = 20, backoff = "5ms..50ms"))]
    async fn book(&self, cx: &SagaCx) -> StepOutcome<i64> {
        tokio::time::sleep(Duration::from_millis(self.delay)).await;
        cx.saga(self.booking.clone()).await
    }

    async fn unbook(&self, cx: &SagaCx) -> Undo {
        cx.undo_saga().await
    }

    #[step(pivot, retry(max = 20, backoff = "5ms..50ms"))]
    async fn confirm(&self, book: &i64) -> StepOutcome<i64> {
        tokio::time::sleep(Duration::from_millis(self.lasts)).await;
        match self.refused {
            true => StepOutcome::Rejected("no visa".to_owned()),
            false => StepOutcome::Done(*book),
        }
    }
}

fn booking(rooms: i64, seats: i64) -> Booking {
    Booking { rooms, seats, key: None }
}

fn journey(booking: Booking) -> Journey {
    Journey { booking, key: None, refused: false, lasts: 0, delay: 0 }
}

struct Agency {
    sagas: Vec<Sagas>,
    hotels: Hotels,
    _cluster: MemoryCluster,
}

impl Agency {
    async fn open() -> Self {
        let cluster = MemoryCluster::configured(3, with_fast_elections).unwrap();
        let mut all = Vec::new();
        let mut sagas = Vec::new();
        for node in cluster.nodes() {
            let hotels = Hotels {
                rooms: node.host::<Store>("rooms").await.unwrap(),
                seats: node.host::<Store>("seats").await.unwrap(),
            };
            let hosting = node.sagas("journeys").with(hotels.clone()).register::<Journey>();
            sagas.push(hosting.register::<Booking>().snapshot_every(40).await.unwrap());
            all.push(hotels);
        }
        let hotels = all.remove(0);
        hotels.rooms.fill(100).deadline("20s").await.unwrap();
        hotels.seats.fill(100).deadline("20s").await.unwrap();
        Self { sagas, hotels, _cluster: cluster }
    }

    /// Returns the remaining rooms and seats, and how often they were taken and put back.
    async fn totals(&self) -> ((i64, u32, u32), (i64, u32, u32)) {
        (self.hotels.rooms.totals().await.unwrap(), self.hotels.seats.totals().await.unwrap())
    }

    async fn travel(&self, journey: Journey) -> Saga<i64> {
        self.sagas[0].start(journey).await.unwrap().wait().await.unwrap()
    }

    /// Returns the sagas that have not ended, each with its parent.
    async fn under_way(&self) -> Vec<(SagaId, Option<SagaId>)> {
        let mut all = Vec::new();
        for listed in self.sagas[0].list(None).await.unwrap() {
            let shown = self.sagas[0].show(listed.id).await.unwrap();
            let parent = shown.log.first().and_then(|first| match &first.record {
                Record::Begun { parent, .. } => parent.map(|step| step.saga),
                other => panic!("it begins with {other:?}"),
            });
            all.push((listed.id, parent));
        }
        all
    }
}

// Goal: a saga runs another one as its step and gets its output, and the log names the parent. When
// both have ended, nothing of them is left.
#[tokio::test]
async fn saga_runs_as_a_step() {
    let agency = Agency::open().await;
    let run =
        agency.sagas[1].start(Journey { lasts: 200, ..journey(booking(2, 3)) }).await.unwrap();
    while agency.under_way().await != [(run.id(), None)]
        || agency.totals().await != ((98, 1, 0), (97, 1, 0))
    {
        let under_way = agency.under_way().await;
        assert!(under_way.iter().all(|(id, parent)| *id == run.id() || *parent == Some(run.id())));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(run.wait().await.unwrap(), Saga::Completed(3));
    assert_eq!(agency.totals().await, ((98, 1, 0), (97, 1, 0)));
    assert_eq!(agency.under_way().await, []);
}

// Goal: a completed saga is undone if its parent is undone. A nested saga that was refused undoes
// itself, and its refusal is the refusal of the step.
#[tokio::test]
async fn completed_nested_saga_is_undone_with_its_parent() {
    let agency = Agency::open().await;
    let told = agency.travel(Journey { refused: true, ..journey(booking(2, 3)) }).await;
    assert_eq!(told, undone("confirm", "no visa"));
    assert_eq!(agency.totals().await, ((100, 1, 1), (100, 1, 1)));

    let told = agency.travel(journey(booking(2, 300))).await;
    let Saga::Compensated { failed: Some(failed), cause } = told else { panic!("{told:?}") };
    assert_eq!(failed, "book");
    assert!(cause.contains("\"seats\"") && cause.contains("only 100 left"), "{cause}");
    assert_eq!(agency.totals().await, ((100, 2, 2), (100, 1, 1)));
    assert_eq!(agency.under_way().await, []);
}

// Goal: a nested saga that has not started when its step is undone does not start later.
// Method: the journey is cancelled before the step starts its booking, and the attempt continues
// after that.
#[tokio::test]
async fn undone_step_starts_no_saga() {
    let agency = Agency::open().await;
    let late = Journey { delay: 300, ..journey(booking(2, 3)) };
    let run = agency.sagas[0].start(late).await.unwrap();
    agency.sagas[0].cancel(run.id(), "changed my mind").await.unwrap();
    let told = run.wait().await.unwrap();
    assert!(matches!(told, Saga::Compensated { failed: None, .. }), "{told:?}");
    let ((rooms, taken, put_back), _) = agency.totals().await;
    assert_eq!((rooms, taken), (100, put_back));
    assert_eq!(agency.under_way().await, []);
}

// Goal: sagas and their nested sagas continue while they are transferred from node to node. Each
// step is exactly one saga.
// Method: every third journey is refused at the end, and there is a transfer every few
// milliseconds.
#[tokio::test]
async fn each_step_starts_one_saga() {
    let agency = Agency::open().await;
    let journeys = (0..30).map(|n| {
        let sagas = agency.sagas[n % 3].clone();
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(25 * n as u64)).await;
            let refused = n % 3 == 0;
            let journey = Journey { refused, lasts: 40, ..journey(booking(1, 2)) };
            (refused, sagas.start(journey).await.unwrap().wait().await.unwrap())
        })
    });
    let journeys: Vec<_> = journeys.collect();
    for round in 0..8 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        // It does not matter if another transfer is already in progress.
        agency.sagas[0].transfer(Some(round % 3 + 1)).await.ok();
    }
    for journey in journeys {
        let (refused, told) = journey.await.unwrap();
        let undone = undone("confirm", "no visa");
        assert_eq!(told, if refused { undone } else { Saga::Completed(2) });
    }
    assert_eq!(agency.totals().await, ((80, 30, 10), (60, 30, 10)));
    assert_eq!(agency.under_way().await, []);
}

// Goal: there is no deadlock of sagas that wait for each other through their steps, because one of
// them is undone.
// Method: two journeys hold a key each, and each booking needs the key of the other journey.
#[tokio::test]
async fn sagas_do_not_deadlock() {
    let agency = Agency::open().await;
    let crossing = |own: &str, other: &str| Journey {
        key: Some(own.to_owned()),
        booking: Booking { key: Some(other.to_owned()), ..booking(1, 1) },
        delay: 100,
        ..journey(booking(1, 1))
    };
    let first = agency.sagas[0].start(crossing("a", "b")).await.unwrap();
    let second = agency.sagas[1].start(crossing("b", "a")).await.unwrap();
    let told = [first.wait().await.unwrap(), second.wait().await.unwrap()];
    let refused = |outcome: &Saga<i64>| {
        let Saga::Compensated { failed: Some(failed), cause } = outcome else { return false };
        failed == "book" && cause.contains("waits for it")
    };
    let done = told.iter().filter(|outcome| **outcome == Saga::Completed(1)).count();
    let refused = told.iter().filter(|outcome| refused(outcome)).count();
    assert_eq!((done, refused), (1, 1), "{told:?}");
    assert_eq!(agency.totals().await.0.0, 99);
}
