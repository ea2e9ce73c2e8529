//! Runs this node's part of a step in the background, for as long as the operator polls it.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_core::{GroupId, internal::Backoff, sorted::SortedMap};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{files, replica};
use crate::{
    base::{
        error::{Code, Result},
        runtime,
        sync::lock,
    },
    node::{
        Shared,
        peer_questions::{ErasureStage, ErasureStep},
    },
};

/// A node forgets an erasure, and ends its work, if the operator has not polled for so long.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// The number of erasures on which a node works at once. Further ones wait.
const RUNNING_MAX: usize = 4;

/// The pause after a failed attempt doubles from the first of these to the second.
const RETRY_PAUSES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(8));

/// The pause between two checks of a condition doubles from the first of these to the second.
const POLL_PAUSES: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(500));

/// How far a node is with a step.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::node) enum Progress {
    Working(String),
    Done { has_new_replicas: bool },
    Refused(String),
}

/// The erasures in which this node takes part, by their ids.
#[derive(Default)]
pub(in crate::node) struct Erasures(Mutex<SortedMap<u64, Arc<Task>>>);

/// This node's part of one step.
pub(super) struct Task {
    pub(super) step: ErasureStep,
    progress: Mutex<Progress>,
    asked_at: Mutex<Instant>,
    /// The replicas that this erasure has cleaned so far, by the ids of their files.
    pub(super) cleaned: Mutex<SortedMap<GroupId, Cleaned>>,
}

/// A replica that has no old values any more, apart from those in the journal and the seed.
#[derive(Clone, Copy)]
pub(super) struct Cleaned {
    pub(super) group: GroupId,
    pub(super) during: ErasureStage,
    /// The last hand-over before it was cleaned, if it is a region with logs or a feed.
    pub(super) logs_epoch: Option<u64>,
}

/// Returns the progress of a step, and begins it if it is new.
pub(in crate::node) fn serve(node: &Arc<Shared>, step: ErasureStep) -> Progress {
    let mut tasks = lock(&node.erasures.0);
    tasks.retain(|_, task| !task.is_abandoned());
    let previous = tasks.get(&step.id);
    if let Some(task) = previous {
        *lock(&task.asked_at) = Instant::now();
        if task.step == step || task.is_running() {
            let progress = lock(&task.progress).clone();
            return if task.step == step { progress } else { working("ends another step") };
        }
    }
    if tasks.values().filter(|task| task.is_running()).count() >= RUNNING_MAX {
        return working("waits for other erasures");
    }
    let cleaned = previous.map(|task| lock(&task.cleaned).clone()).unwrap_or_default();
    let task = Arc::new(Task {
        step,
        progress: working("begins").into(),
        asked_at: Instant::now().into(),
        cleaned: cleaned.into(),
    });
    tasks.insert(step.id, Arc::clone(&task));
    let node = Arc::clone(node);
    runtime::spawn(async move { task.run(&node).await });
    working("begins")
}

fn working(work: &str) -> Progress {
    Progress::Working(work.to_owned())
}

impl Task {
    /// Tells the operator what this node does, or waits for.
    pub(super) fn show(&self, work: &str) {
        *lock(&self.progress) = working(work);
    }

    /// Repeats an attempt until it succeeds, or refuses the erasure.
    pub(super) async fn retry(&self, subject: &str, attempt: impl AsyncFn() -> Result) -> Result {
        let mut pauses = RETRY_PAUSES.pauses();
        loop {
            match attempt().await {
                Err(error) if error.code() != Code::OrderRefused => {
                    self.show(&format!("{subject}: {}", error.message()));
                }
                result => return result,
            }
            sleep(pauses.next_pause()).await;
        }
    }

    async fn run(&self, node: &Shared) {
        let abandoned = async {
            while !self.is_abandoned() {
                sleep(ABANDONED_AFTER / 10).await;
            }
        };
        let result = tokio::select! {
            biased;
            result = self.carry_out(node) => result,
            () = abandoned => return,
        };
        let has_new_replicas =
            lock(&self.cleaned).values().any(|replica| replica.during == self.step.stage);
        *lock(&self.progress) = match result {
            Ok(()) => Progress::Done { has_new_replicas },
            Err(error) => Progress::Refused(error.message().to_owned()),
        };
    }

    async fn carry_out(&self, node: &Shared) -> Result {
        const FILES: &str = "the data directory";
        if node.is_in_memory() {
            return Ok(());
        }
        self.retry(FILES, async || files::check_hosted(node, self).await).await?;
        match self.step.stage {
            ErasureStage::Settle => replica::settle_all(node, self).await,
            ErasureStage::Replicas { .. } => replica::clean_all(node, self).await,
            ErasureStage::Journal => {
                self.retry(FILES, async || files::erase(node, self).await).await
            }
        }
    }

    fn is_running(&self) -> bool {
        matches!(*lock(&self.progress), Progress::Working(_))
    }

    fn is_abandoned(&self) -> bool {
        lock(&self.asked_at).elapsed() >= ABANDONED_AFTER
    }
}

pub(super) async fn wait_until(condition: impl AsyncFn() -> Result<bool>) -> Result {
    wait_for(async || Ok(condition().await?.then_some(()))).await
}

pub(super) async fn wait_for<T>(value: impl AsyncFn() -> Result<Option<T>>) -> Result<T> {
    let mut pauses = POLL_PAUSES.pauses();
    loop {
        if let Some(value) = value().await? {
            return Ok(value);
        }
        sleep(pauses.next_pause()).await;
    }
}
