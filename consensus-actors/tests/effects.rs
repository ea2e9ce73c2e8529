//! Timers, events, messages, singletons and scans, as a program uses them.

use std::{
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use consensus_actors::{
    Family, MemoryCluster, Protocol,
    effects::{Events, Sink, Target},
    eventual::Counter,
    prelude::*,
};
use tokio::sync::mpsc;

use crate::{nodes::founder, ports::free_address};

mod atomic;
mod failures;
mod leaderless;
mod singletons;
pub(crate) mod splits;

const BANK: Target<Account> = Target::named("bank");
const MAIL: Sink<u64> = Sink::named("mail");
const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, events = u64, retain(events = 2_000), outbox, delete)]
struct Account {
    cents: u64,
}

#[replicated]
impl Account {
    /// Adds each cent with an event of its own.
    #[command(tx)]
    fn add(&mut self, cents: u8, cx: &mut Cx<Self>) -> Result<u64, String> {
        for _ in 0..cents {
            self.cents += 1;
            cx.emit(self.cents);
        }
        if cents == 0 { Err("nothing".into()) } else { Ok(self.cents) }
    }

    #[command]
    fn close_later(&mut self, heir: String, cx: &mut Cx<Self>) {
        cx.schedule("close", cx.time() + HOUR, account::Close { heir });
    }

    #[command(internal)]
    fn close(&mut self, heir: String, cx: &mut Cx<Self>) {
        cx.send(BANK.at(heir), account::Add { cents: self.cents as u8 });
        cx.send(MAIL, self.cents);
        cx.delete();
    }

    #[index]
    #[query]
    fn cents(&self) -> u64 {
        self.cents
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(events = u64)]
struct Alarm {
    rings: u64,
}

#[replicated]
impl Alarm {
    #[command]
    fn set(&mut self, after: Duration, cx: &mut Cx<Self>) {
        cx.schedule("ring", cx.time() + after, alarm::Ring {});
    }

    #[command(internal)]
    fn ring(&mut self, cx: &mut Cx<Self>) {
        self.rings += 1;
        cx.emit(self.rings);
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String)]
struct Visits {
    count: Counter,
}

#[replicated]
impl Visits {
    #[command]
    fn visit(&mut self, cx: &mut Cx) {
        self.count.add(cx, 1);
    }

    #[query]
    fn count(&self) -> i64 {
        self.count.value()
    }
}

async fn host(nodes: &[Node], groups: u64) -> Vec<Family<Account>> {
    let mut families = Vec::new();
    for node in nodes {
        families.push(node.family("bank").groups(groups).await.unwrap());
    }
    families
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(30), future).await.expect("it ends in time")
}

async fn next(events: &mut Events<u64>) -> Option<u64> {
    soon(events.try_next()).await.unwrap().unwrap().value
}

// Goal: a unit test sees the effects of a command.
#[test]
fn context_shows_effects() {
    let mut account = Account::default();
    let cx = &mut Cx::for_test(WallTime(5));
    account.add(2, cx).unwrap();
    account.close_later("bob".into(), cx);
    assert_eq!(
        (cx.emitted(), cx.scheduled("close"), cx.is_deleted()),
        (vec![1, 2], Some(WallTime(5) + HOUR), false)
    );
    account.close("bob".into(), cx);
    assert_eq!((cx.times_sent(MAIL, 2), cx.times_sent(MAIL, 3), cx.is_deleted()), (1, 0, true));
}

// Goal: the simulator runs a user's effects, and checks timers that are due long after the run.
#[test]
fn simulator_reaches_late_timers() {
    assert!(Account::simulate().seeds(5).check().moves >= 10);
    let late = || {
        Alarm::simulate()
            .seeds(1)
            .faults(&["none"])
            .command(|_| alarm::Set { after: HOUR })
            .invariant(|alarm| alarm.rings == 0)
            .check()
    };
    let report = std::panic::catch_unwind(late).unwrap_err();
    assert!(report.downcast_ref::<String>().unwrap().contains("when timers fire"));
}

// Goal: a timer deletes its state, which wakes a watch, and sends messages. A sink that fails gets
// the same id again. Callers cannot send the timer's command.
#[tokio::test]
async fn timer_deletes_and_sends() {
    for nodes in [1, 3] {
        let cluster = MemoryCluster::start(nodes).unwrap();
        let (sender, mut mails) = mpsc::unbounded_channel();
        let bank = host(cluster.nodes(), 4).await.remove(0);
        for node in cluster.nodes() {
            let sender = sender.clone();
            let has_failed = std::cell::Cell::new(false);
            node.sink(MAIL, async move |mail| {
                sender.send((mail.id, mail.key, mail.value)).ok();
                assert!(has_failed.replace(true), "the first call fails");
                Ok(())
            })
            .unwrap();
        }
        let ada = bank.at("ada");
        ada.add(2).await.unwrap().unwrap();
        ada.close_later("bob".into()).await.unwrap();
        let refused = ada.client().command(account::Close { heir: "eve".into() }).await;
        assert_eq!(refused.unwrap_err().code(), Code::Forbidden);
        let mut watch = ada.cents().watch().await.unwrap();
        let mut own = ada.events().await.unwrap();
        let mut heirs = bank.at("bob").events().await.unwrap();
        cluster.advance("1h").unwrap();
        assert_eq!(
            [watch.try_next().await, soon(watch.try_next()).await],
            [Ok(Some(2)), Ok(Some(0))]
        );
        assert_eq!([next(&mut own).await, next(&mut heirs).await], [None, Some(1)]);
        let mail = soon(mails.recv()).await.unwrap();
        assert_eq!(soon(mails.recv()).await, Some((mail.0, "ada".into(), 2)));
        assert_eq!(
            bank.scan().query(|account| account.cents()).await.unwrap().items,
            [("bob".into(), 2)]
        );
    }
}

// Goal: a thousand stalled subscribers hold back no command. One that wakes in time misses nothing,
// and a later one is told. The subscriber of a quiet key outlasts retention.
#[tokio::test]
async fn subscribers_may_stall() {
    let cluster = MemoryCluster::start(3).unwrap();
    let banks = host(cluster.nodes(), 1).await;
    let mut quiet = banks[1].at("quiet").events().await.unwrap();
    let mut stalled = Vec::new();
    for _ in 0..1_000 {
        stalled.push(banks[1].at("busy").events().await.unwrap());
    }
    let (_, first) = banks[0].at("busy").cents().cursor().await.unwrap();
    for round in 0..2 {
        for _ in 0..6 {
            banks[1].at("busy").add(250).await.unwrap().unwrap();
        }
        for cents in round * 1_500 + 1..=round * 1_500 + 1_500 {
            assert_eq!(next(&mut stalled[0]).await, Some(cents));
            if cents % 700 == 0 {
                stalled[0] = banks[2].at("busy").events().after(stalled[0].cursor()).await.unwrap();
            }
        }
    }
    assert_eq!(stalled[1].try_next().await.unwrap_err().code(), Code::CursorTooOld);
    assert_eq!(banks[0].events().after(first).await.err().unwrap().code(), Code::CursorTooOld);
    assert_eq!(next(&mut banks[0].events().oldest().await.unwrap()).await, Some(1_001));
    banks[0].at("quiet").add(1).await.unwrap().unwrap();
    assert_eq!(next(&mut quiet).await, Some(1));
}

// Goal: pages have all keys in order. Deleted keys and those of refused commands are not among them.
#[tokio::test]
async fn scans_list_keys_in_pages() {
    let cluster = MemoryCluster::start(1).unwrap();
    let bank = host(cluster.nodes(), 4).await.remove(0);
    let visits = cluster.nodes()[0].family::<Visits>("visits").await.unwrap();
    let keys = ["", "a", "a\0", "a/1", "a/2", "b", "c", "é"];
    for key in keys.into_iter().chain(["a/gone", "gone"]) {
        bank.at(key).add(1).await.unwrap().unwrap();
        visits.at(key).visit().await.unwrap();
    }
    for key in ["a/gone", "gone"] {
        bank.at(key).delete().key("once").await.unwrap();
        visits.at(key).delete().await.unwrap();
    }
    bank.at("refused").add(0).await.unwrap().unwrap_err();
    let mut page = bank.scan().limit(2).keys().await.unwrap();
    let mut found = page.items;
    while let Some(after) = page.next {
        page = bank.scan().limit(2).after(after).keys().await.unwrap();
        found.extend(page.items);
    }
    assert_eq!([found, visits.scan().keys().await.unwrap().items], [keys; 2]);
    assert_eq!(bank.scan().range("a/2"..="b").keys().await.unwrap().items, ["a/2", "b"]);
    assert_eq!(
        visits
            .scan()
            .prefix("a/")
            .after("a/1")
            .query(|counter| counter.count())
            .await
            .unwrap()
            .items,
        [("a/2".into(), 1)]
    );
    assert_eq!(bank.scan().limit(1_001).keys().await.unwrap_err().code(), Code::InvalidArgument);
}

// Goal: the task follows the leader, the former one is cancelled, and its token is refused. Timers,
// events and singletons work under each protocol with a log.
#[tokio::test]
async fn singleton_follows_the_leader() {
    for protocol in [Protocol::Raft, Protocol::MultiPaxos, Protocol::Zab, Protocol::Pbft] {
        let cluster = MemoryCluster::configured(4, |node| node.protocol(protocol)).unwrap();
        let alarms = cluster.host::<Alarm>("alarm").await.unwrap();
        let (sender, mut runs) = mpsc::unbounded_channel();
        for (node, alarm) in cluster.nodes().iter().zip(&alarms) {
            let sender = sender.clone();
            let id = node.id();
            node.singleton(alarm, "job", async move |client, token| {
                let (_running, ended) = tokio::sync::oneshot::channel::<()>();
                sender.send((id, token, ended, client)).ok();
                std::future::pending().await
            })
            .unwrap();
        }
        let (leader, old, ended, given) = soon(runs.recv()).await.unwrap();
        let mut events = alarms[3].events().await.unwrap();
        alarms[0].set(Duration::ZERO).fenced(&old).await.unwrap();
        assert_eq!(next(&mut events).await, Some(1));
        given.set(HOUR).await.unwrap();
        given.set(HOUR).fenced(&old).await.unwrap();
        if protocol == Protocol::Pbft {
            let refused = cluster.nodes()[0].family::<Account>("bank").await.unwrap_err();
            return assert!(refused.message().contains("remove `outbox`"), "{refused}");
        }
        alarms[0].client().transfer(Some(leader % 4 + 1)).await.unwrap();
        assert!(
            soon(runs.recv()).await.unwrap().1.number() > old.number()
                && soon(ended).await.is_err()
        );
        assert_eq!(alarms[0].set(HOUR).fenced(&old).await.unwrap_err().code(), Code::Fenced);
        assert_eq!(given.set(HOUR).await.unwrap_err().code(), Code::Fenced);
        assert_eq!(given.set(HOUR).key("once").await.unwrap_err().code(), Code::Fenced);
    }
}

// Goal: another program has families, transactions, scans and streams. Its streams go on when the
// node that serves them ends.
#[tokio::test]
async fn remote_client_has_all_calls() {
    let data = tempfile::tempdir().unwrap();
    let addresses = [(); 3].map(|()| free_address());
    let nodes = [1, 2, 3].map(|id| founder(id, &addresses, data.path()).start().unwrap());
    static IS_CLOSED: AtomicBool = AtomicBool::new(false);
    for node in &nodes {
        node.authorize(|call| {
            !IS_CLOSED.load(SeqCst) || !["events", "scan", "add"].contains(&call.operation)
        });
    }
    let local = host(&nodes, 2).await.remove(0);
    for group in local.groups() {
        soon(async { while group.transfer(Some(1)).await.is_err() {} }).await;
    }
    let bank = AccountClient::connect(&addresses, "bank").family().await.unwrap();
    let mut events = bank.events().await.unwrap();
    let mut watch = bank.at("a").cents().watch().await.unwrap();
    let pay = |cents| {
        bank.transaction().call(bank.at("a").add(1)).call(bank.at("b").add(cents)).timeout("20s")
    };
    let payer = bank.at("a");
    for payment in [pay(1).transitional_scope(&payer), pay(1).scope(&payer), pay(1), pay(1)] {
        assert_eq!(payment.key("once").commit().await, Ok((1, 1)));
    }
    assert_eq!(pay(0).commit().await.unwrap_err().refused_call(), Some(1));
    assert_eq!(
        pay(1).call(local.at("a").cents()).commit().await.unwrap_err().code(),
        Code::InvalidArgument
    );
    assert_eq!([next(&mut events).await, next(&mut events).await], [Some(1); 2]);
    assert_eq!([watch.try_next().await, soon(watch.try_next()).await], [Ok(Some(0)), Ok(Some(1))]);
    let change = async {
        bank.at("a").cents().await.unwrap();
        nodes[0].stop();
        bank.at("a").delete().deadline("20s").await
    };
    assert_eq!(
        tokio::join!(next(&mut events), soon(watch.try_next()), change),
        (None, Ok(Some(0)), Ok(()))
    );
    assert_eq!(bank.scan().keys().await.unwrap().items, ["b"]);
    IS_CLOSED.store(true, SeqCst);
    let refused =
        [bank.events().await.err(), bank.scan().keys().await.err(), pay(1).commit().await.err()];
    assert_eq!(refused.map(|error| error.unwrap().code()), [Code::Forbidden; 3]);
    nodes.iter().for_each(Node::stop);
}

// Goal: the lock file has the events and the options, and another type of events is not safe.
#[test]
fn lock_file_covers_events() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "[alarm, version 1]\n1 events = text\n1 option delete\n").unwrap();
    let report =
        std::panic::catch_unwind(|| <Alarm as consensus_actors::Commands>::check_lock(&file))
            .unwrap_err();
    for line in [
        "NOT SAFE  type of events was `text` and is `u64`",
        "new option `internal ring`",
        "option `delete` is gone",
    ] {
        assert!(report.downcast_ref::<String>().unwrap().contains(line), "{line}");
    }
}
