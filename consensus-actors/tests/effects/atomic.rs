//! Commands that are undone when they fail.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use consensus_actors::{
    __private::core::StateMachine, Code, MemoryCluster, eventual::Counter, prelude::*,
};
use serde_json::json;

use super::{HOUR, next};

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Ending {
    Success,
    Error,
    Panic,
}

/// The macro cannot see that this is a `Result`.
type Answer = Result<(), String>;

fn end(ending: Ending) -> Answer {
    match ending {
        Ending::Success => Ok(()),
        Ending::Error => Err("refused".into()),
        Ending::Panic => panic!("as the test has asked"),
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, version = 2, events = u64)]
struct Till {
    cents: u64,
}

#[replicated]
impl Till {
    /// Takes the money now, and again each hour.
    #[command(tx, atomic)]
    fn charge(&mut self, cents: u64, ending: Ending, cx: &mut Cx<Self>) -> Result<(), String> {
        self.cents += cents;
        cx.emit(cents);
        cx.schedule("again", cx.time() + HOUR, till::Charge { cents, ending: Ending::Success });
        end(ending)
    }

    #[command(atomic(since = 2))]
    fn fail_late(&mut self) -> Answer {
        self.cents += 1;
        end(Ending::Error)
    }

    #[query]
    fn cents(&self) -> u64 {
        self.cents
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual)]
struct Clicks {
    count: Counter,
}

#[replicated]
impl Clicks {
    #[command(atomic)]
    fn click(&mut self, ending: Ending, cx: &mut Cx) -> Answer {
        self.count.add(cx, 1);
        end(ending)
    }

    #[query]
    fn count(&self) -> i64 {
        self.count.value()
    }
}

// Goal: after an error or a panic, there is no change, no event and no new timer.
#[tokio::test]
async fn failed_command_leaves_no_trace() {
    let cluster = MemoryCluster::start(1).unwrap();
    let tills = cluster.nodes()[0].family::<Till>("tills").await.unwrap();
    let till = tills.at("a");
    let mut events = till.events().await.unwrap();
    tills.transaction().call(till.charge(1, Ending::Success)).commit().await.unwrap();
    for key in ["a", "new"] {
        assert!(tills.at(key).charge(20, Ending::Error).await.unwrap().is_err());
        let error = tills.at(key).charge(300, Ending::Panic).await.unwrap_err();
        assert_eq!(error.code(), Code::Panicked);
    }
    assert_eq!(tills.scan().keys().await.unwrap().items, ["a"]);
    cluster.advance("61m").unwrap();
    assert_eq!([next(&mut events).await, next(&mut events).await], [Some(1); 2]);
    assert_eq!(till.cents().await.unwrap(), 2);
}

// Goal: before its version, a command fails as it does in the earlier release.
#[test]
fn command_is_atomic_from_its_version_on() {
    for (version, cents_left) in [(1, 1), (2, 0)] {
        let mut till = Till::default();
        let command = serde_json::from_value(json!({ "fail_late": {} })).unwrap();
        till.apply(&mut crate::macros::cx(1).with_version(version), command);
        assert_eq!(till.cents, cents_left);
    }
}

// Goal: an eventual state is restored too, and takes changes afterwards.
#[tokio::test]
async fn eventual_state_is_restored() {
    let cluster = MemoryCluster::start(1).unwrap();
    let clicks = cluster.nodes()[0].host::<Clicks>("clicks").await.unwrap();
    for ending in [Ending::Success, Ending::Error, Ending::Panic, Ending::Success] {
        clicks.click(ending).await.ok();
    }
    assert_eq!(clicks.count().await.unwrap(), 2);
}

static COPIES: AtomicUsize = AtomicUsize::new(0);

#[derive(Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Archive {
    files: u64,
}

impl Clone for Archive {
    fn clone(&self) -> Self {
        COPIES.fetch_add(1, Relaxed);
        Self { files: self.files }
    }
}

#[replicated]
impl Archive {
    #[command(tx, atomic)]
    fn file(&mut self, ending: Ending) -> Result<u64, String> {
        self.files += 1;
        end(ending).map(|()| self.files)
    }
}

// Goal: a transaction copies the state of an atomic command once, and a failure is still undone.
#[tokio::test]
async fn transaction_copies_the_state_once() {
    const ROUNDS: u64 = 20;
    let cluster = MemoryCluster::start(1).unwrap();
    let archives = cluster.nodes()[0].family::<Archive>("archives").await.unwrap();
    let file = |ending| archives.transaction().call(archives.at("a").file(ending)).commit();
    file(Ending::Success).await.unwrap();
    let mut fewest_copies = usize::MAX;
    for files in 2..ROUNDS {
        file(Ending::Error).await.unwrap_err();
        file(Ending::Panic).await.unwrap_err();
        COPIES.store(0, Relaxed);
        assert_eq!(file(Ending::Success).await.unwrap(), (files,));
        // In some round, a comparison of the replicas may copy the state too.
        fewest_copies = fewest_copies.min(COPIES.load(Relaxed));
    }
    assert_eq!(fewest_copies, 1);
}
