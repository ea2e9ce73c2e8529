//! What a transaction changes, and what its caller is told.

use consensus_actors::{Code, Outcome, Protocol, transaction::CommitProtocol};

use crate::transactions::bank::{Bank, BankError};

// Goal: a transfer changes both accounts, wherever they are, and returns both replies.
#[tokio::test]
async fn transfer_changes_both_accounts() {
    let bank = Bank::open(4).await;
    let accounts = &bank.accounts[0];
    for name in ["alice", "bob", "carol", "dave", "erin"] {
        accounts.at(name).deposit(100).await.unwrap();
    }
    for (number, to) in ["bob", "carol", "dave", "erin"].into_iter().enumerate() {
        let transfer = bank.accounts[number % 3].transaction();
        let transfer = transfer.call(accounts.at("alice").withdraw(10));
        let transfer = transfer.call(accounts.at(to).deposit(10));
        let replies = transfer.timeout("5s").commit().await.unwrap();
        assert_eq!(replies, (90 - 10 * number as u64, 110));
    }
    assert_eq!(bank.balance("alice").await, 60);
    assert_eq!(bank.balance("erin").await, 110);
}

// Goal: groups under PBFT commit and abort together with a group under another protocol.
#[tokio::test]
async fn pbft_groups_take_part() {
    let bank = Bank::open_under(Protocol::Pbft, 4, 2).await;
    bank.accounts[0].at("alice").deposit(100).await.unwrap();
    bank.stock[0].fill(3).await.unwrap();
    for (node, (accounts, stock)) in bank.accounts.iter().zip(&bank.stock).enumerate() {
        let sale = accounts.transaction().call(accounts.at("alice").withdraw(10));
        let sale = sale.call(accounts.at("bob").deposit(10)).call(stock.take(1));
        let refused = sale.timeout("20s").commit().await.err().map(|error| error.code());
        assert_eq!(refused, (node == 3).then_some(Code::Refused));
    }
    assert_eq!((bank.balance("alice").await, bank.balance("bob").await), (70, 30));
}

// Goal: if one call refuses, nothing is changed. The error names the call, and has its own error.
#[tokio::test]
async fn refusal_changes_nothing() {
    let bank = Bank::open(4).await;
    let accounts = &bank.accounts[1];
    accounts.at("alice").deposit(20).await.unwrap();
    for to in ["alice", "bob", "carol", "dave"] {
        let transfer = accounts.transaction().call(accounts.at(to).deposit(30));
        let transfer = transfer.call(accounts.at("zoe").withdraw(30));
        let refused = transfer.commit().await.unwrap_err();
        assert_eq!((refused.code(), refused.outcome()), (Code::Refused, Outcome::NotApplied));
        assert_eq!(refused.refused_call(), Some(1));
        assert_eq!(refused.refusal(), Some(BankError::Short { have: 0 }));
        assert_eq!(refused.refusal::<u64>(), None);
        assert!(refused.message().contains("{\"Short\":{\"have\":0}}"), "{refused}");
    }
    assert_eq!(bank.balance("alice").await, 20);
    assert_eq!(bank.balance("bob").await, 0);
}

// Goal: a command that panics in a transaction changes nothing.
#[tokio::test]
async fn panic_changes_nothing() {
    let bank = Bank::open(2).await;
    let accounts = &bank.accounts[0];
    accounts.at("alice").deposit(20).await.unwrap();
    let broken = accounts.transaction().call(accounts.at("alice").break_down());
    let broken = broken.call(accounts.at("bob").deposit(1)).commit().await.unwrap_err();
    assert_eq!((broken.code(), broken.outcome()), (Code::Panicked, Outcome::NotApplied));
    assert_eq!((bank.balance("alice").await, bank.balance("bob").await), (20, 0));
}

// Goal: a transaction can span types and protocols, several calls for one state, queries, and any
// number of calls of one type.
#[tokio::test]
async fn transaction_spans_types_and_protocols() {
    let bank = Bank::open(4).await;
    let accounts = &bank.accounts[2];
    let stock = &bank.stock[0];
    stock.fill(5).await.unwrap();
    let order = bank.cluster.nodes()[0].transaction();
    let order = order.calls(["alice", "bob", "carol"].map(|name| accounts.at(name).deposit(7)));
    let order = order.call(accounts.at("alice").withdraw(3)).call(stock.take(2));
    let order = order.call(accounts.at("dave").balance()).call(stock.left());
    let (deposited, alice, left, dave, seen) = order.commit().await.unwrap();
    assert_eq!((deposited, alice, left, dave, seen), (vec![7; 3], 4, 3, 0, 3));
    let too_many = stock.client().transaction().call(stock.take(4)).commit().await.unwrap_err();
    assert_eq!(too_many.refusal(), Some("too few".to_owned()));
    assert_eq!(bank.stock[1].left().await.unwrap(), 3);
}

// Goal: a transaction without calls, or with a call of a client that no node has returned, says so.
#[tokio::test]
async fn impossible_transactions_are_explained() {
    let bank = Bank::open(1).await;
    let empty = bank.cluster.nodes()[0].transaction().commit().await.unwrap_err();
    assert_eq!(empty.code(), Code::InvalidArgument, "{empty}");
    let accounts = &bank.accounts[0];
    let timeout = accounts.transaction().call(accounts.at("a").deposit(1)).timeout("soon");
    assert_eq!(timeout.commit().await.unwrap_err().code(), Code::InvalidArgument);
}

// Goal: a loop of transactions that are refused without a wait lets other tasks of its thread run.
#[tokio::test]
async fn refused_transactions_do_not_block_their_thread() {
    let bank = Bank::open(1).await;
    let accounts = &bank.accounts[0];
    let other_task = tokio::spawn(async {});
    for _ in 0..1_000 {
        // This protocol takes no calls of groups.
        let deposit = accounts.transaction().protocol(CommitProtocol::PaxosCommit);
        deposit.call(accounts.at("alice").deposit(1)).commit().await.unwrap_err();
    }
    assert!(other_task.is_finished());
}
