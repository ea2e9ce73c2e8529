//! Indexes as a program declares and uses them. The search over whole nodes tests them under faults.

use std::{
    collections::BTreeSet,
    env,
    panic::catch_unwind,
    sync::atomic::{AtomicU64, Ordering},
};

use consensus_actors::{Commands as _, Family, MemoryCluster, index::Lookup, prelude::*};

#[derive(Clone, Copy, Default, Serialize, Deserialize, Deterministic)]
enum Stage {
    #[default]
    Open,
    Closed,
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, delete, lock = "tests/macros/state.lock")]
struct Ticket {
    stage: Stage,
    title: String,
    votes: i64,
    tags: BTreeSet<String>,
}

#[replicated]
impl Ticket {
    #[command]
    fn write(&mut self, stage: Stage, title: String, tags: BTreeSet<String>) {
        *self = Self { stage, title, tags, votes: self.votes };
    }

    #[command(tx)]
    fn vote(&mut self, votes: i64) {
        self.votes += votes;
        assert!(self.votes != 666, "on purpose");
    }

    #[query]
    #[index]
    fn votes(&self) -> i64 {
        self.votes
    }

    #[index]
    fn tags(&self) -> BTreeSet<String> {
        self.tags.clone()
    }

    #[index]
    fn heading(&self) -> Option<(Stage, String)> {
        assert!(self.title != "panic", "on purpose");
        (!self.title.is_empty()).then(|| (self.stage, self.title.clone()))
    }

    #[cfg(any())]
    #[index]
    fn absent(&self) -> Absent {}
}

async fn start() -> (MemoryCluster, Family<Ticket>) {
    let cluster = MemoryCluster::start(1).unwrap();
    let tickets = cluster.nodes()[0].family::<Ticket>("tickets").await.unwrap();
    (cluster, tickets)
}

async fn keys<V>(lookup: Lookup<Ticket, V>) -> String {
    lookup.keys().await.unwrap().items.join(" ")
}

// Goal: each kind of condition finds the keys in the order of their values, and follows changes.
#[tokio::test]
async fn lookups_follow_the_states() {
    let (_cluster, tickets) = start().await;
    for (key, stage, title, votes, tags) in [
        ("a", Stage::Closed, "crash", 10, "bug build"),
        ("b", Stage::Open, "crash again", -3, "bug"),
        ("c", Stage::Open, "colour", 9, "art web"),
        ("d", Stage::Open, "", 9, ""),
    ] {
        let tags = tags.split_whitespace().map(String::from).collect();
        tickets.at(key).write(stage, title.into(), tags).await.unwrap();
        tickets.at(key).vote(votes).await.unwrap();
    }
    // This leaves the default state, so it creates no key.
    tickets.at("e").vote(0).await.unwrap();
    assert_eq!(keys(tickets.by_votes()).await, "b c d a");
    assert_eq!(keys(tickets.by_votes().range(0..=9).descending()).await, "d c");
    assert_eq!(keys(tickets.by_votes().equal(9).key_prefix("d")).await, "d");
    assert_eq!(keys(tickets.by_tags().equal("bug")).await, "a b");
    assert_eq!(keys(tickets.by_tags().range("bui".."z")).await, "a c");
    assert_eq!(tickets.by_tags().prefix("bu").count().await.unwrap(), 2);
    assert_eq!(keys(tickets.by_heading()).await, "c b a");
    assert_eq!(keys(tickets.by_heading().prefix((Stage::Open,))).await, "c b");
    assert_eq!(keys(tickets.by_heading().prefix((Stage::Open, "cr"))).await, "b");

    let first = tickets.by_votes().limit(2).query(|ticket| ticket.votes()).await.unwrap();
    assert_eq!(first.items, [("b".to_owned(), -3), ("c".to_owned(), 9)]);
    let cursor = first.next.unwrap();
    assert_eq!(keys(tickets.by_votes().after(&cursor)).await, "d a");
    let foreign = tickets.by_tags().after(&cursor).keys().await;
    assert_eq!(foreign.unwrap_err().code(), Code::ForeignToken);
    let long = tickets.by_tags().equal("x".repeat(32 << 10)).keys().await;
    assert_eq!(long.unwrap_err().code(), Code::TooLarge);

    tickets.at("c").delete().await.unwrap();
    // A command that panics leaves its entries where they were.
    tickets.at("b").vote(669).await.unwrap_err();
    assert_eq!(keys(tickets.by_votes()).await, "b d a");
}

// Goal: a panic of an index method refuses the lookups in that index, until the state is mended.
#[tokio::test]
async fn panic_refuses_only_its_index() {
    let (_cluster, tickets) = start().await;
    tickets.at("a").write(Stage::Open, "panic".into(), BTreeSet::new()).await.unwrap();
    let error = tickets.by_heading().count().await.unwrap_err();
    assert_eq!(error.code(), Code::Panicked);
    assert!(error.message().contains("`heading` cannot include the key \"a\""), "{error}");
    assert_eq!(keys(tickets.by_votes()).await, "a");
    tickets.at("a").write(Stage::Open, "calm".into(), BTreeSet::new()).await.unwrap();
    assert_eq!(keys(tickets.by_heading()).await, "a");
}

// Goal: while some keys are always locked, a lookup is answered and sees its caller's transaction.
#[tokio::test]
async fn lookups_see_commits_among_constant_transactions() {
    let (_cluster, tickets) = start().await;
    let callers = Vec::from_iter((0..8).map(|caller| {
        let tickets = tickets.clone();
        // `tokio::spawn` also shows that a lookup can be sent to another thread.
        tokio::spawn(async move {
            for round in 1..=10 {
                let votes = (0..4).map(|number| tickets.at(format!("{caller}/{number}")).vote(1));
                let transaction = tickets.transaction().calls(votes);
                transaction.commit().await.unwrap();
                let found = tickets.by_votes().equal(round).keys().await.unwrap().items;
                let own = found.iter().filter(|key| key.starts_with(&format!("{caller}/")));
                assert_eq!(own.count(), 4);
            }
        })
    }));
    for caller in callers {
        caller.await.unwrap();
    }
}

/// A later release of `Ticket`, with an index that does not depend on the state alone.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(name = "ticket", keyed = String)]
struct Careless {
    votes: i64,
}

static CALLS: AtomicU64 = AtomicU64::new(0);

#[replicated]
impl Careless {
    #[command]
    fn vote(&mut self, votes: i64) {
        self.votes = votes;
    }

    #[index]
    fn votes(&self) -> u64 {
        CALLS.fetch_add(1, Ordering::Relaxed)
    }

    #[index(version = 2)]
    fn tags(&self) -> Vec<String> {
        Vec::new()
    }
}

// Goal: the simulation of a struct compares each index with a scan.
#[test]
#[should_panic = "the index `votes` has returned different values for the same state"]
fn simulation_finds_an_unstable_index() {
    Careless::simulate().seeds(1).ops(20).check();
}

// Goal: the lock file asks for a new version of a changed index.
#[test]
fn changed_index_needs_a_version() {
    // With this variable, the check would write `Careless` into the file.
    if env::var_os("UPDATE_STATE_LOCK").is_some() {
        return;
    }
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/macros/state.lock");
    let report = catch_unwind(|| Careless::check_lock(file)).unwrap_err();
    let report = report.downcast::<String>().unwrap();
    for line in [
        "safe if   index `votes` is changed",
        "write `#[index(version = 2)]`",
        "safe      index `tags` is changed",
        "safe      index `heading` is gone",
    ] {
        assert!(report.contains(line), "{report}");
    }
}
