//! Faults whose effects must end with them.

use std::time::Duration;

use consensus_actors::{Code, transaction::CommitProtocol};
use consensus_core::{
    GroupId,
    transaction::{Answer, Decision, TransactionId},
};
use tokio::time::sleep;

use super::run;
use crate::{
    base::known_bugs::KnownBug,
    config::{protocols::Protocol, sharding::Sharding},
    testing::virtual_time::{
        faults::{Cluster, Outage},
        search::{
            aftermath,
            desks::Desks,
            operator::Operator,
            plan::Plan,
            program::{FIRED, LEDGER},
            rest::within,
            sessions::keep_token,
        },
    },
};

const HOUR_MS: i64 = 3_600_000;

fn eventual_plan() -> Plan {
    Plan { has_eventual_family: true, keys: 1, ..Plan::calm(3) }
}

// Goal: a node that has written while its clock was ahead loses conflicts again after the correction.
#[test]
fn corrected_clock_wins_no_more_conflicts() {
    run(eventual_plan(), async |service, _| {
        aftermath::check_later_write_wins(&service).await;
    });
}

// Goal: a session waits for the only write of a node while that node is a member, and goes on
// without the write once the node is replaced.
#[test]
fn session_outlives_its_only_writer() {
    run(eventual_plan(), async |service, mut random| {
        let pages_on = |node| service.running(node).handles.pages.expect("the plan has pages");
        sleep(Duration::from_secs(3)).await;
        Outage::isolation(&*service, 3).begin(&*service, Duration::MAX);
        let author = pages_on(3).session();
        author.at("lost").visit().await.expect("each node takes writes");
        keep_token(&service, &author);
        let read = pages_on(1).session_after(author.token()).at("lost").visits().await;
        assert_eq!(read.map_err(|error| error.code()), Err(Code::Behind), "a write is missed");

        service.give_up(3);
        Operator::new(&service, random.fork()).replace(3, 1).await;
        aftermath::check_kept_tokens(&service).await;
    });
}

// Goal: the journal of a node stays small after the replicas of a family that it lacks have left.
// It also releases the records of Paxos Commit, which has been idle since before the restart.
#[test]
fn journal_releases_a_dropped_family() {
    let dead_after = Duration::from_secs(4);
    let plan = Plan { sharding: Sharding::Hash, keys: 1, dead_after, ..Plan::calm(4) };
    run(plan, async |service, mut random| {
        let node = service.running(3).handles.node;
        within(Duration::from_secs(10), "a booking", async || {
            let [front, back] = Desks::branches(&node, service.machines.moment());
            let transaction = node.transaction().protocol(CommitProtocol::PaxosCommit);
            transaction.branch(front).branch(back).commit().await.map_err(|error| error.to_string())
        })
        .await;
        // The nodes delete a transaction at their second question about it.
        sleep(Duration::from_secs(11)).await;
        aftermath::check_journal_without_family(&service, &mut random).await;
        let (_, tally) = service.machines.seen();
        assert_eq!(tally.of("journal freed of a dropped family"), 1);
    });
}

#[test]
#[should_panic(expected = "keeps the records of a deleted replica")]
fn journal_would_keep_a_dropped_family() {
    KnownBug::put_back(Some(KnownBug::UnhostedReplicaKeepsJournal));
    journal_releases_a_dropped_family();
}

// Goal: under PBFT, timers run after the clocks were ahead, and do not fire early. A group also gives up
// a transaction whose expiry is far away.
#[test]
fn time_passes_under_pbft_after_the_clocks_were_ahead() {
    run(Plan { protocol: Protocol::Pbft, keys: 1, ..Plan::calm(4) }, async |service, _| {
        let host = service.running(1);
        let account = host.handles.families[0].at("k00");
        sleep(Duration::from_secs(2)).await;
        service.nodes().into_iter().for_each(|node| service.machines.set_wall(node, HOUR_MS));
        sleep(Duration::from_secs(1)).await;
        account.touch(1).await.expect("the cluster serves");
        let expires = service.machines.wall(1) + Duration::from_secs(600);
        service.level_clocks();

        let node = host.shared();
        let home = GroupId::named(LEDGER);
        let demand = || node.transactions.demand_decision(home, TransactionId(1), expires);
        demand().await.ok();
        sleep(Duration::from_secs(4)).await;
        account.remind(2, Duration::from_secs(4)).await.expect("the cluster serves");
        for (pause, last_note) in [(3, 2), (9, 2 | FIRED)] {
            sleep(Duration::from_secs(pause)).await;
            let (_, noted) = account.end().await.expect("the cluster serves");
            assert_eq!(noted, last_note, "the timer is not on time");
        }
        within(Duration::from_secs(15), "the abort", async || match demand().await {
            Ok(Answer::Decided(Some(Decision::Abort))) => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    });
}
