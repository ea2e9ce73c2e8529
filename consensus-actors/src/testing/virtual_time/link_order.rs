//! Tests that a link between two nodes delivers its items, and keeps their order.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{GroupId, NodeId, codec::DecodeError, sorted::SortedMap};
use tokio::{
    task::{AbortHandle, spawn_local},
    time::sleep,
};

use super::{
    lone_replica::disks,
    network::{NodeRun, TestNetwork, address},
    node_id,
    platform::paused,
    random::Random,
};
use crate::{
    base::{
        clock::{MachineTimeSource, NodeClock},
        sync::lock,
    },
    net::transport::{
        Dialer, DiskCheck, Dispatch, FailureDetector, Greeted, GroupReceiver, Identity, Item,
        ItemsWaiting, Kind, Link, Peer, PeerTable, Queue, Reports,
        client_handshake::{Greeting, Ground, Refusal},
        external_client::{ClientAcceptor, ClientEndpoint, ConnectionLimit},
        listen,
    },
    surroundings::Limits,
    testing::memory_cluster::NoStore,
};

fn identity(node: u64, peer: u64) -> Identity {
    let identity = identity_on_stalled_disk(node, [(peer, Peer::default())]);
    tokio::spawn(identity.peer_table.clone().store_changes());
    identity
}

/// Returns the identity of a node that never gets to store a change of its peer table.
fn identity_on_stalled_disk(node: u64, peers: impl IntoIterator<Item = (u64, Peer)>) -> Identity {
    let node = node_id(node);
    let peers = SortedMap::from_iter(peers.into_iter().map(|(id, peer)| (node_id(id), peer)));
    let peer_table = PeerTable::new(node, true, peers, Box::new(NoStore));
    let failure_detector = FailureDetector::new(Duration::from_secs(5));
    let reports =
        Reports::new(NodeClock::start(Arc::new(MachineTimeSource)), Arc::default(), disks());
    Identity {
        founders: Arc::default(),
        auth: None,
        seed_id: Default::default(),
        limits: Limits::REAL,
        cluster: "paused".into(),
        node,
        incarnation: 1,
        address: None,
        peer_table,
        failure_detector,
        greeted: Greeted::default(),
        reports,
        disk_check: DiskCheck::new(Duration::from_secs(5)),
    }
}

/// Collects the numbers in received items.
#[derive(Default)]
struct ReceivedNumbers(Mutex<Vec<u64>>);

impl GroupReceiver for ReceivedNumbers {
    fn deliver(&self, _: NodeId, items: Vec<Item>) -> Result<(), DecodeError> {
        let numbers = items.iter().map(|item| {
            u64::from_le_bytes(item.bytes.as_ref().try_into().expect("an item is a number"))
        });
        lock(&self.0).extend(numbers);
        Ok(())
    }

    fn set_presence(&self, _: NodeId, _: bool) {}
}

/// Accepts no external clients.
#[derive(Default)]
struct NoClients(ConnectionLimit);

impl ClientAcceptor for NoClients {
    fn client_limit(&self) -> &ConnectionLimit {
        &self.0
    }

    fn tls(&self) -> Option<&crate::net::tls::Tls> {
        None
    }

    fn accept(
        self: Arc<Self>,
        _: &Greeting,
        _: Option<&crate::net::tls::PeerCertificate>,
    ) -> Result<Arc<dyn ClientEndpoint>, Refusal> {
        Err(Refusal { ground: Ground::Stopping, reason: "this port is for peers".to_owned() })
    }
}

fn dialer(network: &TestNetwork, node: u64) -> Arc<Dialer> {
    Dialer::new(network.of(NodeRun { node, generation: 1 }), None)
}

fn start_listening(network: &TestNetwork, identity: Identity, dispatch: Dispatch) -> AbortHandle {
    let node = identity.node.number();
    let listener = Box::new(network.listen(NodeRun { node, generation: 1 }));
    let clients = Arc::<NoClients>::default();
    spawn_local(listen(listener, identity, dialer(network, node), dispatch, clients)).abort_handle()
}

fn target(node: u64) -> (NodeId, String) {
    (node_id(node), address(node).to_string())
}

// Goal: a link neither repeats nor reorders items, and loses only items of a lost connection.
// Method: numbered items over a network that cuts connections and holds frames. The last items are
// sent without faults.
#[test]
fn link_keeps_the_order() {
    const EACH: u64 = 2_000;
    paused(async {
        let mut random = Random::new(1);
        let network = TestNetwork::new(random.fork());
        let dispatch = Dispatch::default();
        let numbers = Arc::new(ReceivedNumbers::default());
        dispatch.add(GroupId(1), Arc::clone(&numbers) as Arc<dyn GroupReceiver>);
        let listening = start_listening(&network, identity(2, 1), dispatch);
        let queue = Arc::new(Queue::new(&Limits::REAL));
        let link = Link::launch(dialer(&network, 1), identity(1, 2), target(2), Arc::clone(&queue));
        for number in 1..=2 * EACH {
            let bytes = Bytes::copy_from_slice(&number.to_le_bytes());
            if queue.push(vec![Item { group: GroupId(1), kind: Kind::Message, bytes }]) {
                link.do_send(ItemsWaiting);
            }
            if random.chance(300) {
                sleep(Duration::from_millis(random.between(0, 30))).await;
            }
            if number < EACH && random.chance(20) {
                network.cut(1, 2);
            }
            if number == EACH {
                sleep(Duration::from_secs(5)).await;
            }
        }
        sleep(Duration::from_secs(5)).await;
        let numbers = std::mem::take(&mut *lock(&numbers.0));
        assert!(numbers.is_sorted_by(|one, next| one < next), "items were repeated or reordered");
        assert!(numbers.ends_with(&(EACH + 1..=2 * EACH).collect::<Vec<_>>()), "items were lost");
        listening.abort();
    });
}

/// Sends a number at the moment at which the peer becomes present, as a group on another thread can.
struct EagerSender(Arc<Queue>);

impl GroupReceiver for EagerSender {
    fn deliver(&self, _: NodeId, _: Vec<Item>) -> Result<(), DecodeError> {
        Ok(())
    }

    fn set_presence(&self, _: NodeId, present: bool) {
        if present {
            let bytes = Bytes::copy_from_slice(&7_u64.to_le_bytes());
            self.0.push(vec![Item { group: GroupId(1), kind: Kind::Release, bytes }]);
        }
    }
}

// Goal: nothing is dropped that a group sends once it is told that a peer is present.
// Method: the peer connects first, so that this node's own link is what makes it present.
#[test]
fn link_takes_items_once_its_peer_is_present() {
    paused(async {
        let network = TestNetwork::new(Random::new(1));
        let [own, peer] = [identity(1, 2), identity(2, 1)];
        let [own_queue, peer_queue] = [(); 2].map(|()| Arc::new(Queue::new(&Limits::REAL)));
        let numbers = Arc::new(ReceivedNumbers::default());
        let sender = Arc::new(EagerSender(Arc::clone(&own_queue)));
        own.failure_detector.dispatch().add(GroupId(1), sender);
        peer.failure_detector.dispatch().add(GroupId(1), Arc::clone(&numbers) as _);
        for identity in [&own, &peer] {
            start_listening(&network, identity.clone(), identity.failure_detector.dispatch());
        }

        let _link_of_peer = Link::launch(dialer(&network, 2), peer, target(1), peer_queue);
        sleep(Duration::from_secs(1)).await;
        let _own_link = Link::launch(dialer(&network, 1), own, target(2), own_queue);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(*lock(&numbers.0), [7]);
    });
}

// Goal: a node whose disk stalls keeps accepting known peers, however long a new one calls in vain.
#[test]
fn new_peer_does_not_use_up_the_port_during_a_stall() {
    paused(async {
        let network = TestNetwork::new(Random::new(1));
        let dispatch = Dispatch::default();
        let senders = Arc::new(ReceivedNumbers::default());
        dispatch.add(GroupId(1), Arc::clone(&senders) as Arc<dyn GroupReceiver>);
        let known_peer = Peer { incarnation: Some(1), ..Peer::default() };
        let stalled = identity_on_stalled_disk(2, [(1, Peer::default()), (3, known_peer)]);
        start_listening(&network, stalled, dispatch);
        let send_own_number = async |node: u64| {
            let queue = Arc::new(Queue::new(&Limits::REAL));
            let link = Link::launch(
                dialer(&network, node),
                identity(node, 2),
                target(2),
                Arc::clone(&queue),
            );
            sleep(Duration::from_secs(1)).await;
            let bytes = Bytes::copy_from_slice(&node.to_le_bytes());
            queue.push(vec![Item { group: GroupId(1), kind: Kind::Message, bytes }]);
            link.do_send(ItemsWaiting);
            link
        };

        let _new_link = send_own_number(1).await;
        sleep(Duration::from_secs(3_600)).await;
        let _known_link = send_own_number(3).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(*lock(&senders.0), [3], "only the known peer gets through");
    });
}
