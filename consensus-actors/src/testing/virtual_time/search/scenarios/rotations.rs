//! Scenarios in which the key of a PBFT node is rotated while that node is down.

use std::{rc::Rc, time::Duration};

use tokio::time::sleep;

use super::run;
use crate::{
    config::protocols::Protocol,
    testing::virtual_time::search::{
        operator::Operator, owners::approve_everywhere, plan::Plan, rest::await_service,
        service::Service,
    },
};

/// The node that gets a new key.
const ROTATED: u64 = 2;

/// Stops the node, and runs a scenario that rotates its key and starts it again. The cluster must
/// then serve without another node, which takes votes under the new key.
fn play(scenario: impl AsyncFnOnce(&Rc<Service>, &mut Operator) + 'static) {
    let plan = Plan { protocol: Protocol::Pbft, ..Plan::calm(4) };
    run(plan, async |service, random| {
        service.machines.crash(ROTATED, false);
        scenario(&service, &mut Operator::new(&service, random)).await;
        service.give_up(4);
        await_service(&service).await;
        let node = service.host(ROTATED).expect("it serves").shared();
        let auth = node.identity.auth.as_ref().expect("it has keys");
        assert_eq!(auth.keyring_in_force().epoch(), 2);
    });
}

// Goal: a node that finds a new key in its folder at its start follows the change that it has missed.
#[test]
fn node_starts_with_a_key_that_was_rotated_meanwhile() {
    play(async |service, operator| {
        operator.rotate_key(ROTATED);
        operator.finish().await;
        service.reconfigure(ROTATED, |_| {}).await;
    });
}

// Goal: the operator also gives the new keys to a node that has only just begun to start.
#[test]
fn starting_node_gets_the_keys_that_it_has_missed() {
    play(async |service, operator| {
        service.owners.borrow_mut().change(None, Some(ROTATED));
        operator.finish().await;
        service.reconfigure(ROTATED, |_| {}).await;
        operator.finish().await;
    });
}

// Goal: a node that starts with only its retired key is not ready. It votes again as soon as its
// owner approves the new key, without another restart.
#[test]
fn node_with_a_retired_key_waits_for_its_owner() {
    play(async |service, operator| {
        service.owners.borrow_mut().change(None, Some(ROTATED));
        operator.finish().await;
        service.reconfigure(ROTATED, |_| {}).await;
        sleep(Duration::from_secs(10)).await;
        assert!(!service.host(ROTATED).expect("it runs").is_ready());
        approve_everywhere(service);
    });
}
