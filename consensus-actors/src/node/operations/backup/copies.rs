//! The copies of states for a backup. The leader of a region makes its copy, and keeps it until the
//! node that writes the backup has read it.

use std::{
    io::{self, Read},
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    Index, NodeId,
    divergence::Report,
    snapshot,
    sorted::{self, SortedMap},
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use crate::{
    base::{
        error::{self, Code, Error},
        known_bugs::ArchiveBug,
        runtime,
        sync::lock,
    },
    group::{eventual::seed_commands, hosted::Group, replica::StateCopy},
    node::{
        Shared,
        peer_questions::{CopyRequest, Question, ask_while_up},
    },
    storage::{journal::FileDisk, snapshots::SaveState},
    surroundings::{DiskPath, Platform},
};

/// The directory in which states are encoded and read back before they are sent.
pub(in crate::node) const SCRATCH: &str = "backup.tmp";

/// How long a node waits for an answer, and keeps copies for which no request comes.
const TIME_LIMIT: Duration = Duration::from_secs(600);

/// How long a node waits for the marks of a peer. Writes are paused meanwhile.
const MARK_TIME_LIMIT: Duration = Duration::from_secs(1);

/// How often a node repeats its request to drop copies.
const DROP_EVERY: Duration = Duration::from_secs(2);

/// How often a node checks whether the other is still there.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The copies that this node keeps for its peers, by the number of the attempt.
#[derive(Default)]
pub(crate) struct Pins(Mutex<SortedMap<u64, Pinned>>);

impl Pins {
    /// Returns the next piece of a copy that this node keeps for a peer.
    async fn read(&self, attempt: u64, name: String) -> Answer {
        // The copy is taken out and put back, so that the lock is not held while a worker reads.
        let copy = lock(&self.0).get_mut(&attempt).and_then(|pinned| pinned.copies.remove(&name));
        let mut copy = copy.ok_or("its leader no longer has the copy; try again")?;
        let piece = copy.next_piece().await.map_err(|error| error.to_string())?;
        self.keep(attempt, name, copy);
        Ok(piece)
    }

    /// Keeps a copy, unless its attempt has ended.
    fn keep(&self, attempt: u64, name: String, copy: LocalCopy) {
        if let Some(pinned) = lock(&self.0).get_mut(&attempt) {
            // This keeps the copies from being dropped as abandoned.
            pinned.used_at = Instant::now();
            pinned.copies.insert(name, copy);
        }
    }

    fn drop_copies(&self, attempt: u64) {
        lock(&self.0).remove(&attempt);
    }
}

/// The copies of one attempt.
struct Pinned {
    /// The time of the last request.
    used_at: Instant,
    copies: SortedMap<String, LocalCopy>,
}

/// Where a group is at a cut.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Mark {
    pub(crate) name: String,
    pub(crate) index: u64,
    /// The latest digest on which its replicas have agreed.
    pub(crate) digest: Option<Report>,
}

/// The length of a whole state, and its next piece.
type Piece = (u64, Bytes);

/// The answer to a [`CopyRequest`].
type Answer = Result<Piece, String>;

/// A group's state at the cut of a backup.
pub(in crate::node) struct CopiedGroup {
    pub(in crate::node) name: String,
    pub(in crate::node) index: Index,
    pub(in crate::node) state: PendingState,
}

/// The copy of a state for a backup, on this node or on a peer.
pub(in crate::node) enum PendingState {
    Local(LocalCopy),
    Remote { copies: Arc<RemoteCopies>, name: String },
}

impl PendingState {
    /// Returns the length of the whole state, and its next piece.
    pub(super) async fn next_piece(&mut self) -> io::Result<Piece> {
        match self {
            Self::Local(copy) => copy.next_piece().await,
            Self::Remote { copies, name } => {
                copies.ask(CopyRequest::Read(name.clone())).await.map_err(io::Error::other)
            }
        }
    }
}

/// The copy of a state on this node. Workers encode it into a file, and read that in pieces.
pub(in crate::node) struct LocalCopy {
    platform: Arc<dyn Platform>,
    piece_bytes: usize,
    /// `None` after the last piece, and after an error.
    stage: Option<Stage>,
    _counted: Arc<()>,
}

/// Returns whether a backup has a copy on this node, which is in a file or will be written to one.
pub(in crate::node) fn has_copies(node: &Shared) -> bool {
    Arc::strong_count(&node.backups.peers.local_copies) > 1
}

enum Stage {
    /// The state waits in memory.
    Unwritten(SaveState, DiskPath),
    /// A worker has the state.
    Writing(oneshot::Receiver<io::Result<Encoded>>),
    Written(Box<Encoded>),
}

/// An encoded state in a directory of its own.
struct Encoded {
    reader: snapshot::Reader<FileDisk>,
    length: u64,
    unread: u64,
    _scratch: Scratch,
}

/// A directory that is removed when this is dropped.
struct Scratch(DiskPath);

impl Drop for Scratch {
    fn drop(&mut self) {
        self.0.remove().ok();
    }
}

impl Encoded {
    /// Saves a state as a snapshot in `directory`, and opens it to be read in pieces. The directory
    /// is removed when the result is dropped, or if this fails.
    fn write(save: SaveState, directory: DiskPath) -> io::Result<Self> {
        let scratch = Scratch(directory.clone());
        directory.create_directory()?;
        let mut disk = FileDisk::new(directory);
        let manifest = save(&mut disk).map_err(io::Error::other)?;
        let length = manifest.length;
        let reader = snapshot::Reader::new(disk, manifest);
        Ok(Self { reader, length, unread: length, _scratch: scratch })
    }

    /// Fills `bytes` with the next piece. Returns that, and the rest unless it is the last one.
    fn read(mut self, mut bytes: Vec<u8>) -> io::Result<(Piece, Option<Self>)> {
        self.reader.read_exact(&mut bytes)?;
        self.unread -= bytes.len() as u64;
        let piece = (self.length, bytes.into());
        let rest = (self.unread > 0).then_some(self);
        Ok((piece, rest))
    }
}

impl LocalCopy {
    /// Prepares a state for being written to a scratch file and read in pieces.
    ///
    /// Unless it is urgent, it is written when its turn comes, so that the disk needs room for only
    /// one state.
    fn new(node: &Shared, StateCopy { urgent_on, save, .. }: StateCopy) -> io::Result<Self> {
        let platform = Arc::clone(&node.surroundings.platform);
        let directory = node.data().join(SCRATCH).join(platform.random()?.to_string());
        let stage = if let Some(workers) = urgent_on {
            let (sender, written) = oneshot::channel();
            workers(Box::new(|| {
                sender.send(Encoded::write(save, directory)).ok();
            }));
            Stage::Writing(written)
        } else {
            Stage::Unwritten(save, directory)
        };
        Ok(Self {
            platform,
            piece_bytes: node.surroundings.limits.chunk_bytes,
            stage: Some(stage),
            _counted: Arc::clone(&node.backups.peers.local_copies),
        })
    }

    /// Returns the length of the whole state, and its next piece. The first call writes the scratch
    /// file, or waits for the worker that is already writing it. The last one removes the file.
    async fn next_piece(&mut self) -> io::Result<Piece> {
        let encoded = match self.stage.take() {
            Some(Stage::Unwritten(save, directory)) => {
                self.platform.unblock(|| Encoded::write(save, directory)).await?
            }
            Some(Stage::Writing(written)) => written.await.map_err(io::Error::other)??,
            Some(Stage::Written(encoded)) => *encoded,
            None => return Err(io::Error::other("the copy has no more pieces")),
        };
        // Each piece is read on another thread. If those allocated the pieces, the heap of each
        // would grow to hold all that wait for a slow caller.
        let buffer = vec![0; encoded.unread.min(self.piece_bytes as u64) as usize];
        let (piece, rest) = self.platform.unblock(move || encoded.read(buffer)).await?;
        self.stage = rest.map(Box::new).map(Stage::Written);
        Ok(piece)
    }
}

impl Drop for LocalCopy {
    fn drop(&mut self) {
        // It takes long to free a large state, and a deeply nested one needs a worker's stack.
        if let Some(stage) = self.stage.take() {
            self.platform.run_blocking(Box::new(|| drop(stage)));
        }
    }
}

/// Copies each group at its index, and returns the copies sorted by name. A region is copied by its
/// leader, since this node may have no replica of it. All other groups are copied here.
///
/// Returns `None` if any copy fails, as when a transaction is in doubt or a group has passed its
/// index. The caller then looks for another cut.
pub(super) async fn copy_everywhere(
    node: &Arc<Shared>,
    groups: impl Iterator<Item = (&Arc<Group>, Index)>,
) -> Option<Vec<CopiedGroup>> {
    let requests =
        by_holder(node, groups)?.into_iter().map(|(holder, wanted)| copy_on(node, holder, wanted));
    let answers = runtime::join_all(requests).await.into_iter().collect::<Option<Vec<_>>>()?;
    let mut copies = Vec::from_iter(answers.into_iter().flatten());
    sorted::sort_by(&mut copies, |left, right| left.name.cmp(&right.name));
    Some(copies)
}

/// Checks all that [`copy_everywhere`] checks, and returns marks instead of copies.
pub(super) async fn mark_everywhere(
    node: &Shared,
    groups: impl Iterator<Item = (&Arc<Group>, Index)>,
) -> Option<Vec<Mark>> {
    let requests = by_holder(node, groups)?.into_iter().map(async |(holder, wanted)| {
        if holder == node.id {
            return mark_here(node, &wanted).await;
        }

        node.questions.ask_within(holder, &Question::Marks(wanted), MARK_TIME_LIMIT).await?
    });
    let answers = runtime::join_all(requests).await.into_iter().collect::<Option<Vec<_>>>()?;
    Some(answers.concat())
}

fn holder_of(node: &Shared, group: &Group) -> Option<NodeId> {
    if group.is_placed() { group.status().leader } else { Some(node.id) }
}

fn by_holder<'a>(
    node: &Shared,
    groups: impl Iterator<Item = (&'a Arc<Group>, Index)>,
) -> Option<SortedMap<NodeId, Vec<(String, Index)>>> {
    let mut by_node = SortedMap::<NodeId, Vec<_>>::new();
    for (group, index) in groups {
        by_node.entry(holder_of(node, group)?).or_default().push((group.name.clone(), index));
    }
    Some(by_node)
}

/// Copies one group as it is now, without a pause. Also returns the node that has the copy.
pub(super) async fn copy_base(
    node: &Arc<Shared>,
    group: &Group,
) -> error::Result<(NodeId, CopiedGroup)> {
    let name = group.name.clone();
    let refuse = |reason: String| {
        Error::new(Code::Backup, format!("{:?} cannot be copied: {reason}", group.name))
    };
    // A replica that is far behind may need entries that no spool has.
    let earliest = group.read_index().await?;
    let holder = holder_of(node, group).ok_or_else(|| refuse("it has no leader".to_owned()))?;
    let (index, state) = if holder == node.id {
        let (index, copy) = base_here(node, &name, earliest).await.map_err(refuse)?;
        (index, PendingState::Local(copy))
    } else {
        let attempt = node.surroundings.platform.random()?;
        let copies = Arc::new(RemoteCopies { node: Arc::clone(node), peer: holder, attempt });
        let request = CopyRequest::MakeBase(node.id, name.clone(), earliest);
        let (index, _) = copies.ask(request).await.map_err(refuse)?;
        (Index(index), PendingState::Remote { copies, name: name.clone() })
    };
    Ok((holder, CopiedGroup { name, index, state }))
}

async fn base_here(
    node: &Arc<Shared>,
    name: &str,
    earliest: Index,
) -> Result<(Index, LocalCopy), String> {
    let lacks_state = || {
        format!(
            "{} has no current state of it; if that lasts, see `doctor`, or call another node",
            node.id
        )
    };
    let group = node.groups.find(name).ok_or_else(lacks_state)?;
    // An archiver tries again and again, and must not fill the disk each time.
    let file_bytes = lock(&group.log.status.storage).as_ref().map(|report| report.file_bytes);
    let needed = file_bytes.unwrap_or_else(|| 2 * group.log.status.snapshot_bytes());
    if node.data().used_and_free().is_some_and(|(_, free)| free < needed) {
        return Err(format!(
            "{} needs {} MiB of free disk space",
            node.id,
            needed.div_ceil(1 << 20)
        ));
    }
    super::spool_files::keep_on(node);
    let copying = group.log.replica().copy_at(earliest..=Index(u64::MAX), Vec::new());
    let copy = group
        .log
        .status
        .unless_hanging(copying)
        .await
        .and_then(Result::ok)
        .ok_or_else(lacks_state)?;
    Ok((copy.index, LocalCopy::new(node, copy).map_err(|error| error.to_string())?))
}

/// Has `holder`, which is this node or a peer, copy the `wanted` groups at their indexes. A peer
/// keeps its copies, and the result has handles to fetch them later. Returns `None` if any group
/// could not be copied.
async fn copy_on(
    node: &Arc<Shared>,
    holder: NodeId,
    wanted: Vec<(String, Index)>,
) -> Option<Vec<CopiedGroup>> {
    let states = if holder == node.id {
        copy_here(node, &wanted).await?.into_iter().map(PendingState::Local).collect()
    } else {
        RemoteCopies::make(Arc::clone(node), holder, &wanted).await?
    };
    let copies = wanted.into_iter().zip(states);
    Some(copies.map(|((name, index), state)| CopiedGroup { name, index, state }).collect())
}

/// Returns the marks of this node's replicas. Returns `None` if one is not at its index, or has a
/// transaction in doubt: that may have taken effect in other groups already, so the backup would
/// have only a part of it.
pub(in crate::node) async fn mark_here(
    node: &Shared,
    wanted: &[(String, Index)],
) -> Option<Vec<Mark>> {
    // All groups are asked before the first answer is awaited.
    let mut asked = Vec::new();
    for (name, index) in wanted.iter().cloned() {
        let group = node.groups.find(&name)?;
        let (answer, answered) = oneshot::channel();
        group.log.replica().run(move |host| {
            let is_in_doubt =
                host.replica().has_branch_in_doubt() && !ArchiveBug::DoubtIgnored.is_back();
            if host.replica().applied() == index && !is_in_doubt {
                answer.send(Mark { name, index: index.0, digest: host.agreed_digest() }).ok();
            }
        });
        asked.push((group, answered));
    }
    let mut marks = Vec::new();
    for (group, answered) in asked {
        marks.push(group.log.status.unless_hanging(answered).await?.ok()?);
    }
    Some(marks)
}

/// Copies groups from this node's replicas, in the order of `wanted`. Returns `None` if a group has
/// no [mark](mark_here) at its index, or cannot be copied there.
async fn copy_here(node: &Shared, wanted: &[(String, Index)]) -> Option<Vec<LocalCopy>> {
    mark_here(node, wanted).await?;
    let mut states = Vec::new();
    for (name, index) in wanted {
        let group = node.groups.find(name)?;
        // Eventual data is outside of the log, so it is applied to the copy as commands.
        let additions = match group.eventual() {
            Some(data) => seed_commands(&data.records().await?),
            None => Vec::new(),
        };
        let copying = group.log.replica().copy_at(*index..=*index, additions);
        let copy = group.log.status.unless_hanging(copying).await?.ok()?;
        states.push(LocalCopy::new(node, copy).ok()?);
    }
    Some(states)
}

/// Serves a peer that takes a backup: copies regions that this node leads, sends a piece of a copy,
/// or drops the copies. They are kept between requests under `attempt`, a random number from the
/// peer, so that it can fetch them after writes have resumed.
pub(in crate::node) async fn serve_copies(
    node: Arc<Shared>,
    attempt: u64,
    request: CopyRequest,
) -> Answer {
    let pins = &node.backups.peers.pins;
    match request {
        CopyRequest::Make(peer, wanted) => {
            begin_attempt(&node, peer, attempt);
            let states = copy_here(&node, &wanted).await.ok_or("a region has changed")?;
            for ((name, _), copy) in wanted.into_iter().zip(states) {
                pins.keep(attempt, name, copy);
            }
        }
        CopyRequest::MakeBase(peer, name, earliest) => {
            begin_attempt(&node, peer, attempt);
            let (index, copy) = base_here(&node, &name, earliest).await?;
            pins.keep(attempt, name, copy);
            return Ok((index.0, Bytes::new()));
        }
        CopyRequest::Read(name) => return pins.read(attempt, name).await,
        CopyRequest::Drop => pins.drop_copies(attempt),
    }
    Ok((0, Bytes::new()))
}

/// Notes an attempt before its copies are made, since the peer may give it up meanwhile.
fn begin_attempt(node: &Arc<Shared>, peer: NodeId, attempt: u64) {
    let pinned = Pinned { used_at: Instant::now(), copies: SortedMap::new() };
    lock(&node.backups.peers.pins.0).insert(attempt, pinned);
    runtime::spawn(drop_copies_when_abandoned(Arc::clone(node), peer, attempt));
}

/// Drops the copies of an attempt once `peer` is down, or has long not asked for them. This frees
/// their memory and files if the peer's `Drop` request never arrives.
async fn drop_copies_when_abandoned(node: Arc<Shared>, peer: NodeId, attempt: u64) {
    let is_used = || {
        let pins = lock(&node.backups.peers.pins.0);
        pins.get(&attempt).is_some_and(|pinned| pinned.used_at.elapsed() < TIME_LIMIT)
    };
    while is_used() && node.identity.is_up(peer) {
        sleep(CHECK_EVERY).await;
    }
    node.backups.peers.pins.drop_copies(attempt);
}

/// The copies that a peer keeps until this is dropped.
pub(in crate::node) struct RemoteCopies {
    node: Arc<Shared>,
    peer: NodeId,
    attempt: u64,
}

impl RemoteCopies {
    /// Has `peer` copy the `wanted` regions at their indexes, and returns a handle for reading
    /// each, or `None` if that fails. The peer is told to free the copies when the last handle is
    /// dropped.
    async fn make(
        node: Arc<Shared>,
        peer: NodeId,
        wanted: &[(String, Index)],
    ) -> Option<Vec<PendingState>> {
        let attempt = node.surroundings.platform.random().ok()?;
        let copies = Arc::new(Self { node, peer, attempt });
        copies.ask(CopyRequest::Make(copies.node.id, wanted.to_vec())).await.ok()?;
        let open = |(name, _): &(String, Index)| PendingState::Remote {
            copies: Arc::clone(&copies),
            name: name.clone(),
        };
        Some(wanted.iter().map(open).collect())
    }

    /// Sends a request to the peer, and awaits the answer. The time limit is long, since the peer
    /// may have to encode a large state first. So the wait also ends as soon as the peer is down.
    async fn ask(&self, request: CopyRequest) -> Answer {
        let question = Question::Copies(self.attempt, request);
        let answer = ask_while_up(&self.node, self.peer, &question, TIME_LIMIT).await;
        answer.ok_or_else(|| format!("{} does not answer; try again", self.peer))?
    }
}

impl Drop for RemoteCopies {
    fn drop(&mut self) {
        let Self { peer, attempt, .. } = *self;
        let node = Arc::clone(&self.node);
        self.node.thread.spawn(async move { release_copies(&node, peer, attempt).await });
    }
}

/// Tells `peer` to drop its copies. A lost request is repeated, since they hold up an erasure.
async fn release_copies(node: &Shared, peer: NodeId, attempt: u64) {
    let question = Question::Copies(attempt, CopyRequest::Drop);
    let began = Instant::now();
    while began.elapsed() < TIME_LIMIT {
        if node.questions.ask_within::<Answer>(peer, &question, DROP_EVERY).await.is_some() {
            return;
        }
    }
}
