//! Collects the `phase1` of all nodes for the groups under Multi-Paxos, whose proposers derive their
//! quorums from it ([`QuorumRule`]).
//!
//! A node stores the value with which a group first runs there, and reports only that value. So a
//! peer is asked only until it has answered, and a restart with other settings changes nothing.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_core::{
    LogConfig, NodeId,
    internal::{Phase1, QuorumRule, set_quorum_rule},
    multi_paxos::MultiPaxos,
    sorted::SortedMap,
};
use tokio::{
    sync::{
        Notify,
        oneshot::{self, error::TryRecvError},
    },
    time::sleep,
};

use super::{node_actor::NodeActor, start_group::NewGroup};
use crate::{
    base::{
        error::{Code, Error, Result},
        hidden::hidden,
        known_bugs::KnownBug,
        runtime,
        sync::lock,
    },
    config::table::{ELECTION_TIMEOUT, HEARTBEAT},
    group::{region::ShardedFamily, role_slot::RoleSlot, status::GroupStatus},
    node::{
        Shared, data_directory::IdentityStore, directory::LocalDirectory, peer_questions::Question,
    },
};

/// The groups of a node that need the reports of its peers.
#[derive(Default)]
pub(in crate::node) struct QuorumReports {
    groups: Mutex<SortedMap<String, Subscriber>>,
    has_groups: Notify,
}

/// A group that needs reports.
pub(super) struct Subscription {
    name: String,
    rule: QuorumRule,
    /// Set while the group's family is being converted to sharding.
    family: Option<Arc<ShardedFamily>>,
}

/// Such a group once it has started.
struct Subscriber {
    /// `None` once the family is sharded. All its nodes then use majorities.
    rule: Option<QuorumRule>,
    family: Option<Arc<ShardedFamily>>,
    proposer: ProposerSlot,
    status: Arc<GroupStatus>,
    /// Confirms that the proposer has got the latest rule.
    receipt: Option<oneshot::Receiver<()>>,
}

hidden!(ProposerSlot: Arc<RoleSlot<MultiPaxos>>);

impl NodeActor {
    /// Lets a group under Multi-Paxos begin without reports, if its nodes can differ in `phase1`.
    ///
    /// # Errors
    /// [`Code::Config`] if the group is to be sharded although it has had a `phase1`.
    pub(super) fn prepare_quorums(
        &self,
        config: &mut LogConfig,
        new: &NewGroup,
    ) -> Result<Option<Subscription>> {
        let Some(directory) = &self.directory else { return Ok(None) };
        let family = new.region.as_ref().and_then(|(region, _)| region.group().family.clone());
        if family.as_ref().is_some_and(|family| family.is_placed())
            || new.region.as_ref().is_some_and(|(_, replica)| replica.generation > 0)
            || KnownBug::OwnQuorumsUsed.is_back()
        {
            return Ok(None);
        }
        let name = new.name.clone();
        let stored = directory.store.settings_of(&name);
        if let Some(family) = &family
            && let Some(Phase1::Voters(size)) = stored.phase1
        {
            let message = format!(
                "family {:?} cannot be sharded: it began on this node with `phase1` = {size}, and \
                 regions use majorities; leave out `sharding`, and first replace this node with one \
                 that has no `phase1`",
                family.name
            );
            return Err(Error::new(Code::Config, message));
        }
        let mut rule = QuorumRule::begin(config);
        rule.reports.extend(stored.phase1_of_peers.iter().map(|(peer, size)| (*peer, *size)));
        if stored.phase1.is_some_and(|first| first != rule.phase1) {
            tracing::warn!(
                node = %self.settings.id, group = name,
                "`phase1` has changed, but the group keeps its quorums; run `doctor`"
            );
        }
        Ok(Some(Subscription { name, rule, family }))
    }

    /// Passes the reports to a group's proposer from now on.
    pub(super) fn follow_quorums(
        &self,
        Subscription { name, rule, family }: Subscription,
        proposer: Arc<RoleSlot<MultiPaxos>>,
        status: &Arc<GroupStatus>,
    ) {
        let status = Arc::clone(status);
        let proposer = proposer.into();
        let subscriber = Subscriber { rule: Some(rule), family, proposer, status, receipt: None };
        lock(&self.quorums.groups).insert(name, subscriber);
        self.quorums.has_groups.notify_one();
    }
}

/// Answers [`Question::Phase1`]. It leaves out the groups that have not run here yet.
pub(in crate::node) fn own_reports(node: &Shared, groups: Vec<String>) -> Vec<(String, Phase1)> {
    let report = |name: String| {
        let stored = node.directory.as_ref()?.store.settings_of(&name).phase1;
        let is_sharded = node.groups.find(&name).is_some_and(|group| group.is_placed());
        let of_regions = is_sharded.then_some(Phase1::Majority);
        Some((name, stored.or(of_regions)?))
    };
    groups.into_iter().filter_map(report).collect()
}

/// Collects the missing reports until the node ends.
pub(in crate::node) async fn run(node: Arc<Shared>, directory: Arc<LocalDirectory>) {
    let reports = &node.quorums;
    reports.has_groups.notified().await;
    let settings = node.settings.current();
    let pause = settings.get(&HEARTBEAT);
    let limit = settings.get(&ELECTION_TIMEOUT);
    let mut has_failed = false;
    loop {
        let stored = reports
            .store_own(node.id, &directory.store)
            .and_then(|()| reports.store_differing(node.id, &directory.store));
        if !has_failed && let Err(error) = &stored {
            tracing::error!(node = %node.id, %error, "cannot store `phase1`; this node tries again");
        }
        has_failed = stored.is_err();
        lock(&reports.groups).values_mut().for_each(Subscriber::keep_current);
        let peers = node.identity.greeted.peers().filter(|peer| node.identity.is_up(*peer));
        runtime::join_all(peers.map(|peer| ask_peer(&node, reports, peer, limit))).await;
        sleep(pause).await;
    }
}

async fn ask_peer(node: &Shared, reports: &QuorumReports, peer: NodeId, limit: Duration) {
    let groups = Vec::from_iter(reports.missing_from(peer).into_iter().map(|(name, _)| name));
    if groups.is_empty() {
        return;
    }
    let question = Question::Phase1(groups);
    let answer = node.questions.ask_within::<Vec<(String, Phase1)>>(peer, &question, limit).await;
    for (group, size) in answer.unwrap_or_default() {
        reports.record(&group, peer, size);
    }
}

impl QuorumReports {
    /// Stores the setting of the groups that run here for the first time, and counts this node's own
    /// reports.
    fn store_own(&self, node: NodeId, store: &IdentityStore) -> std::io::Result<()> {
        let missing = self.missing_from(node);
        if missing.is_empty() {
            return Ok(());
        }
        let written = store.change(|file| {
            for (group, setting) in &missing {
                let stored = &mut file.groups.entry(group.clone()).or_default().phase1;
                if stored.is_none() {
                    *stored = Some(*setting);
                }
            }
        });
        for (group, _) in &missing {
            if let Some(size) = store.settings_of(group).phase1 {
                self.record(group, node, size);
            }
        }
        written
    }

    /// Stores the peers' reports of the groups in which nodes differ. There, the reports of a mere
    /// majority do not show the median, so the group would need more voters after a restart.
    fn store_differing(&self, node: NodeId, store: &IdentityStore) -> std::io::Result<()> {
        let mut differing = Vec::new();
        for (name, group) in lock(&self.groups).iter() {
            let Some(rule) = &group.rule else { continue };
            let Some(own) = rule.reports.get(&node) else { continue };
            if rule.reports.values().any(|size| size != own) {
                let of_peers = rule.reports.iter().filter(|(peer, _)| **peer != node);
                let known = of_peers.map(|(peer, size)| (*peer, *size));
                differing.push((name.clone(), SortedMap::from_iter(known)));
            }
        }
        if differing.is_empty() {
            return Ok(());
        }
        store.change(|file| {
            for (group, reports) in &differing {
                file.groups.entry(group.clone()).or_default().phase1_of_peers = reports.clone();
            }
        })
    }

    /// Returns the groups that lack the report of a node, each with this node's setting.
    fn missing_from(&self, node: NodeId) -> Vec<(String, Phase1)> {
        let mut missing = Vec::new();
        for (name, group) in lock(&self.groups).iter() {
            // The setting of a group that waits for its first members can still be corrected.
            if let Some(rule) = &group.rule
                && !rule.reports.contains_key(&node)
                && !group.status.awaits_roles()
            {
                missing.push((name.clone(), rule.phase1));
            }
        }
        missing
    }

    fn record(&self, group: &str, node: NodeId, report: Phase1) {
        let mut groups = lock(&self.groups);
        let Some(group) = groups.get_mut(group) else { return };
        let Some(rule) = &mut group.rule else { return };
        if rule.reports.insert(node, report) != Some(report) {
            group.publish();
        }
    }
}

impl Subscriber {
    fn publish(&mut self) {
        lock(&self.status.quorum_rule).clone_from(&self.rule);
        let rule = self.rule.clone();
        self.receipt = Some(self.proposer.visit(move |process| set_quorum_rule(process, rule)));
    }

    /// Ends the rule of a family that has become sharded, and repeats a rule that was lost because
    /// the proposer had not started yet.
    fn keep_current(&mut self) {
        if self.family.take_if(|family| family.is_placed()).is_some() {
            self.rule = None;
            return self.publish();
        }
        match self.receipt.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Ok(())) => self.receipt = None,
            Some(Err(TryRecvError::Closed)) => self.publish(),
            Some(Err(TryRecvError::Empty)) | None => {}
        }
    }
}
