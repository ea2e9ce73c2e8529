//! Copies all groups of a running cluster as they were at one moment.
//!
//! The node reads the index of each group linearizably, and then does so again. If no index has
//! changed, all groups were at these indexes between the two rounds. This check alone makes the cut
//! correct. The pause of all nodes only lets it succeed under load.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    GroupId, Index, Outcome, decisions::Name, directory::Directory, effects::EffectQuery,
    regions::RegionMap, sorted::SortedMap, spans::Ownership,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use twox_hash::XxHash3_64;

use super::{
    copies::{CopiedGroup, Mark, PendingState, copy_everywhere, mark_everywhere},
    peers::BackupPeers,
};
use crate::{
    base::error::{Code, Error, Result},
    group::{calls::call::Call, hosted::Group, write_pause::INTERVAL_FACTOR},
    node::{
        Shared,
        data_directory::{
            family_file::read_families,
            seed::{
                format::{Header, Part},
                spans::Spans,
            },
        },
        decisions::{acceptor_sets::present_acceptors, calls::decide},
        directory::{requests::await_directory, why_group_cannot_begin},
    },
    surroundings::Platform,
};

/// A transaction that is in doubt for so long will not end within a pause.
const IN_DOUBT_MAX: Duration = Duration::from_secs(5);

/// How long an eventual group may take to pull what this node lacks.
const PULL_TIME_LIMIT: Duration = Duration::from_secs(30);

/// How long a node that has just started may take to catch up with the directory.
const DIRECTORY_WAIT: Duration = Duration::from_secs(5);

/// How many decisions are read at once.
const DECISIONS_AT_ONCE: usize = 256;

/// The backup of an eventual group needs up to this many times the size of its records in memory.
const RECORD_COPIES: usize = 2;

/// The pause between two rounds of reads in search of a cut.
const READ_PAUSE: Duration = Duration::from_millis(5);

type Groups = SortedMap<String, Arc<Group>>;

/// What a linearizable read has found of a group.
struct GroupReading {
    group: Arc<Group>,
    index: Index,
    /// The keys of a region that has had a hand-over.
    ownership: Option<Ownership>,
    /// Whether the group was known to be a region, and so was asked for its keys.
    was_placed: bool,
}

/// The states of all groups.
pub(crate) struct Backup {
    pub(super) header: Header,
    states: Vec<CopiedGroup>,
    decisions: BTreeMap<String, Bytes>,
}

/// What an archiver has, so that a backup can leave it out.
#[derive(Default)]
pub(super) struct Increment {
    /// The groups whose entries it collects.
    pub(super) followed: BTreeSet<GroupId>,
    /// See [`hash_of_decision`].
    pub(super) known_decisions: BTreeSet<u64>,
    /// For how long the search for a cut has paused writes, also if it has failed.
    pub(super) paused: Duration,
}

/// All groups at one moment. Each has either a copy or a mark.
struct Cut {
    states: Vec<CopiedGroup>,
    marks: Vec<Mark>,
    spans: Spans,
}

/// A pause of all nodes. It ends when this is dropped, also if the caller of the backup goes away.
struct Pause<'a> {
    peers: &'a BackupPeers,
    began: Instant,
    limit: Duration,
    total: &'a mut Duration,
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        self.peers.resume_all();
        *self.total += self.limit.min(self.began.elapsed());
    }
}

/// The names of all decisions would not fit into a request, so an archiver sends these numbers.
pub(crate) fn hash_of_decision(name: &str) -> u64 {
    XxHash3_64::oneshot(name.as_bytes())
}

pub(super) fn refusal(message: impl Into<String>) -> Error {
    Error::new(Code::Backup, message)
}

/// A new sharded family has no data until all nodes host it.
fn is_new_family(group: &Group) -> bool {
    group.family.is_some() && !group.is_placed() && !group.has_replica()
}

/// Copies all groups at one cut, and reads the decisions. Writes are held back for at most
/// `pause_max` at a time.
pub(crate) async fn backup(node: Arc<Shared>, pause_max: Duration) -> Result<Backup> {
    // Nodes that have just paused refuse to do so again. By the second attempt all accept.
    let (backup, _) = backup_beyond(&node, pause_max, 2, &mut Increment::default()).await?;
    Ok(backup)
}

/// Refuses to serve a backup unless this node knows all its groups.
pub(super) fn check_node(node: &Shared) -> Result {
    node.check_membership()?;
    if node.catalog.is_starting() {
        return Err(Error::new(Code::Starting, "the node may host more groups soon; try again"));
    }
    Ok(())
}

/// Takes a backup without what an archiver has, in up to so many pauses. Also returns the marks of
/// the groups that are left out.
pub(super) async fn backup_beyond(
    node: &Arc<Shared>,
    pause_max: Duration,
    attempts: u32,
    increment: &mut Increment,
) -> Result<(Backup, Vec<Mark>)> {
    let limit = node.backups.peers.pause_max();
    if pause_max > limit {
        return Err(Error::invalid(format!("a pause may take {limit:?} at most")));
    }
    check_node(node)?;
    // Backups on one node take turns, since they share its pause and its channel for answers.
    let _turn = node.backups.peers.turn.lock().await;
    let directory = directory_for_backup(node).await;
    let groups = groups_to_save(node, &directory);
    for (name, group) in &groups {
        check_group(node, name, group)?;
    }
    pull_eventual_data(&groups).await?;
    check_room_for_records(&groups, &*node.surroundings.platform).await?;
    let Cut { states, marks, spans } =
        find_cut(node, &directory, pause_max, attempts, increment).await?;
    let time = node.surroundings.clocks.wall().0;

    // The peers list their groups and the names of their decisions. Decisions never change, so
    // reading them after the cut finds each one that a copied state may depend on.
    let inventory = node.backups.peers.inventory(&present_acceptors(node)).await;
    if !inventory.groups.is_subset(&node.identity.peer_table.groups()) {
        return Err(refusal("a peer hosts more groups; ask a node that hosts all of them"));
    }
    let mut warnings = Vec::new();
    for peer in &inventory.silent {
        warnings.push(format!("{peer} has not listed its groups and decisions"));
    }
    if inventory.lacks_acceptors {
        return Err(refusal(
            "too few nodes have listed their decisions; start the nodes that are down, or read \
             docs/decisions.md if they are lost",
        ));
    }
    let mut decisions = node.seed.as_ref().map(|seed| seed.decisions.clone()).unwrap_or_default();
    let is_new = |name: &str| !increment.known_decisions.contains(&hash_of_decision(name));
    decisions.retain(|name, _| is_new(name));
    let names = Vec::from_iter(inventory.decisions.into_iter().filter(|name| is_new(name)));
    read_decisions(node, &names, &mut decisions)
        .await
        .map_err(|error| refusal(format!("the decisions cannot be read: {}", error.message())))?;
    let indexes = states.iter().map(|copy| copy.index.0).chain(marks.iter().map(|mark| mark.index));
    let header = Header {
        cluster: node.cluster.to_string(),
        former_names: node.identity.seed_id.former_names().to_vec(),
        time,
        groups: states.len() + marks.len(),
        index_max: indexes.max().unwrap_or_default(),
        families: read_families(&node.data())?,
        sharded: spans.sharded,
        splits: spans.splits,
        key_epoch: node.identity.auth.as_ref().map(|auth| auth.latest_keyring().epoch()),
        warnings,
    };
    Ok((Backup { header, states, decisions }, marks))
}

/// Refuses the backup, before any write is paused, if this node has no current state of a group, or
/// if a transaction in it has been in doubt for so long that it will not end within a pause.
fn check_group(node: &Shared, name: &str, group: &Group) -> Result {
    // A region is copied by its leader, so its replica on this node does not matter.
    let is_stopped = group.log.status.is_stopped() && !group.is_placed();
    if is_stopped || group.status().membership.is_witness(node.id) {
        return Err(refusal(format!("this node has no current state of {name:?}; ask another")));
    }
    if group.transaction_status().1.is_some_and(|age| age > IN_DOUBT_MAX) {
        return Err(refusal(format!("a transaction is in doubt in {name:?}; see `tx list`")));
    }
    Ok(())
}

/// Returns whether a group has not begun, as far as this node knows. The directory knows better.
fn seems_new(node: &Shared, group: &Group) -> bool {
    let id = GroupId::named(&group.name);
    let is_restored = node.seed.as_ref().is_some_and(|seed| seed.groups.contains(&id));
    is_new_family(group) || (!is_restored && why_group_cannot_begin(node, &group.name).is_some())
}

/// Reads the directory linearizably, since the local state may be too old for `groups_to_save` to
/// tell which regions and new groups have data. Returns an empty directory if there are no such
/// groups or the read fails. No group is then left out for being new.
async fn directory_for_backup(node: &Shared) -> Arc<Directory> {
    let is_needed =
        node.groups.all().values().any(|group| group.is_placed() || seems_new(node, group));
    if !is_needed {
        return Arc::default();
    }
    let Some(directory) = &node.directory else { return Arc::default() };
    await_directory(node, Instant::now() + DIRECTORY_WAIT).await;
    directory.current_state().await.map(Into::into).unwrap_or_default()
}

/// Returns the groups that belong in the backup. `first` is the directory as read at the start of
/// the backup. The local state is consulted too, since it may have become newer.
///
/// The new regions of splits that are not decided are left out, and so are groups that have no data
/// yet. A merged region stays in, since it may store the decisions of transactions.
fn groups_to_save(node: &Shared, first: &Directory) -> Groups {
    let local = node.directory_state().unwrap_or_default();
    let mut groups = node.groups.all();
    groups.retain(|name, group| {
        let id = GroupId::named(name);
        let has_had_keys = |state: &Directory| {
            state.regions().regions.get(&id).is_some_and(|region| region.keys.epoch > 0)
        };
        let is_undecided = !group.is_routed() && !has_had_keys(first) && !has_had_keys(&local);
        if is_undecided {
            return false;
        }
        let family = group.family.as_ref();
        let is_founded = |state: &Directory| {
            state.origin(id).is_some()
                || family.is_some_and(|family| state.regions().has_family(&family.name))
        };
        let has_no_data = seems_new(node, group)
            && first.is_complete()
            && !is_founded(first)
            && !is_founded(&local);
        !has_no_data
    });
    groups
}

/// Returns the groups that belong in a backup, as far as this node knows without asking.
pub(super) fn groups_with_data(node: &Shared) -> Groups {
    let mut groups = groups_to_save(node, &Directory::default());
    groups.retain(|_, group| !seems_new(node, group));
    groups
}

/// Does one round of reads in search of a cut: the index of each group, and the span of each
/// region. A region that was deleted meanwhile is left out. Any other failure is reported as not
/// applied, since a read changes nothing.
async fn read_groups(node: &Shared, directory: &Directory) -> Result<Vec<GroupReading>> {
    let reads =
        groups_to_save(node, directory).into_values().map(async |group| {
            match read_group(&group).await {
                Ok(reading) => Ok(Some(reading)),
                Err(_) if node.groups.is_deleted(GroupId::named(&group.name)) => Ok(None),
                Err(error) => Err(error.having(Outcome::NotApplied)),
            }
        });
    Ok(join_all(reads).await?.into_iter().flatten().collect())
}

/// Returns which keys each region owns, for the header of the backup. Returns `None` if keys have
/// moved to a region that was not read: the backup would lack them, so the caller reads again.
fn spans_of(node: &Shared, readings: &[GroupReading]) -> Option<Spans> {
    // A node that has just joined may learn during a round that a family is sharded. A root that
    // was not asked for its keys would pass for the owner of all of them.
    let is_outdated = |reading: &GroupReading| reading.group.is_placed() && !reading.was_placed;
    if readings.iter().any(is_outdated) {
        return None;
    }
    let file = node.regions.as_ref().map(|regions| regions.file()).unwrap_or_default();
    let claims = readings
        .iter()
        .filter(|reading| reading.group.is_placed())
        .map(|reading| (reading.group.name.clone(), reading.ownership.clone().into()))
        .collect();
    // The copies are from one moment, so the map knows no move that they lack.
    let spans = Spans::new(&file.families, &file.splits, claims, &RegionMap::default());
    spans.gaps.is_empty().then_some(spans)
}

/// Pauses writes, reads all groups until two rounds agree, and copies or marks them at these indexes.
/// Gives up after so many pauses of `pause_max` each.
async fn find_cut(
    node: &Arc<Shared>,
    directory: &Directory,
    pause_max: Duration,
    attempts: u32,
    Increment { followed, paused, .. }: &mut Increment,
) -> Result<Cut> {
    let is_followed =
        |(group, _): &(&Arc<Group>, Index)| followed.contains(&GroupId::named(&group.name));
    for attempt in 0..attempts {
        sleep(attempt * INTERVAL_FACTOR * pause_max).await;
        // If a group has no leader, this fails before any write is delayed.
        let mut before = read_groups(node, directory).await?;
        let began = Instant::now();
        let _pause = Pause { peers: &node.backups.peers, began, limit: pause_max, total: paused };
        node.backups.peers.pause_all(pause_max);
        loop {
            let after = read_groups(node, directory).await?;
            let cut = || after.iter().map(|reading| (&reading.group, reading.index));
            if have_same_indexes(&before, &after)
                && let Some(spans) = spans_of(node, &after)
                && let Some(marks) = mark_everywhere(node, cut().filter(is_followed)).await
                && let Some(states) =
                    copy_everywhere(node, cut().filter(|at| !is_followed(at))).await
            {
                return Ok(Cut { states, marks, spans });
            }
            if began.elapsed() >= pause_max {
                break;
            }
            before = after;
            sleep(READ_PAUSE).await;
        }
    }
    Err(refusal(
        "groups kept changing, or a transaction stayed in doubt; see `tx list`, update all \
         nodes, or raise --pause-max",
    ))
}

/// Adds to `decided` the values of those `names` that are decided. It calls `decide` without a
/// value of its own, which only finds out what was chosen.
async fn read_decisions(
    node: &Arc<Shared>,
    names: &[Name],
    decided: &mut BTreeMap<String, Bytes>,
) -> Result {
    for names in names.chunks(DECISIONS_AT_ONCE) {
        let reads = names.iter().map(|name| decide(node, Arc::clone(name), None, None));
        let values = join_all(reads).await?;
        for (name, value) in names.iter().zip(values) {
            if let Some(value) = value {
                decided.insert(name.to_string(), value);
            }
        }
    }
    Ok(())
}

/// Reads a group's index linearizably. A region is asked for its keys instead, and the index is
/// taken from that answer, so that both are of the same moment.
async fn read_group(group: &Arc<Group>) -> Result<GroupReading> {
    let group = Arc::clone(group);
    if !group.is_placed() {
        let index = group.read_index().await?;
        return Ok(GroupReading { group, index, ownership: None, was_placed: false });
    }
    let query = Call::<Option<Ownership>>::of_effect_query(group.sink(), &EffectQuery::Ownership);
    let (ownership, token) = query.token().await?;
    Ok(GroupReading { group, index: token.index(), ownership, was_placed: true })
}

/// Returns whether two rounds have read the same groups at the same indexes.
fn have_same_indexes(before: &[GroupReading], after: &[GroupReading]) -> bool {
    let before = before.iter().map(|reading| (&reading.group.name, reading.index));
    let after = after.iter().map(|reading| (&reading.group.name, reading.index));
    before.eq(after)
}

/// Awaits all futures, and then returns their values or the first error.
async fn join_all<T>(
    futures: impl Iterator<Item = impl Future<Output = Result<T>>>,
) -> Result<Vec<T>> {
    crate::base::runtime::join_all(futures).await.into_iter().collect()
}

/// Waits until the eventual groups have all writes that were acknowledged at a quorum before. Their
/// data is outside of the log, and is copied from this node's replica, which must first pull what
/// it lacks from its peers.
async fn pull_eventual_data(groups: &Groups) -> Result {
    let eventual = groups.iter().filter_map(|(name, group)| Some((name, group.eventual()?)));
    let pulls: Vec<_> = eventual.map(|(name, data)| (name, data.complete())).collect();
    if !pulls.is_empty() {
        // Without a majority, this fails sooner.
        let reads = groups.values().map(|group| group.read_index());
        join_all(reads).await.map_err(|error| error.having(Outcome::NotApplied))?;
    }
    for (name, pull) in pulls {
        timeout(PULL_TIME_LIMIT, pull).await.map_err(|_| {
            refusal(format!(
                "this node has not pulled the data of {name:?} from a majority of its replicas; \
                 start the missing nodes, try again, or ask another node"
            ))
        })?;
    }
    Ok(())
}

/// Refuses the backup if copying the records of the eventual groups would need more memory than
/// this node has free.
async fn check_room_for_records(groups: &Groups, platform: &dyn Platform) -> Result {
    let mut bytes = 0;
    for data in groups.values().filter_map(|group| group.eventual()) {
        let records = data.records().await.unwrap_or_default();
        bytes += records.iter().map(|(key, record)| key.len() + record.len()).sum::<usize>();
    }
    let missing = ((bytes * RECORD_COPIES) as u64).saturating_sub(platform.memory().free());
    if missing > 0 {
        return Err(refusal(format!(
            "this node lacks {} MiB of memory to copy its eventual groups; raise its memory \
             limit, or ask another node",
            missing.div_ceil(1 << 20)
        )));
    }
    Ok(())
}

impl Backup {
    /// Returns whether the backup may lack groups.
    #[cfg(test)]
    pub(crate) fn has_warnings(&self) -> bool {
        !self.header.warnings.is_empty()
    }

    /// Sends all parts. Each state is read when its turn comes.
    pub(crate) async fn write(self, parts: mpsc::Sender<Part>) -> io::Result<()> {
        let out = Output { parts, stall_max: Duration::MAX };
        out.put_backup(self).await?;
        out.put(Part::End).await
    }
}

/// The way to the caller of a backup.
pub(super) struct Output {
    pub(super) parts: mpsc::Sender<Part>,
    /// How long the caller may leave a part waiting.
    pub(super) stall_max: Duration,
}

impl Output {
    pub(super) async fn put(&self, part: Part) -> io::Result<()> {
        let sent = timeout(self.stall_max, self.parts.send(part)).await?;
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    pub(super) async fn put_backup(&self, backup: Backup) -> io::Result<()> {
        self.put(Part::Header(backup.header)).await?;
        for copy in backup.states {
            self.put_group(copy).await?;
        }
        for (name, value) in backup.decisions {
            self.put(Part::Decision(name, value)).await?;
        }
        Ok(())
    }

    pub(super) async fn put_group(
        &self,
        CopiedGroup { name, index, state }: CopiedGroup,
    ) -> io::Result<()> {
        let Err(error) = self.put_state(&name, index, state).await else { return Ok(()) };
        // The receiver already has a part of the backup, so the reason travels in the stream.
        self.put(Part::Failed(format!("the node cannot save {name:?}: {error}"))).await?;
        self.put(Part::End).await?;
        Err(error)
    }

    /// Sends a group's name, index and length, and then its state in pieces. The first piece is
    /// fetched before anything is sent, since the length comes with it. Fails if the state ends
    /// short of that length.
    async fn put_state(&self, name: &str, index: Index, mut state: PendingState) -> io::Result<()> {
        let (bytes, mut piece) = state.next_piece().await?;
        self.put(Part::Group { name: name.to_owned(), index: index.0, bytes }).await?;
        let mut unread = bytes;
        while !piece.is_empty() {
            unread = unread.saturating_sub(piece.len() as u64);
            self.put(Part::State(piece)).await?;
            if unread == 0 {
                return Ok(());
            }
            (_, piece) = state.next_piece().await?;
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}
