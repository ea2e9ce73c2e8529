//! Keeps the releases that peers report for a group until this node hosts that group.
//!
//! A node that starts is connected to its peers before its program has hosted all groups. A peer
//! reports its releases as soon as the connection is there, and does not repeat them for a node
//! whose release it knows already. Without a report, the node would accept commands that the peer
//! does not know, and as a leader it would never switch the group to a new version.

use std::collections::BTreeMap;

use bytes::Bytes;
use consensus_core::{GroupId, NodeId, identity::Process, sorted::SortedMap};

use super::Item;

/// How many bytes of reports are kept for each peer. A report has the names of a type's commands,
/// arguments and fields, so this is enough for thousands of groups.
const BYTES_MAX: usize = 64 << 20;

/// What the upkeep of a report costs beyond its own bytes, so that empty ones reach the limit too.
const OVERHEAD_BYTES: usize = 256;

#[derive(Default)]
pub(super) struct EarlyReleases(SortedMap<NodeId, ReportsOfPeer>);

#[derive(Default)]
struct ReportsOfPeer {
    process: Option<Process>,
    by_group: BTreeMap<GroupId, Item>,
    bytes: usize,
}

fn cost(report: &Item) -> usize {
    report.bytes.len() + OVERHEAD_BYTES
}

impl ReportsOfPeer {
    fn remove(&mut self, group: GroupId) -> Option<Item> {
        let report = self.by_group.remove(&group)?;
        self.bytes -= cost(&report);
        Some(report)
    }
}

impl EarlyReleases {
    /// Forgets what an earlier process of the peer has reported, since it may have had another release.
    pub(super) fn record_process(&mut self, peer: NodeId, process: Option<Process>) {
        let reports = self.0.entry(peer).or_default();
        if reports.process != process {
            *reports = ReportsOfPeer { process, ..ReportsOfPeer::default() };
        }
    }

    /// Keeps a report in the place of the peer's earlier one for the same group.
    pub(super) fn keep(&mut self, peer: NodeId, report: &Item) {
        let reports = self.0.entry(peer).or_default();
        reports.remove(report.group);
        if reports.bytes + cost(report) > BYTES_MAX {
            return tracing::debug!(%peer, "the report of a release is dropped: no room");
        }
        reports.bytes += cost(report);
        // The item shares the memory of its whole frame, which the copy does not keep alive.
        let bytes = Bytes::copy_from_slice(&report.bytes);
        reports.by_group.insert(report.group, Item { bytes, ..*report });
    }

    /// Removes and returns the reports for a group, with their senders.
    pub(super) fn take(&mut self, group: GroupId) -> Vec<(NodeId, Item)> {
        let peers = self.0.iter_mut();
        peers.filter_map(|(peer, reports)| Some((*peer, reports.remove(group)?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::transport::Kind;

    fn peer(number: u64) -> NodeId {
        NodeId::new(number).unwrap()
    }

    fn report(group: u64, bytes: impl Into<Bytes>) -> Item {
        Item { group: GroupId(group), kind: Kind::Release, bytes: bytes.into() }
    }

    fn take(releases: &mut EarlyReleases, group: u64) -> Vec<(NodeId, Bytes)> {
        let taken = releases.take(GroupId(group)).into_iter();
        taken.map(|(peer, report)| (peer, report.bytes)).collect()
    }

    #[test]
    fn only_the_last_report_of_the_running_process_counts() {
        let mut releases = EarlyReleases::default();
        for number in [2, 3] {
            releases.record_process(peer(number), Some(Process(1)));
            releases.keep(peer(number), &report(7, "first"));
            releases.keep(peer(number), &report(7, "second"));
        }
        releases.record_process(peer(2), Some(Process(1)));
        releases.record_process(peer(3), Some(Process(2)));
        assert_eq!(take(&mut releases, 7), [(peer(2), Bytes::from("second"))]);
        assert_eq!(take(&mut releases, 7), []);
    }

    #[test]
    fn a_peer_uses_only_its_own_room() {
        let mut releases = EarlyReleases::default();
        let large = Bytes::from(vec![0; BYTES_MAX / 2]);
        releases.keep(peer(2), &report(7, large.clone()));
        for number in [2, 3] {
            releases.keep(peer(number), &report(8, large.clone()));
        }
        let senders = Vec::from_iter(take(&mut releases, 8).into_iter().map(|(peer, _)| peer));
        assert_eq!(senders, [peer(3)]);

        assert_eq!(take(&mut releases, 7).len(), 1);
        releases.keep(peer(2), &report(8, large));
        assert_eq!(take(&mut releases, 8).len(), 1);
    }
}
