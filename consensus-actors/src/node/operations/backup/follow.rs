//! Answers the requests of an archiver. A node remembers nothing of an archiver but its last request.
//!
//! Each answer is a series of [parts](Part). The first is a preface, whose type the request decides.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use consensus_core::{
    GroupId, NodeId,
    sorted::{self, SortedMap},
};
use serde::{Deserialize, Serialize};
use tokio::{sync::mpsc, time::timeout};

use super::{
    copies::{CopiedGroup, Mark, copy_base},
    entries,
    entries::Process,
    last_backup, save,
    save::{Backup, Increment, Output, refusal},
};
use crate::{
    base::{error::Result, sync::lock},
    group::spool::Entries,
    node::{
        Shared, data_directory::seed::format::Part, directory::members::known_members,
        peer_questions::Positions,
    },
};

/// A node drops its copies if an archiver takes no further part of them for so long.
const STALL_MAX: Duration = Duration::from_secs(120);

/// A request fails if its answer has not begun after this time, plus that of its pause.
const PREPARATION_MAX: Duration = Duration::from_secs(60);

/// The requests for one caller's entries get a line in the audit log only so often.
const AUDIT_EVERY: Duration = Duration::from_secs(60);

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    /// If there are any, the node must be one of these [processes](Process::id).
    pub(crate) processes: Vec<u64>,
    pub(crate) wanted: Wanted,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Wanted {
    /// Answered with a [`Survey`], and entries.
    Entries(Positions),
    /// Answered with a [`BaseOrigin`], and the state of this group.
    Base(String),
    /// Answered with a [`CutSearch`], and a backup without what the archiver has.
    Cut {
        followed: BTreeSet<GroupId>,
        /// See [`save::hash_of_decision`].
        known_decisions: BTreeSet<u64>,
        pause_max: Duration,
    },
}

/// The cluster as the called node sees it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Survey {
    pub(crate) cluster: String,
    pub(crate) fingerprints: Vec<String>,
    pub(crate) members: Vec<NodeId>,
    /// The members that have answered.
    pub(crate) processes: SortedMap<NodeId, Process>,
    /// Whether those are a majority of the voters.
    pub(crate) has_majority: bool,
    /// The groups that can be restored from a base and entries.
    pub(crate) incremental: Vec<String>,
    /// The groups that must be copied for each point.
    pub(crate) whole: Vec<String>,
    /// Whether more entries wait than this answer has.
    pub(crate) has_more: bool,
}

/// The replica from which a base comes.
#[derive(Serialize, Deserialize)]
pub(crate) struct BaseOrigin {
    pub(crate) node: NodeId,
    pub(crate) index: u64,
}

/// How the search for a cut has ended.
#[derive(Serialize, Deserialize)]
pub(crate) struct CutSearch {
    /// For how long it has paused writes.
    pub(crate) paused: Duration,
    /// Where the followed groups were at the cut, or why none was found.
    pub(crate) marks: Result<Vec<Mark>, String>,
}

/// An answer that is yet to be sent.
pub(crate) struct Answer {
    preface: Part,
    entries: Vec<Entries>,
    base: Option<CopiedGroup>,
    backup: Option<Backup>,
}

/// Carries out a request, apart from the encoding of states.
pub(crate) async fn prepare(node: &Arc<Shared>, request: Request) -> Result<Answer> {
    save::check_node(node)?;
    if !request.processes.is_empty() && !request.processes.contains(&node.backups.process_id) {
        return Err(refusal("this node has restarted, or is of another cluster; try again"));
    }
    let preparing = async {
        last_backup::on_archiver(node).await;
        match request.wanted {
            Wanted::Entries(positions) => survey(node, positions).await,
            Wanted::Base(name) => base(node, &name).await,
            Wanted::Cut { followed, known_decisions, pause_max } => {
                let increment = Increment { followed, known_decisions, paused: Duration::ZERO };
                cut(node, increment, pause_max.min(node.backups.peers.pause_max())).await
            }
        }
    };
    let time_limit = PREPARATION_MAX + node.backups.peers.pause_max();
    let answer = timeout(time_limit, preparing).await;
    let answer = answer.unwrap_or_else(|_| Err(refusal("a disk or a replica hangs; see `doctor`")));
    answer.inspect_err(|error| last_backup::on_failure(node, error))
}

/// Writes a request to the audit log.
pub(crate) fn audit(node: &Shared, caller: &str, wanted: &Wanted) {
    let backup = match wanted {
        Wanted::Base(group) => format!("base of {group}"),
        Wanted::Cut { .. } => "point".to_owned(),
        Wanted::Entries(_) => {
            let now = node.catalog.uptime();
            let mut logged = lock(&node.backups.peers.audited_archivers);
            logged.retain(|(_, logged_at)| now < *logged_at + AUDIT_EVERY);
            if logged.iter().any(|(known, _)| known == caller) {
                return;
            }
            logged.push((caller.to_owned(), now));
            "entries".to_owned()
        }
    };
    tracing::info!(target: "audit", ?caller, ?backup, "requested");
}

async fn survey(node: &Arc<Shared>, positions: Positions) -> Result<Answer> {
    let membership = known_members(node);
    let members = if membership.is_empty() {
        // The members are changing.
        node.identity.peer_table.peer_ids().into_iter().chain([node.id]).collect()
    } else {
        BTreeSet::from_iter(membership.members())
    };
    let members = Vec::from_iter(members);
    let collected = entries::collect(node, &members, positions).await?;
    let is_voter = |member: &&NodeId| membership.is_empty() || membership.is_voter(**member);
    let answering = collected.processes.keys().filter(is_voter).count();
    let mut survey = Survey {
        cluster: node.cluster.to_string(),
        fingerprints: node.identity.fingerprints(),
        has_majority: 2 * answering > members.iter().filter(is_voter).count(),
        members,
        processes: collected.processes,
        incremental: Vec::new(),
        whole: Vec::new(),
        has_more: collected.has_more,
    };
    for (name, group) in save::groups_with_data(node) {
        // EPaxos replicas apply entries in different orders, and eventual data is outside the log.
        if group.protocol.is_leaderless() || group.is_eventual() {
            survey.whole.push(name);
        } else {
            survey.incremental.push(name);
        }
    }
    Ok(Answer { entries: collected.entries, ..Answer::of(&survey) })
}

async fn base(node: &Arc<Shared>, name: &str) -> Result<Answer> {
    let group = node.groups.find(name).ok_or_else(|| refusal(format!("{name:?} is gone")))?;
    let (holder, copy) = copy_base(node, &group).await?;
    let origin = BaseOrigin { node: holder, index: copy.index.0 };
    Ok(Answer { base: Some(copy), ..Answer::of(&origin) })
}

async fn cut(node: &Arc<Shared>, mut increment: Increment, pause_max: Duration) -> Result<Answer> {
    let found = save::backup_beyond(node, pause_max, 1, &mut increment).await;
    let paused = increment.paused;
    match found {
        Ok((mut backup, marks)) => {
            backup.header.time = backup.header.time.saturating_add_signed(median_offset_ms(node));
            Ok(Answer {
                backup: Some(backup),
                ..Answer::of(&CutSearch { paused, marks: Ok(marks) })
            })
        }
        Err(error) if paused.is_zero() => Err(error),
        Err(error) => {
            last_backup::on_failure(node, &error);
            Ok(Answer::of(&CutSearch { paused, marks: Err(error.message().to_owned()) }))
        }
    }
}

/// Returns how far the median of the members' clocks is ahead of this node's. Operators choose a
/// point by its time, so one wrong clock must not decide that.
fn median_offset_ms(node: &Shared) -> i64 {
    let mut health = node.identity.reports.health();
    health.retain(|peer, _| node.identity.is_up(*peer));
    let mut offsets = Vec::from_iter(health.values().map(|peer| peer.clock_offset_ms).chain([0]));
    sorted::sort(&mut offsets);
    // Of two middle clocks the later one counts, so a point has no write from after its time.
    let median = offsets[offsets.len() / 2];
    // A peer's clock seems to be behind by the delay of its report.
    if median.unsigned_abs() < 1_000 { 0 } else { median }
}

impl Answer {
    fn of(preface: &impl Serialize) -> Self {
        Self { preface: Part::preface(preface), entries: Vec::new(), base: None, backup: None }
    }

    /// Sends all parts. Each state is read when its turn comes.
    pub(crate) async fn write(self, parts: mpsc::Sender<Part>) -> io::Result<()> {
        let out = Output { parts, stall_max: STALL_MAX };
        out.put(self.preface).await?;
        for entries in self.entries {
            out.put(Part::Entries(entries)).await?;
        }
        if let Some(base) = self.base {
            out.put_group(base).await?;
        }
        if let Some(backup) = self.backup {
            out.put_backup(backup).await?;
        }
        out.put(Part::End).await
    }
}
