//! Moments: reads of several families that all show one instant, with each transaction whole or absent.
//!
//! The node that opens a moment looks for a *cut*: an index for each group, at which all groups were
//! at the same time (`cut.rs`). One replica of each group then keeps its states at that index
//! readable, as a *pin* (`pins.rs`). Reads go to these replicas (`reader.rs`), and wait for no lock.
//!
//! Nothing of this is stored. The opening node knows its moments, and tells other nodes about them.
//! `handle.rs` has the interface for programs, and `remote.rs` that for clients outside the cluster.

mod cut;
pub(crate) mod handle;
mod pins;
pub(crate) mod reader;
pub(in crate::node) mod remote;

use std::{
    fmt,
    str::FromStr,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use consensus_core::{NodeId, Outcome, sorted::SortedMap};
use tokio::{
    sync::{Semaphore, oneshot},
    time::{Instant, sleep, timeout_at},
};

use self::{
    cut::{Cut, Description, Selection},
    reader::Reader,
};
use crate::{
    base::{
        duration::bounded,
        error::{Code, Error, Result},
        runtime,
        sync::lock,
    },
    net::transport::ReplyTo,
    node::{
        Shared,
        peer_questions::{MomentRequest, Question, ask_while_up},
    },
};

/// How long a node looks for a cut, unless the caller says otherwise.
const OPENING_TIME: Duration = Duration::from_secs(10);

/// A moment ends after so long without a read.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The number of open moments on a node. Most of them share their cuts.
const MOMENTS_MAX: usize = 4_096;

/// The number of reads of moments that a node runs at a time. Commands wait behind these at most.
const READS_AT_ONCE: usize = 16;

/// How long a node may take to describe a moment.
const FINDING_TIME: Duration = Duration::from_secs(5);

/// What a node keeps for moments.
pub(in crate::node) struct Moments {
    open: Mutex<SortedMap<u64, OpenMoment>>,
    /// Each selection is locked while the node looks for its cut.
    searches: Mutex<SortedMap<Selection, Weak<tokio::sync::Mutex<FoundCuts>>>>,
    pins: pins::HeldCuts,
    reads: Semaphore,
}

/// The cuts of one selection that a later caller may share.
#[derive(Default)]
struct FoundCuts {
    last: Weak<Cut>,
    /// It stays pinned for the callers that accept an old moment.
    kept: Option<Arc<Cut>>,
}

/// What a caller asks of a new moment.
#[derive(Clone, Default)]
pub(crate) struct Terms {
    /// The name of the caller. No other one may use the moment.
    pub(crate) caller: Option<String>,
    pub(crate) time_limit: Option<Duration>,
    /// How long before the call the instant may lie.
    pub(crate) age_max: Duration,
    /// For how long a new cut is kept for such callers.
    pub(crate) kept_for: Duration,
}

struct OpenMoment {
    cut: Arc<Cut>,
    caller: Option<String>,
    used_at: Instant,
}

/// Names a moment to any node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MomentId {
    opener: NodeId,
    /// A random number.
    number: u64,
}

impl Default for Moments {
    fn default() -> Self {
        Self {
            open: Mutex::default(),
            searches: Mutex::default(),
            pins: pins::HeldCuts::default(),
            reads: Semaphore::new(READS_AT_ONCE),
        }
    }
}

impl fmt::Display for MomentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.opener.number(), self.number)
    }
}

impl FromStr for MomentId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let read = |(opener, number): (&str, &str)| {
            Some(Self {
                opener: opener.parse().ok()?,
                number: u64::from_str_radix(number, 16).ok()?,
            })
        };
        text.split_once('-').and_then(read).ok_or_else(|| {
            let message = format!("{text:?} is not a moment; use the `id` from POST /v1/moments");
            Error::invalid(message)
        })
    }
}

fn ended(reason: impl fmt::Display) -> Error {
    let message = format!(
        "the moment has ended, because {reason}; open a new one, and read from the beginning"
    );
    Error::new(Code::MomentEnded, message)
}

fn unknown() -> Error {
    ended(
        "it was closed or not read for a minute, its node has restarted, or it is another caller's",
    )
}

/// Opens a moment of these families or keyspaces.
pub(crate) async fn open(node: &Arc<Shared>, names: &[String], terms: Terms) -> Result<Reader> {
    node.check_membership()?;
    let selection = Selection::of(node, names)?;
    let (answer, answered) = oneshot::channel();
    let opener = Arc::clone(node);
    // The caller's thread may have no timers.
    node.thread.start_task(move || async move {
        let opened = open_here(&opener, selection, terms).await;
        if let Err(Ok(abandoned)) = answer.send(opened) {
            close_here(&opener, abandoned.id);
        }
    });
    answered.await.unwrap_or_else(|_| Err(Error::stopping(Outcome::NotApplied)))
}

async fn open_here(node: &Arc<Shared>, selection: Selection, terms: Terms) -> Result<Reader> {
    let cut = share_or_find_cut(node, selection, &terms).await?;
    let id = MomentId { opener: node.id, number: node.surroundings.platform.random()? };
    let reader = Reader::new(node, id, &cut.description);
    let mut open = lock(&node.moments.open);
    if open.len() >= MOMENTS_MAX {
        let message =
            format!("this node has {MOMENTS_MAX} open moments; close each after its reads");
        return Err(Error::new(Code::Busy, message));
    }
    open.insert(id.number, OpenMoment { cut, caller: terms.caller, used_at: Instant::now() });
    Ok(reader)
}

/// Lets the callers that want the same families take turns. One that has waited takes the cut of
/// its predecessor, if that is not too old for it.
async fn share_or_find_cut(
    node: &Arc<Shared>,
    selection: Selection,
    terms: &Terms,
) -> Result<Arc<Cut>> {
    let called_at = Instant::now();
    let deadline = called_at + terms.time_limit.map_or(OPENING_TIME, bounded);
    let search = {
        let mut searches = lock(&node.moments.searches);
        searches.retain(|_, search| search.strong_count() > 0);
        let search = searches.get(&selection).and_then(Weak::upgrade).unwrap_or_default();
        searches.insert(selection.clone(), Arc::downgrade(&search));
        search
    };
    let mut found = timeout_at(deadline, search.lock()).await.map_err(|_| cut::too_busy())?;
    let is_new_enough = |cut: &Arc<Cut>| cut.not_before + terms.age_max.min(IDLE_MAX) > called_at;
    if let Some(cut) =
        found.kept.clone().into_iter().chain(found.last.upgrade()).find(is_new_enough)
    {
        return Ok(cut);
    }
    let cut = Arc::new(cut::find(node, &selection, deadline).await?);
    found.last = Arc::downgrade(&cut);
    runtime::spawn(keep_while_used(Arc::downgrade(node), Arc::downgrade(&cut)));
    if !terms.kept_for.is_zero() {
        found.kept = Some(Arc::clone(&cut));
        runtime::spawn(release_kept(Arc::clone(&search), cut.description.cut, terms.kept_for));
    }
    Ok(cut)
}

/// Ends the keeping of a cut after some time, unless a later one has taken its place.
async fn release_kept(search: Arc<tokio::sync::Mutex<FoundCuts>>, cut: u64, after: Duration) {
    sleep(after.min(IDLE_MAX)).await;
    search.lock().await.kept.take_if(|kept| kept.description.cut == cut);
}

/// Renews the pins of a cut, and ends the moments that are no longer read.
async fn keep_while_used(node: Weak<Shared>, cut: Weak<Cut>) {
    loop {
        sleep(pins::RENEW_EVERY).await;
        let Some(node) = node.upgrade() else { return };
        lock(&node.moments.open).retain(|_, moment| moment.used_at.elapsed() < IDLE_MAX);
        let Some(cut) = cut.upgrade() else { return };
        cut.renew(&node);
    }
}

/// Returns the reader of a moment that `caller` has opened on any node.
pub(crate) async fn find(
    node: &Arc<Shared>,
    id: MomentId,
    caller: Option<String>,
) -> Result<Reader> {
    let description = ask_opener(node, id, caller, false).await?;
    Ok(Reader::new(node, id, &description))
}

/// Ends a moment that `caller` has opened on any node. It may have ended before.
pub(crate) async fn close(node: &Shared, id: MomentId, caller: Option<String>) {
    ask_opener(node, id, caller, true).await.ok();
}

fn close_here(node: &Shared, id: MomentId) {
    lock(&node.moments.open).remove(&id.number);
}

async fn ask_opener(
    node: &Shared,
    MomentId { opener, number }: MomentId,
    caller: Option<String>,
    ends: bool,
) -> Result<Arc<Description>> {
    if opener == node.id {
        return find_here(node, number, caller.as_deref(), ends).ok_or_else(unknown);
    }
    if node.identity.auth.is_some() {
        let message = format!("nodes with keys trust no single peer; read this moment at {opener}");
        return Err(Error::new(Code::WrongProtocol, message));
    }
    if !node.identity.is_up(opener) || !node.identity.greeted.knows_moments(opener) {
        return Err(ended(format_args!("{opener}, which has opened it, is down")));
    }
    let question = Question::Moment(MomentRequest::Find { moment: number, caller, ends });
    let answer: Option<Option<_>> = ask_while_up(node, opener, &question, FINDING_TIME).await;
    answer.ok_or_else(|| no_answer(opener))?.ok_or_else(unknown)
}

fn no_answer(peer: NodeId) -> Error {
    let message = format!("{peer}, which keeps the moment, has not answered in time; call again");
    Error::new(Code::Deadline, message)
}

/// Keeps a moment of this node from ending for lack of reads. Returns false if it has ended.
fn note_read(node: &Shared, id: MomentId) -> bool {
    let mut open = lock(&node.moments.open);
    open.get_mut(&id.number).map(|moment| moment.used_at = Instant::now()).is_some()
}

/// Describes a moment of this node, which counts as a read.
fn find_here(
    node: &Shared,
    number: u64,
    caller: Option<&str>,
    ends: bool,
) -> Option<Arc<Description>> {
    let mut open = lock(&node.moments.open);
    let moment = open.get_mut(&number).filter(|moment| moment.caller.as_deref() == caller)?;
    moment.used_at = Instant::now();
    let description = Arc::clone(&moment.cut.description);
    if ends {
        open.remove(&number);
    }
    Some(description)
}

/// Answers a peer.
pub(in crate::node) async fn serve(node: &Arc<Shared>, request: MomentRequest, reply_to: ReplyTo) {
    match request {
        MomentRequest::Pause { id, families, limit } => cut::pause_here(node, id, &families, limit),
        MomentRequest::Resume { id, families } => cut::resume_here(node, id, &families),
        MomentRequest::Pin { cut, groups } => reply_to.send(&pins::pin(node, cut, groups).await),
        MomentRequest::Read { cut, group, query } => {
            reply_to.send(&pins::read(node, cut, &group, query).await);
        }
        MomentRequest::Renew { cut } => pins::renew(node, cut),
        MomentRequest::Release { cut } => pins::release(node, cut),
        MomentRequest::Find { moment, caller, ends } => {
            reply_to.send(&find_here(node, moment, caller.as_deref(), ends));
        }
    }
}
