//! Clients in programs that are not members, while nodes are killed or stopped, or receive invalid
//! data.

use std::{
    future::IntoFuture,
    io::Write,
    net::SocketAddr,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use consensus_actors::{CommitToken, eventual::LastWrite, prelude::*};
use serde_json::json;
use tokio::{runtime::Runtime, task::LocalSet};

use crate::{
    cluster::{Cluster, TIME_LIMIT, serve_by},
    http,
    load::{Add, History},
    peer,
    process::{Signal, cart_command, counter_command, eventually, run, signal},
    transport::await_closed,
};

/// The state that the nodes of `examples/counter.rs` host.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
pub(crate) struct Counter {
    value: i64,
}

#[replicated]
impl Counter {
    #[command]
    fn add(&mut self, by: i64) -> i64 {
        self.value += by;
        self.value
    }

    #[query]
    fn get(&self) -> i64 {
        self.value
    }
}

/// A part of the state that the nodes of `examples/cart.rs` host.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String)]
struct Cart {
    note: LastWrite<String>,
}

#[replicated]
impl Cart {
    #[command]
    fn set_note(&mut self, note: String, cx: &mut Cx) {
        self.note.set(cx, note);
    }
}

/// The maximum time until an add has a definite answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn runtime() -> Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().expect("a runtime")
}

fn peers(cluster: &Cluster) -> Vec<SocketAddr> {
    cluster.ids().map(|id| cluster.peer(id)).collect()
}

async fn connect(addresses: &[SocketAddr]) -> CounterClient {
    let addresses = addresses.iter().map(ToString::to_string);
    let hits = CounterClient::connect(addresses, "hits").deadline(TIME_LIMIT);
    hits.await.expect("a node is there")
}

/// Starts a program that adds until `until`, with several concurrent calls over one client.
fn program(addresses: Vec<SocketAddr>, until: Instant) -> JoinHandle<Vec<Add>> {
    const AT_A_TIME: i64 = 8;
    thread::spawn(move || {
        LocalSet::new().block_on(&runtime(), async {
            let hits = connect(&addresses).await;
            let adder = |by| {
                let hits = hits.clone();
                tokio::task::spawn_local(async move {
                    let mut adds = Vec::new();
                    while Instant::now() < until {
                        let begun = Instant::now();
                        let total = hits.add(by).deadline(ANSWER_TIMEOUT).await;
                        let total = total.expect("there is a definite answer in the end");
                        adds.push(Add { by, total, begun, ended: Instant::now(), sent: 1 });
                    }
                    adds
                })
            };
            let mut adds = Vec::new();
            for adder in (1..=AT_A_TIME).map(adder).collect::<Vec<_>>() {
                adds.extend(adder.await.expect("an adder fails"));
            }
            adds
        })
    })
}

// Goal: four programs add while leaders are killed repeatedly. Every add is answered in the end and
// applied once, no matter how often and over which connections it was sent.
// Method: kill the leader with SIGKILL every two seconds. The answers must match a single counter,
// and the final value must be the same on every node.
#[test]
fn remote_adds_survive_the_death_of_the_leader() {
    let mut cluster = Cluster::start_alone(3);
    let begun = Instant::now();
    let until = begun + Duration::from_secs(16);
    // Each program gets the address of one node, and learns the others from it.
    let known = peers(&cluster).into_iter().cycle().take(4);
    let programs: Vec<_> = known.map(|peer| program(vec![peer], until)).collect();
    let mut kills = 0;
    while Instant::now() < until {
        let leader = cluster.leader();
        cluster.kill(leader);
        kills += 1;
        thread::sleep(Duration::from_secs(1));
        cluster.start_node(leader);
        thread::sleep(Duration::from_secs(1));
    }
    let adds = programs.into_iter().flat_map(|program| program.join().expect("a program fails"));
    let history = History::of_adds(adds.collect(), begun);
    eprintln!("{kills} times the leader killed: {}", history.summary());
    assert!(kills >= 4, "{kills} kills");
    history.check();
    cluster.await_ready();
    for id in cluster.ids() {
        assert_eq!(http::value(cluster.http(id)), history.sum(), "node {id}");
    }
}

// Goal: a call keeps its deadline while all nodes are stopped, and reports that it may have been
// applied. After the nodes continue, it has been applied at most once.
#[test]
fn deadline_applies_while_all_nodes_are_paused() {
    let mut cluster = Cluster::start(3);
    let addresses = peers(&cluster);
    runtime().block_on(async {
        let hits = connect(&addresses).await;
        assert_eq!(hits.add(1).await.expect("added"), 1);
        cluster.ids().for_each(|id| signal(cluster.process(id).pid(), Signal::Stop));
        let begun = Instant::now();
        let error = hits.add(10).deadline("700ms").await.expect_err("nobody answers");
        let took = begun.elapsed();
        assert!(took >= Duration::from_millis(700) && took < Duration::from_secs(3), "{took:?}");
        assert_eq!((error.code(), error.outcome()), (Code::Deadline, Outcome::Unknown), "{error}");
        let error = hits.get().deadline("300ms").await.expect_err("nobody answers");
        assert_eq!(error.outcome(), Outcome::NotApplied, "{error}");

        cluster.ids().for_each(|id| signal(cluster.process(id).pid(), Signal::Continue));
        let total = hits.add(100).deadline(TIME_LIMIT).await.expect("they go on");
        assert!([101, 111].contains(&total), "{total}");
    });
}

// Goal: a client moves on to the next leader if the leader's process is stopped, although its
// connections stay open.
#[test]
fn client_leaves_a_paused_leader() {
    let mut cluster = Cluster::start(3);
    let addresses = peers(&cluster);
    runtime().block_on(async {
        let hits = connect(&addresses).await;
        assert_eq!(hits.add(1).await.expect("added"), 1);
        let leader = cluster.leader();
        signal(cluster.process(leader).pid(), Signal::Stop);
        let total = hits.add(10).deadline(TIME_LIMIT).await.expect("another leads");
        assert_eq!(total, 11, "it counts once, though two leaders were asked");
        signal(cluster.process(leader).pid(), Signal::Continue);
        assert_eq!(hits.add(100).deadline(TIME_LIMIT).await.expect("added"), 111);
    });
}

// Goal: the client of an eventual group leaves a stopped node, although it cannot even write a probe.
// Method: send more than the buffers of a connection hold.
#[test]
fn client_leaves_a_paused_node_whose_connection_is_full() {
    let mut cluster = Cluster::prepare(3);
    for id in cluster.ids() {
        let command = serve_by(cart_command(), cluster.flags(id), &[("--protocol", "eventual")]);
        cluster.run(id, command);
    }
    cluster.await_ready();
    let addresses = Vec::from_iter(peers(&cluster).iter().map(ToString::to_string));
    runtime().block_on(async {
        let carts =
            CartClient::connect(addresses, "carts").family().await.expect("a node is there");
        let cart = carts.at("alice");
        cart.set_note("first".to_owned()).deadline(TIME_LIMIT).await.expect("node 1 takes it");
        signal(cluster.process(1).pid(), Signal::Stop);
        let mut large_calls = tokio::task::JoinSet::new();
        for _ in 0..64 {
            large_calls.spawn(cart.set_note("n".repeat(300_000)).deadline("1s").into_future());
        }
        assert!(large_calls.join_all().await.iter().all(Result::is_err));
        cart.set_note("last".to_owned()).deadline(TIME_LIMIT).await.expect("another node takes it");
    });
}

// Goal: invalid data from a client closes its connection and logs the reason, and has no other
// effect.
// Method: greet like a client, then send an invalid frame, invalid items, an invalid request, a
// request to another group, and a message that only nodes may send.
#[test]
fn garbage_of_a_client_closes_its_connection_only() {
    let mut cluster = Cluster::prepare(1);
    cluster.start_node(1);
    cluster.await_ready();
    let port = cluster.peer(1);
    let mut wrong = peer::frame(&peer::item("hits", 1, b"a request"));
    wrong[4] ^= 1;
    let many = peer::item("hits", 1, &[0, 0, 0, 0, 0, 0, 0, 0, 2]).repeat(5_000);
    let cases = [
        (vec![0xff; 64], "a frame of"),
        (wrong, "checksum"),
        ((3_u32 << 20).to_le_bytes().repeat(3), "a frame of 3145728 bytes, more than 2097152"),
        (peer::frame(b"no items"), ""),
        (peer::frame(&peer::item("hits", 9, b"")), "item"),
        (peer::frame(&peer::item("hits", 0, b"a message")), "not a request to the client's group"),
        (peer::frame(&peer::item("misses", 1, b"?")), "not a request to the client's group"),
        (peer::frame(&peer::item("hits", 1, b"short")), ""),
        (peer::frame(&peer::item("hits", 1, &[0xff; 200])), "request"),
        (peer::frame(&many), "more than 4096 requests"),
    ];
    for (bytes, reason) in &cases {
        let mut stream = peer::greet_as_client(3, port).expect("the node takes clients");
        stream.write_all(bytes).expect("the socket takes bytes");
        await_closed(&mut stream);
        let address = stream.local_addr().expect("a bound socket").to_string();
        cluster.await_log(1, &["WARN", "connection closed", reason, &address]);
    }
    let (ground, reason) = peer::greet_as_client(2, port).expect_err("the version is wrong");
    assert_eq!(ground, "OtherVersion");
    assert!(reason.contains("n1 uses version 3") && reason.contains("version 2"), "{reason}");
    assert_eq!(http::add(cluster.http(1), 1), 1);
    assert!(cluster.process(1).ended().is_none());
}

// Goal: a node accepts a limited number of clients and refuses more, with a reason. Its clients and
// its peers are not affected. When a client leaves, another one is accepted. The node's status
// contains the number of clients.
#[test]
fn clients_above_the_maximum_are_refused() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let follower = cluster.ids().find(|id| *id != leader).expect("there are others");
    let port = cluster.peer(leader);
    let mut visitors: Vec<_> =
        (0..256).map(|_| peer::greet_as_client(3, port).expect("there is a place")).collect();
    let (ground, reason) = peer::greet_as_client(3, port).expect_err("there is none");
    assert_eq!(ground, "TooManyClients");
    assert!(reason.contains("has 256 clients, its maximum"), "{reason}");
    let clients = |id| http::get(cluster.http(id), "/v1/status").json()["clients"].clone();
    assert_eq!(clients(leader), json!({ "connected": 256, "max": 256 }));
    assert_eq!(clients(follower), json!({ "connected": 0, "max": 256 }));
    let shown = |id| {
        let addr = cluster.http(id).to_string();
        run(counter_command().args(["status", "--addr", &addr])).out
    };
    let all = format!("node {leader} of cluster test, 256 of 256 remote clients\n");
    assert!(shown(leader).starts_with(&all), "{}", shown(leader));
    let none = format!("node {follower} of cluster test\n");
    assert!(shown(follower).starts_with(&none), "{}", shown(follower));
    runtime().block_on(async {
        let at = [port.to_string()];
        let error = CounterClient::connect(at, "hits").deadline("500ms").await;
        assert_eq!(error.err().expect("there is no place").code(), Code::TooManyClients);
    });
    cluster.kill(follower);
    cluster.start_node(follower);
    cluster.await_ready();
    assert_eq!(http::add(cluster.http(follower), 1), 1);
    cluster.settle();

    visitors.truncate(200);
    eventually("the places are given again", TIME_LIMIT, || peer::greet_as_client(3, port).ok());
    let clients = || http::get(cluster.http(leader), "/v1/status").json()["clients"].clone();
    eventually("so many are left", TIME_LIMIT, || {
        // The client that was accepted in between has ended.
        (clients()["connected"] == 200).then_some(())
    });
    for visitor in &mut visitors {
        visitor.write_all(&peer::frame(b"")).expect("the connection is open");
        peer::read(visitor).expect("where the leader is");
        peer::read(visitor).expect("and again, as it was asked for");
    }
}

// Goal: a program that drops its client, or never awaits its calls, leaves no connection open.
#[test]
fn dropped_clients_close_their_connections() {
    let mut cluster = Cluster::prepare(1);
    cluster.start_node(1);
    cluster.await_ready();
    let addresses = peers(&cluster);
    runtime().block_on(async {
        // This is more than the maximum number of clients.
        for total in 1..=300 {
            let hits = connect(&addresses).await;
            assert_eq!(hits.add(1).await.expect("added"), total);
            drop(hits.add(1).into_future());
        }
    });
    assert_eq!(http::value(cluster.http(1)), 300);
}

/// The counter in a program that accepts stale reads by default.
mod stale_by_default {
    use super::*;

    #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
    #[replica(name = "counter")]
    pub(super) struct StaleCounter {
        value: i64,
    }

    #[replicated]
    impl StaleCounter {
        #[query(read = stale(max_lag = "10m"))]
        fn get(&self) -> i64 {
            self.value
        }
    }
}

/// Returns a token for an entry that is `by` entries later in the log.
fn later(token: &CommitToken, by: u64) -> CommitToken {
    let text = token.to_string();
    let (group, index) = text.split_once('-').expect("a token has a group and an index");
    let index = index.parse::<u64>().expect("an index is a number") + by;
    format!("{group}-{index}").parse().expect("it is a token")
}

// Goal: a remote client reads at every level that a client in a node can use. The level is the
// method's default or given with the call. A level that is not available is refused and never
// weakened. This holds with a leader, and when only one follower is left.
#[test]
fn remote_reads_keep_their_level() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let left = cluster.ids().find(|id| *id != leader).expect("there are others");
    let addresses = peers(&cluster);
    runtime().block_on(async {
        let hits = connect(&addresses).await;
        let texts = addresses.iter().map(ToString::to_string);
        let stale_client = stale_by_default::StaleCounterClient::connect(texts, "hits");
        let stale_client = stale_client.deadline(TIME_LIMIT).await.expect("a node is there");
        let (total, token) = hits.add(7).token().await.expect("added");
        assert_eq!(total, 7);
        assert_eq!(hits.get().await.expect("read"), 7);
        assert_eq!(hits.get().after(token).await.expect("read"), 7);
        assert_eq!(hits.get().stale("10m").await.expect("read"), 7);
        assert_eq!(stale_client.get().linearizable().await.expect("read"), 7);
        let foreign = "0123456789abcdef-1".parse().expect("it is a token");
        let error = hits.get().after(foreign).await.expect_err("it is of another group");
        assert_eq!((error.code(), error.outcome()), (Code::ForeignToken, Outcome::NotApplied));
        let error = hits.get().stale("soon").await.expect_err("that is no duration");
        assert_eq!(error.code(), Code::InvalidArgument);
        let behind = hits.get().after(later(&token, 9)).deadline("500ms").await;
        assert_eq!(behind.expect_err("nobody has applied that").code(), Code::Behind);

        // The remaining node can prove how fresh its state was.
        assert_eq!(http::value(cluster.http(left)), 7);
        let others: Vec<u64> = cluster.ids().filter(|id| *id != left).collect();
        others.into_iter().for_each(|id| cluster.kill(id));
        assert_eq!(hits.get().stale("10m").deadline(TIME_LIMIT).await.expect("read"), 7);
        assert_eq!(stale_client.get().deadline(TIME_LIMIT).await.expect("read"), 7);
        assert_eq!(hits.get().after(token).deadline(TIME_LIMIT).await.expect("read"), 7);
        let refusals = [
            (hits.get(), Code::NoLeader),
            (stale_client.get().linearizable(), Code::NoLeader),
            (stale_client.get().stale("1ms"), Code::TooStale),
            (hits.get().after(later(&token, 9)), Code::Behind),
        ];
        for (call, code) in refusals {
            let error = call.deadline("2s").await.expect_err("there is no majority");
            assert_eq!((error.code(), error.outcome()), (code, Outcome::NotApplied), "{error}");
        }
        let error = hits.add(1).deadline("2s").await.expect_err("there is no majority");
        assert_eq!(error.outcome(), Outcome::NotApplied, "{error}");
    });
}
