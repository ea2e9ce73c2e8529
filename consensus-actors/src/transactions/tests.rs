//! Transactions whose coordinator fails. The tests send the entries of a coordinator themselves,
//! and stop at some point.

use std::{sync::Arc, time::Duration};

use consensus_core::{
    GroupId,
    client::Ask,
    transaction::{Answer, Call, Decision, Participant, TransactionCommand, TransactionId},
};

use super::services::TransactionServices;
use crate::{exports::prelude::*, testing::memory_cluster::MemoryCluster};

#[derive(Clone, Debug, Default, Serialize, Deserialize, Replicated)]
struct Purse {
    cents: u64,
}

#[replicated]
impl Purse {
    #[command(tx)]
    fn put(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }

    #[query]
    fn get(&self) -> u64 {
        self.cents
    }
}

/// Two purses on three nodes, and a transaction that puts a cent into both.
struct Scene {
    cluster: MemoryCluster,
    alice: PurseClient,
    bob: PurseClient,
    services: Arc<TransactionServices>,
    id: TransactionId,
}

const ALICE: &str = "alice";
const BOB: &str = "bob";

impl Scene {
    async fn new() -> Self {
        let cluster = MemoryCluster::start(3).unwrap();
        let alice = cluster.host::<Purse>(ALICE).await.unwrap().remove(0);
        let bob = cluster.host::<Purse>(BOB).await.unwrap().remove(1);
        let services = Arc::clone(&cluster.nodes()[0].shared.transactions);
        // The groups know transactions once they have a leader.
        for purse in [&alice, &bob] {
            let (value,) = purse.client().transaction().call(purse.put(1)).commit().await.unwrap();
            assert_eq!(value, 1);
        }
        let id = services.draw_id().unwrap();
        Self { cluster, alice, bob, services, id }
    }

    fn put(&self, purse: &PurseClient) -> Vec<Call> {
        let (_, ask) = purse.put(1).into_parts();
        let Ask::Command(command) = ask.unwrap() else { panic!("it is a command") };
        vec![Call::Command(command)]
    }

    async fn send(&self, group: &str, command: TransactionCommand) -> Answer {
        let group = GroupId::named(group);
        self.services.send_to_group(group, &command, None).await.unwrap()
    }

    /// Lets Alice's purse vote. Bob's group stores the decision.
    async fn prepare(&self, timeout: Duration) {
        let sink = self.bob.client().sink();
        let expires = sink.group().unwrap().status.voter_time() + timeout;
        let home = GroupId::named(BOB);
        let calls = self.put(&self.alice);
        let prepare = TransactionCommand::Prepare {
            reports_time: false,
            id: self.id,
            home,
            expires,
            waits: true,
            calls,
        };
        let vote = self.send(ALICE, prepare).await;
        assert!(matches!(vote, Answer::Accepted { .. }), "{vote:?}");
    }

    async fn commit(&self) {
        let commit = TransactionCommand::Commit {
            id: self.id,
            expires: self.bob.client().sink().group().unwrap().status.voter_time()
                + Duration::from_secs(5),
            waits: true,
            key: None,
            calls: self.put(&self.bob),
            participants: vec![Participant::Group(GroupId::named(ALICE))],
            replies: bytes::Bytes::new(),
            procedure: None,
        };
        let answer = self.send(BOB, commit).await;
        assert!(matches!(answer, Answer::Accepted { .. }), "{answer:?}");
    }
}

// Goal: if the coordinator fails before the decision, the participant asks the home, and aborts
// when the transaction has expired. Until then its state is locked (scenario 38).
#[tokio::test]
async fn undecided_transaction_is_aborted() {
    let scene = Scene::new().await;
    scene.prepare(Duration::from_secs(1)).await;
    let early = scene.alice.get().deadline("200ms").await.unwrap_err();
    assert_eq!(early.outcome(), Outcome::NotApplied);
    assert_eq!(scene.alice.get().deadline("30s").await.unwrap(), 1);
    assert_eq!(scene.bob.get().await.unwrap(), 1);
}

// Goal: if the coordinator fails after the decision, the leader of the home tells the participant
// to commit (scenarios 39 and 51).
#[tokio::test]
async fn decided_transaction_is_committed() {
    let scene = Scene::new().await;
    scene.prepare(Duration::from_secs(5)).await;
    scene.commit().await;
    assert_eq!(scene.bob.get().await.unwrap(), 2);
    assert_eq!(scene.alice.get().deadline("30s").await.unwrap(), 2);
}

// Goal: an operator can decide for a participant in doubt. The real decision is found later, and
// both are shown until the operator forgets them (scenario 46).
#[tokio::test]
async fn override_is_kept_until_it_is_forgotten() {
    let scene = Scene::new().await;
    scene.prepare(Duration::from_secs(5)).await;
    let decision = Decision::Abort;
    scene.send(ALICE, TransactionCommand::Override { id: scene.id, decision }).await;
    assert_eq!(scene.alice.get().await.unwrap(), 1);
    scene.commit().await;
    let group = scene.cluster.nodes()[0].shared.catalog.group(ALICE).unwrap();
    loop {
        let unfinished = group.transactions().await.unwrap().unfinished;
        assert_eq!(unfinished.len(), 1, "{unfinished:?}");
        if format!("{:?}", unfinished[0].waits_for).contains("actual: Some(Commit)") {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    scene.send(ALICE, TransactionCommand::ForgetOverride { id: scene.id }).await;
    while !group.transactions().await.unwrap().unfinished.is_empty() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
