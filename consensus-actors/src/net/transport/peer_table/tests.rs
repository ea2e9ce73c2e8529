//! Tests of what a peer table learns, and which nodes it refuses.

use std::io;

use consensus_core::{Change, Members};

use super::*;

/// The table that was stored last.
#[derive(Clone, Default)]
struct RecordingStore(Arc<Mutex<SortedMap<NodeId, Peer>>>);

impl Store for RecordingStore {
    fn store(&self, peers: &SortedMap<NodeId, Peer>) -> io::Result<()> {
        lock(&self.0).clone_from(peers);
        Ok(())
    }

    fn retire(&self, _: &str) -> io::Result<()> {
        Ok(())
    }
}

fn node(number: u64) -> NodeId {
    NodeId::new(number).expect("tests use positive ids")
}

/// Accepts a caller as the handshake does.
fn accept(peer_table: &PeerTable, caller: &Claim) -> Result<(), PeerRejection> {
    peer_table.check_member(caller)?;
    peer_table.update_address(caller);
    Ok(())
}

fn claim(number: u64, incarnation: u128, address: &str) -> Claim {
    Claim { node: node(number), incarnation, address: Some(address.to_owned()) }
}

/// Returns the peer table of node 1, its store, and a membership of three nodes.
fn three_nodes() -> (PeerTable, RecordingStore, Membership) {
    let store = RecordingStore::default();
    let peer_table = PeerTable::new(node(1), true, SortedMap::new(), Box::new(store.clone()));
    let members = Members::new((1..=3).map(node)).expect("tests have members");
    let membership = Membership::from(members);
    let membership = membership.with_contact(node(2), "b:2").with_contact(node(3), "c:3");
    peer_table.update_membership(GroupId(1), &membership);
    (peer_table, store, membership)
}

fn address(peer_table: &PeerTable, number: u64) -> Option<String> {
    peer_table.reachable().remove(&node(number))
}

// Goal: the table takes addresses from a membership. If a node reports a new address, the table
// keeps that one, however often the membership repeats the old one. A new contact in the membership
// counts again.
#[test]
fn reported_addresses_replace_repeated_ones() {
    let (peer_table, store, membership) = three_nodes();
    assert_eq!(address(&peer_table, 2).as_deref(), Some("b:2"));
    accept(&peer_table, &claim(2, 22, "b:9")).expect("it is a member");
    peer_table.update_membership(GroupId(1), &membership);
    assert_eq!(address(&peer_table, 2).as_deref(), Some("b:9"));
    peer_table.close();
    assert_eq!(lock(&store.0)[&node(2)].address, "b:9", "it is durable");
    let moved = membership.with_contact(node(2), "b:10");
    peer_table.update_membership(GroupId(1), &moved);
    assert_eq!(address(&peer_table, 2).as_deref(), Some("b:10"));
}

// Goal: S1, RAFT-P15: a node with another incarnation is refused, and the address that it reports
// is ignored.
#[test]
fn another_incarnation_is_refused() {
    let (peer_table, _, _) = three_nodes();
    accept(&peer_table, &claim(2, 22, "b:2")).expect("it is a member");
    let refused = accept(&peer_table, &claim(2, 23, "b:7")).expect_err("it lost its disk");
    assert_eq!(refused.cause, Cause::Wiped);
    assert!(refused.reason.contains("replace 2 NEW ADDRESS"), "{refused}");
    assert!(!refused.reason.contains("16"), "no incarnation is told: {refused}");
    assert_eq!(address(&peer_table, 2).as_deref(), Some("b:2"));
}

// Goal: S2: a removed node is refused for ever, unless its removal was never committed and is
// rolled back. A node also knows when it was removed itself.
#[test]
fn removed_nodes_stay_removed() {
    let (peer_table, store, membership) = three_nodes();
    let without = |number| {
        let change = Change::Remove { node: node(number) };
        change.apply(&membership).expect("two are left")
    };
    peer_table.update_membership(GroupId(1), &without(3));
    assert_eq!(address(&peer_table, 3), None);
    let refused = accept(&peer_table, &claim(3, 33, "c:3")).expect_err("it was removed");
    assert_eq!(refused.cause, Cause::Removed);
    let refused = peer_table.check_applicant(&claim(3, 34, "c:3")).expect_err("nor as a new node");
    assert_eq!(refused.cause, Cause::Removed);
    peer_table.close();
    let peers = lock(&store.0).clone();
    let later = PeerTable::new(node(1), true, peers, Box::new(RecordingStore::default()));
    assert!(accept(&later, &claim(3, 33, "c:3")).is_err(), "after a restart, too");

    peer_table.update_membership(GroupId(1), &membership);
    accept(&peer_table, &claim(3, 33, "c:3")).expect("the removal was rolled back");
    peer_table.update_membership(GroupId(1), &without(1));
    assert_eq!(peer_table.standing(), Standing::Removed);
}

// Goal: a successor accepts the node that it replaces until the directory has made the change too.
#[test]
fn new_node_awaits_the_directory_before_it_refuses_a_member() {
    let store = Box::new(RecordingStore::default());
    let successor = PeerTable::new(node(4), false, SortedMap::new(), store);
    successor.set_awaits_directory();
    let (_, _, before) = three_nodes();
    let addition = Change::AddVoter { node: node(4), contact: "d:4".to_owned() };
    let with_both = addition.apply(&before).expect("there is room");
    let after = Change::Remove { node: node(3) }.apply(&with_both).expect("three are left");
    let old_node = claim(3, 33, "c:3");

    successor.update_membership(GroupId(1), &with_both);
    successor.update_membership(GroupId(1), &after);
    accept(&successor, &old_node).expect("the directory may still need the old node");
    successor.update_membership(directory_id(), &with_both);
    accept(&successor, &old_node).expect("it is a member of the directory");
    successor.update_membership(directory_id(), &after);
    let refused = accept(&successor, &old_node).expect_err("it has left all groups");
    assert_eq!(refused.cause, Cause::Removed);
}

// Goal: an unknown node is refused and remembered as waiting, until it is a member. Reports about
// other nodes add missing information, and overwrite nothing.
#[test]
fn unknown_nodes_wait_to_be_added() {
    let (peer_table, _, membership) = three_nodes();
    let refused = accept(&peer_table, &claim(4, 44, "d:4")).expect_err("it is a stranger");
    assert_eq!(refused.cause, Cause::Unknown);
    assert_eq!(peer_table.waiting(), BTreeMap::from([(node(4), "d:4".to_owned())]));
    let peer_info = |number, address: &str, incarnation| PeerInfo {
        node: node(number),
        address: address.to_owned(),
        incarnation: Some(incarnation),
    };
    accept(&peer_table, &claim(2, 22, "b:2")).expect("it is a member");
    let reported = vec![peer_info(2, "x:1", 99), peer_info(5, "e:5", 55), peer_info(1, "x:2", 11)];
    peer_table.add_reported_peers(reported);
    assert_eq!(address(&peer_table, 2).as_deref(), Some("b:2"));
    accept(&peer_table, &claim(2, 22, "b:2")).expect("who was seen first is believed");
    assert!(accept(&peer_table, &claim(5, 56, "e:5")).is_err(), "others know it otherwise");
    assert_eq!(address(&peer_table, 1), None, "nobody needs to tell a node of itself");
    let change = Change::AddVoter { node: node(4), contact: "d:4".to_owned() };
    peer_table.update_membership(GroupId(1), &change.apply(&membership).expect("there is room"));
    assert!(peer_table.waiting().is_empty());
    accept(&peer_table, &claim(4, 44, "d:4")).expect("it is a member");
}

// Goal: a node that joins waits until a group has it as a member. If a peer refuses the node, its
// standing changes. If the node refuses a peer, it does not.
#[test]
fn standing_depends_on_groups_and_peers() {
    let store = Box::new(RecordingStore::default());
    let joining = PeerTable::new(node(4), false, SortedMap::new(), store);
    joining.update_membership(GroupId(1), &Membership::default());
    assert_eq!(joining.standing(), Standing::Waiting);
    let (_, _, membership) = three_nodes();
    let change = Change::AddLearner { node: node(4), contact: "d:4".to_owned() };
    joining.update_membership(GroupId(1), &change.apply(&membership).expect("there is room"));
    assert_eq!(joining.standing(), Standing::Member);
    let ours = PeerRejection::new(Cause::Wiped, "another incarnation");
    assert!(joining.record_refusal(node(2), &ours));
    assert_eq!(joining.standing(), Standing::Member);
    let theirs = PeerRejection::by_peer(Cause::Removed, "removed".to_owned());
    assert!(joining.record_refusal(node(2), &theirs));
    assert_eq!(joining.standing(), Standing::Removed);
    assert!(!joining.record_refusal(node(2), &theirs), "it is no news");
    joining.record_connected(node(2), "b:2");
    assert_eq!(joining.standing(), Standing::Member);
}

// Goal: a peer is accepted once its incarnation is durable, and refused if that cannot be stored.
#[tokio::test]
async fn first_contact_waits_for_the_store() {
    let (peer_table, store, _) = three_nodes();
    tokio::spawn(peer_table.clone().store_changes());
    accept(&peer_table, &claim(2, 22, "b:2")).expect("it is a member");
    peer_table.await_stored_incarnation(node(2)).await.expect("the store works");
    let stored = lock(&store.0).get(&node(2)).and_then(|peer| peer.incarnation);
    assert_eq!(stored, Some(22), "a restart would forget the incarnation");

    peer_table.close();
    accept(&peer_table, &claim(3, 33, "c:3")).expect("it is a member");
    peer_table.await_stored_incarnation(node(3)).await.expect_err("the store fails");
    peer_table.await_stored_incarnation(node(2)).await.expect("it needs no write");
}

// Goal: a node whose disk stalls can end, whether a write is in progress or still to be done. Its
// store is released only if no write is in progress.
#[test]
fn abandoned_disk_is_neither_awaited_nor_written() {
    let (peer_table, store, _) = three_nodes();
    let is_released = || Arc::strong_count(&store.0) == 1;
    let write_in_progress = peer_table.0.storing.store();
    peer_table.abandon_disk();
    peer_table.close();
    assert!(!is_released());

    drop(write_in_progress);
    peer_table.close();
    assert!(is_released());
    assert!(lock(&store.0).is_empty(), "the table was written");
}

// Goal: a node reports that it is excluded only once that would survive a crash. While the disk
// writes, other threads can use the table.
// Method: the store asks for the node's standing in the middle of its write.
#[test]
fn an_exclusion_is_stored_before_it_is_reported() {
    #[derive(Clone, Default)]
    struct WatchingStore {
        peer_table: Arc<OnceLock<PeerTable>>,
        standing_during_write: Arc<OnceLock<Standing>>,
    }

    impl Store for WatchingStore {
        fn store(&self, _: &SortedMap<NodeId, Peer>) -> io::Result<()> {
            Ok(())
        }

        fn retire(&self, _: &str) -> io::Result<()> {
            let peer_table = self.peer_table.get().expect("the test has set the table");
            assert!(peer_table.0.inner.try_lock().is_ok(), "the table is locked during a write");
            self.standing_during_write.set(peer_table.standing()).expect("one write suffices");
            Ok(())
        }
    }

    let store = WatchingStore::default();
    let create = || PeerTable::new(node(1), true, SortedMap::new(), Box::new(store.clone()));
    let peer_table = store.peer_table.get_or_init(create);
    peer_table.retire("an old disk");
    peer_table.retire("another peer says so too");
    assert_eq!(store.standing_during_write.get(), Some(&Standing::Member));
    assert_eq!(peer_table.standing(), Standing::OldDisk("an old disk".to_owned()));
}
