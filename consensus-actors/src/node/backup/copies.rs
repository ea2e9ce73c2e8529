//! The copies of states for a backup. The leader of a region makes its copy, and keeps it until the
//! node that writes the backup has read it.

use std::{
    fs,
    io::{self, Read},
    path::PathBuf,
    sync::{Arc, Mutex, mpsc},
    time::Duration,
};

use bytes::{Buf, Bytes};
use consensus_core::{Index, NodeId, snapshot, sorted::SortedMap, transaction::WaitsFor};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    base::{
        runtime,
        sync::lock,
        workers::{run_on_new_thread, unblock},
    },
    group::{eventual::seed_commands, replica::StateCopy},
    node::{Group, Shared, peer_questions::Question},
    storage::journal::FileDisk,
};

/// The directory in which states are encoded and read back before they are sent.
pub(in crate::node) const SCRATCH: &str = "backup.tmp";

/// The length of the pieces in which a copy is sent.
const PIECE_BYTES: u64 = 1 << 20;

/// How long a node waits for an answer, and keeps copies for which no request comes.
const TIME_LIMIT: Duration = Duration::from_secs(600);

/// How often a node checks whether the other is still there.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Returns the length and the encoding of a state. It blocks until that is written.
pub(in crate::node) type PendingState =
    Box<dyn FnOnce() -> io::Result<(u64, Box<dyn Read + Send>)> + Send>;

/// The copies that this node keeps for its peers, by the number of the attempt.
#[derive(Default)]
pub(crate) struct Pins(Mutex<SortedMap<u64, Pinned>>);

/// The time of the last request, and the copies by name.
type Pinned = (Instant, SortedMap<String, PendingState>);

/// A request about the copies of one attempt.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum CopyRequest {
    /// Copy these regions if they are at these indexes, and keep the copies for this node.
    Make(NodeId, Vec<(String, Index)>),
    /// Send the next piece of a copy.
    Read(String),
    Drop,
}

/// The length of a state and a piece of it, or why there is none.
type Piece = Result<(u64, Bytes), String>;

/// A directory that is removed when this is dropped. It reads as empty, so it can follow a reader.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).ok();
    }
}

impl Read for Scratch {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Ok(0)
    }
}

/// A lent state is written at once, so that its group does not wait for the caller of the backup.
/// A copy is written when its turn comes, so that the disk needs room for only one.
fn prepare(StateCopy { is_lent, save }: StateCopy, directory: PathBuf) -> PendingState {
    let write: PendingState = Box::new(move || {
        let (scratch, mut disk) = (Scratch(directory.clone()), FileDisk::new(directory));
        fs::create_dir_all(&scratch.0)?;
        let manifest = save(&mut disk).map_err(io::Error::other)?;
        Ok((manifest.length, Box::new(snapshot::Reader::new(disk, manifest).chain(scratch))))
    });
    if !is_lent {
        return write;
    }
    let (sender, written) = mpsc::channel();
    run_on_new_thread(Box::new(move || drop(sender.send(write()))));
    Box::new(move || written.recv().map_err(io::Error::other)?)
}

impl Shared {
    /// Copies each group at its index. Returns `None` if a transaction is in doubt, or a group has
    /// gone on.
    pub(in crate::node) async fn copy_everywhere(
        self: &Arc<Self>,
        groups: impl Iterator<Item = (&Arc<Group>, Index)>,
    ) -> Option<Vec<(String, Index, PendingState)>> {
        let mut by_node = SortedMap::<NodeId, Vec<_>>::new();
        for (group, index) in groups {
            let node = if group.is_placed() { group.status().1.leader? } else { self.id };
            by_node.entry(node).or_default().push((group.name.clone(), index));
        }
        let copies = by_node.into_iter().map(|(peer, wanted)| async move {
            let states = match peer == self.id {
                true => self.copy_here(&wanted).await?,
                false => RemoteCopies::make(Arc::clone(self), peer, &wanted).await?,
            };
            Some(wanted.into_iter().zip(states).map(|((name, index), state)| (name, index, state)))
        });
        let copies = runtime::join_all(copies).await.into_iter().collect::<Option<Vec<_>>>()?;
        let mut states = Vec::from_iter(copies.into_iter().flatten());
        states.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        Some(states)
    }

    async fn copy_here(&self, wanted: &[(String, Index)]) -> Option<Vec<PendingState>> {
        let groups: Vec<_> =
            wanted.iter().map(|(name, _)| self.groups.find(name)).collect::<Option<_>>()?;
        for report in Vec::from_iter(groups.iter().map(|it| it.transactions())) {
            if report
                .await
                .ok()?
                .unfinished
                .iter()
                .any(|it| matches!(it.waits_for, WaitsFor::Decision { .. }))
            {
                return None;
            }
        }
        let (scratch, mut states) = (self.settings().data.join(SCRATCH), Vec::new());
        for (group, (_, index)) in groups.iter().zip(wanted) {
            let additions = match group.eventual() {
                Some(data) => seed_commands(&data.records().await?),
                None => Vec::new(),
            };
            let copy = group.log.replica().copy_at(*index, additions).await.ok()?;
            states.push(prepare(copy, scratch.join(getrandom::u64().ok()?.to_string())));
        }
        Some(states)
    }

    /// Answers the request of a peer.
    pub(in crate::node) async fn serve_copies(
        self: Arc<Self>,
        attempt: u64,
        request: CopyRequest,
    ) -> Piece {
        let pins = &self.backup_peers.pins.0;
        match request {
            CopyRequest::Make(peer, wanted) => {
                let states = self.copy_here(&wanted).await.ok_or("a region has gone on")?;
                lock(pins).insert(
                    attempt,
                    (Instant::now(), wanted.into_iter().map(|it| it.0).zip(states).collect()),
                );
                runtime::spawn(async move {
                    let is_used = || {
                        lock(&self.backup_peers.pins.0)
                            .get(&attempt)
                            .is_some_and(|it| it.0.elapsed() < TIME_LIMIT)
                    };
                    while is_used() && self.identity.is_up(peer) {
                        sleep(CHECK_EVERY).await;
                    }
                    self.drop_copies(attempt);
                });
            }
            CopyRequest::Read(name) => {
                let state = lock(pins).get_mut(&attempt).and_then(|it| it.1.remove(&name));
                let state = state.ok_or("its leader no longer has the copy; try again")?;
                let read = unblock(|| {
                    let ((length, mut rest), mut piece) = (state()?, Vec::new());
                    rest.by_ref().take(PIECE_BYTES).read_to_end(&mut piece)?;
                    io::Result::Ok((
                        length,
                        (piece.len() as u64 == PIECE_BYTES).then_some(rest),
                        piece,
                    ))
                });
                let (length, rest, piece) = read.await.map_err(|it| it.to_string())?;
                if let Some((used, states)) = lock(pins).get_mut(&attempt) {
                    *used = Instant::now();
                    states
                        .extend(rest.map(|rest| (name, Box::new(move || Ok((length, rest))) as _)));
                }
                return Ok((length, piece.into()));
            }
            CopyRequest::Drop => self.drop_copies(attempt),
        }
        Ok((0, Bytes::new()))
    }

    fn drop_copies(&self, attempt: u64) {
        if let Some(copies) = lock(&self.backup_peers.pins.0).remove(&attempt) {
            run_on_new_thread(Box::new(|| drop(copies)));
        }
    }

    async fn ask_for_copies(&self, peer: NodeId, attempt: u64, request: CopyRequest) -> Piece {
        let (began, question) = (Instant::now(), Question::Copies(attempt, request));
        let lost = async {
            while began.elapsed() < TIME_LIMIT && self.identity.is_up(peer) {
                sleep(CHECK_EVERY).await;
            }
        };
        let answer = tokio::select! {
            answer = self.questions.ask(peer, &question) => answer,
            () = lost => None,
        };
        answer.ok_or_else(|| format!("{peer} does not answer; try again"))?
    }
}

/// The copies that a peer keeps until this is dropped.
struct RemoteCopies {
    node: Arc<Shared>,
    peer: NodeId,
    attempt: u64,
}

impl RemoteCopies {
    async fn make(
        node: Arc<Shared>,
        peer: NodeId,
        wanted: &[(String, Index)],
    ) -> Option<Vec<PendingState>> {
        let copies = Arc::new(Self { node, peer, attempt: getrandom::u64().ok()? });
        copies
            .node
            .ask_for_copies(
                peer,
                copies.attempt,
                CopyRequest::Make(copies.node.id, wanted.to_vec()),
            )
            .await
            .ok()?;
        let open = |(name, _): &(String, Index)| -> PendingState {
            let mut state = RemoteState {
                copies: Arc::clone(&copies),
                name: name.clone(),
                piece: Bytes::new(),
            };
            Box::new(move || {
                state.fetch().map(|length| (length, Box::new(state.take(length)) as _))
            })
        };
        Some(wanted.iter().map(open).collect())
    }

    /// Sends a request from any thread.
    fn ask(&self, request: CopyRequest) -> mpsc::Receiver<Piece> {
        let (node, peer, attempt, (sender, answer)) =
            (Arc::clone(&self.node), self.peer, self.attempt, mpsc::channel());
        if let Some(arbiter) = &self.node.arbiter {
            arbiter.spawn(async move {
                drop(sender.send(node.ask_for_copies(peer, attempt, request).await))
            });
        }
        answer
    }
}

impl Drop for RemoteCopies {
    fn drop(&mut self) {
        self.ask(CopyRequest::Drop);
    }
}

struct RemoteState {
    copies: Arc<RemoteCopies>,
    name: String,
    piece: Bytes,
}

impl RemoteState {
    /// Waits for the next piece, and returns the length of the whole state.
    fn fetch(&mut self) -> io::Result<u64> {
        let answer = self.copies.ask(CopyRequest::Read(self.name.clone())).recv();
        let (length, piece) = answer.map_err(io::Error::other)?.map_err(io::Error::other)?;
        self.piece = piece;
        Ok(length)
    }
}

impl Read for RemoteState {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.piece.is_empty() {
            self.fetch()?;
        }
        (&mut self.piece).reader().read(out)
    }
}
