//! Sagas whose caller or starting node is gone.

use std::time::Duration;

use tempfile::TempDir;

use crate::sagas::{
    handover::nodes,
    leadership::transfer_with_retries,
    order::{PlaceOrder, Shop},
    undone,
};

fn refused() -> PlaceOrder {
    PlaceOrder { goods: 1, money: 2, lasts: 100, refused: true, ..PlaceOrder::default() }
}

// Goal: compensations run although no caller waits for the saga. One caller drops its `Run` at
// once, and another is aborted while it waits.
#[tokio::test]
async fn saga_is_undone_without_its_caller() {
    let shop = Shop::open(10, 10).await;
    let held = || PlaceOrder { lasts: 0, awaits_healing: true, ..refused() };
    let dropped = shop.sagas[1].start(held()).await.unwrap().id();
    let sagas = shop.sagas[2].clone();
    let (tell, told) = tokio::sync::oneshot::channel();
    let caller = tokio::spawn(async move {
        let run = sagas.start(held()).await.unwrap();
        tell.send(run.id()).unwrap();
        run.wait().await.unwrap()
    });
    let aborted = told.await.unwrap();
    while shop.shipped() < 2 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    caller.abort();
    assert!(caller.await.unwrap_err().is_cancelled());
    assert_eq!(shop.totals().await, ((8, 2, 0), (6, 2, 0)), "both are in the middle");
    shop.services[0].healed.store(1, std::sync::atomic::Ordering::SeqCst);
    for id in [dropped, aborted] {
        let told = shop.sagas[0].run::<PlaceOrder>(id).wait().await.unwrap();
        assert_eq!(told, undone("ship", "no lorry"));
    }
    assert_eq!(shop.totals().await, ((10, 2, 2), (10, 2, 2)));
}

// Goal: compensations run although the node that started the saga has stopped, whether it or
// another node carried out the saga.
// Method: three nodes with disks and sockets. The node that started the saga stops during the
// shipping step.
#[test]
fn saga_is_undone_without_its_node() {
    for in_charge in [2, 3] {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let data = TempDir::new().unwrap();
        let nodes = nodes(&data);
        let (shop, id) = runtime.block_on(async {
            let shop = Shop::on(&nodes, 10, 10).await;
            transfer_with_retries(|| shop.sagas[0].transfer(Some(in_charge))).await;
            let id = shop.sagas[2].start(refused()).await.unwrap().id();
            while shop.shipped() == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            (shop, id)
        });
        nodes[2].stop();
        runtime.block_on(async {
            let told = shop.sagas[0].run::<PlaceOrder>(id).wait().await.unwrap();
            assert_eq!(told, undone("ship", "no lorry"));
            let goods = shop.services[0].goods.totals().await.unwrap();
            let money = shop.services[0].money.totals().await.unwrap();
            assert_eq!((goods, money), ((10, 1, 1), (10, 1, 1)));
        });
        nodes[..2].iter().for_each(|node| node.stop());
    }
}
