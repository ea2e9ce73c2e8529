//! Transactions with idempotency keys.

use consensus_actors::Code;

use crate::transactions::bank::Bank;

// Goal: a transaction with a key is committed once. A repetition gets the first replies, on every
// node, whether it changes one group or several.
#[tokio::test]
async fn key_commits_once() {
    let bank = Bank::open(4).await;
    bank.accounts[0].at("alice").deposit(100).await.unwrap();
    for to in ["alice", "bob", "carol", "dave", "erin", "frank"] {
        let mut first = None;
        for accounts in &bank.accounts {
            let transfer = accounts.transaction().call(accounts.at("alice").withdraw(1));
            let transfer = transfer.call(accounts.at(to).deposit(1)).key(format!("to-{to}"));
            let replies = transfer.commit().await.unwrap();
            assert_eq!(*first.get_or_insert(replies), replies, "{to}");
        }
    }
    assert_eq!(bank.balance("alice").await, 95);
    assert_eq!(bank.balance("frank").await, 1);
}

// Goal: a key is refused for other calls. After a refused transaction, the key can be used again.
#[tokio::test]
async fn key_is_valid_for_its_calls() {
    let bank = Bank::open(4).await;
    let accounts = &bank.accounts[0];
    let pay = |cents| {
        let pay = accounts.transaction().call(accounts.at("alice").withdraw(cents));
        pay.call(accounts.at("bob").deposit(cents)).key("order-17").commit()
    };
    assert_eq!(pay(5).await.unwrap_err().code(), Code::Refused);
    accounts.at("alice").deposit(5).await.unwrap();
    assert_eq!(pay(5).await.unwrap(), (0, 5));
    assert_eq!(pay(6).await.unwrap_err().code(), Code::KeyReused);
    assert_eq!(pay(5).await.unwrap(), (0, 5));
}

// Goal: callers that use the same key at the same time commit one transaction. All of them get its
// replies, or are told that the outcome is not known yet.
#[tokio::test(flavor = "multi_thread")]
async fn callers_with_one_key_commit_once() {
    let bank = Bank::open(4).await;
    bank.accounts[0].at("alice").deposit(100).await.unwrap();
    let callers = (0..6).map(|caller| {
        let accounts = bank.accounts[caller % 3].clone();
        tokio::spawn(async move {
            let pay = accounts.transaction().call(accounts.at("alice").withdraw(1));
            pay.call(accounts.at("bob").deposit(1)).key("order-17").timeout("10s").commit().await
        })
    });
    let callers: Vec<_> = callers.collect();
    let mut committed = 0;
    for caller in callers {
        match caller.await.unwrap() {
            Ok(replies) => {
                assert_eq!(replies, (99, 1));
                committed += 1;
            }
            Err(error) => assert_eq!(error.code(), Code::Conflict, "{error}"),
        }
    }
    assert!(committed > 0);
    assert_eq!((bank.balance("alice").await, bank.balance("bob").await), (99, 1));
}
