//! Three processes with their disks. The clients run in a fourth process, on one runtime, and share
//! a connection.

use std::sync::Arc;

use consensus_actors::Result;

use crate::{
    cluster::{Members, Setup},
    hosted_groups::HostedGroups,
    load::{self, Load, Tally},
    map::{self, MapClient},
    report::Row,
};

/// Puts over one connection.
pub(crate) fn puts(setup: &Setup<'_>) -> Result<Row> {
    let nodes = setup.replication.nodes();
    let members = Members::start(setup, nodes, HostedGroups::MapWithoutHttp, 1..=nodes)?;
    let value = "v".repeat(load::VALUE_BYTES);
    calls(setup, "durable-remote", &members, 1, |client| map::puts(client, &value))
}

/// Measures calls to the members, over a number of connections. `make` returns the function with
/// which a client makes its calls.
pub(crate) fn calls<C, A, T>(
    setup: &Setup<'_>,
    mode: &str,
    members: &Members,
    connections: usize,
    make: impl Fn(&MapClient) -> C,
) -> Result<Row>
where
    C: FnMut(u64) -> A + Send + 'static,
    A: Future<Output = Result<T>> + Send + 'static,
    T: 'static,
{
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut connected = Vec::new();
        for _ in 0..connections {
            let mut connecting = MapClient::connect(members.addresses(), "map").deadline("20s");
            if let Some(key) = members.client_key() {
                connecting = connecting.key_file(key);
            }
            let client = connecting.on_this_runtime().await?;
            client.put(load::key(0), String::new()).deadline("20s").await?;
            connected.push(client);
        }
        let load = Load::begin(setup.span.warm_up, setup.span.measured);
        let clients = (0..setup.clients as u64)
            .zip(connected.iter().cycle())
            .map(|(number, client)| tokio::spawn(Arc::clone(&load).client(number, make(client))));
        let mut all = Tally::default();
        for client in clients.collect::<Vec<_>>() {
            all.add(&client.await.expect("every client ends its work"));
        }
        Ok(setup.row(mode, &load, &all))
    })
}
