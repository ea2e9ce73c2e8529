//! An operator forces the decision of a transaction.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::{
    GroupId,
    transaction::{Answer, DEMAND_GRACE, Decision, Participant, TransactionCommand, TransactionId},
};
use tokio::time::sleep;

use super::lean::on_three_nodes;
use crate::{
    answers::OpenTransaction,
    node::health::open_transactions::open_transactions,
    testing::virtual_time::search::{program::NAMES, service::Host},
    transactions::forced_decision::check_forced_decision,
};

const COMMITTED: TransactionId = TransactionId(1);
const UNDECIDED: TransactionId = TransactionId(2);

fn row_in_doubt() -> OpenTransaction {
    let home = Some(NAMES.to_owned());
    OpenTransaction { state: "in_doubt".into(), home, ..OpenTransaction::default() }
}

/// Returns the decisions that may be forced for a group in doubt, beside these other rows.
async fn allowed(host: &Host, id: TransactionId, mut rows: Vec<OpenTransaction>) -> Vec<Decision> {
    rows.push(row_in_doubt());
    let mut allowed = Vec::new();
    for decision in [Decision::Commit, Decision::Abort] {
        if check_forced_decision(
            &host.shared().transactions,
            id,
            &rows,
            decision,
            Duration::from_secs(1),
        )
        .await
        .is_ok()
        {
            allowed.push(decision);
        }
    }
    allowed
}

// Goal: the operator has a free choice only if the home is lost, and nothing shows a decision.
// Method: the home keeps one commit on record, because its participant never answers.
#[test]
fn forced_decision_cannot_contradict_a_known_one() {
    on_three_nodes(async |service, leader, _| {
        sleep(Duration::from_secs(10)).await;
        let host = service.running(leader);
        let outdated = service.others(leader)[0];
        service.machines.crash(outdated, false);
        let node = host.shared();
        let commit = TransactionCommand::Commit {
            id: COMMITTED,
            expires: service.machines.wall(leader) + Duration::from_secs(60),
            waits: false,
            key: None,
            calls: Vec::new(),
            participants: vec![Participant::Service("absent".into())],
            replies: Bytes::new(),
            procedure: None,
        };
        node.transactions.send_to_group(GroupId::named(NAMES), &commit, None).await.unwrap();
        assert_eq!(
            allowed(&host, COMMITTED, Vec::new()).await,
            [Decision::Commit],
            "after a commit"
        );
        assert_eq!(allowed(&host, UNDECIDED, Vec::new()).await, []);

        // The operator calls a node that has missed the commit, and cannot store it.
        service.machines.crash(service.others(leader)[1], false);
        sleep(Duration::from_secs(20)).await;
        service.bring_back(outdated).await;
        let host = service.running(outdated);
        host.shared().groups.stop(NAMES);
        sleep(Duration::from_secs(5)).await;
        let rows_of_last_replica =
            open_transactions(&host.shared(), Some(&COMMITTED.to_string())).await;
        assert_eq!(allowed(&host, COMMITTED, rows_of_last_replica).await, [Decision::Commit]);
        assert_eq!(
            allowed(&host, UNDECIDED, Vec::new()).await,
            [Decision::Commit, Decision::Abort]
        );
        let decision = Some("abort".into());
        let overridden = OpenTransaction { state: "overridden".into(), decision, ..row_in_doubt() };
        assert_eq!(allowed(&host, UNDECIDED, vec![overridden]).await, [Decision::Abort]);
    });
}

// Goal: a node that does not host the home forces nothing while the home runs. The home gives the
// transaction up when that node demands the decision.
#[test]
fn home_on_other_nodes_decides_itself() {
    on_three_nodes(async |service, leader, follower| {
        sleep(Duration::from_secs(10)).await;
        let host = service.running(follower);
        let node = host.shared();
        node.groups.stop(NAMES);
        let home = GroupId::named(NAMES);
        let expires = service.machines.wall(leader) + Duration::from_secs(3_600);
        let question = TransactionCommand::Resolve { id: UNDECIDED, expires };
        node.transactions.send_to_group(home, &question, None).await.unwrap();
        sleep(DEMAND_GRACE + Duration::from_secs(1)).await;

        let demand = || node.transactions.demand_decision(home, UNDECIDED, expires);
        assert_eq!(demand().await.unwrap(), Answer::Decided(None), "a question is no demand");
        let row = OpenTransaction { home: Some(format!("{home:?}")), ..row_in_doubt() };
        assert_eq!(allowed(&host, UNDECIDED, vec![row]).await, [], "beside a running home");

        sleep(DEMAND_GRACE + Duration::from_secs(1)).await;
        let aborted = Answer::Decided(Some(Decision::Abort));
        assert_eq!(demand().await.unwrap(), aborted, "after the demand");
    });
}
