//! Transactions whose connection to the database, or whose node, fails in between.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, SystemTime},
};

use consensus_actors::{
    Family, GroupId, MemoryCluster, Node, Outcome,
    transaction::{
        BranchInfo, Participant as _, Service, TransactionId, Vote,
        postgres::{Connecting, Error, Participant},
    },
};
use tokio::task::JoinSet;

use crate::postgres::{
    bank::{Account, Ledger, add_to_row, prepare},
    branches::branch,
    proxy::{self, Cut, Rule},
};

/// What each account has at the beginning of a test.
const CENTS: i64 = 100;

/// Begins to connect the database to a node, through a proxy.
async fn connecting_through(rule: Rule, ledger: &Ledger, node: &Node, name: &str) -> Connecting {
    let config = ledger.config();
    let port = proxy::start(&config, rule).await;
    node.postgres(name, format!("host=127.0.0.1 port={port} sslmode=disable")).configure(
        |proxied| {
            proxied.dbname(config.get_dbname().expect("the database of the test"));
            proxied.user(config.get_user().unwrap_or("postgres"));
            if let Some(password) = config.get_password() {
                proxied.password(password);
            }
        },
    )
}

pub(crate) fn is_commit(message: &[u8]) -> bool {
    message.windows(15).any(|part| part == b"COMMIT PREPARED")
}

/// Moves money from a replicated account to the row of the same name.
async fn transfer(
    bank: &Family<Account>,
    rows: &Service<Participant>,
    name: &str,
) -> consensus_actors::Result {
    let taken = bank.transaction().call(bank.at(name).add(-30));
    taken.branch(add_to_row(rows, name, 30)).timeout("2s").commit().await.map(drop)
}

/// A rule that counts messages, and cuts the connection at one of them.
struct Countdown {
    cut: Cut,
    /// The number of messages before the one where the connection is cut.
    left: Mutex<Option<usize>>,
    counted: AtomicUsize,
}

impl Countdown {
    fn new(cut: Cut) -> Arc<Self> {
        Arc::new(Self { cut, left: Mutex::new(None), counted: AtomicUsize::new(0) })
    }

    fn rule(self: &Arc<Self>) -> Rule {
        let countdown = Arc::clone(self);
        Arc::new(move |_| {
            countdown.counted.fetch_add(1, Ordering::Relaxed);
            let mut left = countdown.left.lock().unwrap();
            match *left {
                Some(0) => {
                    *left = None;
                    Some(countdown.cut)
                }
                other => {
                    *left = other.map(|left| left - 1);
                    None
                }
            }
        })
    }
}

/// A transfer between an account and a row, whose connection to the database is cut.
struct Disturbed {
    bank: Family<Account>,
    ledger: Ledger,
    rows: Service<Participant>,
    countdown: Arc<Countdown>,
    name: String,
}

impl Disturbed {
    /// Makes the transfer, and checks its outcome. Returns the number of its messages.
    async fn transfer(self) -> usize {
        let Self { bank, ledger, rows, countdown, name } = self;
        let before = countdown.counted.load(Ordering::Relaxed);
        let told = transfer(&bank, &rows, &name).await;
        ledger.wait_until_finished().await;
        let sides = (bank.at(&name).balance().await.unwrap(), ledger.cents(&name).await);
        let is_moved = sides == (CENTS - 30, CENTS + 30);
        assert!(is_moved || sides == (CENTS, CENTS), "{name}: {sides:?}");
        match told {
            Ok(()) => assert!(is_moved, "{name}"),
            Err(error) if error.outcome() == Outcome::NotApplied => {
                assert!(!is_moved, "{name}: {error}");
            }
            Err(error) => panic!("{name}: {error:?}"),
        }
        countdown.counted.load(Ordering::Relaxed) - before
    }
}

// Goal: a transaction takes effect on both sides or on neither, wherever its connection to the
// database is cut. The caller is told what holds, and nothing stays in doubt.
// Method: first an undisturbed transaction is counted. Then, for each of its messages, a
// transaction loses its connection before the message, and another one after it.
#[tokio::test]
async fn cut_connection_leaves_no_half_transaction() {
    let Some(ledger) = Ledger::open().await else { return };
    let cluster = MemoryCluster::start(1).unwrap();
    let node = cluster.nodes()[0].clone();
    let bank = node.family::<Account>("bank").groups(4).await.unwrap();
    let open = async |cut: Cut, at: Option<usize>| {
        let name = format!("{cut:?}-{at:?}");
        ledger.open_account(&name, CENTS).await;
        bank.at(&name).add(CENTS).await.unwrap().unwrap();
        let countdown = Countdown::new(cut);
        let rows = connecting_through(countdown.rule(), &ledger, &node, &name).await;
        let rows = rows.connections(1).await.unwrap();
        *countdown.left.lock().unwrap() = at;
        Disturbed { bank: bank.clone(), ledger: ledger.clone(), rows, countdown, name }
    };
    let messages = open(Cut::Request, None).await.transfer().await;
    assert!(messages > 10, "a transaction has only {messages} messages");
    let mut tasks = JoinSet::new();
    for cut in [Cut::Request, Cut::Reply] {
        for at in 0..messages {
            tasks.spawn(open(cut, Some(at)).await.transfer());
        }
    }
    while let Some(done) = tasks.join_next().await {
        done.unwrap();
    }
    ledger.wait_until_finished().await;
}

// Goal: if the reply to COMMIT PREPARED is lost, a repeated request finds that the branch is
// committed.
#[tokio::test]
async fn commit_with_a_lost_reply_is_found() {
    let Some(ledger) = Ledger::open().await else { return };
    ledger.open_account("bob", CENTS).await;
    let cluster = MemoryCluster::start(1).unwrap();
    let is_first = AtomicBool::new(true);
    let rule: Rule = Arc::new(move |message| {
        let is_cut = is_commit(message) && is_first.swap(false, Ordering::Relaxed);
        is_cut.then_some(Cut::Reply)
    });
    let service = connecting_through(rule, &ledger, &cluster.nodes()[0], "ledger").await;
    let service = service.await.unwrap();
    let branch = branch(7);
    prepare(&service, branch, "UPDATE account SET cents = cents + 1").await.unwrap();
    let lost = service.get().commit_prepared(branch.id).await.unwrap_err();
    assert!(matches!(lost, Error::Database(_)), "{lost}");
    service.get().commit_prepared(branch.id).await.unwrap();
    assert_eq!(ledger.cents("bob").await, CENTS + 1);
}

// Goal: a branch without a coordinator is rolled back once its home can no longer commit it. That
// is also what happens to a branch that is prepared after its transaction was aborted.
#[tokio::test]
async fn branch_without_a_coordinator_is_rolled_back() {
    let Some(ledger) = Ledger::open().await else { return };
    ledger.open_account("bob", CENTS).await;
    let (cluster, service) = ledger.with_node().await;
    cluster.nodes()[0].family::<Account>("bank").groups(1).await.unwrap();
    let info = BranchInfo {
        id: TransactionId(7),
        home: GroupId::named("bank.1-of-1"),
        expires: (SystemTime::now() + Duration::from_millis(500)).into(),
    };
    service.get().abort(info.id).await.unwrap();
    let vote = prepare(&service, info, "UPDATE account SET cents = 0").await.unwrap();
    assert!(matches!(vote, Vote::Yes(_)), "{vote:?}");
    assert_eq!(ledger.prepared().await.len(), 1);
    ledger.wait_until_finished().await;
    assert_eq!(ledger.cents("bob").await, CENTS);
}

// Goal: if a node ends after it has committed a transaction, and before the database has, the
// database commits when the node is back.
// Method: the database gets no COMMIT PREPARED from the first node.
#[tokio::test]
async fn restarted_node_commits_its_branches() {
    let Some(ledger) = Ledger::open().await else { return };
    ledger.open_account("alice", CENTS).await;
    let data = tempfile::tempdir().unwrap();
    let start = || Node::builder().found_if_empty().data(data.path()).start().unwrap();
    let node = start();
    let bank = node.family::<Account>("bank").groups(1).await.unwrap();
    bank.at("alice").add(CENTS).await.unwrap().unwrap();
    let refuse: Rule = Arc::new(|message| is_commit(message).then_some(Cut::Request));
    let rows = connecting_through(refuse, &ledger, &node, "ledger").await.await.unwrap();
    transfer(&bank, &rows, "alice").await.unwrap();
    assert_eq!((ledger.prepared().await.len(), ledger.cents("alice").await), (1, CENTS));
    node.stop();
    let node = start();
    let bank = node.family::<Account>("bank").groups(1).await.unwrap();
    let _rows = ledger.connecting(&node, "ledger").await.unwrap();
    ledger.wait_until_finished().await;
    assert_eq!(ledger.cents("alice").await, CENTS + 30);
    assert_eq!(bank.at("alice").balance().await.unwrap(), CENTS - 30);
    node.stop();
}
