//! The order of the commands to one key, while frames are lost and while the key moves.

use std::{rc::Rc, time::Duration};

use consensus_core::replica::Mutant;
use tokio::time::sleep;

use super::run;
use crate::{
    base::{known_bugs::KnownBug, runtime::join_all},
    config::{protocols::Protocol, sharding::Sharding},
    testing::virtual_time::{
        machines::client_machine,
        network::Odds,
        search::{
            bursts,
            callers::{account, connect},
            observer::await_hand_over,
            operator::split_at,
            plan::Plan,
            rest::eventually,
        },
    },
};

/// Sends bursts from each node in turn, and from an external client, while a tenth of all frames is
/// lost.
fn send_bursts_on_lossy_links(protocol: Protocol) {
    run(Plan { protocol, ..Plan::calm(3) }, async |service, mut random| {
        let key = service.keys().swap_remove(0);
        service.machines.add(client_machine(service.generation));
        let remote = [connect(&service).await.expect("the cluster serves")];
        service.machines.network.set_odds(Odds { loss: 100, delay: 0, delay_max: 0 });
        for _ in 0..8 {
            for host in service.hosts() {
                let service = Rc::clone(&service);
                let mut random = random.fork();
                let families = host.handles.families.clone();
                let burst =
                    async move { bursts::to_accounts(&service, &families, key, &mut random).await };
                host.process.run(burst).await;
            }
            bursts::to_accounts(&service, &remote, key, &mut random).await.ok();
        }
    });
}

// Goal: no command overtakes one that is lost, with a leader and without one.
#[test]
fn lost_commands_are_not_overtaken() {
    send_bursts_on_lossy_links(Protocol::Raft);
    send_bursts_on_lossy_links(Protocol::EPaxos);
}

#[test]
#[should_panic(expected = "has overtaken operation")]
fn lost_commands_would_be_overtaken_without_predecessors() {
    KnownBug::put_back(Some(KnownBug::OfCore(Mutant::PredecessorsIgnored)));
    send_bursts_on_lossy_links(Protocol::Raft);
}

// Goal: many commands that are in flight while their key moves all succeed, soon and in order.
// Method: they begin with the hand-over, one in each millisecond.
#[test]
fn commands_follow_their_key_in_order() {
    run(Plan { sharding: Sharding::Range, ..Plan::calm(3) }, async |service, _| {
        let key = service.keys().pop().expect("the plan has keys");
        let host = service.await_host(1).await;
        let account = Rc::new(account(&service, &host.handles.families, key));
        let (_, root_token) = account.end().token().await.expect("the cluster serves");

        let caller = Rc::clone(&account);
        let send_all = async move {
            let send = async |id: u64| {
                sleep(Duration::from_millis(id)).await;
                caller.note(id).deadline("2s").await.map(|receipt| receipt.position)
            };
            join_all((1..=500).map(send)).await
        };
        let commands = async {
            await_hand_over(&service).await;
            host.process.run(send_all).await
        };
        let ((), positions) = tokio::join!(split_at(&service, &host, key), commands);
        assert_eq!(positions, Some(Vec::from_iter((1..=500).map(Ok))));

        eventually("the move of the key", async || {
            let (_, token) = account.end().token().await.map_err(|error| error.to_string())?;
            let has_moved = token.group() != root_token.group();
            has_moved.then_some(()).ok_or_else(|| "the root has the key".to_owned())
        })
        .await;
    });
}
