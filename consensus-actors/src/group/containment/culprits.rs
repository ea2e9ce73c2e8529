//! Finds the message of a sink, or the step of a saga, that ends or blocks its node.
//!
//! Each new leader would repeat that work, and end too. So after a crash, a thread notes in the
//! file `attempts` which work it polls. A note that outlasts its process is a *strike*. With two
//! strikes the work is a *culprit*: its attempts on this node fail without running, which is always
//! allowed. An orderly stop, or another program, forgets all strikes.
//!
//! ```text
//! file   a u64 for each strike of earlier processes | two u64 for each thread of this one
//! ```

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::sleep;
use twox_hash::XxHash3_64;

use crate::{
    base::pulse::{LOOK_EVERY, Onlooker, Pulse},
    surroundings::{
        DiskPath, Platform, Thread,
        disk::{File, Open},
    },
};

/// One strike may be chance, as when an operator kills the node.
const STRIKES_OF_CULPRIT: usize = 2;

const STRIKE_BYTES: usize = size_of::<u64>();

/// The note of a thread between two polls.
const NO_WORK: u64 = 0;

/// Why an attempt has not run.
#[derive(Debug, thiserror::Error)]
#[error(
    "it has ended or blocked this node, which no longer runs it; look for a recursion or a loop \
     without an end, and restart the node with the correction"
)]
pub(crate) struct Culprit;

/// The strikes that earlier processes of this node have left.
pub(crate) struct Culprits {
    path: DiskPath,
    platform: Arc<dyn Platform>,
    /// The seed of all hashes of work, so that a strike counts only for the same program.
    build: u64,
    has_crashed: bool,
    strikes: Vec<u64>,
    next_offset: AtomicU64,
}

impl Culprits {
    /// Reads the file for a new process. A node also runs without it, as on a full disk.
    pub(crate) fn open(data: &DiskPath, platform: &Arc<dyn Platform>, has_crashed: bool) -> Self {
        let path = data.join("attempts");
        let content = if has_crashed { path.read().unwrap_or_default() } else { Vec::new() };
        let mut notes = content.as_chunks::<STRIKE_BYTES>().0.to_vec();
        notes.retain(|note| *note != NO_WORK.to_le_bytes());
        let kept = notes.as_flattened();
        if kept.is_empty() {
            path.remove_if_present().ok();
        } else {
            path.open(Open::Create).and_then(|file| file.write_at(0, kept)).ok();
        }
        Self {
            path,
            platform: Arc::clone(platform),
            build: platform.build().map_or(0, |build| XxHash3_64::oneshot(&build.0)),
            has_crashed,
            next_offset: AtomicU64::new(kept.len() as u64),
            strikes: notes.into_iter().map(u64::from_le_bytes).collect(),
        }
    }

    /// Returns the lookout for one thread, and lets the node's thread watch it. `blocking_max`
    /// returns for how long a poll may block beyond the time limit of its attempt.
    pub(crate) fn post_lookout(
        self: &Arc<Self>,
        what: String,
        blocking_max: impl Fn() -> Duration + Send + 'static,
        node_thread: &Thread,
    ) -> Lookout {
        let post = Arc::new(Post {
            culprits: Arc::clone(self),
            what,
            offset: self.next_offset.fetch_add((STRIKES_OF_CULPRIT * STRIKE_BYTES) as u64, Relaxed),
            notes: self.has_crashed.then(|| self.path.open_or_create().ok()).flatten(),
            pulse: Pulse::default(),
        });
        node_thread.spawn(end_process_if_blocked(Arc::downgrade(&post), blocking_max));
        Lookout(Some(post))
    }
}

/// Watches the attempts on one thread. The default, for a node in memory, lets all run.
#[derive(Clone, Default)]
pub(crate) struct Lookout(Option<Arc<Post>>);

struct Post {
    culprits: Arc<Culprits>,
    /// What runs on the thread, for the log.
    what: String,
    /// The thread's place in the file.
    offset: u64,
    /// The file, if each poll is noted there.
    notes: Option<Box<dyn File>>,
    pulse: Pulse,
}

impl Lookout {
    /// Runs an attempt at the work with this name. The attempt must catch its own panics.
    pub(crate) async fn run<T>(
        &self,
        name: &str,
        time_limit: Duration,
        attempt: impl Future<Output = T>,
    ) -> Result<T, Culprit> {
        let Some(post) = &self.0 else { return Ok(attempt.await) };
        let Culprits { build, strikes, .. } = &*post.culprits;
        let work = XxHash3_64::oneshot_with_seed(*build, name.as_bytes());
        if strikes.iter().filter(|strike| **strike == work).count() >= STRIKES_OF_CULPRIT {
            return Err(Culprit);
        }
        let mut attempt = pin!(attempt);
        let noted = poll_fn(|cx| {
            post.note(work);
            let polled = attempt.as_mut().poll(cx);
            post.note(NO_WORK);
            polled
        });
        Ok(post.pulse.show(work, post.pulse.allow(time_limit, noted)).await)
    }
}

impl Post {
    fn note(&self, work: u64) {
        if let Some(file) = &self.notes {
            file.write_at(self.offset, &work.to_le_bytes()).ok();
        }
    }

    /// Makes work that blocks its thread a culprit at once, and ends the process. It may block.
    fn end_process_for(&self, work: u64, blocked_for: Duration) {
        let Culprits { path, platform, .. } = &*self.culprits;
        let strikes = [work.to_le_bytes(); STRIKES_OF_CULPRIT];
        let file = path.open_or_create();
        file.and_then(|file| file.write_at(self.offset, strikes.as_flattened())).ok();
        platform.end_process_for_call(&format!(
            "{} has blocked its thread beyond its time limit for {blocked_for:?}; see \
             `call_time_max`",
            self.what
        ));
    }
}

async fn end_process_if_blocked(post: Weak<Post>, blocking_max: impl Fn() -> Duration) {
    let mut onlooker = Onlooker::default();
    loop {
        sleep(LOOK_EVERY).await;
        let Some(post) = post.upgrade() else { return };
        let limit = blocking_max();
        if let Some(work) = onlooker.look(&post.pulse, limit) {
            let platform = Arc::clone(&post.culprits.platform);
            return platform.run_blocking(Box::new(move || post.end_process_for(work, limit)));
        }
    }
}
