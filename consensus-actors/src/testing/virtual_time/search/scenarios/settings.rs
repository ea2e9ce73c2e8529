//! Settings that differ between nodes, or change at a restart.

use std::time::Duration;

use tokio::time::sleep;

use super::run;
use crate::{
    base::known_bugs::KnownBug,
    config::protocols::Protocol,
    node::operations::membership::request::MemberRole,
    testing::virtual_time::search::{
        mistakes::settings::{WrongSetting, restart_with, split},
        name_calls::{NameCaller, check_recovery},
        operator::{Operator, removal},
        plan::Plan,
        program::NAMES,
        rest::findings_on,
        service::{Service, Setup, node_id},
    },
};

/// The leader commits alone, and an election needs all three nodes.
fn flexible_plan() -> Plan {
    Plan { protocol: Protocol::MultiPaxos, quorums: Some((3, 1)), ..Plan::lean(3) }
}

fn split_off_followers(plan: Plan, wrong: WrongSetting) {
    run(plan, async move |service, _| {
        check_recovery(&service).await;
        let leader = service.await_leader(NAMES).await;
        split(&service, &service.others(leader), wrong).await;
    });
}

fn setup_with(service: &Service, wrong: WrongSetting) -> Setup {
    Setup { wrong_setting: Some(wrong), ..service.setup(1) }
}

/// Returns the findings of `doctor` on a node, one in each line, with their remedies.
pub(super) async fn doctor_at_once(service: &Service, node: u64) -> String {
    let findings = findings_on(&service.running(node)).await;
    let lines = findings.iter().map(|finding| format!("{}: {}", finding.problem, finding.fix));
    Vec::from_iter(lines).join("\n")
}

/// Like [`doctor_at_once`], but first lets the nodes exchange their reports.
pub(super) async fn doctor(service: &Service, node: u64) -> String {
    sleep(Duration::from_secs(5)).await;
    doctor_at_once(service, node).await
}

// Goal: a majority that has lost `phase1` and `phase2` elects no second leader.
#[test]
fn dropped_quorums_split_no_group() {
    split_off_followers(flexible_plan(), WrongSetting::Quorums(None));
}

// Goal: the scenario above finds its two bugs.
#[test]
#[should_panic(expected = "callers see two different lists")]
fn own_quorums_would_split_the_group() {
    KnownBug::put_back(Some(KnownBug::OwnQuorumsUsed));
    dropped_quorums_split_no_group();
}

// Goal: `doctor` names a node that has lost its settings, until it has them again.
#[test]
fn doctor_reports_dropped_settings() {
    run(flexible_plan(), async |service, _| {
        let before = doctor(&service, 1).await;
        restart_with(&service, &[3], Some(WrongSetting::Quorums(None))).await;
        check_recovery(&service).await;
        let findings = doctor(&service, 1).await;
        for expected in [
            format!("differ in `phase2` for {NAMES}: 1 on n1 and n2; unset on n3"),
            format!("{NAMES} uses `phase1` = 3, and ignores the setting of node 3"),
        ] {
            assert!(findings.contains(&expected), "{findings}");
        }
        restart_with(&service, &[3], None).await;
        check_recovery(&service).await;
        assert_eq!(doctor(&service, 1).await, before);
    });
}

// Goal: a node that joins with another `phase1` uses that of the group. Once most voters have been
// replaced by such nodes, the group uses theirs.
#[test]
fn phase1_follows_the_majority_of_the_voters() {
    run(Plan { quorums: None, ..flexible_plan() }, async |service, random| {
        let mut operator = Operator::new(&service, random);
        let setup = setup_with(&service, WrongSetting::Quorums(Some((3, 2))));
        for (leaving, expected) in [(1, 2), (2, 3)] {
            let change = operator.start_joining(setup.clone(), MemberRole::Voter);
            operator.change_members(change).await;
            operator.change_members(removal(leaving)).await;
            sleep(Duration::from_secs(5)).await;
            check_recovery(&service).await;
            for host in service.hosts() {
                let group = host.shared().groups.find(NAMES).expect("it is hosted");
                let sizes = group.log.status.quorum_sizes(group.status().membership.voters());
                assert_eq!(sizes.map(|sizes| sizes.prepare()), Some(expected), "n{}", host.id);
            }
        }
    });
}

// Goal: a voter that began with another `phase1` is reported, and costs no fault tolerance.
// Method: the only voter that could break the tie is lost, and the other two restart.
#[test]
fn outvoted_phase1_survives_the_loss_of_a_voter() {
    run(Plan { protocol: Protocol::MultiPaxos, ..Plan::lean(2) }, async |service, random| {
        let mut operator = Operator::new(&service, random);
        let setup = setup_with(&service, WrongSetting::Quorums(Some((1, 3))));
        let change = operator.start_joining(setup, MemberRole::Voter);
        operator.change_members(change).await;
        let findings = doctor(&service, 1).await;
        assert!(
            findings.contains(&format!("node 3 began {NAMES} with `phase1` = 1")),
            "{findings}"
        );
        service.give_up(2);
        restart_with(&service, &[1, 3], None).await;
        let added = NameCaller::on(&service, &service.await_host(1).await).add().await;
        assert_eq!(added, Some(Ok(())));
    });
}

// Goal: voters that restart with a shorter election timeout do not break their leader's lease.
#[test]
fn shorter_election_timeout_breaks_no_lease() {
    for protocol in Protocol::ALL {
        let plan = Plan { protocol, has_leases: true, ..Plan::lean(3) };
        split_off_followers(plan, WrongSetting::ShortElectionTimeout);
    }
}

// Goal: new nodes with different `peers` do not form two clusters, and `doctor` says why.
#[test]
fn nodes_with_other_founders_refuse_each_other() {
    run(Plan::lean(1), async |service, _| {
        const FEW: &[u64] = &[2, 3, 4];
        const ALL: &[u64] = &[2, 3, 4, 5, 6];
        for founders in [FEW, FEW, ALL, ALL, ALL] {
            service.start_new_node(setup_with(&service, WrongSetting::Founders(founders)));
        }
        service.give_up(1);
        sleep(Duration::from_secs(30)).await;
        assert_eq!(service.leader(NAMES), None, "they work together");
        let known = service.running(2).shared().identity.peer_table.peers();
        assert!(!known.contains_key(&node_id(6)), "it has taken a node from the other list");
        let findings = doctor(&service, 2).await;
        assert!(findings.contains("n2 began with the nodes n2, n3, n4, and n4 with"), "{findings}");
    });
}

// Goal: a node that could not vote on decisions is unfit to join.
#[test]
fn node_with_another_decision_protocol_cannot_join() {
    run(Plan::lean(1), async |service, _| {
        service.start_new_node(setup_with(&service, WrongSetting::OtherDecisionProtocol));
        let findings = doctor(&service, 1).await;
        assert!(findings.contains("start it with --decisions-protocol paxos"), "{findings}");
    });
}
