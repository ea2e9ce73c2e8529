//! Calls that may take longer than their idempotency keys are kept.
//!
//! One call cannot reach the group for a while. Meanwhile, another call with the same key takes
//! effect, and the key expires.

use std::{rc::Rc, time::Duration};

use tokio::time::sleep;

use super::{lean::add_name_once, run};
use crate::{
    replicated::client::Client,
    testing::virtual_time::{
        faults::Cluster,
        machines::client_machine,
        name_list::{NameList, command},
        network::{PartitionMode, address},
        search::{
            mistakes::settings::{WrongSetting, restart_with},
            plan::Plan,
            program::NAMES,
            rest::await_service,
            service::Service,
        },
    },
};

/// Lets all groups keep their keys for one second.
async fn shorten_lifetime(service: &Rc<Service>) {
    restart_with(service, &service.nodes(), Some(WrongSetting::ShortKeyLifetime)).await;
    await_service(service).await;
    sleep(Duration::from_secs(3)).await;
}

fn cut_off(service: &Service, machine: u64) {
    let pairs = Vec::from_iter(service.others(machine).into_iter().map(|node| (machine, node)));
    service.machines.network.partition(&pairs, PartitionMode::Lose);
    service.machines.network.cut_both_ways();
}

async fn heal_after_expiry(service: &Service) {
    sleep(Duration::from_secs(3)).await;
    service.machines.network.heal();
}

// Goal: a transaction with a long timeout does not commit after its key has expired.
#[test]
fn transaction_ends_with_its_key() {
    run(Plan { keys: 1, ..Plan::calm(3) }, async |service, _| {
        shorten_lifetime(&service).await;
        let grant = async |node| {
            let family = service.running(node).handles.families[0].clone();
            let transaction = family.transaction().call(family.at("k00").grant(7));
            transaction.key("once").timeout("60m").commit().await
        };
        cut_off(&service, 1);
        sleep(Duration::from_secs(3)).await;
        let (delayed, ()) = tokio::join!(grant(1), async {
            grant(2).await.expect("a majority serves");
            heal_after_expiry(&service).await;
        });
        assert!(delayed.is_err(), "it has taken effect twice");
    });
}

// Goal: a remote client does not repeat a command with a long deadline after its key has expired.
#[test]
fn remote_command_ends_with_its_key() {
    run(Plan::lean(1), async |service, _| {
        shorten_lifetime(&service).await;
        let machine = client_machine(1);
        service.machines.add(machine);
        let connecting = Client::<NameList>::connect([address(1).to_string()], NAMES);
        let client = connecting.within(service.machines.surroundings(machine)).await.unwrap();
        cut_off(&service, machine);
        let call = client.apply(&command(7, 0)).key("key-7").deadline("60m");
        let (delayed, ()) = tokio::join!(call.into_future(), async {
            add_name_once(&service.running(1), 7).await.expect("the node serves");
            heal_after_expiry(&service).await;
        });
        assert!(delayed.is_err(), "it has taken effect twice");
    });
}

// Goal: a command does not wait at its group's gate for longer than its key is kept.
#[test]
fn waiting_command_ends_with_its_key() {
    run(Plan::lean(3), async |service, _| {
        shorten_lifetime(&service).await;
        let leader = service.await_leader(NAMES).await;
        let follower = service.running(service.others(leader)[0]);
        cut_off(&service, follower.id);
        // These fill the window until the node is back.
        for name in 100..300 {
            follower.names().apply(&command(name, 0)).deadline("60s").send().unwrap();
        }
        let (delayed, ()) = tokio::join!(add_name_once(&follower, 7), async {
            add_name_once(&service.running(leader), 7).await.expect("a majority serves");
            heal_after_expiry(&service).await;
        });
        assert!(delayed.is_err(), "it has taken effect twice");
    });
}
