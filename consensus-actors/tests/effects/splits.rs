//! A program's calls, transactions, scans and streams while regions split and merge.

use std::{
    collections::BTreeMap,
    io::{Read, Write},
    net::TcpStream,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use consensus_actors::{Family, Sharding, effects::Events, prelude::*};

use super::{Account, AccountClient, host, next, soon};
use crate::{nodes::founder, ports::free_address};

const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// Repeats an operator's request until the answer has a text.
pub(crate) fn operate(node: &Node, path: &str, wanted: &str) {
    let is_done = |attempt: u64| {
        std::thread::sleep(std::time::Duration::from_millis(50 * attempt.min(1)));
        let mut socket = TcpStream::connect(node.http().unwrap()).unwrap();
        let mut answer = String::new();
        write!(
            socket,
            "POST /v1/regions/{path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
        )
        .unwrap();
        socket.read_to_string(&mut answer).unwrap();
        answer.contains(wanted)
    };
    assert!((0..600).any(is_done), "{path}");
}

/// Reads the next event of each key. With `bank`, it subscribes anew after each one.
async fn read_round(
    events: &mut Events<u64>,
    cents: std::ops::RangeInclusive<u64>,
    bank: Option<&Family<Account>>,
) {
    let mut seen = BTreeMap::<_, Vec<_>>::new();
    for _ in 0..KEYS.len() * cents.clone().count() {
        let event = soon(events.try_next()).await.unwrap().unwrap();
        seen.entry(event.key).or_default().extend(event.value);
        if let Some(bank) = bank {
            *events =
                bank.events().after(events.cursor().to_string().parse().unwrap()).await.unwrap();
        }
    }
    assert_eq!(seen, KEYS.map(|key| (key.to_owned(), cents.clone().collect())).into());
}

async fn check(sharding: &str, is_remote: bool) {
    let data = tempfile::tempdir().unwrap();
    let addresses = [free_address()];
    let file = data.path().join("settings.toml");
    std::fs::write(&file, format!("sharding = {sharding:?}")).unwrap();
    let builder = founder(1, &addresses, data.path()).file(file).unwrap();
    let nodes = [builder.http(free_address()).start().unwrap()];
    let mut bank = host(&nodes, 1).await.remove(0);
    if is_remote {
        bank = AccountClient::connect(&addresses, "bank").family().await.unwrap();
    }
    let pay = |name: u64| {
        bank.transaction()
            .calls(KEYS.map(|key| bank.at(key).add(1)))
            .key(name.to_string())
            .timeout("30s")
            .commit()
    };
    let mut events = bank.events().await.unwrap();
    let mut watch = bank.at("e").cents().watch().await.unwrap();
    assert_eq!(watch.try_next().await, Ok(Some(0)));
    let split = |key| (format!("bank/split?at={key}"), "\"done\":true");
    let merge = |id| (format!("bank.1-of-1.r{id}/merge"), "merged");
    for (cents, (path, wanted)) in
        (1..).zip([split("c"), split("e"), merge(1), split("b"), merge(2), merge(4)])
    {
        let (_, cursor) = bank.at("e").cents().cursor().await.unwrap();
        pay(cents).await.unwrap();
        let (_, token) = bank.at("e").cents().token().await.unwrap();
        operate(&nodes[0], &path, wanted);
        // Each kind of request is once the first to meet the change.
        for kind in cents..cents + 3 {
            match kind % 3 {
                0 => assert_eq!(bank.at("e").cents().after(token).await, Ok(cents)),
                1 => assert_eq!(
                    bank.scan().query(|account| account.cents()).await.unwrap().items,
                    KEYS.map(|key| (key.to_owned(), cents))
                ),
                _ => read_round(&mut events, cents..=cents, None).await,
            }
        }
        assert!(bank.scan().descending().keys().await.unwrap().items.iter().rev().eq(KEYS));
        for earlier in 1..=cents {
            assert_eq!(pay(earlier).await, Ok((vec![earlier; KEYS.len()],)));
        }
        assert_eq!(soon(watch.try_next()).await, Ok(Some(cents)));
        assert_eq!(
            next(&mut bank.at("e").events().after(cursor).await.unwrap()).await,
            Some(cents)
        );
        read_round(&mut bank.events().oldest().await.unwrap(), 1..=cents, Some(&bank)).await;
    }
    nodes[0].stop();
}

// Goal: replies, tokens, cursors and streams from before a split or a merge hold after it.
#[tokio::test]
async fn a_node_follows_its_keys() {
    check("range", false).await;
    check("hash", false).await;
}

// Goal: the same for another program, which learns of regions only from answers.
#[tokio::test]
async fn a_remote_client_follows_its_keys() {
    check("range", true).await;
    check("hash", true).await;
}

// Goal: a tenant reaches its keys in all regions, and no answer has the key of another tenant.
// Method: regions begin at keys of both. A relay records all that the node sends to the client.
#[tokio::test(flavor = "multi_thread")]
async fn tenant_learns_no_foreign_boundary() {
    let data = tempfile::tempdir().unwrap();
    let address = free_address();
    let builder = Node::builder().found_if_empty().peer(1, &address).http("127.0.0.1:0");
    let node = builder.data(data.path()).start().unwrap();
    static MAY_USE_ALL: AtomicBool = AtomicBool::new(false);
    node.authorize(|call| MAY_USE_ALL.load(SeqCst) || call.is_within("m/"));
    let local = node.family::<Account>("bank").groups(1).sharding(Sharding::Range).await.unwrap();
    let own = ["m/1", "m/2", "m/3"];
    for key in own.iter().chain(&["a/secret", "z/secret"]) {
        local.at(*key).add(1).await.unwrap().unwrap();
    }
    for key in ["a/secret", "m/2", "z/secret"] {
        operate(&node, &format!("bank/split?at={key}"), "\"done\":true");
    }
    let relay = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let relay_address = relay.local_addr().unwrap().to_string();
    let sent = Arc::new(Mutex::new(Vec::new()));
    tokio::spawn(record(relay, address, Arc::clone(&sent)));
    let connect = async || AccountClient::connect([&relay_address], "bank").family().await.unwrap();

    let bank = connect().await;
    for key in own {
        assert_eq!(bank.at(key).add(1).await, Ok(Ok(2)));
    }
    assert_eq!(connect().await.scan().prefix("m/").keys().await.unwrap().items, own);
    let descending = connect().await.scan().prefix("m/").descending().keys().await;
    assert!(descending.unwrap().items.iter().rev().eq(own));
    assert_eq!(
        next(&mut connect().await.at("m/3").events().oldest().await.unwrap()).await,
        Some(1)
    );
    let sent = String::from_utf8_lossy(&sent.lock().unwrap()).into_owned();
    assert!(sent.contains("m/2") && !sent.contains("secret"));

    // A client that has learned all boundaries still reaches its keys when it may use no others.
    MAY_USE_ALL.store(true, SeqCst);
    let bank = connect().await;
    assert_eq!(bank.scan().keys().await.unwrap().items.len(), 5);
    MAY_USE_ALL.store(false, SeqCst);
    assert_eq!(bank.scan().prefix("m/").keys().await.unwrap().items, own);
    node.stop();
}

// Goal: a remote client finds the regions of its keys, whatever form the rule for them has.
#[tokio::test]
async fn tenant_lists_its_keys_under_any_rule() {
    let data = tempfile::tempdir().unwrap();
    let address = free_address();
    let builder = Node::builder().found_if_empty().peer(1, &address).http("127.0.0.1:0");
    let node = builder.data(data.path()).start().unwrap();
    let tenant = "m".repeat(300);
    let long_prefix = tenant.clone();
    node.authorize(move |call| {
        let is_between = call
            .range
            .is_some_and(|range| range.start >= "p" && range.end.is_some_and(|end| end <= "s"));
        is_between || call.is_within(&long_prefix)
    });
    let local = node.family::<Account>("bank").groups(1).sharding(Sharding::Range).await.unwrap();
    let own = ["1", "2", "3"].map(|number| format!("{tenant}/{number}"));
    for key in own.iter().map(String::as_str).chain(["b", "p1", "q1", "r1", "z"]) {
        local.at(key).add(1).await.unwrap().unwrap();
    }
    for key in ["b", &own[1], "q1", "z"] {
        operate(&node, &format!("bank/split?at={key}"), "\"done\":true");
    }
    let connect = async || AccountClient::connect([&address], "bank").family().await.unwrap();

    let found = connect().await.by_cents().key_prefix(&tenant).keys().await;
    assert_eq!(found.unwrap().items, own);
    let rest = connect().await.scan().prefix(&tenant).after(&own[0]).keys().await;
    assert_eq!(rest.unwrap().items, own[1..]);
    let beyond = connect().await.scan().prefix(&tenant).after("z").keys().await;
    assert_eq!(beyond.unwrap().items, [""; 0]);
    let between = connect().await.scan().range("p".."s").keys().await;
    assert_eq!(between.unwrap().items, ["p1", "q1", "r1"]);
    let downwards = connect().await.scan().range("p".."s").descending().keys().await;
    assert_eq!(downwards.unwrap().items, ["r1", "q1", "p1"]);
    node.stop();
}

/// Passes connections on to a node, and records what that sends.
async fn record(relay: tokio::net::TcpListener, node: String, sent: Arc<Mutex<Vec<u8>>>) {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    loop {
        let (mut from_client, mut to_client) = relay.accept().await.unwrap().0.into_split();
        let (mut from_node, mut to_node) =
            tokio::net::TcpStream::connect(&node).await.unwrap().into_split();
        tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_node).await });
        let sent = Arc::clone(&sent);
        tokio::spawn(async move {
            let mut bytes = Vec::new();
            while from_node.read_buf(&mut bytes).await.is_ok_and(|count| count > 0) {
                sent.lock().unwrap().extend(&bytes);
                to_client.write_all(&std::mem::take(&mut bytes)).await.ok();
            }
        });
    }
}
