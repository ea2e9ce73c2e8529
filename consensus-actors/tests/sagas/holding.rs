//! Sagas that hide their intermediate state from others by holding keys.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_actors::{
    Code, MemoryCluster,
    prelude::*,
    saga::{LockKeys, Saga, SagaCx, SagaId, Sagas, StepOutcome, Undo},
};
use tokio::sync::{Barrier, Notify};

use crate::nodes::with_fast_elections;

/// An account that is read and written separately, as in an external service.
#[derive(Default)]
struct Account {
    cents: Mutex<i64>,
    visits: Mutex<Visits>,
}

/// The sagas that have read and not yet written, those that have finished, and the largest number
/// at the same time.
#[derive(Default)]
struct Visits {
    within: BTreeSet<SagaId>,
    gone: BTreeSet<SagaId>,
    max_within: usize,
}

impl Account {
    fn read(&self, saga: SagaId) -> i64 {
        let mut visits = self.visits.lock().unwrap();
        // A late request of a replaced executor must not add the saga again.
        if !visits.gone.contains(&saga) {
            visits.within.insert(saga);
        }
        visits.max_within = visits.max_within.max(visits.within.len());
        *self.cents.lock().unwrap()
    }

    fn leave(&self, saga: SagaId) {
        let mut visits = self.visits.lock().unwrap();
        visits.within.remove(&saga);
        visits.gone.insert(saga);
    }
}

/// How a deposit protects itself against other sagas.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Protection {
    None,
    Waits,
    Refuses,
    /// It adds to the present amount, and not to the amount that it has read.
    Adds,
}

/// A saga that reads the account, and then writes the sum.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Deposit {
    cents: i64,
    protection: Protection,
    /// Both sagas read before either of them writes.
    meets: bool,
    /// It waits after reading until it is notified.
    stays: bool,
    refused: bool,
}

#[saga(version = 1, holds = keys)]
impl Deposit {
    fn keys(&self) -> LockKeys {
        match self.protection {
            Protection::None | Protection::Adds => LockKeys::nothing(),
            Protection::Waits => LockKeys::waiting(["account"]),
            Protection::Refuses => LockKeys::or_refused(["account"]),
        }
    }

    #[step(undo = forget)]
    async fn read(&self, cx: &SagaCx) -> StepOutcome<i64> {
        let read = cx.get::<Arc<Account>>().read(cx.key().saga);
        if self.meets {
            cx.get::<Arc<Barrier>>().wait().await;
        }
        if self.stays {
            cx.get::<Arc<Notify>>().notified().await;
        }
        StepOutcome::Done(read)
    }

    async fn forget(&self, cx: &SagaCx) -> Undo {
        cx.get::<Arc<Account>>().leave(cx.key().saga);
        Undo::Done
    }

    #[step(pivot)]
    async fn write(&self, cx: &SagaCx, read: &i64) -> StepOutcome<i64> {
        if self.refused {
            return StepOutcome::Rejected("no".to_owned());
        }
        let account = cx.get::<Arc<Account>>();
        let mut cents = account.cents.lock().unwrap();
        *cents = match self.protection {
            Protection::Adds => *cents + self.cents,
            Protection::None | Protection::Waits | Protection::Refuses => read + self.cents,
        };
        account.leave(cx.key().saga);
        StepOutcome::Done(*cents)
    }
}

fn deposit(cents: i64, protection: Protection) -> Deposit {
    Deposit { cents, protection, meets: false, stays: false, refused: false }
}

struct Bank {
    sagas: Vec<Sagas>,
    account: Arc<Account>,
    go: Arc<Notify>,
    _cluster: MemoryCluster,
}

impl Bank {
    async fn open() -> Self {
        let cluster = MemoryCluster::configured(3, with_fast_elections).unwrap();
        let account = Arc::<Account>::default();
        let go = Arc::<Notify>::default();
        let meeting = Arc::new(Barrier::new(2));
        let mut sagas = Vec::new();
        for node in cluster.nodes() {
            let hosting = node.sagas("deposits").with(Arc::clone(&account)).with(Arc::clone(&go));
            let hosting = hosting.with(Arc::clone(&meeting)).register::<Deposit>();
            sagas.push(hosting.await.unwrap());
        }
        sagas[0].list(None).await.unwrap();
        Self { sagas, account, go, _cluster: cluster }
    }

    fn cents(&self) -> i64 {
        *self.account.cents.lock().unwrap()
    }

    /// Waits until this many sagas have read and not yet written.
    async fn wait_for_readers(&self, count: usize) {
        while self.account.visits.lock().unwrap().within.len() < count {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

// Goal: two sagas lose an update if both read before either writes. Sagas that hold the account
// lose none, and neither do sagas that add to the present amount.
#[tokio::test]
async fn keys_prevent_lost_updates() {
    for (protection, meets, cents) in
        [(Protection::None, true, 5), (Protection::Adds, true, 10), (Protection::Waits, false, 10)]
    {
        let bank = Bank::open().await;
        let order = Deposit { meets, ..deposit(5, protection) };
        let first = bank.sagas[0].start(order.clone()).await.unwrap();
        let second = bank.sagas[1].start(order).await.unwrap();
        assert!(matches!(first.wait().await.unwrap(), Saga::Completed(_)));
        assert!(matches!(second.wait().await.unwrap(), Saga::Completed(_)));
        assert_eq!(bank.cents(), cents, "{protection:?}");
    }
}

// Goal: a saga that needs a key which another saga holds waits, and operators can see that. It
// begins when the other one has ended, in the order in which they were started, whether the other
// one was completed, undone or abandoned.
#[tokio::test]
async fn a_saga_waits_for_what_another_holds() {
    let bank = Bank::open().await;
    let holder = Deposit { stays: true, ..deposit(1, Protection::Waits) };
    let first = bank.sagas[0].start(holder.clone()).await.unwrap();
    bank.wait_for_readers(1).await;
    let undone = Deposit { refused: true, ..deposit(10, Protection::Waits) };
    let second = bank.sagas[1].start(undone).await.unwrap();
    let third = bank.sagas[2].start(holder).await.unwrap();
    let last = bank.sagas[0].start(deposit(100, Protection::Waits)).await.unwrap();
    let shown = bank.sagas[0].show(last.id()).await.unwrap();
    assert_eq!(shown.listed.waits, Some(("account".to_owned(), first.id())));
    assert_eq!((shown.listed.standing, shown.log), (None, Vec::new()));

    bank.go.notify_one();
    assert_eq!(first.wait().await.unwrap(), Saga::Completed(1));
    assert!(matches!(second.wait().await.unwrap(), Saga::Compensated { .. }));
    bank.wait_for_readers(1).await;
    let shown = bank.sagas[0].show(last.id()).await.unwrap();
    assert_eq!(shown.listed.waits, Some(("account".to_owned(), third.id())));
    bank.sagas[1].abandon(third.id(), "nobody comes").await.unwrap();
    assert_eq!(last.wait().await.unwrap(), Saga::Completed(101));
    assert_eq!(third.wait().await.unwrap(), Saga::Abandoned);
}

// Goal: a waiting saga can be cancelled and abandoned; other commands are refused. The sagas behind
// it continue.
#[tokio::test]
async fn waiting_saga_can_be_cancelled() {
    let bank = Bank::open().await;
    let holder = Deposit { stays: true, ..deposit(1, Protection::Waits) };
    let first = bank.sagas[0].start(holder).await.unwrap();
    bank.wait_for_readers(1).await;
    let second = bank.sagas[1].start(deposit(10, Protection::Waits)).await.unwrap();
    let third = bank.sagas[1].start(deposit(20, Protection::Waits)).await.unwrap();
    let last = bank.sagas[2].start(deposit(100, Protection::Waits)).await.unwrap();
    let refused = bank.sagas[2].retry(second.id(), "go on").await.unwrap_err();
    assert_eq!(refused.code(), Code::OrderRefused);
    bank.sagas[2].cancel(second.id(), "not any more").await.unwrap();
    bank.sagas[0].abandon(third.id(), "nor this").await.unwrap();
    assert!(matches!(second.wait().await.unwrap(), Saga::Compensated { failed: None, .. }));
    assert_eq!(third.wait().await.unwrap(), Saga::Abandoned);
    bank.go.notify_one();
    assert_eq!(first.wait().await.unwrap(), Saga::Completed(1));
    assert_eq!(last.wait().await.unwrap(), Saga::Completed(101));
}

// Goal: a saga that refuses to wait is not started while another one holds its key. It can be
// started when the key is free.
#[tokio::test]
async fn a_saga_that_does_not_wait_is_refused() {
    let bank = Bank::open().await;
    let holder = Deposit { stays: true, ..deposit(1, Protection::Refuses) };
    let first = bank.sagas[0].start(holder).await.unwrap();
    let refused = bank.sagas[1].start(deposit(10, Protection::Refuses)).await.unwrap_err();
    assert_eq!(refused.code(), Code::KeyHeld);
    assert!(refused.message().contains(&format!("{:032x}", first.id().0)), "{refused}");
    bank.go.notify_one();
    assert_eq!(first.wait().await.unwrap(), Saga::Completed(1));
    let second = bank.sagas[1].start(deposit(10, Protection::Refuses)).await.unwrap();
    assert_eq!(second.wait().await.unwrap(), Saga::Completed(11));
}

// Goal: keys stay locked when another node continues the sagas, and are released when the sagas
// end.
// Method: many deposits that hold the same account, and a transfer every few milliseconds.
#[tokio::test]
async fn keys_stay_locked_across_executors() {
    let bank = Bank::open().await;
    let mut runs = Vec::new();
    for n in 0..30 {
        let refused = n % 4 == 0;
        let order = Deposit { refused, ..deposit(1, Protection::Waits) };
        runs.push((refused, bank.sagas[n % 3].start(order).await.unwrap()));
        if n % 5 == 0 {
            bank.sagas[0].transfer(Some(n as u64 / 5 % 3 + 1)).await.ok();
        }
    }
    for (refused, run) in runs {
        let told = run.wait().await.unwrap();
        assert_eq!(matches!(told, Saga::Compensated { .. }), refused, "{told:?}");
    }
    assert_eq!(bank.account.visits.lock().unwrap().max_within, 1, "two were within at once");
}
