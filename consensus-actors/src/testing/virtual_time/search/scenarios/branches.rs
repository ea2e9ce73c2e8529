//! Branches of services whose coordinator is gone long before they expire.

use std::time::Duration;

use consensus_actors::transaction::CommitProtocol;
use tokio::time::sleep;

use super::run;
use crate::{
    base::sync::lock,
    node::operations::membership::request::MemberRole,
    testing::virtual_time::search::{
        desks::Desks,
        operator::{Operator, removal},
        plan::Plan,
        rest::within,
        service::Service,
    },
};

fn prepared_branches(service: &Service) -> usize {
    lock(&service.outside).desks.prepared().len()
}

/// Begins a booking with a long timeout, and crashes its node once both desks have prepared it.
async fn crash_during_booking(service: &Service, node: u64, protocol: CommitProtocol) {
    let host = service.await_host(node).await;
    let handles = host.handles.clone();
    // A desk refuses some bookings.
    let bookings = host.process.run(async move {
        for operation in 1..100 {
            let [front, back] = Desks::branches(&handles.node, operation);
            let transaction = handles.families[0].transaction().protocol(protocol);
            transaction.branch(front).branch(back).timeout("60m").commit().await.ok();
        }
    });
    let crash = async {
        while prepared_branches(service) < 2 {
            sleep(Duration::from_millis(1)).await;
        }
        service.machines.crash(node, true);
    };
    tokio::join!(bookings, crash);
}

async fn await_end_of_branches(service: &Service) {
    within(Duration::from_secs(20), "the end of the branches", async || {
        match prepared_branches(service) {
            0 => Ok(()),
            count => Err(format!("{count} are in doubt")),
        }
    })
    .await;
}

fn abandon_booking(protocol: CommitProtocol) {
    run(Plan { keys: 1, ..Plan::calm(3) }, async move |service, _| {
        crash_during_booking(&service, 1, protocol).await;
        service.bring_back(1).await;
        await_end_of_branches(&service).await;
    });
}

// Goal: a service does not keep its locks for a transaction that no node runs any more.
#[test]
fn abandoned_branches_end_before_they_expire() {
    abandon_booking(CommitProtocol::TwoPhaseCommit);
    abandon_booking(CommitProtocol::PaxosCommit);
}

// Goal: the other nodes end the branches that a learner had prepared when it was lost.
#[test]
fn branches_of_a_removed_learner_end() {
    run(Plan { keys: 1, ..Plan::calm(3) }, async |service, mut random| {
        let mut operator = Operator::new(&service, random.fork());
        operator.add(MemberRole::Learner).await;
        crash_during_booking(&service, 4, CommitProtocol::PaxosCommit).await;
        operator.change_members(removal(4)).await;
        await_end_of_branches(&service).await;
    });
}
