//! The status of a node and its groups.

use consensus_core::{eventual, sorted::SortedMap};
use serde::{Deserialize, Serialize};

use super::{BackupStatus, Diagnosis, FamilyStatus, StorageReport};
use crate::net::keys::evidence::EvidenceFile;

/// `GET /v1/status`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeStatus {
    pub(crate) node: u64,
    pub(crate) cluster: String,
    /// Nodes of one cluster have some of these in common, and those of a restored one have others.
    pub(crate) fingerprints: Vec<String>,
    pub(crate) standing: String,
    pub(crate) refusal: Option<String>,
    pub(crate) address: Option<String>,
    pub(crate) version: String,
    pub(crate) stopping: bool,
    pub(crate) clients: Clients,
    /// The phi of each silent peer.
    pub(crate) suspected: SortedMap<u64, Option<f64>>,
    pub(crate) disk_full: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) disk_stalls: bool,
    pub(crate) tls: Option<TlsStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) public_tls: Option<PublicTlsStatus>,
    /// The groups that are no regions.
    pub(crate) groups: Vec<GroupState>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) families: Vec<FamilyStatus>,
    /// The sums over the node's replicas on disk, by the name of their family.
    #[serde(skip_serializing_if = "SortedMap::is_empty")]
    pub(crate) storage: SortedMap<String, StorageReport>,
    pub(crate) participants: Vec<ParticipantStatus>,
    pub(crate) directory: Option<DirectoryStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) backup: Option<BackupStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) diagnosis: Option<Diagnosis>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Clients {
    pub(crate) connected: usize,
    pub(crate) max: usize,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TlsStatus {
    pub(crate) mode: String,
    pub(crate) days_left: f64,
    pub(crate) reload_error: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PublicTlsStatus {
    pub(crate) days_left: f64,
    pub(crate) reload_error: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ParticipantStatus {
    pub(crate) name: String,
    /// `None` if the service is down.
    pub(crate) in_doubt: Option<usize>,
    /// Why the service is down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    /// What is wrong with a service that works.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) warning: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DirectoryStatus {
    pub(crate) founded: bool,
    pub(crate) leader: Option<u64>,
    pub(crate) members: Vec<u64>,
    pub(crate) acceptors: Vec<u64>,
    pub(crate) awaited_acceptors: Vec<u64>,
    pub(crate) acceptors_lost: bool,
}

/// A group as one node sees it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GroupState {
    pub(crate) name: String,
    pub(crate) protocol: String,
    pub(crate) role: String,
    pub(crate) witness: bool,
    pub(crate) leader: Option<u64>,
    pub(crate) term: u64,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    pub(crate) last: u64,
    pub(crate) snapshot: u64,
    pub(crate) first: u64,
    pub(crate) transfer: Option<u64>,
    pub(crate) priority: u8,
    pub(crate) lease: bool,
    pub(crate) lease_held: bool,
    pub(crate) disk_stalls: bool,
    pub(crate) transactions: TransactionCounts,
    pub(crate) stopped: Option<String>,
    pub(crate) stopped_on: Vec<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hold: Option<HoldStatus>,
    pub(crate) comparison: Option<Comparison>,
    pub(crate) sagas: bool,
    /// The version of the program that the group uses, that of this node, and those of all members.
    pub(crate) version: u32,
    pub(crate) program_version: u32,
    pub(crate) versions: SortedMap<u64, Option<u32>>,
    /// The version of the framework that the group uses. Releases before 0.1.4 do not report it.
    pub(crate) framework_version: Option<u32>,
    pub(crate) members: Vec<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) eventual: Option<eventual::Status>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pbft: Option<PbftStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) epaxos: Option<EPaxosStatus>,
}

/// The entry before which a replica holds, because a call in it has ended or blocked the node.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HoldStatus {
    pub(crate) index: u64,
    /// The members that hold before this entry.
    pub(crate) holders: Vec<u64>,
    pub(crate) outlook: HoldOutlook,
}

/// What it takes to end a hold.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum HoldOutlook {
    /// The group fails the call, or a replica that has run it sends its state.
    #[default]
    EndsByItself,
    /// These members are down, or have stopped for another reason.
    AwaitsMembers(Vec<u64>),
    /// These members may have run the call before, and answered its caller.
    MayHaveRun(Vec<u64>),
    /// A member that has left may have done so.
    MembersChanged,
    /// The group cannot fail the call, because of its protocol, its version or the kind of entry.
    CannotFail,
}

/// The instances that the node has proposed since its start, and those on the fast path.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct EPaxosStatus {
    pub(crate) instances: u64,
    pub(crate) fast: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TransactionCounts {
    pub(crate) in_doubt: usize,
    pub(crate) oldest_ms: Option<u64>,
    pub(crate) waiting_for_locks: usize,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Comparison {
    pub(crate) index: u64,
    pub(crate) result: String,
    pub(crate) fields: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PbftStatus {
    pub(crate) epoch: u64,
    /// The next epoch, if the node's owner has approved one that is not in force yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) approved_epoch: Option<u64>,
    /// Whether no quorum can agree on the last snapshot that the node has taken since its start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_snapshot_disputed: bool,
    pub(crate) faulty_max: usize,
    pub(crate) signed: u64,
    pub(crate) verified: u64,
    pub(crate) messages: u64,
    pub(crate) evidence: Vec<Evidence>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Evidence {
    #[serde(flatten)]
    pub(crate) content: EvidenceFile,
    pub(crate) file: Option<String>,
}
