//! The findings that follow from the diagnoses of a cluster's nodes.

use std::{sync::LazyLock, time::Duration};

use consensus_core::{
    pbft::Keyring,
    sorted::{self, SortedMap},
};

use super::Findings;
use crate::{
    answers::{
        Diagnoses, Diagnosis, EffectReport, GroupState, KeyReport, Member, NodeStatus, Peer, Probe,
        to_json,
    },
    base::error::ACCEPTORS_LOST,
    config::sharding::{family_of, family_or_own_name},
    group::{
        replica::disk::file::{AWAITS_PEER, FILE_DELETED, RowError},
        status::{HANGS, HANGS_IN_CALL},
    },
    net::transport::SAME_FOUNDERS,
};

/// The limits beyond which there is a finding. `ops/alerts.yml` has the same ones.
const LAG_MAX: u64 = 1_000;
const IN_DOUBT_MS_MAX: u64 = 10_000;
const LOG_TIME_AHEAD_MS_MAX: u64 = 60_000;

const SAME_RELEASE: &str = "`serve` with the same release on all nodes";
const CHECK_DISK: &str = "check its disk with `df`, and read its log; if the disk is full, free \
                          space, but delete nothing in the data directory";

/// The diagnoses of the nodes that have answered, the called one first.
pub(crate) struct Cluster<'a> {
    nodes: Vec<&'a NodeStatus>,
    unfit_to_join: &'a SortedMap<u64, String>,
    placement: &'a crate::answers::RegionList,
    workflows: &'a [crate::answers::HaltedRuns],
    /// Whether a change of members needs the approval of the nodes' owners.
    has_keys: bool,
}

fn diagnosis(node: &NodeStatus) -> &Diagnosis {
    static EMPTY: LazyLock<Diagnosis> = LazyLock::new(Diagnosis::default);
    node.diagnosis.as_ref().unwrap_or(&EMPTY)
}

/// Reports a change of the keys that is unfinished on a node.
fn check_epochs(node: &NodeStatus, out: &mut Findings) {
    let id = node.node;
    let statuses = || node.groups.iter().filter_map(|group| group.pbft.as_ref());
    let Some(listed) = diagnosis(node).key_epoch.filter(|_| node.standing == "member") else {
        return;
    };
    if diagnosis(node).has_unchecked_keys {
        out.add(
            format!("node {id} has started with a public.json that does not count as approved"),
            "run `keys approve` there, which accepts the file or says what is wrong with it",
        );
    }
    if let Some(epoch) = statuses().map(|pbft| pbft.epoch).max().filter(|epoch| *epoch > listed) {
        out.add(
            format!("the public.json of node {id} has epoch {listed}, but its groups use {epoch}"),
            "give it the present public.json, and run `keys approve` there",
        );
    }
    let unfinished = statuses().find_map(|pbft| Some((pbft.epoch, pbft.approved_epoch?)));
    if let Some((in_force, approved)) = unfinished {
        out.add(
            format!(
                "node {id} has approved epoch {approved}, which is not in force yet; its groups use \
                 epoch {in_force}"
            ),
            "run `keys approve` on the other nodes, and then `add`, `remove` or `replace`; a \
             rotation needs only the approvals; if the new node or key is lost, follow \
             docs/pbft.md#abandoning-a-change",
        );
    }
}

/// Reports a member whose owner has approved other keys for an epoch than the called node's owner.
/// At most one of the two files can come into force.
fn check_same_keys(called: &NodeStatus, other: &NodeStatus, out: &mut Findings) {
    if let Some(epoch) = diagnosis(called).key_epoch
        && other.standing == "member"
        && diagnosis(other).key_epoch == Some(epoch)
        && diagnosis(other).key_digest != diagnosis(called).key_digest
    {
        out.add(
            format!(
                "nodes {} and {} have different public.json files for epoch {epoch}",
                called.node, other.node
            ),
            "delete no secret key, and follow docs/pbft.md#two-changes-at-once",
        );
    }
}

/// Reports a member that lacks the latest keys of another. Without a group under PBFT, it learns of
/// them only from its owner.
fn check_latest_keys(node: &NodeStatus, all: &[&NodeStatus], out: &mut Findings) {
    let members = all.iter().filter(|other| other.standing == "member");
    let latest = members.filter_map(|member| diagnosis(member).key_epoch).max();
    if let Some((listed, latest)) = diagnosis(node).key_epoch.zip(latest)
        && listed < latest
        && node.standing == "member"
        && node.groups.iter().all(|group| group.pbft.is_none())
    {
        out.add(
            format!(
                "the public.json of node {} has epoch {listed}, so it refuses the new keys of epoch \
                 {latest}",
                node.node
            ),
            "give it the latest public.json, and run `keys approve` there",
        );
    }
}

/// Returns whether two nodes host some group with different protocols.
fn differ_in_protocol(one: &NodeStatus, other: &NodeStatus) -> bool {
    one.groups.iter().any(|group| {
        find_group(other, &group.name).is_some_and(|there| there.protocol != group.protocol)
    })
}

fn members(node: &NodeStatus) -> impl Iterator<Item = &Member> + Clone {
    diagnosis(node).members.members.iter()
}

fn voters<'a>(node: &'a NodeStatus, group: &str) -> impl Iterator<Item = &'a Member> + Clone {
    members(node).filter(move |member| {
        member.groups.iter().any(|replica| replica.group == group && replica.role != "learner")
    })
}

fn find_group<'a>(node: &'a NodeStatus, name: &str) -> Option<&'a GroupState> {
    node.groups.iter().find(|group| group.name == name)
}

pub(crate) fn probe<'a>(node: &'a NodeStatus, name: &str) -> Option<&'a Probe> {
    diagnosis(node).groups.get(name)
}

fn is_pending(node: &NodeStatus, name: &str) -> bool {
    probe(node, name).is_some_and(|probe| probe.is_pending)
}

fn check_storage(node: &NodeStatus, out: &mut Findings) {
    for (family, report) in &node.storage {
        let Some(problem) = &report.problem else { continue };
        let fix = if problem == FILE_DELETED {
            "`backup save` now; then restart this node, which gets the data from a peer"
        } else {
            CHECK_DISK
        };
        out.add(format!("node {} cannot write a file of {family}: {problem}", node.node), fix);
    }
    for (group, probe) in diagnosis(node).groups.iter() {
        let Some(reason) = &probe.snapshot_failure else { continue };
        let name = family_or_own_name(group);
        out.add(
            format!("node {} cannot store a snapshot of {name}: {reason}", node.node),
            "read its log, and correct the cause; a full disk needs room for one more copy of the \
             group; the node then tries again by itself",
        );
    }
}

fn fix_for_divergence(name: &str, group: &GroupState) -> String {
    if group.pbft.is_some() {
        return "correct the `upcast` or the commands, and follow docs/failures.md#under-pbft"
            .to_owned();
    }
    let name = family_or_own_name(name);
    format!(
        "`replicas compare {name}` lists the keys; choose the node that is right, and run \
         `replicas repair {name} --from NODE`; the usual cause is an `upcast`, or a command that \
         is not deterministic"
    )
}

/// Returns what helps a replica that has stopped. Nodes report their reason only as a text.
fn fix_for_stop(reason: &str) -> &'static str {
    let is_like = |error: RowError| reason.starts_with(&error.to_string());
    if is_like(RowError::Full) || is_like(RowError::Unavailable(String::new())) {
        CHECK_DISK
    } else if reason == HANGS_IN_CALL {
        super::quarantine::AWAIT_CALL
    } else if reason == HANGS {
        "check the volume of its `rows/`; the replica goes on by itself when that answers again"
    } else if is_like(RowError::Foreign(String::new())) {
        "mount the right volume at `rows/`; or move away the file that its log names, and a peer sends the data"
    } else if is_like(RowError::Damaged(String::new()))
        || is_like(RowError::Unreadable(String::new()))
        || reason.ends_with(AWAITS_PEER)
    {
        "check its disk, and wait until a peer has sent the data; if no peer has it, `backup restore`"
    } else if reason.contains("its state differs from that of") && reason.contains("repair") {
        "`replicas compare GROUP` lists the keys; choose the node that is right, and run `replicas repair GROUP --from NODE`"
    } else if reason.contains("SHA-256") {
        "`serve` with the build that the reason names; see docs/releases.md#what-the-cluster-checks"
    } else {
        "`serve` with a release that can read the group's data"
    }
}

fn check_keys(node: &NodeStatus, group: &GroupState, out: &mut Findings) {
    let id = node.node;
    let name = &group.name;
    let Some(keys) = probe(node, name).and_then(|probe| probe.idempotency_keys.as_ref()) else {
        return;
    };
    let KeyReport { kept, forecast, max, .. } = *keys;
    if group.leader == Some(id) && (kept >= max || forecast > max) {
        let outlook = if kept >= max {
            "refuses new ones".to_owned()
        } else {
            format!("needs {forecast} at this rate")
        };
        out.add(
            format!("{name} has {kept} of {max} idempotency keys, and {outlook}"),
            "on all nodes, lower `idempotency_key_lifetime` or raise `idempotency_keys_max`",
        );
    }
    if keys.lifetime_ms != keys.setting_ms && group.leader.is_some() {
        let [used, set] = [keys.lifetime_ms, keys.setting_ms]
            .map(|millis| humantime::format_duration(Duration::from_millis(millis)));
        out.add(
            format!("{name} keeps idempotency keys for {used}, but node {id} is set to {set}"),
            "give all nodes the same release and the same `idempotency_key_lifetime`",
        );
    }
}

fn check_quarantine(node: &NodeStatus, group: &GroupState, out: &mut Findings) {
    let quarantine = probe(node, &group.name).and_then(|probe| probe.quarantine.as_ref());
    if let Some(quarantine) = quarantine.filter(|_| group.leader == Some(node.node)) {
        super::quarantine::check_calls(&group.name, quarantine, out);
    }
}

fn check_effects(node: &NodeStatus, group: &GroupState, out: &mut Findings) {
    const LATE_MS: u64 = 60_000;
    let name = &group.name;
    let Some(effects) = probe(node, name).and_then(|probe| probe.effects.as_ref()) else { return };
    if group.leader != Some(node.node) {
        return;
    }
    super::storms::check(name, &effects.storm, out);
    let refused = effects.dead_letters.saturating_sub(effects.storm.braked);
    if refused > 0 {
        out.add(
            format!("{name} has refused {refused} messages or timers"),
            format!("see `dead-letters list {name}`, and retry or drop them"),
        );
    }
    if effects.is_suspended {
        return out.add(
            format!("{name} was restored, so its timers, sinks and singletons wait"),
            "run `resume` once this cluster has taken the place of the old one",
        );
    }
    if effects.is_outbox_full || effects.message_age_ms > LATE_MS {
        super::sinks::check(name, node.node, effects, out);
    }
    if effects.timer_overdue_ms > LATE_MS {
        out.add(
            format!("a timer of {name} is {} s late", effects.timer_overdue_ms / 1_000),
            format!("see `timers list {name}`, `tx list` and the log of node {}", node.node),
        );
    }
    if effects.message_age_ms > LATE_MS {
        out.add(
            format!("a message of {name} has waited for {} s", effects.message_age_ms / 1_000),
            format!(
                "see `outbox list {name}`, and the log of node {}, which must have the recipient",
                node.node
            ),
        );
    }
}

/// Reports timers that are slow because the clocks were once ahead. That usually affects all groups,
/// so they share one finding.
fn check_log_time(nodes: &[&NodeStatus], out: &mut Findings) {
    let is_slowed = |effects: &&EffectReport| {
        effects.log_time_ahead_ms > LOG_TIME_AHEAD_MS_MAX && effects.slowdown_percent > 1
    };
    let mut slowed = Vec::new();
    for node in nodes {
        let hosted = node.groups.iter().chain(&diagnosis(node).regions);
        for group in hosted.filter(|group| group.leader == Some(node.node)) {
            let effects = probe(node, &group.name).and_then(|probe| probe.effects.as_ref());
            slowed.extend(effects.filter(is_slowed).map(|effects| (group, effects)));
        }
    }
    let worst = slowed.iter().max_by_key(|(_, effects)| effects.log_time_ahead_ms);
    let Some((group, effects)) = worst else { return };
    let lead = humantime::format_duration(Duration::from_secs(effects.log_time_ahead_ms / 1_000));
    let mut problem = format!(
        "the time in the log of {} is {lead} ahead of the clocks, so its timers run at {} % of \
         their speed",
        group.name,
        100_u8.saturating_sub(effects.slowdown_percent)
    );
    if slowed.len() > 1 {
        problem += &format!("; {} groups are slowed in all", slowed.len());
    }
    out.add(
        problem,
        "check the clocks; if they are right, wait twice that time, or restart the nodes one at a \
         time with `clock_slew = 0`: docs/failures.md#after-the-clocks-were-ahead",
    );
}

/// Reports a group under PBFT whose replicas save different snapshots at the same position.
///
/// Two releases may do that during an update. A node forgets the dispute when it restarts, so fewer
/// than a quorum remember it once the update has ended.
fn check_snapshots(nodes: &[&NodeStatus], group: &GroupState, out: &mut Findings) {
    let name = &group.name;
    let statuses = nodes.iter().filter_map(|node| find_group(node, name)?.pbft.as_ref());
    let reporter_count = statuses.filter(|pbft| pbft.is_snapshot_disputed).count();
    if !group.members.is_empty() && reporter_count >= Keyring::quorum_of(group.members.len()) {
        out.add(
            format!("no quorum agrees on a snapshot of {name}, so its log keeps growing"),
            "finish any rolling update; otherwise make the state serialize to the same bytes on all \
             nodes, above all its nested fields with `#[replica(trust)]`: \
             docs/pbft.md#writing-a-state-for-pbft",
        );
    }
}

impl<'a> Cluster<'a> {
    pub(crate) fn new(answer: &'a Diagnoses) -> Self {
        let called = &answer.nodes[0];
        let uses = |protocol| called.groups.iter().any(|group| group.protocol == protocol);
        let has_keys = diagnosis(called).has_keys || uses("pbft");
        // A removed node answers for a few more seconds.
        let peers = answer.nodes[1..]
            .iter()
            .filter(|peer| !diagnosis(called).members.removed.contains(&peer.node));
        Self {
            nodes: [called].into_iter().chain(peers).collect(),
            unfit_to_join: &answer.unfit_to_join,
            placement: &answer.placement,
            workflows: &answer.workflows,
            has_keys,
        }
    }

    pub(crate) fn check(&self, out: &mut Findings) {
        for node in &self.nodes {
            self.check_node(node, out);
            check_storage(node, out);
            super::updates::check(node, out);
            check_epochs(node, out);
            check_latest_keys(node, &self.nodes, out);
            check_same_keys(self.nodes[0], node, out);
            // A node that is no member has no current view of the groups.
            if node.standing != "member" {
                continue;
            }
            self.check_members(node, out);
            self.check_joining(node, out);
            for group in &node.groups {
                self.check_service(node, &group.name, group, out);
                self.check_state(&node.node, &group.name, group, out);
                check_keys(node, group, out);
                check_quarantine(node, group, out);
                check_effects(node, group, out);
                check_snapshots(&self.nodes, group, out);
            }
        }
        super::regions::check(self.placement, out);
        for workflow in self.workflows {
            super::runs::check(workflow, out);
        }
        self.check_regions(out);
        self.check_clocks(out);
        check_log_time(&self.nodes, out);
        self.check_releases(out);
        if out.0.is_empty() {
            self.check_readiness(out);
        }
        super::backups::check(&self.nodes, out);
        super::settings::check(&self.nodes, out);
        self.check_voters(out);
    }

    /// Reports the first findings about single regions, and counts the others.
    fn check_regions(&self, out: &mut Findings) {
        const SHOWN_MAX: usize = 5;
        let mut all = Findings(Vec::new());
        for node in self.nodes.iter().filter(|node| node.standing == "member") {
            for region in &diagnosis(node).regions {
                self.check_state(&node.node, &region.name, region, &mut all);
                check_keys(node, region, &mut all);
                check_quarantine(node, region, &mut all);
                check_effects(node, region, &mut all);
            }
        }
        for finding in all.0.iter().take(SHOWN_MAX) {
            out.add(&finding.problem, &finding.fix);
        }
        if all.0.len() > SHOWN_MAX {
            out.add(
                format!("there are {} more findings about regions", all.0.len() - SHOWN_MAX),
                "fix those above, and run `doctor` again",
            );
        }
    }

    fn report_stalled_disk(&self, node: &u64, out: &mut Findings) {
        let fix = format!("read its log; if the disk is faulty, {}", self.replace(node));
        out.add(format!("the disk of node {node} stalls"), fix);
    }

    /// Reports the reasons that no other finding explains.
    fn check_readiness(&self, out: &mut Findings) {
        for node in &self.nodes {
            if let Some(reason) = diagnosis(node).unready.as_deref() {
                let problem = format!("node {} is not ready: {reason}", node.node);
                out.add(problem, "read its log if this lasts");
            }
        }
    }

    fn node(&self, id: &u64) -> Option<&NodeStatus> {
        self.nodes.iter().copied().find(|node| node.node == *id)
    }

    fn has_leader(&self, name: &str) -> bool {
        let members = self.nodes.iter().filter(|node| node.standing == "member");
        members.filter_map(|node| find_group(node, name)).any(|group| group.leader.is_some())
    }

    /// Returns false if a group has lost its leader, so that a change of members is refused.
    fn can_change_members(&self) -> bool {
        let called = self.nodes[0];
        let mut names = called.groups.iter().map(|group| &group.name);
        called.standing != "member"
            || names.all(|name| self.has_leader(name) || is_pending(called, name))
    }

    /// Says how to get rid of a node.
    fn replace(&self, node: &u64) -> String {
        if !self.can_change_members() {
            return "first give all groups a leader".to_owned();
        }
        if self.has_keys {
            return format!(
                "run `keys change DIR --remove {node} --add NEW_ID`, and follow \
                 docs/pbft.md#members"
            );
        }
        let at = if self.nodes[0].standing == "member" { "" } else { " --addr MEMBER" };
        format!("start a new node with --join, and run `replace {node} NEW_ID ADDRESS{at}`")
    }

    fn report_refusal(&self, status: &NodeStatus, out: &mut Findings) {
        let reason = status.refusal.as_deref().unwrap_or_default();
        match reason.strip_suffix(SAME_FOUNDERS) {
            Some(problem) => out.add(problem.trim_end_matches("; "), SAME_FOUNDERS),
            None => out.add(reason, self.replace(&status.node)),
        }
    }

    fn check_node(&self, status: &NodeStatus, out: &mut Findings) {
        let node = &status.node;
        match (&*status.standing, diagnosis(status).join_refusal.as_deref()) {
            ("waiting", Some(reason)) => {
                out.add(
                    format!("node {node} cannot join: {reason}"),
                    "correct it, and restart the node",
                );
            }
            ("waiting", None) => out.add(
                format!("node {node} is not a member yet"),
                format!("`add {node} --addr MEMBER`"),
            ),
            ("removed", _) => {
                out.add(
                    format!("node {node} was removed"),
                    "stop it, and run `doctor --addr MEMBER`",
                );
            }
            ("refused", _) => self.report_refusal(status, out),
            _ => {}
        }
        if status.disk_stalls {
            self.report_stalled_disk(node, out);
        }
        if status.disk_full {
            out.add(
                format!("the disk of node {node} is full"),
                "free space, but delete nothing in the data directory; check with `df`",
            );
        }
        super::certificates::check(status, out);
        super::services::check(status, out);
        let Some(directory) = &status.directory else { return };
        if directory.acceptors_lost {
            out.add(ACCEPTORS_LOST, "read docs/decisions.md, then run `accept-loss`");
        } else if status.standing == "member" && !directory.awaited_acceptors.is_empty() {
            out.add(
                "decisions and Paxos Commit wait for the votes of their former acceptors",
                format!(
                    "keep the nodes {} running, or start them",
                    to_json(&directory.awaited_acceptors)
                ),
            );
        }
    }

    fn check_members(&self, node: &NodeStatus, out: &mut Findings) {
        for peer in node.diagnosis.iter().flat_map(|diagnosis| &diagnosis.peers) {
            if let Some(relay) = peer.relay {
                out.add(
                    format!(
                        "node {} reaches node {} only through node {relay}",
                        node.node, peer.id
                    ),
                    "check the network and the addresses between them",
                );
            }
        }
        let is_called = node.node == self.nodes[0].node;
        for member in members(node) {
            let id = &member.id;
            let reason =
                member.refusal.as_deref().map(|refusal| format!(": {refusal}")).unwrap_or_default();
            let is_up = |node: &&NodeStatus| members(node).any(|seen| seen.id == *id && seen.up);
            if !member.up && member.is_misconfigured {
                out.add(
                    format!("node {} and node {id} refuse each other{reason}", node.node),
                    "correct the settings or the release of one of them, and restart it",
                );
            } else if !member.up && self.node(id).is_some_and(|peer| differ_in_protocol(node, peer))
            {
                // Such nodes close their first connections. Another finding names that cause.
            } else if !member.up && self.nodes.iter().any(is_up) {
                out.add(
                    format!("node {id} cannot be reached from node {}{reason}", node.node),
                    "check the network and the addresses between them",
                );
            } else if !member.up && is_called {
                out.add(
                    format!("node {id} cannot be reached{reason}"),
                    format!("run `doctor` there; if it is lost, {}", self.replace(id)),
                );
            } else if member.up
                && member.groups.iter().any(|replica| replica.behind > Some(LAG_MAX))
            {
                out.add(
                    format!("node {id} lacks more than {LAG_MAX} entries"),
                    "check its disk and its network if this lasts",
                );
            }
        }
    }

    fn check_voters(&self, out: &mut Findings) {
        let node = self.nodes[0];
        let votes =
            |member: &&Member| member.groups.iter().any(|replica| replica.role != "learner");
        if node.standing == "member"
            && matches!(members(node).filter(votes).count(), 1 | 2)
            && self.can_change_members()
        {
            let fix = if self.has_keys {
                "add another node, as in docs/pbft.md#members"
            } else {
                "start another node with --join, and run `add ID ADDRESS`"
            };
            out.add("with fewer than three voters, one failure stops the cluster", fix);
        } else if node.standing == "member" && self.can_change_members() {
            for name in node.groups.iter().map(|group| &group.name) {
                if matches!(voters(node, name).count(), 1 | 2) {
                    out.add(
                        format!("with fewer than three voters, one failure stops {name}"),
                        format!("`add ID --group {name}`"),
                    );
                } else if let Some(probe) = probe(node, name)
                    && probe.quorum == Some(probe.voters)
                {
                    out.add(
                        format!(
                            "a quorum of {name} needs all {} voters that store its data, so \
                             one failure can stop it",
                            probe.voters
                        ),
                        "add a voter that is no witness; with `phase1` or `phase2`, see \
                         docs/choosing.md#quorums",
                    );
                }
            }
        }
    }

    fn check_joining(&self, node: &NodeStatus, out: &mut Findings) {
        for waiting in &diagnosis(node).members.waiting {
            let id = &waiting.id;
            let fix = match self.unfit_to_join.get(id) {
                Some(reason) => reason.to_owned(),
                None if !self.can_change_members() => "first give all groups a leader".to_owned(),
                None if self.has_keys => format!(
                    "if public.json lists it, run `add {id}`, or `replace OLD_ID {id}` if the file \
                     also drops a node"
                ),
                None => format!("`add {id} {}`", waiting.address),
            };
            out.add(format!("node {id} waits to be added"), fix);
        }
        for caller in &diagnosis(node).refused_callers {
            out.add(
                format!("node {} has just refused a caller: {}", node.node, caller),
                "correct or stop the caller",
            );
        }
    }

    /// Checks that a group serves the calls that a node takes.
    fn check_service(&self, node: &NodeStatus, name: &str, group: &GroupState, out: &mut Findings) {
        let id = &node.node;
        let probe = probe(node, name);
        for member in &group.members {
            let family_name = family_of(name);
            let sharded = self.node(member).and_then(|peer| {
                peer.families.iter().find(|family| family_name == Some(&family.name))
            });
            if let Some(family) = sharded {
                out.add(
                    format!("node {id} does not shard {}", family.name),
                    format!("start it with {}", family.layout),
                );
            } else if self.node(member).is_some_and(|peer| find_group(peer, name).is_none()) {
                out.add(format!("node {member} does not host {name}"), SAME_RELEASE);
            }
        }
        let obstacle = probe.and_then(|probe| probe.obstacle.as_ref());
        if let Some(protocols) = self.differing_protocols(name) {
            out.add(
                format!("the nodes use different protocols for {name}: {protocols}"),
                "set the same `protocol` on all nodes; a node that has stored data under the wrong \
                 one must be replaced, or in a new cluster, all data directories emptied",
            );
        } else if let Some(obstacle) = obstacle
            && is_pending(node, name)
        {
            out.add(format!("{name} is new, and cannot begin"), obstacle);
        } else if is_pending(node, name) {
            out.add(
                format!("{name} has no leader, because it is new and has not begun"),
                format!("{SAME_RELEASE}, and start or replace those that are down"),
            );
        } else if probe.is_some_and(|probe| probe.removed.contains(id)) {
            out.add(
                format!("node {id} was removed from {name}, and cannot serve it"),
                format!("`remove {id}`; then start a new node with --join, and add it"),
            );
        } else if !self.has_leader(name) && !group.members.contains(id) {
            out.add(format!("node {id} reaches no leader of {name}"), "start the missing nodes");
        } else if !group.members.contains(id) {
            out.add(
                format!("node {id} is not a member of {name}"),
                format!("`add {id} --addr MEMBER`"),
            );
        } else if !self.has_leader(name) {
            out.add(format!("{name} has no leader"), self.leaderless_fix(name, group));
        } else if group.leader.is_none() {
            let fix = if group.pbft.is_some() {
                "check its network; if its key was rotated, run `keys approve` on it"
            } else {
                "check its network"
            };
            out.add(format!("node {id} does not know the leader of {name}"), fix);
        } else if let Some(obstacle) = obstacle {
            out.add(obstacle, "fix the other findings");
        } else if probe.is_some_and(|probe| probe.answers == Some(false)) && group.stopped.is_none()
        {
            if group.eventual.is_some() {
                out.add(format!("{name} does not answer node {id}"), "read the log of this node");
            } else {
                out.add(
                    format!("{name} has a leader, but does not answer node {id}"),
                    "read the logs of this node and of the leader",
                );
            }
        }
    }

    /// Lists the protocol of a group on each node, unless all use the same.
    fn differing_protocols(&self, name: &str) -> Option<String> {
        let hosted =
            self.nodes.iter().filter_map(|node| Some((node.node, find_group(node, name)?)));
        let protocols: SortedMap<_, _> = hosted.map(|(id, group)| (id, &group.protocol)).collect();
        let first = protocols.values().next()?;
        let listed = protocols.iter().map(|(id, protocol)| format!("{protocol} on node {id}"));
        protocols.values().any(|other| other != first).then(|| Vec::from_iter(listed).join(", "))
    }

    /// Advises a recovery only if no node that is up may see a leader, or may elect one.
    fn leaderless_fix(&self, name: &str, group: &GroupState) -> String {
        let mut up = self.nodes.iter().flat_map(|node| members(node)).filter(|member| member.up);
        if up.any(|member| self.node(&member.id).is_none()) {
            return "start the missing nodes, and run `doctor` on the others".to_owned();
        }
        let voters = voters(self.nodes[0], name);
        // A node that is refused runs, and may only have other settings, or too old a release.
        if voters.clone().any(|member| !member.up && member.is_misconfigured) {
            return "correct the settings or the release of the nodes that are refused".to_owned();
        }
        let running = voters.clone().filter(|member| member.up).count();
        // The leader of an eventual group is that of its log, in which witnesses vote too.
        let reported = probe(self.nodes[0], name).filter(|_| group.eventual.is_none());
        let faulty_max = group.pbft.as_ref().map_or(0, |pbft| pbft.faulty_max);
        let usual_quorum = (voters.count() + faulty_max) / 2 + 1;
        if running >= reported.and_then(|probe| probe.quorum).unwrap_or(usual_quorum) {
            return "enough nodes are up: fix the other findings, and read their logs".to_owned();
        }
        let keys = if group.pbft.is_some() { " --keys DIR" } else { "" };
        format!("start the missing nodes; if they are lost, `recover DIR{keys}`")
    }

    fn check_state(&self, node: &u64, name: &str, group: &GroupState, out: &mut Findings) {
        let compared = group.comparison.as_ref().map(|comparison| &*comparison.result);
        match (group.stopped.as_deref(), compared) {
            (Some(_), result)
                if let Some(hold) = &group.hold
                    && result != Some("diverged") =>
            {
                super::quarantine::check_hold(name, hold, out);
            }
            (Some(reason), result) => {
                let fix = match result {
                    Some("diverged") => fix_for_divergence(name, group),
                    _ => fix_for_stop(reason).to_owned(),
                };
                out.add(format!("{name} has stopped on node {node}: {reason}"), fix);
            }
            (None, Some("disputed")) => out.add(
                format!(
                    "the replicas of {name} differ in {}",
                    to_json(&group.comparison.as_ref().map(|comparison| &comparison.fields))
                ),
                fix_for_divergence(name, group),
            ),
            (None, _) => {}
        }
        for peer in group.stopped_on.iter().filter(|peer| self.node(peer).is_none()) {
            out.add(format!("{name} has stopped on node {peer}"), "run `doctor` there");
        }
        if group.disk_stalls && self.node(node).is_none_or(|status| !status.disk_full) {
            self.report_stalled_disk(node, out);
        }
        if let Some(key) = group.eventual.as_ref().and_then(|data| data.unmerged_key.as_ref()) {
            out.add(
                format!("the state of the key {key:?} of {name} is too large for node {node}"),
                "give all nodes the same `journal.segment_bytes`; if that does not help, raise it, \
                 or remove something from that state",
            );
        }
        if group.transactions.oldest_ms > Some(IN_DOUBT_MS_MAX) {
            out.add(
                format!("a transaction is in doubt in {name}"),
                "`tx list`; if its coordinator group is lost, `tx resolve ID abort --reason WHY`",
            );
        }
        if group.versions.values().flatten().any(|version| *version != group.program_version) {
            out.add(format!("the members of {name} run different versions"), SAME_RELEASE);
        }
        for evidence in group.pbft.iter().flat_map(|pbft| &pbft.evidence) {
            out.add(
                &evidence.content.summary,
                "`evidence verify FILE --keys DIR`, and stop that node",
            );
        }
    }

    /// Compares each clock with the middle one. Half of the limit leaves time to correct them.
    fn check_clocks(&self, out: &mut Findings) {
        let called = &self.nodes[0].node;
        let diagnosis = diagnosis(self.nodes[0]);
        let peers = diagnosis.peers.iter();
        let peers = peers.filter_map(|peer| Some((peer.clock_offset_ms?, &peer.id)));
        let mut clocks: Vec<_> = peers.chain([(0, called)]).collect();
        sorted::sort_by_key(&mut clocks, |(offset, _)| *offset);
        let (middle, reference) = clocks[clocks.len() / 2];
        let limit = diagnosis.clock_error_max_ms / 2;
        for (offset, node) in
            clocks.into_iter().filter(|(offset, _)| offset.abs_diff(middle) > limit)
        {
            let seconds = offset.abs_diff(middle) as f64 / 1e3;
            let side = if offset < middle { "behind" } else { "ahead of" };
            out.add(
                format!(
                    "the clock of node {node} is {seconds:.1} s {side} that of node {reference}"
                ),
                "synchronize the clocks of the machines",
            );
        }
    }

    fn check_releases(&self, out: &mut Findings) {
        let called = self.nodes[0];
        let release = |node: &NodeStatus| match diagnosis(node).program_release.as_deref() {
            Some(program) => format!("{program} with framework {}", node.version),
            None => format!("framework {}", node.version),
        };
        let is_member = |peer: &&Peer| members(called).any(|member| member.id == peer.id);
        for peer in diagnosis(called).peers.iter().filter(is_member) {
            let id = &peer.id;
            match self.node(id).map(release) {
                Some(theirs) if theirs == release(called) => {}
                Some(theirs) => out.add(
                    format!(
                        "node {id} runs {theirs}, and node {} {}",
                        called.node,
                        release(called)
                    ),
                    SAME_RELEASE,
                ),
                None => out.add(
                    format!("node {id} is connected, but does not answer"),
                    "run `doctor` there",
                ),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::replica::disk::file::LoadError;

    // Goal: the advice for a stopped replica follows the errors that replicas really report.
    #[test]
    fn each_stop_gets_its_own_advice() {
        let cause = || "the cause".to_owned();
        for (error, advice) in [
            (LoadError::File(RowError::Full), CHECK_DISK),
            (LoadError::File(RowError::Unavailable(cause())), CHECK_DISK),
            (LoadError::File(RowError::Damaged(cause())), "wait until a peer"),
            (LoadError::Lost(cause()), "wait until a peer"),
            (LoadError::OtherProgram(cause()), "with a release"),
        ] {
            assert!(fix_for_stop(&error.to_string()).contains(advice), "{error}");
        }
        assert!(fix_for_stop(HANGS_IN_CALL).contains("call_time_max"));
    }
}
