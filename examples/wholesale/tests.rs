//! Orders and payments on simulated nodes that crash and lose messages.

use consensus_actors::{Keyspace, Result, prelude::*};

use crate::{
    rows::{Line, UnknownItem},
    shop::{self, NewOrder, Payment, Shop},
    sums::{self, Sums},
};

const WAREHOUSES: u32 = 3;
const ITEMS: u32 = 5;

async fn start(node: &Node) -> Result<Keyspace<Shop>> {
    shop::host(node).await
}

// Goal: each order and each payment takes effect in all of its warehouses, or in none.
// Method: few items, so that procedures often meet locks. Some orders name an unknown item.
#[simulate(service = start, seeds = 3)]
async fn sums_agree(sim: ServiceSim<Keyspace<Shop>>) -> Result {
    sim.settle().await;
    for warehouse in 1..=WAREHOUSES {
        shop::open(&sim.any(), warehouse, 1, ITEMS).await?;
    }
    sim.callers(6, 150, async |shop, g| {
        let warehouse = g.in_range(1..=WAREHOUSES);
        let district = g.in_range(1..=2);
        if g.range(0..2) == 0 {
            let customer_warehouse = g.in_range(1..=WAREHOUSES);
            let payment = Payment {
                district,
                customer_warehouse,
                customer_district: 1,
                customer: 1,
                cents: 7,
            };
            return shop::pay(shop, warehouse, payment).await.map(drop);
        }
        let mut line = || Line {
            item: g.in_range(1..=ITEMS + 1),
            supplier: g.in_range(1..=WAREHOUSES),
            quantity: 3,
        };
        let order = NewOrder { district, customer: 1, lines: vec![line(), line()] };
        match shop::place(shop, warehouse, order).await {
            Err(error) if error.refusal() == Some(UnknownItem) => Ok(()),
            placed => placed.map(drop),
        }
    })
    .await;
    sim.settle().await;

    let mut all = Vec::new();
    for warehouse in 1..=WAREHOUSES {
        let sums = sums::of_warehouse(&sim.any(), warehouse).await?;
        assert_eq!(sums.ytd, sums.districts.iter().map(|district| district.ytd).sum::<i64>());
        for district in &sums.districts {
            assert_eq!([district.orders, district.next_order - 1], [district.last_order; 2]);
        }
        all.push(sums);
    }
    let total = |field: fn(&Sums) -> i64| all.iter().map(field).sum::<i64>();
    assert!(total(|sums| sums.remote_lines) > 0);
    assert_eq!(total(|sums| sums.ytd), total(|sums| sums.customer_ytd));
    assert_eq!(total(|sums| sums.stock_cents), total(|sums| sums.line_cents));
    assert_eq!(total(|sums| sums.stock_remote), total(|sums| sums.remote_lines));
    Ok(())
}
