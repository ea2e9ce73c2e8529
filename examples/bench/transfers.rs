//! Transfers between two accounts, as transactions over the groups of a family.

#[cfg(feature = "postgres")]
pub(crate) mod postgres;

use std::sync::Arc;

use consensus_actors::{Family, Node, Result, prelude::*};

use crate::{
    cluster::{LeaderCluster, Setup, run_clients},
    hosted_groups::HostedGroups,
    load::{Load, key},
    report::Row,
};

const NAME: &str = "bank";

/// An account that may be overdrawn, so that no transfer is refused.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
pub(crate) struct Account {
    cents: i64,
}

#[replicated]
impl Account {
    #[command(tx)]
    fn add(&mut self, cents: i64) -> i64 {
        self.cents += cents;
        self.cents
    }
}

/// Which accounts a transfer uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Accounts {
    /// Any two of ten thousand.
    Uniform,
    /// In half of the transfers, one of them is one of ten.
    Skewed,
}

impl Accounts {
    fn of(self, operation: u64) -> (String, String) {
        let first = match self {
            Self::Skewed if operation.is_multiple_of(2) => operation / 2 % 10,
            Self::Skewed | Self::Uniform => operation,
        };
        (key(first), key(operation.wrapping_add(5_003)))
    }
}

/// Hosts the accounts on a node.
pub(crate) async fn host(node: &Node) -> Result<Family<Account>> {
    node.family::<Account>(NAME).await
}

/// Starts three processes with their disks. The first one is this process, and leads all groups.
pub(crate) fn start_bank(setup: &Setup<'_>) -> Result<LeaderCluster<Family<Account>>> {
    let nodes = setup.replication.nodes();
    LeaderCluster::start(setup, nodes, HostedGroups::Bank, async |node| {
        let bank = host(&node).await?;
        if setup.replication.needs_transfer() {
            for group in bank.groups() {
                group.transfer(Some(1)).deadline("20s").await?;
            }
        }
        Ok(bank)
    })
}

/// Measures transfers. The clients run in the leader's process.
pub(crate) fn measure(setup: &Setup<'_>, mode: &str, accounts: Accounts) -> Result<Row> {
    let cluster = start_bank(setup)?;
    let load = Load::begin(setup.span.warm_up, setup.span.measured);
    let tally = run_clients(setup.clients, |number| {
        let bank = cluster.hosted.clone();
        let transfer = move |operation| {
            let (from, to) = accounts.of(operation);
            let transfer = bank.transaction().call(bank.at(from).add(-1));
            transfer.call(bank.at(to).add(1)).timeout("20s").commit()
        };
        (cluster.arbiter(), Arc::clone(&load).client(number, transfer))
    });
    Ok(setup.row(mode, &load, &tally))
}
