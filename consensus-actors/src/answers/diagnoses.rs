//! What nodes report for `doctor`, and about the contents of their groups.

use consensus_core::sorted::SortedMap;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{GroupState, Members, NodeStatus, RegionList};

/// `GET /v1/status?diagnose=true`. The called node comes first.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Diagnoses {
    pub(crate) nodes: Vec<NodeStatus>,
    pub(crate) unfit_to_join: SortedMap<u64, String>,
    /// The map, without its regions.
    pub(crate) placement: RegionList,
    pub(crate) workflows: Vec<HaltedRuns>,
}

/// How many runs of a workflow need an operator. Each count ends at a page of keys.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HaltedRuns {
    pub(crate) workflow: String,
    pub(crate) stuck: usize,
    pub(crate) held: usize,
    /// The keys whose signals have waited for a start for over an hour.
    pub(crate) unstarted: usize,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Diagnosis {
    pub(crate) members: Members,
    pub(crate) groups: SortedMap<String, Probe>,
    /// The regions that the node leads, or whose replicas there have a fault.
    pub(crate) regions: Vec<GroupState>,
    pub(crate) peers: Vec<Peer>,
    pub(crate) unready: Option<String>,
    pub(crate) refused_callers: Vec<String>,
    pub(crate) join_refusal: Option<String>,
    pub(crate) has_keys: bool,
    /// The latest epoch in the node's `public.json`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key_epoch: Option<u64>,
    /// The digest of the nodes' keys in that epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key_digest: Option<String>,
    /// Whether the node has started with another `public.json`, which has not passed the checks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_unchecked_keys: bool,
    pub(crate) clock_error_max_ms: u64,
    /// The settings that nodes should share, by group or family. Those of the node have no name.
    pub(crate) settings: SortedMap<String, SortedMap<String, String>>,
    /// Where the node has settings for a group that it does not host.
    pub(crate) unused_settings: Vec<String>,
    pub(crate) program_release: Option<String>,
}

/// Whether a group can commit.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Probe {
    /// How many voters elect a leader, if the node's setting `phase1` says otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) phase1_in_force: Option<usize>,
    /// The `phase1` with which the group first ran on the node, if another one is in force.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) first_phase1: Option<usize>,
    pub(crate) is_pending: bool,
    pub(crate) obstacle: Option<String>,
    pub(crate) answers: Option<bool>,
    /// How many voters count for the group's quorums, and how many of them it needs.
    pub(crate) voters: usize,
    pub(crate) quorum: Option<usize>,
    pub(crate) removed: Vec<u64>,
    pub(crate) idempotency_keys: Option<KeyReport>,
    pub(crate) effects: Option<EffectReport>,
    pub(crate) quarantine: Option<Quarantine>,
    /// The new fields to which commands have recently written before the group had switched.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) discarded_fields: Vec<String>,
    /// Why the node could not write or receive its last snapshot of the group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) snapshot_failure: Option<String>,
    /// Whether the group has paused for a snapshot that the node's release cannot save.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_paused_by_upcast: bool,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct EffectReport {
    pub(crate) timers: usize,
    pub(crate) timer_overdue_ms: u64,
    /// How far the time in the log is ahead of the clocks, and how much that slows it.
    pub(crate) log_time_ahead_ms: u64,
    pub(crate) slowdown_percent: u8,
    pub(crate) events: usize,
    pub(crate) streams: usize,
    pub(crate) messages: usize,
    pub(crate) message_age_ms: u64,
    pub(crate) is_outbox_full: bool,
    pub(crate) failing_sinks: Vec<FailingSink>,
    pub(crate) dead_letters: usize,
    pub(crate) storm: StormReport,
    pub(crate) is_suspended: bool,
}

/// The signs of a storm of messages in a group.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StormReport {
    /// How many of the dead letters are braked messages, and the keys that most of them are for.
    pub(crate) braked: usize,
    pub(crate) braked_keys: Vec<String>,
    /// How many braked messages have found no room among the dead letters.
    pub(crate) discarded: u64,
    /// The keys that send messages with very many hops.
    pub(crate) circling_keys: Vec<String>,
}

/// The number of quarantined calls, and the first of them.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Quarantine {
    pub(crate) total: usize,
    pub(crate) calls: Vec<QuarantinedCall>,
    /// The groups whose calls are missing, each with its error.
    #[serde(skip_serializing_if = "SortedMap::is_empty")]
    pub(crate) unanswered: SortedMap<String, String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct QuarantinedCall {
    /// The family, or a group that belongs to none.
    pub(crate) group: String,
    /// `None` in a group with a single state, or if the caller may not see the key.
    pub(crate) key: Option<String>,
    /// The name of the command or query.
    pub(crate) call: String,
}

/// A sink that has failed at a message which still waits.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FailingSink {
    pub(crate) name: String,
    /// Whether its error says that the full outbox of the sending group has refused a call.
    pub(crate) is_refused_by_sender: bool,
    /// The error, unless it is the program's own.
    pub(crate) error: Option<String>,
}

/// The number of keys that a lookup finds.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Count {
    pub(crate) count: u64,
}

/// A moment that a node has opened.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OpenedMoment {
    pub(crate) id: String,
    /// The time of its instant, since 1970.
    pub(crate) time_ms: u64,
    /// The number of messages that its families had sent, and that were not yet acknowledged.
    pub(crate) messages: u64,
}

/// An index of a family.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct IndexRow {
    pub(crate) name: String,
    pub(crate) version: u32,
    /// The type of its values.
    pub(crate) r#type: String,
    pub(crate) doc: String,
    /// Whether it is a total, which has sums instead of keys.
    #[serde(skip_serializing_if = "consensus_core::is_default")]
    pub(crate) total: bool,
}

/// A page of a scan or a lookup.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Keys<R = Value> {
    pub(crate) keys: Vec<String>,
    /// The answer of each key, if there was a query.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replies: Option<Vec<R>>,
    pub(crate) next: Option<String>,
}

/// The first timers, messages or dead letters.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Items {
    pub(crate) total: u64,
    pub(crate) items: Vec<ListedItem>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ListedItem {
    pub(crate) id: String,
    /// The key of the state that has made it.
    pub(crate) key: String,
    /// The name of the timer or of the recipient, or why a message was refused.
    pub(crate) name: String,
    pub(crate) time_ms: u64,
    pub(crate) period_ms: Option<u64>,
    pub(crate) value: Value,
}

/// How many items or groups an operator's request has changed, and how many it has left.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Affected {
    pub(crate) changed: u64,
    pub(crate) unchanged: u64,
}

/// What one replica on disk uses, or all of a family's replicas on one node together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StorageReport {
    pub(crate) replicas: u64,
    pub(crate) keys: u64,
    pub(crate) file_bytes: u64,
    /// The cache, and the changes that are not in the file yet.
    pub(crate) memory_bytes: u64,
    /// The reads since the replica was loaded that needed no file, and those that did.
    pub(crate) cache_hits: u64,
    pub(crate) cache_misses: u64,
    /// The indexes that refuse lookups until they are built.
    pub(crate) building_indexes: Vec<String>,
    /// Whether some states may still have the encoding of another version of the program.
    pub(crate) converting: bool,
    /// How many files still have the format of release 0.1.3.
    pub(crate) old_files: u64,
    /// Why the file cannot be written at present.
    pub(crate) problem: Option<String>,
}

impl StorageReport {
    /// Adds the report of another replica. Only the first problem is kept.
    pub(crate) fn add(&mut self, other: Self) {
        self.replicas += other.replicas;
        self.keys += other.keys;
        self.file_bytes += other.file_bytes;
        self.memory_bytes += other.memory_bytes;
        self.cache_hits += other.cache_hits;
        self.cache_misses += other.cache_misses;
        for index in other.building_indexes {
            if !self.building_indexes.contains(&index) {
                self.building_indexes.push(index);
            }
        }
        self.converting |= other.converting;
        self.old_files += other.old_files;
        if self.problem.is_none() {
            self.problem = other.problem;
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct KeyReport {
    pub(crate) kept: usize,
    /// The number of keys after one lifetime at the rate of the last minute.
    pub(crate) forecast: usize,
    pub(crate) max: usize,
    /// The lifetime that the group uses, and this node's setting.
    pub(crate) lifetime_ms: u64,
    pub(crate) setting_ms: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Peer {
    pub(crate) id: u64,
    pub(crate) clock_offset_ms: Option<i64>,
    /// The node that relays the connection to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) relay: Option<u64>,
}

/// The last backup of which a node knows.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BackupStatus {
    /// `None` if there is none.
    pub(crate) age_ms: Option<u64>,
    /// `None` if a backup is never overdue.
    pub(crate) age_max_ms: Option<u64>,
    /// Why the node has last refused an archiver since then.
    pub(crate) failure: Option<String>,
}
