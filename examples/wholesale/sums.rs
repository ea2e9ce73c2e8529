//! Adds up the rows of a warehouse. Scans see different moments, so the sums agree only while no
//! order or payment runs.

use consensus_actors::{Call, Family, KeyedState, Keyspace, Result, prelude::*, support::Reads};

use crate::shop::{DISTRICTS, Shop};

/// The fields have the names of TPC-C, in which `ytd` is the sum of the year to date.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Sums {
    pub(crate) ytd: i64,
    pub(crate) districts: Vec<DistrictSums>,
    pub(crate) customer_ytd: i64,
    pub(crate) customer_balance: i64,
    pub(crate) payments: i64,
    pub(crate) stock_ytd: i64,
    pub(crate) stock_cents: i64,
    pub(crate) stock_orders: i64,
    pub(crate) stock_remote: i64,
    pub(crate) lines: i64,
    pub(crate) line_quantity: i64,
    pub(crate) line_cents: i64,
    pub(crate) remote_lines: i64,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct DistrictSums {
    pub(crate) ytd: i64,
    pub(crate) next_order: u64,
    pub(crate) orders: u64,
    pub(crate) last_order: u64,
}

pub(crate) async fn of_warehouse(shop: &Keyspace<Shop>, warehouse: u32) -> Result<Sums> {
    let ytd = shop.warehouses.at(warehouse.to_string()).row().await?.received;
    let mut sums = Sums { ytd, ..Sums::default() };
    for district in 1..=DISTRICTS {
        add_district(shop, warehouse, district, &mut sums).await?;
    }
    let prefix = format!("{warehouse}/");
    for_each_row(
        &shop.customers,
        &prefix,
        |customer| customer.row(),
        |_, customer| {
            sums.customer_ytd += customer.paid;
            sums.customer_balance += customer.balance;
            sums.payments += customer.payments;
        },
    )
    .await?;
    for_each_row(
        &shop.stock,
        &prefix,
        |stock| stock.row(),
        |_, stock| {
            sums.stock_ytd += stock.sold;
            sums.stock_cents += stock.sold * stock.price;
            sums.stock_orders += stock.lines;
            sums.stock_remote += stock.remote_lines;
        },
    )
    .await?;
    Ok(sums)
}

async fn add_district(
    shop: &Keyspace<Shop>,
    warehouse: u32,
    number: u32,
    sums: &mut Sums,
) -> Result {
    let row = shop.districts.at(format!("{warehouse}/{number}")).row().await?;
    let next_order = row.last_order + 1;
    let mut district = DistrictSums { ytd: row.received, next_order, ..DistrictSums::default() };
    let prefix = format!("{warehouse}/{number}/");
    for_each_row(
        &shop.orders,
        &prefix,
        |order| order.row(),
        |key, order| {
            district.orders += 1;
            district.last_order = key[prefix.len()..].parse().expect("a key ends with a number");
            for (line, cents) in order.lines {
                sums.lines += 1;
                sums.line_quantity += i64::from(line.quantity);
                sums.line_cents += cents;
                sums.remote_lines += i64::from(line.supplier != warehouse);
            }
        },
    )
    .await?;
    sums.districts.push(district);
    Ok(())
}

/// Visits the states whose keys have a prefix, in the order of their keys.
async fn for_each_row<S: KeyedState>(
    table: &Family<S>,
    prefix: &str,
    read: fn(&S::Client) -> Call<S, Reads>,
    mut visit: impl FnMut(&str, S),
) -> Result {
    let mut cursor = None;
    loop {
        let page = table.scan().prefix(prefix).resume(cursor).query(read).await?;
        for (key, row) in page.items {
            visit(&key, row);
        }
        cursor = page.next;
        if cursor.is_none() {
            return Ok(());
        }
    }
}
