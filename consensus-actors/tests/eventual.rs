//! Eventual groups as a Rust program calls them: in its process, and through `connect`.

use consensus_actors::{
    __private::check_merge_laws, MemoryCluster, Protocol, eventual::*, prelude::*,
};

use crate::{features::Tally, ports::free_address};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Deterministic)]
struct Highest(u32);

impl Merge for Highest {
    fn merge(&mut self, other: &Self) {
        self.0 = self.0.max(other.0);
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Deterministic, Mergeable)]
struct Line {
    count: Counter,
    bid: Highest,
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String, simulate)]
struct Cart {
    lines: AddWinsMap<String, Line>,
    address: Versions<String>,
}

#[replicated]
impl Cart {
    #[command]
    fn put(&mut self, item: String, cx: &mut Cx) -> i64 {
        self.lines.entry(cx, item).count.add(cx, 1)
    }

    #[command]
    fn bid(&mut self, item: String, cents: u32, cx: &mut Cx) {
        self.lines.entry(cx, item).bid.merge(&Highest(cents));
    }

    #[command]
    fn move_to(&mut self, address: String, cx: &mut Cx) {
        self.address.put(cx, address, &VersionContext::default());
    }

    #[query]
    fn count(&self, item: String) -> i64 {
        self.lines.get(&item).map_or(0, |line| line.count.value())
    }

    #[query]
    fn address(&self) -> Siblings<String> {
        self.address.read()
    }
}

/// A single state, which is mergeable but runs under Raft unless the host says otherwise.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(merge)]
struct Visits {
    count: Counter,
}

#[replicated]
impl Visits {
    #[command]
    fn add(&mut self, by: i64, cx: &mut Cx) -> i64 {
        self.count.add(cx, by)
    }

    #[command]
    fn forget(&mut self) {
        self.count = Counter::default();
    }

    #[query]
    fn get(&self) -> i64 {
        self.count.value()
    }
}

fn code<T>(result: consensus_actors::Result<T>) -> Code {
    result.err().expect("the call is refused").code()
}

// Goal: levels, tokens, repeats, versions and deletes work from any node, and what an eventual
// group cannot promise is refused.
#[tokio::test]
async fn a_family_serves_on_every_node() {
    let cluster = MemoryCluster::start(3).unwrap();
    let mut carts = Vec::new();
    for node in cluster.nodes() {
        carts.push(node.family::<Cart>("carts").await.unwrap());
    }
    let alice: Vec<_> = carts.iter().map(|carts| carts.at("alice")).collect();
    let (count, token) = alice[0].put("pen").write(Level::One).key("k").token().await.unwrap();
    let repeat = alice[1].put("pen").write(Level::All).after(token.clone()).key("k");
    assert_eq!((count, repeat.await.unwrap()), (1, 1));
    assert_eq!(alice[2].count("pen").await.unwrap(), 1);
    alice[0].move_to("here").write(Level::Quorum).await.unwrap();
    alice[1].move_to("there").write(Level::Quorum).await.unwrap();
    assert_eq!(alice[2].address().read(Level::Quorum).await.unwrap().values.len(), 2);

    let other_key = carts[2].at("bob").count("pen").read(Level::One).after(token.clone());
    assert_eq!(other_key.await.unwrap(), 0);
    let lists = cluster.nodes()[0].family::<Cart>("lists").await.unwrap();
    let foreign = lists.at("alice").count("pen").read(Level::One).after(token);
    assert_eq!(code(foreign.await), Code::ForeignToken);
    assert_eq!(code(alice[0].count("pen").linearizable().await), Code::WrongProtocol);
    assert_eq!(code(alice[0].count("pen").lease().await), Code::WrongProtocol);
    assert_eq!(code(alice[0].count("pen").stale("1s").await), Code::WrongProtocol);
    let transaction = carts[0].transaction().call(alice[0].count("pen")).commit().await;
    assert!(transaction.unwrap_err().message().contains("eventual"));

    alice[2].delete().write(Level::All).await.unwrap();
    assert_eq!(alice[0].count("pen").await.unwrap(), 0);
}

// Goal: one mergeable type, and the same calls, run under both kinds of protocol.
#[tokio::test]
async fn the_protocol_is_a_choice() {
    for protocol in [Protocol::Raft, Protocol::Eventual] {
        let cluster = MemoryCluster::configured(3, |node| node.protocol(protocol)).unwrap();
        let visits = cluster.host::<Visits>("visits").await.unwrap();
        let (_, token) = visits[0].add(2).write(Level::Quorum).token().await.unwrap();
        assert_eq!(visits[2].get().read(Level::One).after(token).await.unwrap(), 2);
        let refused = visits[0].delete().await.err().map(|error| error.code());
        assert_eq!(refused, (protocol == Protocol::Raft).then_some(Code::WrongProtocol));
        let refused = visits[0].forget().await.err().map(|error| error.code());
        assert_eq!(refused, (protocol == Protocol::Eventual).then_some(Code::FieldReplaced));
    }
}

// Goal: a session sees its own writes across keys, groups and nodes, under both kinds of protocol,
// also after parallel calls and in scans and lookups.
#[tokio::test]
async fn sessions_move_between_nodes() {
    for protocol in [Protocol::Raft, Protocol::Eventual] {
        let cluster = MemoryCluster::configured(3, |node| node.protocol(protocol)).unwrap();
        let mut families = Vec::new();
        for node in cluster.nodes() {
            families.push(node.family::<Tally>("tallies").groups(4).await.unwrap());
        }
        let mut token = SessionToken::default();
        for round in 1..=30 {
            let session = families[round % 3].session_after(token.to_string().parse().unwrap());
            let count = round as i64 - 1;
            for key in ["a", "b", "c"] {
                assert_eq!(session.at(key).count().await.unwrap(), count, "{protocol:?}");
            }
            if round % 5 == 0 {
                assert_eq!(session.by_count().equal(count).count().await.unwrap(), 3);
                let listed = session.scan().query(|tally| tally.count()).await.unwrap();
                assert!(listed.items.iter().map(|(_, count)| *count).eq([count; 3]));
            }
            let add = |key| session.at(key).add().into_future();
            tokio::try_join!(add("a"), add("b"), add("c")).unwrap();
            token = session.token();
        }
    }
}

// Goal: a session passes its token on. Under Raft, only the token's own group waits for it.
// Method: a token that is far ahead of any state.
#[tokio::test]
async fn sessions_wait_for_their_past() {
    for protocol in [Protocol::Raft, Protocol::Eventual] {
        let cluster = MemoryCluster::configured(1, |node| node.protocol(protocol)).unwrap();
        let tallies = cluster.nodes()[0].family::<Tally>("tallies").groups(2).await.unwrap();
        let session = tallies.session();
        session.at("a").add().await.unwrap();
        let token = session.token().to_string();
        let ahead = match protocol {
            Protocol::Eventual => token.replacen('.', ".fff", 1),
            _ => format!("{token}000"),
        };
        let ahead: SessionToken = ahead.parse().unwrap();
        let mut codes = Vec::new();
        for key in ["a", "b", "c", "d", "e", "f"] {
            let query = tallies.session_after(ahead.clone()).at(key).count().deadline("200ms");
            codes.push(query.await.err().map(|error| error.code()));
        }
        assert_eq!(codes[0], Some(Code::Behind));
        assert_eq!(codes.contains(&None), protocol == Protocol::Raft, "{codes:?}");
    }
}

// Goal: a remote client calls an eventual family, also across a restart of its node. The data
// outlives the restart, and keeps its protocol.
#[tokio::test]
async fn remote_clients_call_one_node() {
    let data = tempfile::tempdir().unwrap();
    let address = free_address();
    let start = || {
        Node::builder().found_if_empty().id(1).data(data.path()).peer(1, &address).start().unwrap()
    };
    let node = start();
    node.family::<Cart>("carts").await.unwrap();
    node.host::<Visits>("eventual").protocol(Protocol::Eventual).await.unwrap();
    node.host::<Visits>("raft").await.unwrap();
    for name in ["eventual", "raft"] {
        let visits = VisitsClient::connect([&address], name).await.unwrap();
        assert_eq!(visits.add(3).await.unwrap(), 3);
    }
    assert_eq!(code(CartClient::connect([&address], "carts").await), Code::OtherType);
    let alice = CartClient::connect([&address], "carts").family().await.unwrap().at("alice");
    assert_eq!(alice.put("pen").key("k").await.unwrap(), 1);
    assert_eq!(code(alice.count("pen").linearizable().await), Code::WrongProtocol);
    node.stop();
    drop(node);

    let node = start();
    assert_eq!(code(node.host::<Visits>("eventual").await), Code::Config);
    assert_eq!(code(node.host::<Visits>("raft").protocol(Protocol::Eventual).await), Code::Config);
    let under_raft = node.family::<Cart>("carts").each(|group| group.protocol(Protocol::Raft));
    assert_eq!(code(under_raft.await), Code::Config);
    node.family::<Cart>("carts").await.unwrap();
    assert_eq!(alice.put("pen").key("k").await.unwrap(), 1);
    let session = CartClient::connect([&address], "carts").family().await.unwrap().session();
    assert_eq!(session.at("alice").put("pen").await.unwrap(), 2);
    assert_ne!(session.token(), SessionToken::default());
    assert_eq!(session.scan().keys().await.unwrap().items, ["alice"]);
    node.stop();
}

// Goal: a simulation finds a command that replaces a field, and a state that breaks an invariant.
#[test]
fn simulations_find_mistakes() {
    let failure = |sim: &mut Sim<Visits>| {
        let check = std::panic::AssertUnwindSafe(|| sim.protocols([Protocol::Eventual]).check());
        *std::panic::catch_unwind(check).unwrap_err().downcast::<String>().unwrap()
    };
    assert!(failure(Visits::simulate().command(|_| visits::Forget {})).contains("`count`"));
    let mut sim = Visits::simulate();
    sim.command(|_| visits::Add { by: 1 }).invariant(|visits| visits.count.value() < 3);
    assert!(failure(&mut sim).contains("the invariant at"));
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Sum(u32);

impl Merge for Sum {
    fn merge(&mut self, other: &Self) {
        self.0 = self.0.wrapping_add(other.0);
    }
}

// Goal: the generated test finds a wrong rule, also inside a map.
#[test]
#[should_panic(expected = "Sum is not idempotent")]
fn a_wrong_rule_is_found() {
    check_merge_laws::<AddWinsMap<u8, Sum>>();
}
