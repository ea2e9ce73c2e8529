//! Three processes with their disks. The clients run in a fourth process, on one runtime, and share
//! a connection.

use std::sync::Arc;

use consensus_actors::Result;

use crate::{
    cluster::{Members, NODES, Setup},
    hosted_groups::HostedGroups,
    load::{self, Load, Tally},
    map::{self, MapClient},
    report::Row,
};

/// Puts over one connection.
pub(crate) fn puts(setup: &Setup<'_>) -> Result<Row> {
    let members = Members::start(setup, (NODES, HostedGroups::Maps), 1..=NODES)?;
    let value = "v".repeat(load::VALUE_BYTES);
    calls(setup, "durable-remote", members.addresses(), |client| map::puts(client, &value))
}

/// Measures calls over one connection to the nodes at `addresses`. `make` returns the function with
/// which a client makes its calls.
pub(crate) fn calls<C, A, T>(
    setup: &Setup<'_>,
    mode: &str,
    addresses: Vec<String>,
    make: impl Fn(&MapClient) -> C,
) -> Result<Row>
where
    C: FnMut(u64) -> A + Send + 'static,
    A: Future<Output = Result<T>> + Send + 'static,
    T: 'static,
{
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let connecting = MapClient::connect(addresses, "map").deadline("20s");
        let client = connecting.on_this_runtime().await?;
        client.put(load::key(0), String::new()).deadline("20s").await?;
        let load = Load::begin(setup.span.warm_up, setup.span.measured);
        let clients = (0..setup.clients as u64)
            .map(|number| tokio::spawn(Arc::clone(&load).client(number, make(&client))));
        let mut all = Tally::default();
        for client in clients.collect::<Vec<_>>() {
            all.add(&client.await.expect("every client ends its work"));
        }
        Ok(setup.row(mode, &load, &all))
    })
}
