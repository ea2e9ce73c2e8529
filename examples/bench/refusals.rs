//! Commands on one large state that succeed, and that fail.

use std::{collections::BTreeMap, sync::Arc};

use consensus_actors::{MemoryCluster, Result, prelude::*};

use crate::{
    cluster::{Setup, run_clients},
    load::Load,
    report::Report,
};

const ACCOUNTS: u64 = 100_000;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Ledger {
    cents: BTreeMap<u64, u64>,
}

#[replicated]
impl Ledger {
    #[command]
    fn open(&mut self) {
        self.cents.extend((0..ACCOUNTS).map(|account| (account, 1 << 40)));
    }

    #[command]
    fn withdraw(&mut self, account: u64, cents: u64) -> Result<(), ()> {
        let balance = self.cents.get_mut(&account).ok_or(())?;
        *balance = balance.checked_sub(cents).ok_or(())?;
        Ok(())
    }

    #[command(checks_first)]
    fn withdraw_checked(&mut self, account: u64, cents: u64) -> Result<(), ()> {
        self.withdraw(account, cents)
    }
}

/// Measures withdrawals on a cluster in memory: covered ones, and both kinds of refused ones.
pub(crate) fn measure(setup: &Setup<'_>, report: &mut Report) -> Result {
    let cluster = MemoryCluster::configured(setup.replication.nodes(), |node| {
        setup.replication.configure(node)
    })?;
    let runtime = actix_rt::System::new();
    let ledger = runtime.block_on(cluster.host::<Ledger>("ledger"))?.remove(0);
    runtime.block_on(ledger.open().into_future())?;
    for (mode, cents, checks_first) in [
        ("succeeding", 1, false),
        ("refused", u64::MAX, false),
        ("refused-checks-first", u64::MAX, true),
    ] {
        let load = Load::begin(setup.span.warm_up, setup.span.measured);
        let tally = run_clients(setup.clients, |number| {
            let ledger = ledger.clone();
            let withdraw = move |operation: u64| {
                let account = operation.wrapping_mul(7_919) % ACCOUNTS;
                if checks_first {
                    ledger.withdraw_checked(account, cents).into_future()
                } else {
                    ledger.withdraw(account, cents).into_future()
                }
            };
            (cluster.nodes()[0].arbiter(), Arc::clone(&load).client(number, withdraw))
        });
        report.add(setup.row(mode, &load, &tally));
    }
    Ok(())
}
