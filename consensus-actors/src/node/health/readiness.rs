//! Whether a node can serve its groups, judged without a request to any peer.

use std::{sync::Arc, time::Duration};

use consensus_core::{GroupId, NodeId, sorted::SortedMap};

use crate::{
    base::{known_bugs::KnownBug, sync::lock},
    config::{
        sharding::family_of,
        table::{CLOCK_ERROR_MAX, PHASE2},
    },
    group::hosted::Group,
    net::transport::{PeerHealth, REMOVED, Standing},
    node::Shared,
};

impl Shared {
    /// Returns why the node does not serve all its groups, or the group or family `only`.
    pub(crate) fn unready_reason(&self, only: Option<&str>) -> Option<String> {
        if self.request_gate.is_closed() {
            return Some("the node is stopping".to_owned());
        }
        let mut groups = self.groups.all();
        groups.retain(|name, _| {
            only.is_none_or(|wanted| name == wanted || family_of(name) == Some(wanted))
        });
        if groups.is_empty() && (only.is_some() || self.is_starting()) {
            let which = if only.is_some() { "no such group" } else { "no group" };
            return Some(format!("{which} is hosted yet"));
        }
        let mut logs = groups.iter().filter(|(_, group)| !group.is_eventual());
        if let Some((name, reason)) =
            logs.find_map(|(name, group)| Some((name, group.log.status.release().stopped?)))
        {
            return Some(format!("this node has stopped applying commands to {name}: {reason}"));
        }
        match self.identity.peer_table.standing() {
            Standing::Member => {}
            Standing::Waiting => return Some(self.identity.waiting_message()),
            Standing::Removed => return Some(REMOVED.to_owned()),
            Standing::Refused(reason) | Standing::Copy(reason) | Standing::OldDisk(reason) => {
                return Some(reason);
            }
        }
        if let Some(reason) = self.unready_region(only) {
            return Some(reason);
        }
        groups.retain(|_, group| !group.is_placed() && group.has_replica());
        // A new group begins when enough nodes are updated, so it must not hold up the update.
        groups.retain(|name, group| only.is_some() || !self.is_pending(name, group));
        // A witness never gets the data of an eventual group.
        let is_witness = |group: &Group| group.status().1.membership.is_witness(self.id);
        groups.retain(|_, group| only.is_some() || !(group.is_eventual() && is_witness(group)));
        if groups.is_empty() && !self.has_placed_family() && !self.hears_majority() {
            return Some("fewer than a majority of the nodes can be reached".to_owned());
        }
        self.why_groups_do_not_serve(&groups)
    }

    /// Returns the first reason why one of these groups cannot take calls at this node.
    fn why_groups_do_not_serve(&self, groups: &SortedMap<String, Arc<Group>>) -> Option<String> {
        let names = |test: &dyn Fn(&Group) -> bool| {
            let found = groups.iter().filter(|(_, group)| test(group));
            let found: Vec<&str> = found.map(|(name, _)| name.as_str()).collect();
            (!found.is_empty()).then(|| found.join(", "))
        };
        let peers = self.identity.reports.health();
        let clocks =
            groups.iter().find_map(|(name, group)| self.clock_obstacle(name, group, &peers));
        // An eventual group needs no leader.
        let leaderless = names(&|group| !group.is_eventual() && group.status().1.leader.is_none());
        if clocks.is_some() {
            return clocks;
        }
        if let Some(reason) = groups.keys().find_map(|name| self.why_group_cannot_begin(name)) {
            return Some(reason);
        }
        if let Some(leaderless) = leaderless {
            return Some(format!("no leader known for {leaderless}"));
        }
        if self.records.is_disk_full() {
            let reason = "the disk is full: free space; until then, other nodes lead its groups";
            return Some(reason.to_owned());
        }
        let obstacle = groups.iter().find_map(|(name, group)| self.obstacle(name, group, &peers));
        if obstacle.is_some() {
            return obstacle;
        }
        if let Some(not_copied) = names(&|group| self.lacks_data(group)) {
            return Some(format!("this node has not copied {not_copied}"));
        }
        let behind: Vec<_> = groups
            .iter()
            .filter(|(_, group)| !group.is_eventual() && !group.log.status.has_caught_up())
            .map(|(name, group)| format!("{name} (at {})", group.status().2))
            .collect();
        if behind.is_empty() {
            return None;
        }
        Some(format!("the state is behind that of the leader: {}", behind.join(", ")))
    }

    /// Returns why the settings of a new group do not fit the cluster's members, if they do not.
    pub(in crate::node) fn why_group_cannot_begin(&self, name: &str) -> Option<String> {
        self.directory.as_ref()?.obstacle(GroupId::named(name))
    }

    /// Returns whether a group was added to a running cluster, and has not begun.
    pub(crate) fn is_pending(&self, name: &str, group: &Group) -> bool {
        let status = group.status().1;
        let is_member = status.membership.is_member(self.id);
        let has_begun =
            status.last.0 > 0 || status.leader.is_some() && group.log.status.has_caught_up();
        !has_begun && group.log.status.is_added_later() && (is_member || self.is_waiting(name))
    }

    /// Returns whether a group waits for its first members.
    pub(crate) fn is_waiting(&self, name: &str) -> bool {
        self.directory.as_ref().is_some_and(|directory| directory.is_waiting(GroupId::named(name)))
    }

    pub(in crate::node) fn hears_majority(&self) -> bool {
        let members = self.known_members();
        let is_up = |node: &NodeId| self.identity.is_up(*node);
        members.voters().voters().filter(is_up).count() >= members.voters().majority()
    }

    fn lacks_data(&self, group: &Group) -> bool {
        group.eventual().map(|data| data.status()).is_some_and(|status| {
            let is_new = !status.is_counted && status.voters.contains(&self.id);
            !status.is_replica || is_new || status.is_catching_up
        })
    }

    /// Returns why a group cannot commit although it may have a leader.
    pub(in crate::node) fn obstacle(
        &self,
        name: &str,
        group: &Group,
        peers: &SortedMap<NodeId, PeerHealth>,
    ) -> Option<String> {
        let status = group.status().1;
        let byzantine = group.log.status.byzantine();
        let voters = status.membership.voters();
        if group.is_eventual() || voters.is_empty() {
            return None;
        }
        let phase2 = || lock(&self.settings).group(name).find(&PHASE2).map(|size| size as usize);
        let quorum = byzantine.as_ref().map(|byzantine| byzantine.verifier.keyring().quorum());
        let quorum = quorum.or_else(phase2).unwrap_or_else(|| voters.majority());
        let is_full = |node: &NodeId| match peers.get(node) {
            Some(peer) => peer.is_disk_full,
            None => *node == self.id && self.records.is_disk_full(),
        };
        // The leader may hear a node that a follower does not hear.
        let counts_silence = byzantine.is_some()
            || status.leader == Some(self.id)
            || voters.voters().any(|voter| is_full(&voter));
        let is_silent =
            |node: &NodeId| counts_silence && self.identity.failure_detector.is_silent(*node);
        let able_voters = || voters.voters().filter(|node| !is_full(node) && !is_silent(node));
        let able = able_voters().count();
        if able >= quorum {
            // Under PBFT, a node votes to commit only after it has heard a quorum itself.
            let is_cut_off = |node: &NodeId| peers.get(node).is_some_and(|peer| peer.lacks_quorum);
            let connected = able_voters().filter(|node| !is_cut_off(node)).count();
            if byzantine.is_some() && connected < quorum && !KnownBug::CutOffPeersCount.is_back() {
                return Some(format!(
                    "{name} cannot commit: fewer than {quorum} nodes hear each other"
                ));
            }
            return self.clock_obstacle(name, group, peers);
        }
        Some(format!(
            "{name} cannot commit: it needs {quorum} voters that are up and have room on their \
             disks, and has {able}"
        ))
    }

    /// Returns a message if no node of a PBFT group has a quorum of clocks close to its own.
    fn clock_obstacle(
        &self,
        name: &str,
        group: &Group,
        peers: &SortedMap<NodeId, PeerHealth>,
    ) -> Option<String> {
        let quorum = group.log.status.byzantine()?.verifier.keyring().quorum();
        let limit = lock(&self.settings).group(name).get(&CLOCK_ERROR_MAX);
        let up = peers.iter().filter(|(peer, _)| self.identity.failure_detector.is_present(**peer));
        let offsets: Vec<i64> = up.map(|(_, peer)| peer.clock_offset_ms).chain([0]).collect();
        let can_lead = |primary: &i64| {
            let is_close =
                |offset: &&i64| Duration::from_millis(offset.abs_diff(*primary)) <= limit;
            offsets.iter().filter(is_close).count() >= quorum
        };
        (offsets.len() >= quorum && !offsets.iter().any(can_lead)).then(|| {
            format!(
                "{name} cannot commit: fewer than {quorum} nodes have clocks that agree within \
                 {limit:?}"
            )
        })
    }
}
