//! `identity.json`: which node of which cluster a data directory belongs to.

use std::{collections::BTreeMap, io};

use consensus_core::{
    GroupId, Membership, NodeId, internal::Phase1, is_default, replica::FRAMEWORK_VERSION,
    sorted::SortedMap,
};
use serde::{Deserialize, Serialize};

use crate::{
    base::error::{Code, Error, Result},
    config::Settings,
    group::replica::disk::file::{DirectoryId, Owner},
    net::transport::{Peer, Restore},
    surroundings::DiskPath,
};

/// The format that is written.
const FORMAT: u32 = 2;

/// The format of a file that the first release must not read, since it would ignore a field that it
/// does not know: the node was removed for good, or its groups follow later rules.
const NOT_FOR_FIRST_RELEASE: u32 = 3;

/// The format in a restored cluster. Earlier releases would take the node for one of the old one.
const SEEDED: u32 = 4;

/// The format once the node knows the directory. Earlier releases would start groups with the
/// founders, and vote as acceptors that are sealed.
const WITH_DIRECTORY: u32 = 5;

/// The format once the node has a sharded family. Earlier releases would start deleted replicas.
const WITH_REGIONS: u32 = 6;

/// The format once files of rows may have format 2. Earlier releases would take those for damaged.
const WITH_CHAINED_ROWS: u32 = 7;

/// The format once a group uses version 9 of the framework. Earlier releases would take its
/// snapshots and its file of rows for damaged, and set them aside.
const WITH_FRAMEWORK_9: u32 = 8;

const _: () = assert!(FRAMEWORK_VERSION == 9, "a new version of the framework needs a new format");

/// The content of `identity.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IdentityFile {
    format: u32,
    pub(crate) cluster: String,
    pub(crate) node: NodeId,
    /// Drawn when the directory was made. So an emptied disk gives the node another incarnation.
    #[serde(with = "hex")]
    pub(crate) incarnation: u128,
    /// The nodes that founded the cluster, this one included, with their addresses at that time.
    /// Empty if this node joined later.
    pub(crate) founders: BTreeMap<NodeId, String>,
    /// The nodes to ask for the cluster's nodes, until this one is a member.
    pub(in crate::node) join: Vec<String>,
    /// The address at which this node listens to its peers, if it does.
    pub(in crate::node) listen: Option<String>,
    /// The address at which its peers reach this node.
    pub(in crate::node) address: Option<String>,
    pub(in crate::node) peers: SortedMap<NodeId, SavedPeer>,
    /// Whether the node ever wrote to its journal. The first release does not write this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) journal: Option<JournalState>,
    /// Whether the node has no sharded family, although its format is above `WITH_REGIONS`.
    #[serde(default, skip_serializing_if = "is_default")]
    unsharded: bool,
    /// Why the node may not take part again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retired: Option<String>,
    /// The id of the seed from which the cluster was founded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) seed: Option<u64>,
    /// What this node has learnt about that seed, if it has joined. A founder has the seed itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) restore: Option<Restore>,
    /// The first members of the directory, and of the groups that did not begin with the founders.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) first_members: Vec<(GroupId, Membership)>,
    /// The node never votes in an earlier set of acceptors again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) first_open_set: u64,
    /// The settings of each group that bind the node's later processes.
    #[serde(default, skip_serializing_if = "SortedMap::is_empty")]
    pub(in crate::node) groups: SortedMap<String, StoredSettings>,
    /// The digests of the keyrings that the node's owner has last approved, by their epochs.
    #[serde(default, skip_serializing_if = "SortedMap::is_empty")]
    pub(in crate::node) approved_keyrings: SortedMap<u64, String>,
}

/// The settings of a group on which other nodes rely.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::node) struct StoredSettings {
    /// Under Multi-Paxos, the value with which the group first ran on this node.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::node) phase1: Option<Phase1>,
    /// The values of the peers, if not all nodes have the same.
    #[serde(skip_serializing_if = "SortedMap::is_empty")]
    pub(in crate::node) phase1_of_peers: SortedMap<NodeId, Phase1>,
    /// For how long the node promises a leader with a lease to vote for no other.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::node) promise_ms: u64,
}

/// Whether the journal was begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::node) enum JournalState {
    NotYet,
    Begun,
}

/// A peer, as the file names it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::node) struct SavedPeer {
    address: String,
    configured: String,
    contact: String,
    incarnation: Option<String>,
    removed: bool,
}

impl IdentityFile {
    /// Makes the file of a new directory.
    pub(in crate::node) fn new(cluster: &str, node: NodeId, incarnation: u128) -> Self {
        Self {
            format: FORMAT,
            cluster: cluster.to_owned(),
            node,
            incarnation,
            founders: BTreeMap::new(),
            join: Vec::new(),
            listen: None,
            address: None,
            peers: SortedMap::new(),
            journal: Some(JournalState::NotYet),
            unsharded: false,
            retired: None,
            seed: None,
            restore: None,
            first_members: Vec::new(),
            first_open_set: 0,
            groups: SortedMap::new(),
            approved_keyrings: SortedMap::new(),
        }
    }

    /// Records why the node may not take part again.
    pub(super) fn retire(&mut self, reason: &str) {
        self.raise_format(NOT_FOR_FIRST_RELEASE);
        self.retired = Some(reason.to_owned());
    }

    /// Shuts out the releases that do not know this version of the framework.
    pub(super) fn require_framework(&mut self, version: u32) {
        match version {
            0 => {}
            1..9 => self.raise_format(NOT_FOR_FIRST_RELEASE),
            9.. => self.raise_format(WITH_FRAMEWORK_9),
        }
    }

    fn raise_format(&mut self, format: u32) {
        if format > WITH_REGIONS {
            self.unsharded = !self.has_regions();
        }
        self.format = self.format.max(format);
    }

    pub(in crate::node) fn set_has_regions(&mut self) {
        self.raise_format(WITH_REGIONS);
        self.unsharded = false;
    }

    pub(in crate::node) fn has_regions(&self) -> bool {
        self.format >= WITH_REGIONS && !self.unsharded
    }

    pub(super) fn set_has_chained_rows(&mut self) {
        self.raise_format(WITH_CHAINED_ROWS);
    }

    pub(crate) fn has_chained_rows(&self) -> bool {
        self.format >= WITH_CHAINED_ROWS
    }

    /// Returns the owner that the file of rows with this id must name.
    pub(in crate::node) fn owner_of(&self, storage: GroupId) -> Owner {
        Owner { directory: DirectoryId::new(&self.cluster, self.incarnation), storage }
    }

    pub(super) fn set_seed(&mut self, id: u64) {
        self.raise_format(SEEDED);
        self.seed = Some(id);
    }

    pub(in crate::node) fn add_first_members(&mut self, group: GroupId, members: Membership) {
        self.raise_format(WITH_DIRECTORY);
        self.first_members.push((group, members));
    }

    /// Returns false if the two nodes are known to be of different clusters.
    pub(crate) fn is_of_cluster_of(&self, other: &Self) -> bool {
        let known = self.peer_table().get(&other.node).and_then(|peer| peer.incarnation);
        let known = if self.node == other.node { Some(self.incarnation) } else { known };
        (&self.cluster, self.seed) == (&other.cluster, other.seed)
            && known.is_none_or(|known| known == other.incarnation)
    }

    /// Returns why the node may not take part again, if a peer has said so.
    pub(in crate::node) fn retired(&self) -> Option<&String> {
        self.retired.as_ref()
    }

    /// Reads the file of a directory, if it has one.
    ///
    /// # Errors
    /// [`Code::Disk`] when it cannot be read, is damaged, or is of another format.
    pub(crate) fn read(directory: &DiskPath) -> Result<Option<Self>> {
        let file = directory.join("identity.json");
        let bytes = match file.read() {
            Ok(bytes) => bytes,
            // There is no file yet. Whether one can be made shows later.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) =>
            {
                return Ok(None);
            }
            Err(error) => {
                let message = format!("cannot read {}: {error}", file.display());
                return Err(Error::new(Code::Disk, message));
            }
        };
        let damaged = |reason: &dyn std::fmt::Display| {
            let message = format!("{} is damaged: {reason}; restore it", file.display());
            Error::new(Code::Disk, message)
        };
        #[derive(Deserialize)]
        struct Format {
            format: u32,
        }
        let Format { format } = serde_json::from_slice(&bytes).map_err(|error| {
            damaged(&format!("{error} (or another `Disk` has written it: see docs/storage.md)"))
        })?;
        let identity_file = match format {
            FORMAT..=WITH_FRAMEWORK_9 => serde_json::from_slice(&bytes),
            _ => {
                let message = format!(
                    "the data directory {} is of format {format}, and this build reads formats \
                     {FORMAT} to {WITH_FRAMEWORK_9}; use the release that wrote it",
                    directory.display()
                );
                return Err(Error::new(Code::Disk, message));
            }
        };
        let identity_file: Self = identity_file.map_err(|error| damaged(&error))?;
        if let Some(text) = identity_file.peers.values().find_map(SavedPeer::wrong_incarnation) {
            return Err(damaged(&format!("{text:?} is not an incarnation")));
        }
        Ok(Some(identity_file))
    }

    /// Takes the settings that are given, and keeps the others as they are in the file.
    pub(in crate::node) fn configure(&mut self, settings: &Settings) {
        if !settings.join.is_empty() {
            self.join.clone_from(&settings.join);
        }
        if let Some(listen) = settings.listen {
            self.listen = Some(listen.to_string());
        }
        if let Some(address) = &settings.address {
            self.address = Some(address.clone());
        }
        for (node, address) in settings.peers.iter().filter(|(node, _)| **node != settings.id) {
            self.peers.entry(*node).or_default().configure(address);
        }
    }

    /// Returns what is known of the peers.
    pub(in crate::node) fn peer_table(&self) -> SortedMap<NodeId, Peer> {
        self.peers.iter().map(|(node, saved)| (*node, saved.clone().into())).collect()
    }
}

impl SavedPeer {
    /// Takes the peer's address from the configuration, if that has changed. An address that was
    /// configured before is ignored: the peer may have moved since.
    pub(in crate::node) fn configure(&mut self, address: &str) {
        if self.configured != address {
            self.configured = address.to_owned();
            self.address = address.to_owned();
        }
    }

    /// Tells whether this node and the peer have met.
    pub(super) fn has_been_met(&self) -> bool {
        self.incarnation.is_some()
    }

    fn wrong_incarnation(&self) -> Option<&String> {
        self.incarnation.as_ref().filter(|text| u128::from_str_radix(text, 16).is_err())
    }
}

impl From<SavedPeer> for Peer {
    fn from(saved: SavedPeer) -> Self {
        let SavedPeer { address, configured, contact, incarnation, removed } = saved;
        let incarnation = incarnation.and_then(|text| u128::from_str_radix(&text, 16).ok());
        Self { address, configured, contact, incarnation, removed }
    }
}

impl From<Peer> for SavedPeer {
    fn from(peer: Peer) -> Self {
        let Peer { address, configured, contact, incarnation, removed } = peer;
        let incarnation = incarnation.map(|incarnation| format!("{incarnation:032x}"));
        Self { address, configured, contact, incarnation, removed }
    }
}

/// Incarnations as text.
mod hex {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(
        number: &u128,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{number:032x}"))
    }

    pub(in crate::node) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<u128, D::Error> {
        let text = String::deserialize(deserializer)?;
        u128::from_str_radix(&text, 16)
            .map_err(|_| D::Error::custom(format_args!("{text:?} is not an incarnation")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a directory that a build cannot read is refused with its format, and not as damaged.
    // Method: a file of an older format, and one of a later format.
    #[test]
    fn other_formats_are_refused() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        for format in [FORMAT - 1, WITH_FRAMEWORK_9 + 1] {
            let text = format!(r#"{{"format": {format}, "cluster": "c", "node": 2}}"#);
            std::fs::write(directory.path().join("identity.json"), text)
                .expect("the file is written");
            let refused =
                IdentityFile::read(&DiskPath::local(directory.path())).expect_err("another format");
            assert_eq!(refused.code(), Code::Disk);
            let text = refused.to_string();
            assert!(text.contains(&format!("is of format {format}")), "{text}");
            assert!(text.contains("reads formats 2 to 8; use the release that wrote it"), "{text}");
        }
    }

    // Goal: the format only rises, and does not make up or forget a sharded family when it does.
    #[test]
    fn later_formats_keep_the_earlier_facts() {
        for has_regions in [false, true] {
            let mut file = IdentityFile::new("c", NodeId::new(1).expect("1 is an id"), 1);
            if has_regions {
                file.set_has_regions();
            }
            file.require_framework(8);
            assert!(file.format <= WITH_CHAINED_ROWS, "0.1.4 must still read the file");
            file.require_framework(9);
            file.set_has_chained_rows();
            file.require_framework(8);
            assert_eq!((file.format, file.has_regions()), (WITH_FRAMEWORK_9, has_regions));
        }
    }
}
