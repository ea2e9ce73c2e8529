//! Three processes with their disks. The clients run in the leader's process, on the same arbiter
//! as its actors.

use std::sync::Arc;

use actix_rt::ArbiterHandle;
use consensus_actors::Result;

use crate::{
    cluster::{GROUPS, LeaderCluster, Setup, run_clients},
    load::{self, Load},
    map::{self, Level, MapClient},
    report::Row,
};

/// Measures puts of values with this size.
pub(crate) fn puts(setup: &Setup<'_>, mode: &str, value_bytes: usize) -> Result<Row> {
    let cluster = LeaderCluster::map(setup)?;
    let load = Load::begin(setup.span.warm_up, setup.span.measured);
    let value = "v".repeat(value_bytes);
    let tally = run_clients(setup.clients, |number| {
        let put = map::puts(&cluster.hosted[0], &value);
        (cluster.arbiter(), Arc::clone(&load).client(number, put))
    });
    Ok(setup.row(mode, &load, &tally))
}

/// Measures queries at a read level.
pub(crate) fn reads(setup: &Setup<'_>, mode: &str, level: Level) -> Result<Row> {
    let cluster = LeaderCluster::map(setup)?;
    Ok(reads_by(setup, mode, &cluster.hosted[0], cluster.arbiter(), level))
}

/// Measures queries at a read level. The clients run on the given arbiter of a node.
pub(crate) fn reads_by(
    setup: &Setup<'_>,
    mode: &str,
    client: &MapClient,
    arbiter: ArbiterHandle,
    level: Level,
) -> Row {
    let load = Load::begin(setup.span.warm_up, setup.span.measured);
    let tally = run_clients(setup.clients, |number| {
        (arbiter.clone(), Arc::clone(&load).client(number, map::reads(client, level)))
    });
    setup.row(mode, &load, &tally)
}

/// Measures puts into many groups at the same time. Each group has its own clients.
pub(crate) fn groups(setup: &Setup<'_>, groups: u64) -> Result<Row> {
    let cluster = LeaderCluster::maps(setup)?;
    let load = Load::begin(setup.span.warm_up, setup.span.measured);
    let value = "v".repeat(load::VALUE_BYTES);
    assert!(groups <= GROUPS, "there are {GROUPS} groups to measure");
    let all = setup.clients * groups as usize;
    let tally = run_clients(all, |number| {
        let group = 1 + number as usize % groups as usize;
        let put = map::puts(&cluster.hosted[group], &value);
        (cluster.arbiter(), Arc::clone(&load).client(number, put))
    });
    Ok(setup.row("groups-100", &load, &tally))
}
