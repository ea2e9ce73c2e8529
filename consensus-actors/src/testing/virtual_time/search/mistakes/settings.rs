//! The operator changes or drops settings on some nodes. All these mistakes must be harmless.

use std::{rc::Rc, time::Duration};

use tokio::time::sleep;

use crate::{
    api::builder::NodeBuilder,
    base::runtime::join_all,
    config::{protocols::Protocol, table},
    testing::virtual_time::{
        faults::{Cluster, end_all_faults},
        network::PartitionMode,
        random::Random,
        search::{
            name_calls::{NameCaller, check_recovery},
            operator::Operator,
            plan::Plan,
            service::Service,
        },
    },
};

/// How often a lean cluster is split with wrong settings.
const SPLITS: usize = 4;

/// So short that a lean cluster elects a leader before the lease of the former one has ended.
const SHORT_TIMEOUT: Duration = Duration::from_millis(600);

/// How the settings of a node differ from those of the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WrongSetting {
    /// `phase1` and `phase2` have these values, or are missing.
    Quorums(Option<(u64, u64)>),
    ShortElectionTimeout,
    NoPreVote,
    ShortKeyLifetime,
    OtherDigestInterval,
    OtherDecisionProtocol,
    /// `peers` lists these nodes.
    Founders(&'static [u64]),
}

/// Adds the quorums of the plan to the settings of a node, and then its mistake.
pub(in super::super) fn configure(
    mut builder: NodeBuilder,
    plan: &Plan,
    wrong: Option<WrongSetting>,
) -> NodeBuilder {
    let quorums = if let Some(WrongSetting::Quorums(sizes)) = wrong { sizes } else { plan.quorums };
    if let Some((phase1, phase2)) = quorums {
        builder = builder.set(&table::PHASE1, phase1).set(&table::PHASE2, phase2);
    }
    match wrong {
        Some(WrongSetting::ShortElectionTimeout) => {
            builder.election_timeout(SHORT_TIMEOUT).heartbeat(SHORT_TIMEOUT / 3)
        }
        Some(WrongSetting::NoPreVote) => builder.set(&table::PRE_VOTE, false),
        Some(WrongSetting::ShortKeyLifetime) => {
            builder.set(&table::IDEMPOTENCY_KEY_LIFETIME, Duration::from_secs(1))
        }
        Some(WrongSetting::OtherDigestInterval) => {
            builder.set(&table::DIGEST_EVERY, Duration::from_secs(3))
        }
        Some(WrongSetting::OtherDecisionProtocol) => {
            builder.decisions_protocol(plan.decisions.other())
        }
        Some(WrongSetting::Quorums(_) | WrongSetting::Founders(_)) | None => builder,
    }
}

/// Runs one node with a wrong setting for a few seconds, while faults come and go.
pub(super) async fn change_for_a_while(operator: &mut Operator) {
    let service = Rc::clone(&operator.service);
    let node = operator.random.pick(&service.nodes());
    let wrong = operator.random.pick(&[
        WrongSetting::ShortElectionTimeout,
        WrongSetting::NoPreVote,
        WrongSetting::ShortKeyLifetime,
        WrongSetting::OtherDigestInterval,
    ]);
    if matches!(wrong, WrongSetting::ShortKeyLifetime) {
        service.model.borrow_mut().had_short_key_lifetime = true;
    }
    restart_with(&service, &[node], Some(wrong)).await;
    sleep(Duration::from_millis(operator.random.between(1_000, 4_000))).await;
    restart_with(&service, &[node], None).await;
}

/// Splits a lean cluster several times, with random mistakes.
pub(in super::super) async fn split_at_random(service: &Rc<Service>, random: &mut Random) {
    let count = service.plan.nodes;
    for _ in 0..SPLITS {
        let mut choices = vec![WrongSetting::ShortElectionTimeout, WrongSetting::NoPreVote];
        if service.plan.protocol == Protocol::MultiPaxos {
            let phase1 = random.between(1, count);
            choices.extend([None, Some((phase1, count + 1 - phase1))].map(WrongSetting::Quorums));
        }
        let leader = service.busy_node(random).expect("the cluster serves");
        let mut others = service.nodes();
        others.retain(|node| *node != leader);
        random.shuffle(&mut others);
        others.truncate(random.between(count / 2, count - 1) as usize);
        split(service, &others, random.pick(&choices)).await;
    }
}

/// Cuts `side` off from the other nodes of a lean cluster, restarts it with a wrong setting, and
/// calls all nodes. Then corrects the mistake, and checks that the cluster has one history.
pub(in super::super) async fn split(service: &Rc<Service>, side: &[u64], wrong: WrongSetting) {
    tracing::info!(target: "fault", "the nodes {side:?} are cut off from the other nodes");
    let mut others = service.hosts();
    others.retain(|host| !side.contains(&host.id));
    for node in side.iter().copied() {
        for other in &others {
            let links = [(node, other.id), (other.id, node)];
            service.machines.network.partition(&links, PartitionMode::Lose);
        }
    }
    restart_with(service, side, Some(wrong)).await;

    let deadline = 4 * service.plan.election_timeout();
    let caller_on = |host| NameCaller::on(service, host).with_deadline(deadline);
    let restarted = service.await_host(side[0]).await;
    caller_on(&restarted).add().await;
    let callers = Vec::from_iter(others.iter().map(caller_on));
    if service.plan.has_leases {
        join_all(callers.iter().map(NameCaller::read_by_lease)).await;
    }
    join_all(callers.iter().map(NameCaller::add)).await;

    restart_with(service, side, None).await;
    end_all_faults(service);
    check_recovery(service).await;
}

pub(in super::super) async fn restart_with(
    service: &Rc<Service>,
    nodes: &[u64],
    wrong: Option<WrongSetting>,
) {
    tracing::info!(target: "operator", "restarts the nodes {nodes:?}; wrong setting: {wrong:?}");
    for node in nodes {
        service.machines.crash(*node, false);
        service.reconfigure(*node, |setup| setup.wrong_setting = wrong).await;
    }
    if wrong.is_some() {
        service.machines.count("wrong setting");
    }
}
