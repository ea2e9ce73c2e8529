//! Families of states.

use consensus_actors::{Code, MemoryCluster, Node};

use crate::transactions::bank::{Account, Bank};

// Goal: each key has a state of its own, and the same state on every node.
#[tokio::test]
async fn each_key_has_its_state() {
    let bank = Bank::open(3).await;
    for number in 0..20_u64 {
        let accounts = &bank.accounts[number as usize % 3];
        accounts.at(format!("account {number}")).deposit(number).await.unwrap();
    }
    for number in 0..20_u64 {
        assert_eq!(bank.balance(&format!("account {number}")).await, number);
    }
    assert_eq!(bank.balance("unknown").await, 0);
}

// Goal: a family keeps the number of groups with which it was founded. Another number is refused,
// and nothing is lost.
#[tokio::test]
async fn number_of_groups_is_kept() {
    let data = tempfile::tempdir().unwrap();
    let start = || Node::builder().found_if_empty().data(data.path()).start().unwrap();
    let node = start();
    let bank = node.family::<Account>("bank").groups(3).await.unwrap();
    bank.at("alice").deposit(5).await.unwrap();
    node.stop();
    drop((node, bank));

    let node = start();
    let refused = node.family::<Account>("bank").groups(4).await.unwrap_err();
    assert_eq!(refused.code(), Code::Config);
    assert!(refused.message().contains("created with 3 groups"), "{refused}");
    node.stop();
    drop(node);

    // Without a number, the family has the one with which it was founded.
    let node = start();
    let bank = node.family::<Account>("bank").await.unwrap();
    assert_eq!(bank.at("alice").balance().await.unwrap(), 5);
    assert_eq!(bank.groups().len(), 3);
    node.stop();
}

// Goal: all nodes use the same number of groups. A node that is configured with another one does
// not host the family, and a node without a number gets that of the others.
#[tokio::test]
async fn nodes_agree_on_the_number_of_groups() {
    let cluster = MemoryCluster::start(3).unwrap();
    let [first, second, third] = cluster.nodes() else { panic!("there are three") };
    first.family::<Account>("bank").groups(3).await.unwrap();
    let refused = second.family::<Account>("bank").groups(5).await.unwrap_err();
    assert_eq!(refused.code(), Code::Config);
    assert!(refused.message().contains("created with 3 groups on n1"), "{refused}");
    assert_eq!(third.family::<Account>("bank").await.unwrap().groups().len(), 3);
}
