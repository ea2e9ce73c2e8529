//! Sagas that another node continues.

use std::time::Duration;

use consensus_actors::{Node, saga::Saga};
use tempfile::TempDir;

use crate::{
    nodes::{founder, with_fast_elections},
    ports::free_address,
    sagas::{
        leadership::transfer_with_retries,
        order::{PlaceOrder, Rare, Shop},
        undone,
    },
};

// Goal: sagas continue while they are transferred from node to node, repeatedly and in the middle
// of their steps. All of them end either completed or undone, and each effect happens once.
// Method: every third order is refused at the end, and there is a transfer every few milliseconds.
#[tokio::test]
async fn sagas_continue_after_transfers() {
    let shop = Shop::open(1_000, 1_000).await;
    let orders = (0..60).map(|n| {
        let sagas = shop.sagas[n % 3].clone();
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(20 * n as u64)).await;
            let refused = n % 3 == 0;
            let order =
                PlaceOrder { goods: 1, money: 2, lasts: 40, refused, ..PlaceOrder::default() };
            (refused, sagas.start(order).await.unwrap().wait().await.unwrap())
        })
    });
    let orders: Vec<_> = orders.collect();
    for round in 0..8 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        // It does not matter if another transfer is already in progress.
        shop.sagas[0].transfer(Some(round % 3 + 1)).await.ok();
    }
    for order in orders {
        let (refused, told) = order.await.unwrap();
        let undone = undone("ship", "no lorry");
        assert_eq!(told, if refused { undone } else { Saga::Completed("1 for 2".to_owned()) });
    }
    assert_eq!(shop.totals().await, ((960, 60, 20), (920, 60, 20)));
    assert!(shop.shipped() >= 60);
}

// Goal: a saga whose definition the leader lacks is stuck, and stops no other saga. A node that has
// the definition continues it.
#[tokio::test]
async fn unregistered_saga_does_not_stop_others() {
    let shop = Shop::open(10, 10).await;
    shop.sagas[0].transfer(Some(2)).await.unwrap();
    let rare = shop.sagas[0].start(Rare).await.unwrap();
    let Saga::Stuck { step: None, cause, .. } = rare.wait().await.unwrap() else {
        panic!("node 2 does not know it")
    };
    assert!(cause.contains("is not registered on the executor"), "{cause}");
    let order = PlaceOrder { goods: 1, money: 1, ..PlaceOrder::default() };
    let told = shop.sagas[2].start(order).await.unwrap().wait().await.unwrap();
    assert_eq!(told, Saga::Completed("1 for 1".to_owned()));
    let stuck = shop.sagas[2].stuck(None).await.unwrap();
    assert_eq!(stuck.iter().map(|saga| saga.id).collect::<Vec<_>>(), [rare.id()]);

    shop.sagas[0].transfer(Some(1)).await.unwrap();
    let mut told = rare.wait().await.unwrap();
    while matches!(told, Saga::Stuck { .. }) {
        tokio::time::sleep(Duration::from_millis(10)).await;
        told = rare.wait().await.unwrap();
    }
    assert_eq!(told, Saga::Completed(()));
}

pub(crate) fn nodes(data: &TempDir) -> Vec<Node> {
    let addresses: Vec<String> = (0..3).map(|_| free_address()).collect();
    let builder = |id| with_fast_elections(founder(id, &addresses, data.path()).cluster("shop"));
    (1..=3).map(|id| builder(id).start().unwrap()).collect()
}

// Goal: if the node that carries out the sagas stops in the middle of their steps, another node
// completes them, and each effect happens once.
// Method: three nodes with disks and sockets. The leader is stopped while all sagas ship.
#[test]
fn another_node_continues_when_one_stops() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let data = TempDir::new().unwrap();
    let nodes = nodes(&data);
    let (shop, runs) = runtime.block_on(async {
        let shop = Shop::on(&nodes, 100, 100).await;
        transfer_with_retries(|| shop.sagas[0].transfer(Some(1))).await;
        let mut runs = Vec::new();
        for n in 0..12 {
            let refused = n % 3 == 0;
            let order =
                PlaceOrder { goods: 1, money: 2, lasts: 200, refused, ..PlaceOrder::default() };
            runs.push((refused, shop.sagas[n % 3].start(order).await.unwrap().id()));
        }
        while shop.shipped() < 4 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        (shop, runs)
    });
    nodes[0].stop();
    runtime.block_on(async {
        for (refused, id) in runs {
            let told = shop.sagas[1].run::<PlaceOrder>(id).wait().await.unwrap();
            let undone = undone("ship", "no lorry");
            assert_eq!(told, if refused { undone } else { Saga::Completed("1 for 2".to_owned()) });
        }
        assert_eq!(shop.totals().await, ((92, 12, 4), (84, 12, 4)));
    });
    assert!(shop.shipped() > 12, "some were asked for by both");
    nodes.iter().skip(1).for_each(Node::stop);
}
