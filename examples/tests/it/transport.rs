//! The peer port. Invalid data only closes its own connection, and the reason is logged.

use std::{
    fs,
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    time::Duration,
};

use crate::{
    cluster::{Cluster, TIME_LIMIT},
    http::{self, Http},
    peer::{self, Peer},
    process::{eventually, throughout},
};

/// Waits until the node closes the connection, and returns the data received before that.
pub(crate) fn await_closed(stream: &mut TcpStream) -> Vec<u8> {
    stream.set_read_timeout(Some(TIME_LIMIT)).expect("a socket takes a timeout");
    let mut said = Vec::new();
    match stream.read_to_end(&mut said) {
        Ok(_) => said,
        Err(error) if error.kind() == ErrorKind::ConnectionReset => said,
        Err(error) => panic!("the connection is not closed: {error}"),
    }
}

// Goal: invalid data on the peer port closes its connection and logs the reason, and has no other
// effect.
// Method: random bytes, an HTTP request, a huge length, a wrong checksum, a frame without a
// greeting, and a connection that closes without data.
#[test]
fn garbage_closes_its_connection_only() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let term = cluster.status(leader).expect("the leader answers").term;
    let mut random = [0_u8; 1_000];
    // The bytes come from a simple generator. They are not a valid frame.
    random.iter_mut().fold(1_u32, |state, byte| {
        *byte = (state >> 24) as u8;
        state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223)
    });
    let mut wrong = peer::frame(b"a greeting");
    wrong[5] ^= 1;
    let cases = [
        (&random[4..], "a frame of"),
        (b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n", "a frame of"),
        (&[0xff; 12], "a frame of 4294967295 bytes"),
        (&wrong, "checksum"),
        (&peer::frame(b"a greeting"), "not a greeting"),
        (&peer::frame(b""), "not a greeting"),
    ];
    for (bytes, reason) in &cases {
        let mut stream = TcpStream::connect(cluster.peer(leader)).expect("the port is open");
        stream.write_all(bytes).expect("the socket takes bytes");
        assert_eq!(await_closed(&mut stream), b"", "nothing is said to a stranger");
        let address = stream.local_addr().expect("a bound socket").to_string();
        cluster.await_log(leader, &["connection closed before the handshake", reason, &address]);
    }
    drop(TcpStream::connect(cluster.peer(leader)).expect("the port is open"));

    assert_eq!(http::add(cluster.http(leader), 1), 1);
    let status = cluster.status(leader).expect("the leader answers");
    assert_eq!((&*status.role, status.term), ("leader", term), "nobody else was disturbed");
    assert!(cluster.process(leader).ended().is_none());
}

// Goal: silent connections are closed after a time limit, so that peers can still connect.
// Method: open the maximum number of connections to the leader's port, including that of a killed
// follower. The follower can connect again after its restart.
#[test]
fn silent_connections_do_not_keep_peers_out() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let follower = cluster.ids().find(|id| *id != leader).expect("there are others");
    let port = cluster.peer(leader);
    let open = |_| TcpStream::connect(port).expect("the port is open");
    let mut silent: Vec<TcpStream> = (0..300).map(open).collect();
    cluster.await_log(leader, &["connection closed", "are already open"]);
    cluster.kill(follower);
    silent.extend((0..10).map(open));
    cluster.start_node(follower);
    cluster.await_ready();
    let total = eventually("the follower reaches the leader", TIME_LIMIT, || {
        let answer = Http::new().add(cluster.http(follower), 1, &[("Idempotency-Key", "k")]);
        answer.ok().filter(|answer| answer.status == 200).map(|answer| answer.number())
    });
    assert_eq!(total, 1);
    cluster.settle();
}

// Goal: a peer that sends invalid data after its greeting loses its connection, with a reason in
// the log, and the node continues.
// Method: pretend to be the third node of three: greet like it, then send an invalid frame, invalid
// items and an invalid message.
#[test]
fn garbage_of_a_peer_closes_its_connection_only() {
    let mut cluster = Cluster::prepare(3);
    cluster.start_node(1);
    cluster.start_node(2);
    cluster.await_ready();
    let mut wrong = peer::frame(&peer::item("hits", 0, b"a message"));
    wrong[4] ^= 1;
    let cases = [
        (vec![0xff; 64], "a frame of"),
        (wrong, "checksum"),
        (peer::frame(b"no items"), ""),
        (peer::frame(&peer::item("hits", 200, b"")), "item"),
        (peer::frame(&peer::item("hits", 0, b"no message")), ""),
        (peer::frame(&peer::item("hits", 1, b"no request")), ""),
        (peer::frame(&peer::item("hits", 2, b"no response")), ""),
        (peer::frame(&peer::item("hits", 0, &[0xff; 200])), ""),
        (peer::frame(&peer::item("hits", 0, b"")), ""),
    ];
    let third = Peer { cluster: "test", id: 3, incarnation: 77 };
    for (bytes, reason) in &cases {
        let mut stream = third.greet(cluster.peer(1), 1).expect("the node takes its peer");
        stream.write_all(bytes).expect("the socket takes bytes");
        await_closed(&mut stream);
        let address = stream.local_addr().expect("a bound socket").to_string();
        cluster.await_log(1, &["WARN", "connection closed", "peer=n3", reason, &address]);
    }
    // Messages to a group that this node does not host are ignored.
    let mut stream = third.greet(cluster.peer(1), 1).expect("the node takes its peer");
    let strange = peer::frame(&peer::item("misses", 0, b"anything"));
    stream.write_all(&strange).expect("the socket takes bytes");
    assert_eq!(http::add(cluster.http(1), 1), 1);
    stream.write_all(&strange).expect("the connection is still open");
    for id in [1, 2] {
        assert!(cluster.process(id).ended().is_none(), "node {id} lives");
        assert_eq!(http::value(cluster.http(id)), 1, "node {id}");
    }
}

// Goal: a node only accepts peers with the right identity, cluster and protocol version.
// Method: greet with another cluster's name, another version, an id that is not a member, and the
// id of another receiver.
#[test]
fn a_wrong_greeting_is_refused_with_the_reason() {
    let mut cluster = Cluster::prepare(3);
    cluster.start_node(1);
    cluster.start_node(2);
    cluster.await_ready();
    let right = Peer { cluster: "test", id: 3, incarnation: 77 };
    let port = cluster.peer(1);
    let refused = |peer: Peer, to| peer.greet(port, to).expect_err("the greeting is wrong");
    let cases = [
        (refused(Peer { cluster: "other", ..right }, 1), "belongs to cluster \"other\""),
        (refused(Peer { id: 4, ..right }, 1), "n4 is not among the peers"),
        (refused(Peer { id: 1, ..right }, 1), "n1 is not among the peers"),
        (refused(right, 2), "called n2, but this is n1"),
        (peer::greet_in_version(1, port).expect_err("the version is wrong"), "version"),
        (
            peer::greet_as_older_release(port).expect_err("it is too old"),
            "update all nodes to 0.1.4",
        ),
    ];
    for (reason, expected) in cases {
        assert!(reason.contains(expected), "{reason}");
        cluster.await_log(1, &["connection closed before the handshake", expected]);
    }
    right.greet(port, 1).expect("the node takes its peer");
    let other = refused(Peer { incarnation: 78, ..right }, 1);
    assert!(other.contains("another data directory than before"), "{other}");
    // The refusal must not contain the expected incarnation. A node that knows it could pretend to
    // be that peer.
    assert!(!other.contains(&format!("{:032x}", right.incarnation)), "{other}");
    assert_eq!(http::add(cluster.http(1), 1), 1);
}

// Goal: a node with another cluster's name cannot join, both sides report the reason, and the
// cluster continues.
// Method: start the third of three nodes with another name.
#[test]
fn a_node_of_another_cluster_is_refused() {
    let mut cluster = Cluster::prepare(3);
    cluster.start_node(1);
    cluster.start_node(2);
    cluster.await_ready();
    cluster.start_node_with(3, &[("--cluster", "other")]);
    let words = ["n3 belongs to cluster \"other\" and n1 to \"test\"", "check --cluster"];
    cluster.await_log(1, &[&["connection closed before the handshake"], &words[..]].concat());
    cluster.await_log(3, &[&["refused"], &words[..]].concat());
    throughout("the stranger follows nobody", Duration::from_secs(1), || {
        cluster.status(3).is_none_or(|status| status.leader.is_none())
    });
    assert_eq!(http::add(cluster.http(2), 1), 1);
    let noise = cluster.log(3).lines().filter(|line| line.contains("refused")).count();
    assert!(noise <= 2, "a refusal is logged once a peer, not at every attempt: {noise} times");
}

// Goal: a node whose disk was wiped no longer knows its votes. It is refused and elects no leader,
// and the other nodes continue.
// Method: delete the data of a follower and start it again. Then kill the leader, so that an
// election needs one more vote.
#[test]
fn a_wiped_node_is_refused_and_never_elected() {
    let mut cluster = Cluster::start(3);
    assert_eq!(http::add(cluster.http(1), 1), 1);
    cluster.settle();
    let leader = cluster.leader();
    let wiped = cluster.ids().find(|id| *id != leader).expect("there are followers");
    let other = cluster.ids().find(|id| ![leader, wiped].contains(id)).expect("and a third");
    cluster.kill(wiped);
    fs::remove_dir_all(cluster.data(wiped)).expect("the directory can be removed");
    cluster.start_node(wiped);
    let reason = format!("n{wiped} has incarnation");
    for id in [leader, other] {
        cluster.await_log(id, &[&reason, &format!("n{id} has recorded")]);
    }
    let told = format!("n{wiped} has another data directory");
    cluster.await_log(wiped, &["refused", &told, "restore its previous data directory"]);
    for total in 2..=10 {
        assert_eq!(http::add(cluster.http(other), 1), total);
    }

    // Without the leader, only one valid node is left. Together with the wiped node it must not
    // form a majority.
    cluster.kill(leader);
    throughout("nobody is elected", Duration::from_secs(3), || {
        let leads = |id| cluster.status(id).is_some_and(|status| status.role == "leader");
        !leads(wiped) && !leads(other)
    });
    let seen = cluster.status(wiped).expect("the wiped node answers");
    assert_eq!((seen.committed, seen.applied), (0, 0), "it was told nothing");
    cluster.start_node(leader);
    eventually("the sound two go on", TIME_LIMIT, || {
        let sound = [leader, other];
        sound.contains(&cluster.leader_of(&sound)).then_some(())
    });
    assert_eq!(http::add(cluster.http(leader), 1), 11);
}
