//! Collects entries for an archiver from the spools of all members.

use std::{sync::Arc, time::Duration};

use consensus_core::{GroupId, NodeId, divergence::Verdict, sorted::SortedMap};
use serde::{Deserialize, Serialize};

use super::spool_files;
use crate::{
    base::error::Result,
    group::spool::Entries,
    node::{
        Shared,
        peer_questions::{Positions, Question},
    },
};

const PEER_TIME_LIMIT: Duration = Duration::from_secs(3);

/// The called node supplies so many segments at once. A peer supplies one, since its link also
/// carries the messages of the protocols.
const OWN_SEGMENTS: usize = 4;

/// The running process of a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Process {
    /// A random number that changes with each start.
    pub(crate) id: u64,
    /// The SHA-256 of its program.
    pub(crate) build: String,
    /// The groups in which its state differs from that of a majority.
    pub(crate) diverged: Vec<GroupId>,
}

/// What one node supplies.
#[derive(Serialize, Deserialize)]
pub(in crate::node) struct Supply {
    process: Process,
    entries: Vec<Entries>,
    /// The groups of which it has more than fit.
    unfinished: Vec<GroupId>,
}

/// What all nodes have supplied.
#[derive(Default)]
pub(super) struct Collected {
    pub(super) processes: SortedMap<NodeId, Process>,
    pub(super) entries: Vec<Entries>,
    pub(super) has_more: bool,
}

/// Asks this node and then each peer for what is still missing. That also keeps all spools on.
pub(super) async fn collect(
    node: &Arc<Shared>,
    members: &[NodeId],
    mut wanted: Positions,
) -> Result<Collected> {
    let mut collected = Collected::default();
    let own = supply(node, wanted.clone(), OWN_SEGMENTS).await?;
    collected.add(node.id, own, &mut wanted);
    // Under PBFT, the operator trusts only the node that the archiver calls.
    for group in node.groups.all().values().filter(|group| group.protocol.is_byzantine()) {
        wanted.remove(&GroupId::named(&group.name));
    }
    for peer in members.iter().copied().filter(|member| *member != node.id) {
        if !node.identity.is_up(peer) {
            continue;
        }
        let question = Question::Entries(wanted.clone());
        let answer = node.questions.ask_within(peer, &question, PEER_TIME_LIMIT).await;
        if let Some(Some(supply)) = answer {
            collected.add(peer, supply, &mut wanted);
        }
    }
    Ok(collected)
}

impl Collected {
    fn add(&mut self, from: NodeId, supply: Supply, wanted: &mut Positions) {
        self.processes.insert(from, supply.process);
        self.entries.extend(take_wanted(&supply.entries, wanted));
        for group in &supply.unfinished {
            self.has_more |= wanted.remove(group).is_some();
        }
    }
}

/// Reads about so many segments' worth of entries from this node's spool, the oldest first.
pub(in crate::node) async fn supply(
    node: &Arc<Shared>,
    mut wanted: Positions,
    segments: usize,
) -> Result<Supply> {
    spool_files::keep_on(node);
    let process = own_process(node).await?;
    let find =
        |(group, index): (&GroupId, &u64)| node.backups.spool_files.spool.find(*group, *index);
    let bytes_max = segments * node.surroundings.limits.chunk_bytes;
    let mut entries = Vec::new();
    let mut bytes = 0;
    let mut first_unread = 0;
    while bytes < bytes_max {
        // The open segment keeps growing, and is read only once.
        let next = wanted.iter().filter_map(find).filter(|number| *number >= first_unread).min();
        let Some(number) = next else { break };
        let Some(segment) = spool_files::read(node, number).await else { break };
        first_unread = number + 1;
        let taken = take_wanted(&segment, &mut wanted);
        bytes += taken.iter().map(Entries::bytes).sum::<usize>();
        entries.extend(taken);
    }
    let is_full = bytes >= bytes_max;
    let unfinished = wanted.iter().filter(|position| is_full && find(*position).is_some());
    Ok(Supply { process, entries, unfinished: unfinished.map(|(group, _)| *group).collect() })
}

/// Returns the entries that follow the wanted positions, and moves these on.
pub(crate) fn take_wanted(offered: &[Entries], wanted: &mut Positions) -> Vec<Entries> {
    let take = |entries: &Entries| {
        let position = wanted.get_mut(&entries.group)?;
        let next = entries.continuing(*position)?;
        *position = next.last();
        Some(next)
    };
    offered.iter().filter_map(take).collect()
}

async fn own_process(node: &Shared) -> Result<Process> {
    let platform = Arc::clone(&node.surroundings.platform);
    let build = node.surroundings.platform.unblock(move || platform.program_hash()).await?;
    let mut groups = node.groups.all();
    groups.retain(|_, group| {
        matches!(group.log.status.comparison(), Some((_, Verdict::Diverged(_))))
    });
    let diverged = groups.keys().map(|name| GroupId::named(name)).collect();
    Ok(Process { id: node.backups.process_id, build, diverged })
}
