//! Commands and timers that fail, in states that have no mark or option for it.

use std::collections::BTreeMap;

use consensus_actors::{
    Code, Storage,
    prelude::*,
    saga::{self, Guard, Guarded},
};
use serde_json::Value;

use super::soon;
use crate::nodes::{start_alone, start_with_http};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Book {
    cents: BTreeMap<u32, u64>,
    guard: Guard,
    requests: u32,
}

#[derive(Clone, Debug, Serialize, Deserialize, Deterministic)]
struct Order {
    of: saga::Request,
    cents: u64,
}

#[replicated]
impl Book {
    #[command]
    fn open(&mut self, accounts: u32) {
        self.cents.extend((0..accounts).map(|account| (account, 100)));
    }

    /// Pays before it checks. An unknown payer makes it panic.
    #[command(tx)]
    fn transfer(&mut self, from: u32, to: u32, cents: u64) -> Result<(), String> {
        *self.cents.entry(to).or_default() += cents;
        let left = self.cents[&from].checked_sub(cents).ok_or("not covered")?;
        self.cents.insert(from, left);
        Ok(())
    }

    #[command]
    fn order(&mut self, cents: u64, cx: &mut Cx<Self>) {
        cx.schedule("order", cx.time(), book::Transfer { from: 0, to: 1, cents });
    }

    /// Pays before it checks, as the step of a saga. Also returns the number of all requests.
    #[command]
    fn step(&mut self, of: saga::Request, cents: u64) -> (Guarded<()>, u32) {
        self.requests += 1;
        let reply = self.guard.act(of, || {
            *self.cents.entry(1).or_default() += cents;
            self.cents.insert(0, self.cents[&0].checked_sub(cents).ok_or("not covered")?);
            Ok::<_, &str>(())
        });
        (reply, self.requests)
    }

    /// Does the same for a request in another type, and passes a rejection on as an error.
    #[command]
    fn try_step(&mut self, order: Order) -> Result<(), String> {
        match self.step(order.of, order.cents).0 {
            Guarded::Rejected(cause) => Err(cause),
            Guarded::Done(()) | Guarded::Refused => Ok(()),
        }
    }

    #[query]
    fn first_two(&self) -> (u64, u64) {
        (self.cents[&0], self.cents[&1])
    }
}

// Goal: a failure leaves no change, and loses no earlier one, under each method of undoing.
// Method: a small state is copied, a large one gets a spare, and one on disk is rebuilt from its
// row. A transaction in between changes the state past the spare.
#[tokio::test(flavor = "multi_thread")]
async fn failed_commands_are_undone_in_states_of_any_size() {
    let data = tempfile::tempdir().unwrap();
    let node = start_alone(data.path());
    for (name, storage) in [("memory", Storage::Memory), ("disk", Storage::Disk)] {
        let books = node.family::<Book>(name).storage(storage).await.unwrap();
        for accounts in [2, 5_000] {
            let book = books.at(accounts.to_string());
            book.open(accounts).await.unwrap();
            for round in 1..=20 {
                book.transfer(0, 1, 1).await.unwrap().unwrap();
                book.transfer(0, 1, 1_000).await.unwrap().unwrap_err();
                book.transfer(0, 1, 1).await.unwrap().unwrap();
                let panic = book.transfer(u32::MAX, 1, 7).await.unwrap_err();
                assert_eq!(panic.code(), Code::Panicked);
                books.transaction().call(book.transfer(0, 1, 1)).commit().await.unwrap();
                assert_eq!(book.first_two().await.unwrap(), (100 - 3 * round, 100 + 3 * round));
            }
        }
    }
}

// Goal: a timer whose command returns an `Err` becomes a dead letter, which can be retried.
#[tokio::test(flavor = "multi_thread")]
async fn failed_timer_becomes_a_dead_letter() {
    let data = tempfile::tempdir().unwrap();
    let node = start_with_http(data.path());
    let book = node.family::<Book>("books").await.unwrap().at("ada");
    book.open(2).await.unwrap();
    book.order(150).await.unwrap();

    let url = format!("http://{}/v1/groups/books/dead-letters", node.http().unwrap());
    let letter = soon(async {
        loop {
            let page: Value = ureq::get(&url).call().unwrap().body_mut().read_json().unwrap();
            if let Some(letter) = page["items"].get(0) {
                return letter.clone();
            }
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert!(letter["name"].to_string().contains("not covered"), "{letter}");
    assert_eq!(letter["period_ms"], Value::Null);
    assert_eq!(book.first_two().await.unwrap(), (100, 100));

    book.transfer(1, 0, 50).await.unwrap().unwrap();
    ureq::post(format!("{url}/all/retry")).send_empty().unwrap();
    assert_eq!(book.first_two().await.unwrap(), (0, 200));
}

// Goal: the closure of a guard leaves no change if it fails. The rest of its command counts once,
// and the rejection is kept for a late duplicate, under each method of undoing.
#[tokio::test(flavor = "multi_thread")]
async fn rejected_step_is_undone_and_remembered() {
    let request = |number: u64| saga::Request {
        key: saga::EffectKey {
            saga: saga::SagaId(number.into()),
            step: saga::StepId(0),
            op: saga::Op::Action,
            round: 0,
        },
        coordinator: saga::CoordinatorId(1),
        epoch: saga::Epoch(1),
        age: saga::Age { place: saga::Place(number), oldest: saga::Place(0) },
    };
    let rejected = Guarded::Rejected("not covered".to_owned());
    let data = tempfile::tempdir().unwrap();
    let node = start_alone(data.path());
    for (name, storage) in [("memory", Storage::Memory), ("disk", Storage::Disk)] {
        let books = node.family::<Book>(name).storage(storage).await.unwrap();
        for accounts in [2, 5_000] {
            let book = books.at(accounts.to_string());
            book.open(accounts).await.unwrap();
            for round in 1..=20 {
                let refused = request(2 * round);
                assert_eq!(book.step(refused, 1_000).await.unwrap().0, rejected);
                // This rebuilds the state, which must not forget the rejection.
                book.transfer(0, 1, 1_000).await.unwrap().unwrap_err();
                assert_eq!(book.step(refused, 1).await.unwrap().0, rejected);
                let done = book.step(request(2 * round + 1), 1).await.unwrap();
                assert_eq!(done, (Guarded::Done(()), 3 * round as u32));
                assert_eq!(book.first_two().await.unwrap(), (100 - round, 100 + round));
            }
            for cents in [1_000, 1] {
                let reply = book.try_step(Order { of: request(100), cents }).await;
                assert_eq!(reply, Ok(Err("not covered".to_owned())));
                assert_eq!(book.first_two().await.unwrap(), (80, 120));
            }
        }
    }
}
