//! Transactions with idempotency keys.

use std::time::Duration;

use consensus_actors::{Code, Outcome};
use consensus_core::STATE_KEY_BYTES_MAX;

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

// Goal: a key is refused for other calls. A refusal is final for its calls, and leaves the key to
// others, with and without a scope.
#[tokio::test]
async fn key_is_valid_for_its_calls() {
    let bank = Bank::open(4).await;
    let accounts = &bank.accounts[0];
    for (payer, has_scope) in [("alice", false), ("carol", true)] {
        let payer = accounts.at(payer);
        let pay = |cents| {
            let pay = accounts.transaction().call(accounts.at("bob").deposit(cents));
            let pay = pay.call(payer.withdraw(cents)).key("order-17");
            if has_scope { pay.scope(&payer).commit() } else { pay.commit() }
        };
        let refusals = [pay(4).await.unwrap_err(), pay(3).await.unwrap_err()];
        assert_eq!((refusals[0].code(), refusals[0].refused_call()), (Code::Refused, Some(1)));
        payer.deposit(5).await.unwrap();
        assert_eq!([pay(4).await.unwrap_err(), pay(3).await.unwrap_err()], refusals);

        let replies = pay(5).await.unwrap();
        assert_eq!(replies.1, 0);
        assert_eq!(pay(6).await.unwrap_err().code(), Code::KeyReused);
        assert_eq!(pay(5).await.unwrap(), replies);
    }
    assert_eq!(bank.balance("bob").await, 10);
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

// Goal: after a commit, a key is refused for other states, also in other groups. Before, it
// is free for other calls.
#[tokio::test]
async fn key_is_bound_by_its_commit_only() {
    let bank = Bank::open(4).await;
    let accounts = &bank.accounts[0];
    accounts.at("alice").deposit(100).await.unwrap();
    let pay = |key: &str, to: &str, cents| {
        let pay = accounts.transaction().call(accounts.at("alice").withdraw(cents));
        pay.call(accounts.at(to).deposit(cents)).key(key).commit()
    };
    let names = ["bob", "carol", "dave", "erin", "frank", "grace"];
    for (paid, name) in (1..).zip(names) {
        assert_eq!(pay(name, "heidi", 500).await.unwrap_err().code(), Code::Refused);
        assert_eq!(pay(name, name, 1).await.unwrap(), (100 - paid, 1));
        for other in names.iter().filter(|other| **other != name) {
            assert_eq!(pay(name, other, 1).await.unwrap_err().code(), Code::KeyReused);
        }
        assert_eq!(pay(name, name, 1).await.unwrap(), (100 - paid, 1));
    }
}

// Goal: the key of a command counts for its state, also if two states share a group.
#[tokio::test]
async fn key_of_a_command_counts_for_its_state() {
    let bank = Bank::open(2).await;
    let accounts = &bank.accounts[0];
    // A transaction waits until the groups use this release's version.
    for name in ["alice", "bob", "carol", "dave"] {
        accounts.transaction().call(accounts.at(name).deposit(1)).commit().await.unwrap();
    }
    for name in ["alice", "bob", "carol", "dave"].repeat(2) {
        assert_eq!(accounts.at(name).deposit(5).key("bonus").await.unwrap(), 6);
    }
}

// Goal: the largest legal timeout, key and number of calls work. One more is refused before
// anything is proposed, and the group goes on.
#[tokio::test]
async fn limits_stop_no_group() {
    let bank = Bank::open(1).await;
    for accounts in &bank.accounts {
        let pay = |length, calls| {
            let deposits = (0..calls).map(|_| accounts.at("k".repeat(length)).deposit(1));
            accounts.transaction().calls(deposits).timeout(Duration::MAX).commit()
        };
        for (length, calls) in
            [(STATE_KEY_BYTES_MAX + 1, 1), (1, 1_025), (16_000, 66), (800_000, 5)]
        {
            let error = pay(length, calls).await.unwrap_err();
            assert_eq!((error.code(), error.outcome()), (Code::TooLarge, Outcome::NotApplied));
        }
        for (length, calls) in [(STATE_KEY_BYTES_MAX, 1), (1_000, 1_024)] {
            assert_eq!(pay(length, calls).await.unwrap().0.len(), calls);
        }
        let error = accounts.at("k".repeat(5 << 20)).deposit(1).await.unwrap_err();
        assert_eq!(error.code(), Code::TooLarge);
    }
}

// Goal: with a scope, each payer has its own keys. A retry gets the replies although the money is
// gone, and a refusal leaves the key free.
#[tokio::test]
async fn scoped_key_belongs_to_its_state() {
    let bank = Bank::open(4).await;
    let pay = |node: usize, from: &str, cents, scope: &str| {
        let accounts = &bank.accounts[node];
        let pay = accounts.transaction().call(accounts.at(from).withdraw(cents));
        let pay = pay.call(accounts.at(format!("shop of {from}")).deposit(cents));
        pay.key("order-17").scope(&accounts.at(scope)).commit()
    };
    for payer in ["alice", "bob", "carol", "dave", "erin", "frank"] {
        for scope in [payer, &format!("shop of {payer}")] {
            assert_eq!(pay(0, payer, 7, scope).await.unwrap_err().code(), Code::Refused);
            bank.accounts[0].at(payer).deposit(5).await.unwrap();
            let replies = pay(1, payer, 5, scope).await.unwrap();
            assert_eq!(pay(2, payer, 5, scope).await.unwrap(), replies);
            assert_eq!(pay(0, payer, 6, scope).await.unwrap_err().code(), Code::KeyReused);
        }
        assert_eq!(bank.accounts[0].at(payer).deposit(1).key("order-17").await.unwrap(), 1);
    }
}

// Goal: a scope that would protect nothing is refused.
#[tokio::test]
async fn wrong_scope_is_refused() {
    let bank = Bank::open(4).await;
    let accounts = &bank.accounts[0];
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| accounts.at(name));
    let begin = || accounts.transaction().call(alice.deposit(1)).call(bob.balance());
    for (transaction, code) in [
        (begin().scope(&alice), Code::InvalidKey),
        (begin().key("k").scope(&bob), Code::InvalidArgument),
        (begin().key("k").scope(&carol), Code::InvalidArgument),
        (begin().key("k").transitional_scope(&alice).scope(&alice), Code::InvalidArgument),
    ] {
        assert_eq!(transaction.commit().await.unwrap_err().code(), code);
    }
    assert_eq!(bank.balance("alice").await, 0);
}
