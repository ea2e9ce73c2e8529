//! The claims of the page, checked on a cluster in memory.

use std::time::Duration;

use consensus_actors::{Error, Family, MemoryCluster, Result, prelude::*};
use futures_util::future::try_join_all;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use crate::modelling::{
    accounts::{Account, Entry, FEE_CENTS, Refused, Summary},
    calendar::next_fee_time,
    service::{Archive, billing},
};

/// How long to wait for a condition.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// A write to the archive, which waits until the test answers it.
struct Put {
    name: String,
    entries: Vec<Entry>,
    answer: oneshot::Sender<Result>,
}

impl Archive for mpsc::Sender<Put> {
    async fn put(&self, name: &str, entries: &[Entry]) -> Result {
        let (answer, answered) = oneshot::channel();
        let put = Put { name: name.to_owned(), entries: entries.to_vec(), answer };
        self.send(put).await.map_err(Error::application)?;
        answered.await.map_err(Error::application)?
    }
}

async fn next_put(puts: &mut mpsc::Receiver<Put>) -> Put {
    timeout(TIME_LIMIT, puts.recv()).await.expect("the archive is called").unwrap()
}

/// Starts the service with three empty accounts, just after a due time. So no fee surprises a test,
/// whatever the date is.
async fn start() -> Result<(MemoryCluster, Family<Account>, mpsc::Receiver<Put>)> {
    let cluster = MemoryCluster::start(1)?;
    let (archive, puts) = mpsc::channel(1);
    let accounts = billing(&cluster.nodes()[0], archive).await?;
    skip_due_times(&cluster, 1).await?;
    for id in ["ada", "adam", "bob"] {
        accounts.at(id).open(0).await?.unwrap();
    }
    Ok((cluster, accounts, puts))
}

/// Jumps to an hour after the last of the next due times, and returns those times.
async fn skip_due_times(cluster: &MemoryCluster, count: usize) -> Result<Vec<WallTime>> {
    let now = cluster.nodes()[0].time();
    let mut last = now;
    let mut times = Vec::new();
    for _ in 0..count {
        last = next_fee_time(last, 0).unwrap();
        times.push(last);
    }
    cluster.advance(Duration::from_millis(last.0 - now.0) + Duration::from_secs(3600))?;
    cluster.settle().await?;
    Ok(times)
}

/// Makes `count` deposits of one cent.
async fn deposit_cents(accounts: &Family<Account>, id: &str, count: u32) -> Result {
    let replies =
        try_join_all((0..count).map(|_| accounts.at(id).deposit(1).into_future())).await?;
    assert!(replies.iter().all(Result::is_ok));
    Ok(())
}

async fn entries_of_ada(accounts: &Family<Account>) -> Result<Vec<Entry>> {
    let page = accounts.at("ada").log().limit(50).await?;
    assert_eq!(page.next, None);
    Ok(page.items.into_iter().map(|item| item.value).collect())
}

// Goal: an account enforces its rules alone. Ten concurrent calls compete for the money for three.
#[tokio::test]
async fn account_enforces_its_rules() -> Result {
    let (_cluster, accounts, _puts) = start().await?;
    let ada = accounts.at("ada");
    ada.deposit(100).await?.unwrap();
    try_join_all((0..10).map(|_| ada.spend(30).into_future())).await?;
    assert_eq!(ada.summary().await?, Summary { cents: 10, entry_count: 4 });

    assert_eq!(ada.open(0).await?, Err(Refused::Exists));
    assert_eq!(accounts.at("eve").deposit(1).await?, Err(Refused::NotOpen));
    assert_eq!(accounts.at("eve").open(i32::MAX).await?, Err(Refused::BadOffset));
    Ok(())
}

// Goal: the index lists only debtors, the largest debt first, and follows a deposit at once.
#[tokio::test]
async fn index_lists_the_debtors() -> Result {
    let (cluster, accounts, _puts) = start().await?;
    accounts.at("ada").deposit(100).await?.unwrap();
    accounts.at("adam").deposit(500).await?.unwrap();
    skip_due_times(&cluster, 1).await?;

    let debtors = accounts.by_debt().descending().limit(50).keys().await?;
    assert_eq!(debtors.items, ["bob", "ada"]);
    accounts.at("bob").deposit(500).await?.unwrap();
    assert_eq!(accounts.by_debt().keys().await?.items, ["ada"]);
    Ok(())
}

// Goal: nothing is deleted before the archive has it, and everything is deleted afterwards. The
// first write fails, and its repeat has the same name.
#[tokio::test]
async fn account_is_deleted_only_after_it_is_archived() -> Result {
    let (cluster, accounts, mut puts) = start().await?;
    let ada = accounts.at("ada");
    deposit_cents(&accounts, "ada", 1_070).await?;
    ada.close().await?.unwrap();
    assert_eq!(ada.deposit(1).await?, Err(Refused::NotOpen));

    let failing = next_put(&mut puts).await;
    failing.answer.send(Err(Error::application("the archive is down"))).unwrap();
    let mut archived = Vec::new();
    for page in 0..2 {
        let put = next_put(&mut puts).await;
        assert_eq!(put.name == failing.name, page == 0);
        assert_eq!(ada.summary().await?.entry_count, 1_070);
        archived.extend(put.entries);
        put.answer.send(Ok(())).unwrap();
    }
    cluster.settle().await?;

    assert!(archived.iter().map(|entry| entry.number).eq(0..1_070));
    assert_eq!(entries_of_ada(&accounts).await?, []);
    assert_eq!(accounts.scan().keys().await?.items, ["adam", "bob"]);
    Ok(())
}

// Goal: an account that gets the id of a deleted one does not overwrite that one's archive.
#[tokio::test]
async fn reused_id_keeps_the_earlier_archive() -> Result {
    let (cluster, accounts, mut puts) = start().await?;
    let eve = accounts.at("eve");
    let mut names = Vec::new();
    for _ in 0..2 {
        eve.open(0).await?.unwrap();
        eve.deposit(1).await?.unwrap();
        eve.close().await?.unwrap();
        let put = next_put(&mut puts).await;
        names.push(put.name);
        put.answer.send(Ok(())).unwrap();
        cluster.settle().await?;
    }
    assert_ne!(names[0], names[1]);
    Ok(())
}

// Goal: each missed month is charged once under its own date, and the schedule then goes on. The
// clock jumps over three due times, as it does for a cluster that was down.
#[tokio::test]
async fn missed_fees_are_charged_once_each() -> Result {
    let (cluster, accounts, _puts) = start().await?;
    let mut due_times = skip_due_times(&cluster, 3).await?;
    assert_eq!(accounts.at("ada").summary().await?.cents, -3 * FEE_CENTS);

    due_times.extend(skip_due_times(&cluster, 1).await?);
    let entries = entries_of_ada(&accounts).await?;
    assert_eq!(Vec::from_iter(entries.iter().map(|entry| entry.time)), due_times);
    Ok(())
}
