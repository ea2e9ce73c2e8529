//! Remembers when the cluster was last backed up, so that monitoring notices when backups stop.
//!
//! The tools report each stored backup to one node, which tells the peers that are up.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::time::timeout;

use crate::{
    answers::BackupStatus,
    base::{error::Error, runtime::join_all, sync::lock},
    config::table::BACKUP_AGE_MAX,
    node::{
        Shared,
        peer_questions::{Question, Stored},
    },
    storage::durable_file::replace_json,
    surroundings::DiskPath,
};

const FILE: &str = "last-backup.json";

const TIME_LIMIT: Duration = Duration::from_secs(1);

/// Without the setting, a backup is overdue after a day and some slack. Once an archiver has run, it
/// is overdue after some of its intervals, but not during a restart or an election.
const AGE_MAX_OF_FILES: Duration = Duration::from_secs(26 * 3_600);
const AGE_MAX_OF_POINTS: Duration = Duration::from_secs(600);
const INTERVALS_MAX: u32 = 3;

#[derive(Default)]
pub(crate) struct LastBackup {
    stored: Mutex<Option<Stored>>,
    /// Whether an archiver has called, or a backup was stored. The file then exists.
    is_wanted: AtomicBool,
    /// Why this node has last refused an archiver since the last backup.
    failure: Mutex<Option<String>>,
    /// Held while the file is written.
    file: Arc<tokio::sync::Mutex<()>>,
}

impl LastBackup {
    pub(in crate::node) fn read(data: Option<&DiskPath>) -> Self {
        let content = data.and_then(|data| data.join(FILE).read().ok()).unwrap_or_default();
        Self {
            stored: Mutex::new(serde_json::from_slice(&content).ok()),
            is_wanted: AtomicBool::new(!content.is_empty()),
            ..Self::default()
        }
    }
}

pub(crate) async fn record_everywhere(node: &Shared, stored: Stored) {
    let question = Question::BackupStored(stored);
    let peers = node.identity.present_peers();
    let told = join_all(peers.into_iter().map(|peer| node.questions.ask::<()>(peer, &question)));
    timeout(TIME_LIMIT, async { tokio::join!(record(node, stored), told) }).await.ok();
}

pub(in crate::node) async fn record(node: &Shared, mut stored: Stored) {
    let last = &node.backups.last;
    let now_ms = node.surroundings.clocks.wall().0;
    stored.time_ms = stored.time_ms.min(now_ms);
    if let Some(known) = *lock(&last.stored) {
        // A nightly `backup save` must not hide that the archiver has stopped.
        stored.interval_ms = stored.interval_ms.or(known.interval_ms);
        if (stored.time_ms..=now_ms).contains(&known.time_ms) {
            stored.time_ms = known.time_ms;
        }
    }
    *lock(&last.stored) = Some(stored);
    *lock(&last.failure) = None;
    write_file(node).await;
}

/// Notes that an archiver is set up, so that monitoring also reports one that never stores anything.
pub(super) async fn on_archiver(node: &Shared) {
    if !node.backups.last.is_wanted.load(Ordering::Relaxed) {
        write_file(node).await;
    }
}

async fn write_file(node: &Shared) {
    let last = &node.backups.last;
    last.is_wanted.store(true, Ordering::Relaxed);
    // If the write is left out or fails, the backup only seems older after a restart.
    let Ok(turn) = Arc::clone(&last.file).try_lock_owned() else { return };
    let stored = *lock(&last.stored);
    let data = node.data();
    let write = move || {
        let _turn = turn;
        replace_json(&data, FILE, &stored).ok();
    };
    node.surroundings.platform.unblock(write).await;
}

pub(super) fn on_failure(node: &Shared, error: &Error) {
    *lock(&node.backups.last.failure) = Some(error.message().to_owned());
}

/// Returns `None` if this node knows of no backup, and nothing says that there should be one.
pub(crate) fn status(node: &Shared) -> Option<BackupStatus> {
    let stored = *lock(&node.backups.last.stored);
    let setting = node.settings.lock().find(&BACKUP_AGE_MAX);
    // A restore proves that backups are wanted too. The earlier ones are of another history.
    let is_wanted = node.backups.last.is_wanted.load(Ordering::Relaxed)
        || node.identity.seed_id.restored_at().is_some();
    let age_max = match setting {
        Some(age_max) => age_max,
        None if stored.is_none() && is_wanted => AGE_MAX_OF_FILES,
        None => stored?.interval_ms.map_or(AGE_MAX_OF_FILES, |interval_ms| {
            AGE_MAX_OF_POINTS.max(INTERVALS_MAX * Duration::from_millis(interval_ms))
        }),
    };
    // A time in the future comes from a wrong clock, and must not keep the backup young.
    let now_ms = node.surroundings.clocks.wall().0;
    Some(BackupStatus {
        age_ms: stored.map(|stored| stored.time_ms.abs_diff(now_ms)),
        age_max_ms: (!age_max.is_zero()).then_some(age_max.as_millis() as u64),
        failure: lock(&node.backups.last.failure).clone(),
    })
}
