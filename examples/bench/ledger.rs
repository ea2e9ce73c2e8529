//! Transfers with ids between the accounts of one tenant, as procedures of `examples/cashbook`.

#[path = "../cashbook/book.rs"]
mod book;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use consensus_actors::{Keyspace, Node, Result};

use self::book::{Ledger, LedgerClient, Transfer};
use crate::{
    cluster::{LeaderCluster, Setup, run_clients},
    hosted_groups::HostedGroups,
    load::{KEYS, Load},
    report::Row,
};

/// The number of transfers in a list.
pub(crate) const LIST_LENGTH: usize = 1_000;

const DEADLINE: Duration = Duration::from_secs(20);

/// The id of the next transfer.
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

pub(crate) async fn host(node: &Node) -> Result<Keyspace<Ledger>> {
    node.keyspace("ledger").await
}

/// Starts three processes with their disks, and opens the accounts. The first one is this process,
/// and leads the tenant's group.
pub(crate) fn start(setup: &Setup<'_>) -> Result<LeaderCluster<LedgerClient>> {
    LeaderCluster::start(setup, setup.replication.nodes(), HostedGroups::Ledger, async |node| {
        let ledger = host(&node).await?;
        for group in ledger.partitions().groups() {
            group.transfer(Some(1)).deadline(DEADLINE).await?;
        }
        let tenant = ledger.at("acme");
        let openings = (0..KEYS).map(|number| tenant.open(number.to_string(), u32::MAX));
        let openings = Vec::from_iter(openings.map(|call| tokio::spawn(call.into_future())));
        for opening in openings {
            opening.await.expect("a call does not panic")?;
        }
        Ok(tenant)
    })
}

fn next_transfer() -> (String, Transfer) {
    let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
    let random = twox_hash::XxHash3_64::oneshot(&id.to_le_bytes());
    let account = |bits: u64| (bits % KEYS).to_string();
    (format!("{id:012}"), Transfer { from: account(random), to: account(random >> 32), cents: 1 })
}

pub(crate) async fn transfer(tenant: LedgerClient, deadline: Duration) -> Result {
    let (id, transfer) = next_transfer();
    tenant.transfer(id, transfer).deadline(deadline).await?.expect("no account is short of money");
    Ok(())
}

async fn transfer_list(tenant: LedgerClient) -> Result {
    let transfers = std::iter::repeat_with(next_transfer).take(LIST_LENGTH).collect();
    tenant.transfer_all(transfers).deadline(DEADLINE).await?.expect("no account is short of money");
    Ok(())
}

/// Measures single transfers. The clients run in the leader's process.
pub(crate) fn singles(setup: &Setup<'_>) -> Result<Row> {
    measure(setup, "ledger", |tenant| transfer(tenant, DEADLINE))
}

/// Measures lists. The rate is that of their transfers, and the latency that of a whole list.
pub(crate) fn lists(setup: &Setup<'_>) -> Result<Row> {
    let row = measure(setup, "ledger-lists", transfer_list)?;
    Ok(Row { ops_per_s: row.ops_per_s * LIST_LENGTH as f64, ..row })
}

fn measure<F: Future<Output = Result> + Send + 'static>(
    setup: &Setup<'_>,
    mode: &str,
    call: fn(LedgerClient) -> F,
) -> Result<Row> {
    let cluster = start(setup)?;
    let load = Load::begin(setup.span.warm_up, setup.span.measured);
    let tally = run_clients(setup.clients, |number| {
        let tenant = cluster.hosted.clone();
        (cluster.arbiter(), Arc::clone(&load).client(number, move |_| call(tenant.clone())))
    });
    Ok(setup.row(mode, &load, &tally))
}
