//! The operator's view of a saga.

use std::{sync::atomic::Ordering, time::Duration};

use consensus_actors::{
    MemoryCluster,
    saga::{Now, Op, Saga, SagaId, Sagas, Shown, ShownStep, Stands},
};

use crate::{
    nodes::with_fast_elections,
    sagas::order::{PlaceOrder, Shop},
};

/// Returns how often a step and its compensation were requested.
fn attempts(shown: &Shown, step: &str) -> (u32, u32) {
    let step = named(shown, step);
    (step.attempts, step.undo_attempts)
}

fn named<'a>(shown: &'a Shown, step: &str) -> &'a ShownStep {
    shown.steps.iter().find(|shown_step| shown_step.name == step).expect("there is such a step")
}

/// Repeats the query until the saga has the expected state.
async fn wait_until_shown(sagas: &Sagas, id: SagaId, so: impl Fn(&Shown) -> bool) -> Shown {
    loop {
        let shown = sagas.show(id).await.unwrap();
        if so(&shown) {
            return shown;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

// Goal: attempts are counted, for steps whose replies were lost and for compensations that were
// refused and retried. After the saga has ended, its steps are still shown, with input, outputs and
// times.
// Method: a single node, so that no other node takes over and all attempts are known.
#[tokio::test]
async fn attempts_are_shown_after_the_end() {
    let cluster = MemoryCluster::configured(1, with_fast_elections).unwrap();
    let shop = Shop::on(cluster.nodes(), 10, 10).await;
    let order = PlaceOrder {
        goods: 1,
        money: 2,
        panics: 2,
        refused: true,
        keeps_goods: true,
        ..PlaceOrder::default()
    };
    let run = shop.sagas[0].start(order).await.unwrap();
    assert!(matches!(run.wait().await.unwrap(), Saga::Stuck { .. }));
    // The saga is stuck as soon as one compensation has failed. The other one may still be running.
    let is_quiet = |shown: &Shown| shown.steps.iter().all(|step| step.now.is_none());
    let shown = wait_until_shown(&shop.sagas[0], run.id(), is_quiet).await;
    assert_eq!(named(&shown, "goods").stands, Stands::UndoFailed);
    let counts = ["goods", "money", "ship"].map(|step| attempts(&shown, step));
    assert_eq!(counts, [(1, 1), (1, 1), (3, 0)]);
    assert_eq!((shown.is_live, shown.in_charge), (true, Some(1)));

    shop.services[0].healed.store(1, Ordering::SeqCst);
    shop.sagas[0].retry(run.id(), "the door is open").await.unwrap();
    let has_ended = |shown: &Shown| matches!(shown.listed.standing, Some(Saga::Compensated { .. }));
    let ended = wait_until_shown(&shop.sagas[0], run.id(), has_ended).await;
    let counts = ["goods", "money", "ship"].map(|step| attempts(&ended, step));
    assert_eq!(counts, [(1, 2), (1, 1), (3, 0)]);
    assert_eq!((&ended.input, ended.listed.records), (&shown.input, ended.log.len() as u64));
    let goods = named(&ended, "goods");
    assert!(ended.input.is_some() && goods.output.is_some());
    assert!(goods.asked <= goods.ended && goods.ended <= goods.undone, "{goods:?}");
}

// Goal: while a step is in flight, the node that carries out the sagas shows since when, and the
// number of attempts. The other nodes name that node and show no such data.
#[tokio::test]
async fn executor_shows_its_requests_in_flight() {
    let shop = Shop::open(10, 10).await;
    let order = PlaceOrder { goods: 1, money: 2, lasts: 60_000, ..PlaceOrder::default() };
    let run = shop.sagas[0].start(order).await.unwrap();
    let is_told = |shown: &Shown| match named(shown, "ship").now {
        Some(now) => {
            let told = attempts(shown, "ship").0 >= 1 && shown.is_live;
            told && matches!(now, Now::Asked(Op::Action, waited) if waited > Duration::ZERO)
        }
        None => shown.steps.iter().all(|step| step.now.is_none()),
    };
    // The leader may change between two queries; then both are repeated.
    loop {
        let mut all = Vec::new();
        for (place, sagas) in shop.sagas.iter().enumerate() {
            all.push((place as u64 + 1, wait_until_shown(sagas, run.id(), is_told).await));
        }
        let live: Vec<_> = all.iter().filter(|(_, shown)| shown.is_live).collect();
        if let [(node, shown)] = &*live
            && named(shown, "ship").now.is_some()
            && all.iter().all(|(_, shown)| shown.in_charge == Some(*node))
        {
            break;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    shop.sagas[1].abandon(run.id(), "it lasts too long").await.unwrap();
    assert_eq!(run.wait().await.unwrap(), Saga::Abandoned);
}
