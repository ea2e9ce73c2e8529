//! The answers about the whole cluster, and to the requests of operators.

use consensus_core::sorted::SortedMap;
use serde::{Deserialize, Serialize};

use super::{BackupStatus, GroupState, IndexRow, StorageReport};

/// `GET /v1/overview`.
#[derive(Default, Serialize)]
pub(crate) struct Overview {
    pub(crate) node: u64,
    pub(crate) cluster: String,
    pub(crate) caller: Option<String>,
    pub(crate) role: String,
    pub(crate) dev_base_port: Option<u16>,
    pub(crate) members: Vec<u64>,
    pub(crate) actors: Vec<ActorRow>,
    /// The nodes that have answered, the called one first.
    pub(crate) nodes: Vec<NodeOverview>,
}

/// A group, or all groups of a family.
#[derive(Default, Serialize)]
pub(crate) struct ActorRow {
    pub(crate) name: String,
    pub(crate) state: &'static str,
    pub(crate) protocol: &'static str,
    pub(crate) keyed: bool,
    pub(crate) sharded: bool,
    pub(crate) sagas: bool,
    pub(crate) workflow: bool,
    pub(crate) events: bool,
    pub(crate) effects: bool,
    pub(crate) indexed: bool,
    pub(crate) totals: bool,
    pub(crate) log: bool,
    pub(crate) changes: bool,
    /// If the states are the partitions of a keyspace: its tables, without groups of their own.
    pub(crate) tables: Vec<Self>,
    pub(crate) groups: usize,
    pub(crate) leaderless: usize,
    /// How many groups each node leads.
    pub(crate) leaders: SortedMap<u64, usize>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeOverview {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) backup: Option<BackupStatus>,
    pub(crate) id: u64,
    pub(crate) address: Option<String>,
    pub(crate) zone: Option<String>,
    pub(crate) release: String,
    pub(crate) unready: Option<String>,
    pub(crate) hears: Vec<u64>,
    pub(crate) cut_from: Vec<u64>,
    pub(crate) leads: usize,
    pub(crate) activity: Activity,
    /// The memory of the process, and the file system of its data directory.
    pub(crate) memory: Option<Usage>,
    pub(crate) disk: Option<Usage>,
    /// The sums over the node's replicas on disk, by the name of their family.
    #[serde(skip_serializing_if = "SortedMap::is_empty")]
    pub(crate) storage: SortedMap<String, StorageReport>,
    pub(crate) groups: Vec<GroupState>,
    /// Those of the requested group.
    pub(crate) snapshots: Vec<SnapshotFile>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Usage {
    pub(crate) used_bytes: u64,
    pub(crate) free_bytes: u64,
}

/// Sums since the node has started. Only a sample of the commits is counted.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Activity {
    pub(crate) uptime_ms: u64,
    pub(crate) calls: u64,
    pub(crate) elections: u64,
    pub(crate) commits: u64,
    pub(crate) commit_us: u64,
    pub(crate) syncs: u64,
    pub(crate) sync_us: u64,
}

/// `GET /v1/regions`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RegionList {
    pub(crate) paused: bool,
    /// Whether the directory waits for its founders, or for a majority.
    pub(crate) lacks_directory: bool,
    pub(crate) lacks_directory_leader: bool,
    pub(crate) families: Vec<FamilyStatus>,
    pub(crate) nodes: Vec<RegionNode>,
    pub(crate) regions: Vec<RegionRow>,
}

/// A sharded family. The counts are numbers of regions.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FamilyStatus {
    pub(crate) name: String,
    /// The flags on which all nodes must agree.
    pub(crate) layout: String,
    /// Whether the directory has its regions.
    pub(crate) is_placed: bool,
    /// The nodes that do not host it with this layout.
    pub(crate) awaited_nodes: Vec<u64>,
    pub(crate) regions: usize,
    pub(crate) leaderless: usize,
    pub(crate) under_replicated: usize,
    /// Those that the loss of one zone would stop.
    pub(crate) in_one_zone: usize,
    pub(crate) moving: usize,
    pub(crate) replicas_here: usize,
    pub(crate) leaders_here: usize,
    /// Some regions that stay too large or too busy, each with the reason.
    pub(crate) warnings: Vec<(String, String)>,
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RegionNode {
    pub(crate) id: u64,
    pub(crate) zone: Option<String>,
    pub(crate) up: bool,
    pub(crate) draining: bool,
    pub(crate) replicas: usize,
    pub(crate) leaders: usize,
    pub(crate) bytes: u64,
    pub(crate) capacity: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RegionRow {
    pub(crate) name: String,
    pub(crate) family: String,
    pub(crate) leader: Option<u64>,
    pub(crate) nodes: Vec<u64>,
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    /// The calls to its leader in a second.
    pub(crate) calls: u64,
    /// False before a split has given it keys, and after a merge has taken them.
    pub(crate) serves: bool,
    pub(crate) span: Option<consensus_core::spans::Span>,
    /// Whether an operator has split it off.
    pub(crate) pinned: bool,
    pub(crate) hand_over: Option<String>,
    pub(crate) warning: Option<String>,
    pub(crate) moving: Option<RegionMove>,
}

/// The state of a split or a merge.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HandOverState {
    pub(crate) region: String,
    pub(crate) id: u64,
    pub(crate) done: bool,
    pub(crate) effect: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RegionMove {
    pub(crate) from: Option<u64>,
    pub(crate) to: Option<u64>,
    pub(crate) reason: String,
    pub(crate) obstacle: Option<String>,
}

/// `GET /v1/members`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Members {
    pub(crate) cluster: String,
    pub(crate) node: u64,
    pub(crate) standing: String,
    pub(crate) members: Vec<Member>,
    pub(crate) waiting: Vec<WaitingNode>,
    pub(crate) removed: Vec<u64>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) address: Option<String>,
    pub(crate) answers_here: bool,
    pub(crate) up: bool,
    pub(crate) heard_ms_ago: Option<u64>,
    /// Whether it is refused because its settings do not fit those of the answering node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_misconfigured: bool,
    pub(crate) refusal: Option<String>,
    pub(crate) groups: Vec<MemberInGroup>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MemberInGroup {
    pub(crate) group: String,
    pub(crate) role: String,
    pub(crate) leads: bool,
    pub(crate) matched: Option<u64>,
    pub(crate) behind: Option<u64>,
    pub(crate) joining: bool,
    pub(crate) replaces: Option<u64>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct WaitingNode {
    pub(crate) id: u64,
    pub(crate) address: String,
}

/// The answer to a change of members.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Change {
    pub(crate) done: bool,
    pub(crate) effect: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) groups: Option<Vec<GroupChange>>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GroupChange {
    pub(crate) group: String,
    pub(crate) done: bool,
}

/// `GET /v1/groups`, and the answers for the groups of a family.
#[derive(Serialize, Deserialize)]
pub(crate) struct Groups<T> {
    pub(crate) groups: T,
}

/// `GET /v1/groups/{group}`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Interface {
    pub(crate) name: String,
    pub(crate) commands: Vec<Operation>,
    pub(crate) queries: Vec<Operation>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) indexes: Vec<IndexRow>,
    pub(crate) keyed: bool,
    pub(crate) members: Vec<GroupMember>,
    pub(crate) deadline_ms: u64,
    /// The keyspace whose groups and settings a table uses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) keyspace: Option<String>,
    /// The tables of a keyspace, as families.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) tables: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Operation {
    pub(crate) name: String,
    pub(crate) arguments: Vec<Argument>,
    pub(crate) doc: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) read: Option<String>,
    /// The role that a caller needs at least.
    pub(crate) role: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Argument {
    pub(crate) name: String,
    pub(crate) r#type: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GroupMember {
    pub(crate) id: u64,
    pub(crate) role: String,
    pub(crate) leads: bool,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Transferred {
    pub(crate) leader: Option<u64>,
}

/// How the replicas of a group differ.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Compared {
    /// The nodes whose replicas were compared.
    pub(crate) nodes: Vec<u64>,
    /// The number of states that differ.
    pub(crate) differing: usize,
    /// The first of them.
    pub(crate) keys: Vec<DifferingKey>,
    /// What else differs, and prevents a repair.
    pub(crate) other_difference: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DifferingKey {
    /// `None` in a group without keys.
    pub(crate) key: Option<String>,
    pub(crate) variants: Vec<StateVariant>,
}

/// The state that some nodes have.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StateVariant {
    pub(crate) nodes: Vec<u64>,
    /// The fields that differ, as texts. `None` if the key has no state on these nodes.
    pub(crate) fields: Option<SortedMap<String, String>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Repaired {
    /// The number of states that were replaced.
    pub(crate) replaced: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Erasure {
    pub(crate) done: bool,
    /// Unless it is done, the cursor with which the erasure goes on.
    pub(crate) next: Option<String>,
    /// The members of the cluster.
    pub(crate) nodes: Vec<u64>,
    /// What each node does that has not finished the present step.
    pub(crate) waiting_for: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PassedOver {
    pub(crate) passed_over: u64,
    /// Whether only one call fails, and the rest of the entry is applied.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_one_call: bool,
}

#[derive(Serialize)]
pub(crate) struct CutLinks {
    pub(crate) cut_from: Vec<u64>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SnapshotTaken {
    pub(crate) group: String,
    pub(crate) index: u64,
    pub(crate) term: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Snapshots {
    pub(crate) snapshots: Vec<SnapshotFile>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SnapshotFile {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) bytes: u64,
    /// The time in the log, in milliseconds since 1970.
    pub(crate) time: u64,
    pub(crate) digest: String,
}
