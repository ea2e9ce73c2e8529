//! Scenarios in which sinks report back after an outage of their provider.

use std::{rc::Rc, time::Duration};

use consensus_core::{
    GroupId, WallTime,
    client::{Admin, Ask},
    transaction::{Call, Decision, TransactionCommand, TransactionId},
};
use tokio::time::sleep;

use super::run;
use crate::{
    base::sync::lock,
    config::sharding::Sharding,
    testing::virtual_time::search::{
        callers::account,
        model::Key,
        new_cluster,
        operator::{self, Operator, split_at},
        payments::{Report, fill_outbox},
        plan::Plan,
        rest::{await_service, check_doctor, eventually, read_statements, within},
        service::{Service, node_id},
    },
};

const LEFT: Key = Key { family: 0, number: 1 };
const RIGHT: Key = Key { family: 1, number: 1 };

/// Returns a plan whose keys are so long that a few messages fill an outbox.
fn plan(nodes: u64) -> Plan {
    Plan { keys: 2, has_long_keys: true, ..Plan::calm(nodes) }
}

async fn fill(service: &Rc<Service>, key: Key, report: Report) {
    let host = service.hosts().swap_remove(0);
    assert!(fill_outbox(service, &host, key, report).await, "the outbox still takes payments");
}

/// Brings the provider back, and waits until each payment is booked once.
async fn await_books(service: &Service) {
    lock(&service.outside).provider.is_down = false;
    let host = service.hosts().swap_remove(0);
    within(Duration::from_secs(10), "the booking of all payments", async || {
        let statements = read_statements(service, &host).await?;
        service.model.borrow().check(&statements, &lock(&service.outside))
    })
    .await;
}

// Goal: two full outboxes on different leaders drain, although the sinks of each call both groups.
#[test]
fn sinks_that_report_back_empty_full_outboxes() {
    run(plan(2), async |service, _| {
        for (name, leader) in [("left.1-of-1", 1), ("right.1-of-1", 2)] {
            let group = service.running(1).shared().groups.find(name).expect("it is hosted");
            let transfer = Admin::Transfer { to: Some(node_id(leader)) };
            group.admin(transfer, None).await.expect("the cluster is calm");
        }
        for report in [Report::Transaction, Report::Command, Report::KeyedCommand, Report::Reply] {
            fill(&service, LEFT, report).await;
            fill(&service, RIGHT, report).await;
            await_books(&service).await;
        }
    });
}

// Goal: `doctor` tells an outage of the provider from a callback that the outbox refuses.
#[test]
fn doctor_names_the_cycle_of_a_sink() {
    run(plan(1), async |service, _| {
        let await_finding = async |words: &str| {
            eventually("a finding", async || {
                match check_doctor(&service, &service.running(1)).await {
                    Err(problem) if problem.contains(words) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })
            .await;
        };
        fill(&service, LEFT, Report::OtherTask).await;
        await_finding("waits for the failing sink \"invoice\"").await;
        lock(&service.outside).provider.is_down = false;
        await_finding("a cycle: the full outbox of left.1-of-1 waits for the sink \"invoice\"")
            .await;
    });
}

// Goal: a reply outlasts a lock that is longer than a call's deadline. The sink gets neither that
// message again nor the next one meanwhile.
// Method: the lock is that of a transaction whose home does not exist.
#[test]
fn reply_of_a_sink_outlasts_a_long_lock() {
    run(plan(1), async |service, _| {
        fill(&service, LEFT, Report::Reply).await;
        let host = service.running(1);
        let group = host.shared().groups.find("left.1-of-1").expect("it is hosted");
        let send = async |command: TransactionCommand| {
            let call = group.log.start::<()>(Ask::Command(command.to_request()));
            call.encoded_answer().await.expect("the group serves");
        };
        let (state, ask) = account(&service, &host.handles.families, LEFT).grant(0).into_parts();
        let Ask::Command(grant) = state.address(ask.expect("it is encoded")) else {
            unreachable!("`grant` is a command")
        };
        let id = TransactionId(1);
        let calls = vec![Call::Command(grant)];
        let expires = WallTime(u64::MAX);
        send(TransactionCommand::Prepare {
            reports_time: false,
            id,
            home: GroupId(7),
            expires,
            waits: true,
            calls,
        })
        .await;

        lock(&service.outside).provider.is_down = false;
        sleep(Duration::from_secs(12)).await;
        assert_eq!(
            lock(&service.outside).provider.charges,
            1,
            "the sink goes on without its reply"
        );
        send(TransactionCommand::Finish { id, decision: Decision::Abort }).await;
        await_books(&service).await;
    });
}

// Goal: each reply counts once in a family on disk whose key moves while the sink works, and again
// in a cluster that is restored from a backup with the full outbox.
#[test]
fn replies_of_sinks_count_once_after_a_split_and_a_restore() {
    let plan =
        Plan { sharding: Sharding::Range, storage_memory: Some(30_000), keys: 2, ..Plan::calm(1) };
    run(plan, async |service, mut random| {
        fill(&service, LEFT, Report::Reply).await;
        let backup = Operator::new(&service, random.fork()).last_backup().await;
        lock(&service.outside).provider.is_down = false;
        let has_begun = async || match lock(&service.outside).provider.charges {
            0 => Err("the provider is not called".to_owned()),
            _ => Ok(()),
        };
        eventually("a charge", has_begun).await;
        split_at(&service, &service.running(1), LEFT).await;
        await_books(&service).await;

        let restored = new_cluster::restore(&service, backup);
        await_service(&restored).await;
        operator::resume(&restored, &mut random).await;
        await_books(&restored).await;
    });
}
