//! Queries that wait until their replies change.

use std::time::Duration;

use consensus_core::{
    Ticket,
    eventual::{Action, Input, Level, Request},
};
use twox_hash::XxHash3_64;

use crate::cluster::{Cart, Cluster, Command::*, request};

/// Has node 3 hold a query, with a timeout of 20 s.
fn watch(cluster: &mut Cluster) {
    let query = request(Action::Query(vec![0xc0].into()), Level::One);
    let known = XxHash3_64::oneshot(&cluster.call(3, query.clone()).unwrap().reply);
    let query = Request { timeout: Duration::from_secs(20), ..query }.unless_reply_is(known);
    cluster.inputs.push_back((3, Input::Calls(vec![(Ticket(1), query)])));
}

/// Lets time pass, and returns the items that the watch has got, if it was answered.
fn items_after(cluster: &mut Cluster, ticks: u32) -> Option<Vec<u32>> {
    cluster.run(ticks);
    let cart: Cart = rmp_serde::from_slice(&cluster.answer.take()?.unwrap().reply).unwrap();
    Some(cart.items.iter().copied().collect())
}

// Goal: a write, a delete, and a merge after a cut each answer a watch on another node.
#[test]
fn each_kind_of_change_answers_a_watch() {
    let mut cluster = Cluster::new();
    watch(&mut cluster);
    assert_eq!(items_after(&mut cluster, 10), None);
    cluster.write(1, Put(1));
    assert_eq!(items_after(&mut cluster, 2), Some(vec![1]));

    watch(&mut cluster);
    cluster.call(2, request(Action::Delete, Level::One)).unwrap();
    assert_eq!(items_after(&mut cluster, 2), Some(vec![]));

    watch(&mut cluster);
    cluster.isolated = [3].into();
    cluster.write(1, Put(2));
    assert_eq!(items_after(&mut cluster, 10), None);
    cluster.isolated.clear();
    assert_eq!(items_after(&mut cluster, 50), Some(vec![2]));
}

// Goal: a watch without news is answered well before its deadline, and at once if its node stops.
#[test]
fn quiet_watch_is_not_held_for_ever() {
    let mut cluster = Cluster::new();
    watch(&mut cluster);
    assert_eq!(items_after(&mut cluster, 95), None);
    assert_eq!(items_after(&mut cluster, 15), Some(vec![]));

    watch(&mut cluster);
    assert_eq!(items_after(&mut cluster, 1), None);
    let mut effects = Vec::new();
    cluster.replicas.get_mut(&3).unwrap().close_watches(&mut effects);
    cluster.carry_out(3, effects);
    assert_eq!(items_after(&mut cluster, 0), Some(vec![]));
}
