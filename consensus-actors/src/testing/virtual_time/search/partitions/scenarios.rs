//! The callers of the keyspace in a cluster without faults, and the bugs that their check must find.

use std::time::Duration;

use consensus_core::replica::Mutant;
use tokio::time::sleep;

use crate::{
    base::known_bugs::KnownBug,
    config::sharding::Sharding,
    testing::virtual_time::search::{callers::Callers, plan::Plan, rest, scenarios::run},
};

fn call_while_regions_split() {
    let plan = Plan {
        has_keyspace: true,
        sharding: Sharding::Hash,
        storage_memory: Some(30_000),
        work: Vec::new(),
        ..Plan::calm(3)
    };
    run(plan, async |service, random| {
        rest::await_service(&service).await;
        Callers::during(&service, random, sleep(Duration::from_secs(15))).await;
        super::check(&service).await;
    });
}

// Goal: procedures and transactions have one serial order, in memory and on disk.
#[test]
fn procedures_are_serializable() {
    call_while_regions_split();
}

#[test]
#[should_panic(expected = "two operations have the position")]
fn procedure_that_ignores_locks_is_found() {
    KnownBug::put_back(Some(KnownBug::OfCore(Mutant::ProcedureIgnoresLocks)));
    call_while_regions_split();
}
