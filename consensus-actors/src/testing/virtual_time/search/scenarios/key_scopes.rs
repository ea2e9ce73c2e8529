//! Transactions whose idempotency keys belong to a state.

use std::time::Duration;

use consensus_actors::{Code, Result};
use tokio::time::sleep;

use super::run;
use crate::{
    base::sync::lock,
    config::sharding::Sharding,
    testing::virtual_time::{
        faults::Cluster,
        search::{
            callers::KeyForm,
            desks::Desks,
            operator::split_at,
            plan::Plan,
            rest::served,
            service::{Host, Service},
        },
    },
};

fn plan() -> Plan {
    Plan { keys: 1, ..Plan::calm(3) }
}

/// Adds a note to an account in each family, and returns their positions. The scope alternates with
/// the order, so that it is the home only for some.
fn pay(host: &Host, order: u64, form: KeyForm) -> impl Future<Output = Result<Vec<u64>>> + use<> {
    pay_within(host, order, form, Duration::from_secs(5))
}

fn pay_within(
    host: &Host,
    order: u64,
    form: KeyForm,
    timeout: Duration,
) -> impl Future<Output = Result<Vec<u64>>> + use<> {
    let families = &host.handles.families;
    let accounts = [0, 1].map(|family| families[family].at("k00"));
    let transaction =
        families[0].transaction().calls(accounts.iter().map(|account| account.grant(order)));
    let transaction = form.add_key(transaction, order, &accounts[order as usize % 2]);
    async move {
        let (receipts,) = transaction.timeout(timeout).commit().await?;
        Ok(receipts.iter().map(|receipt| receipt.position).collect())
    }
}

async fn pay_patiently(host: &Host, order: u64) -> Vec<u64> {
    served("a payment", async || pay(host, order, KeyForm::Scoped).await).await
}

// Goal: the transitional form finds the keys of both other forms, and they find its keys.
#[test]
fn change_of_form_pays_once() {
    use KeyForm::{Scoped, Transitional, Unscoped};

    run(plan(), async |service, _| {
        let pairs = [
            (Unscoped, Transitional),
            (Transitional, Unscoped),
            (Transitional, Scoped),
            (Scoped, Transitional),
        ];
        for order in 0..16 {
            let (first, retry) = pairs[order as usize / 4];
            let paid = pay(&service.running(1), order, first).await.unwrap();
            assert_eq!(
                pay(&service.running(2), order, retry).await.unwrap(),
                paid,
                "it is paid twice"
            );
        }
    });
}

// Goal: whenever its node crashes, a transaction is committed once, and its retry gets the replies.
#[test]
fn retry_after_a_crash_gets_the_replies() {
    run(plan(), async |service, _| {
        let began = tokio::time::Instant::now();
        let first = pay_patiently(&service.running(1), 0).await;
        let duration = began.elapsed();
        for order in 1..=16 {
            let host = service.await_host(1).await;
            pay_patiently(&host, 0).await;
            let crash = async {
                sleep(duration * order as u32 / 16).await;
                service.machines.crash(1, false);
            };
            tokio::join!(host.process.run(pay(&host, order, KeyForm::Scoped)), crash);
            let expected = Vec::from_iter(first.iter().map(|position| position + order));
            assert_eq!(pay_patiently(&service.running(2), order).await, expected);
            service.restart(1);
        }
    });
}

// Goal: whenever its timeout ends, a transaction that commits stores its replies.
#[test]
fn retry_after_a_timeout_gets_the_replies() {
    run(plan(), async |service, _| {
        let host = service.running(1);
        let first = pay_patiently(&host, 0).await;
        for order in 1..=80_u64 {
            let timeout = Duration::from_millis(order.div_ceil(2));
            pay_within(&host, order, KeyForm::Scoped, timeout).await.ok();
            let expected = Vec::from_iter(first.iter().map(|position| position + order));
            assert_eq!(pay_patiently(&host, order).await, expected);
        }
    });
}

// Goal: a key moves to another region with its state.
#[test]
fn key_follows_its_state() {
    for sharding in [Sharding::Range, Sharding::Hash] {
        run(Plan { sharding, ..plan() }, async |service, _| {
            let host = service.running(1);
            let paid = [pay_patiently(&host, 0).await, pay_patiently(&host, 1).await];
            for family in [0, 1] {
                split_at(&service, &host, Service::key_of(family, "k00")).await;
            }
            sleep(Duration::from_secs(10)).await;
            assert_eq!([pay_patiently(&host, 0).await, pay_patiently(&host, 1).await], paid);
        });
    }
}

// Goal: a node that restarts alone tells a caller to retry, and does not blame the release.
#[test]
fn lone_node_asks_for_a_retry() {
    run(plan(), async |service, _| {
        pay_patiently(&service.running(1), 0).await;
        for node in service.nodes() {
            service.machines.crash(node, false);
        }
        service.restart(1);
        let error = pay(&service.await_host(1).await, 0, KeyForm::Scoped).await.unwrap_err();
        assert!(matches!(error.code(), Code::NoLeader | Code::Deadline), "{error}");
        service.restart(2);
        service.restart(3);
        pay_patiently(&service.running(1), 0).await;
    });
}

// Goal: the repeat of a committed transaction does not run the code of its service.
#[test]
fn repeat_calls_no_service() {
    run(plan(), async |service, _| {
        let handles = service.running(3).handles;
        let book = async || {
            let account = handles.families[0].at("k00");
            let [desk, _] = Desks::branches(&handles.node, 1);
            let booking = handles.node.transaction().call(account.grant(1)).branch(desk);
            let booking = KeyForm::Scoped.add_key(booking, 1, &account);
            booking.commit().await.map(drop)
        };
        let requests = || lock(&service.outside).desks.0[0].requests();
        served("a booking", &book).await;
        let before = requests();
        book().await.unwrap();
        assert_eq!(requests(), before, "the service runs again");
    });
}
