//! A cluster in one process, with everything in memory.

use std::sync::Arc;

use consensus_actors::{MemoryCluster, Result};

use crate::{
    cluster::{Setup, run_clients},
    load::{self, Load},
    map::{self, Map, MapClient},
    report::Row,
};

/// Measures puts by clients on the leader's arbiter. The followers' states are on a second thread.
pub(crate) fn puts(setup: &Setup<'_>) -> Result<Row> {
    let cluster = MemoryCluster::configured(setup.replication.nodes(), |node| {
        setup.replication.configure(node)
    })?;
    let runtime = actix_rt::System::new();
    let second = actix_rt::Arbiter::new();
    let clients: Vec<MapClient> = runtime.block_on(async {
        let mut clients = Vec::new();
        for node in cluster.nodes() {
            let hosting = node.host::<Map>("map");
            clients.push(if node.id() > 1 {
                hosting.on_arbiter(second.handle()).await?
            } else {
                hosting.await?
            });
        }
        Ok::<_, consensus_actors::Error>(clients)
    })?;
    let first = runtime.block_on(setup.replication.client_of_leader(&clients))?;
    let load = Load::begin(setup.span.warm_up, setup.span.measured);
    let value = "v".repeat(load::VALUE_BYTES);
    let arbiter = cluster.nodes()[0].arbiter();
    let tally = run_clients(setup.clients, |number| {
        let put = map::puts(&first, &value);
        (arbiter.clone(), Arc::clone(&load).client(number, put))
    });
    Ok(setup.row("mem", &load, &tally))
}
