//! Lets the repeat of a transaction wait for an earlier attempt with its idempotency key.
//!
//! The key's group names that attempt, and the repeat asks all nodes whether it makes progress. The
//! answer decides only about waiting. The claims alone make sure that one attempt commits at most.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_core::{
    Outcome,
    internal::{Backoff, yielding},
    transaction::TransactionId,
};
use tokio::time::{Instant, sleep, timeout_at};

use super::services::TransactionServices;
use crate::base::{
    error::{Code, Error, Result},
    sync::lock,
};

/// A transaction has stalled if no participant has answered it for half of its timeout, or for this
/// long.
const STALLED_AFTER_MAX: Duration = Duration::from_secs(10);

/// The pauses between two questions.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(200));

/// The attempts of the transactions with idempotency keys that this node runs.
#[derive(Default)]
pub(super) struct KeyedAttempts(Mutex<BTreeMap<TransactionId, Arc<Progress>>>);

/// What all attempts of one call have achieved.
pub(super) struct Progress {
    last_answer: Mutex<Instant>,
    stalled_after: Duration,
}

/// Lists the attempts of one call until it is dropped. One that has failed stays listed, because
/// the key names it until the next one has made its claim.
pub(super) struct KeyedCall<'a> {
    attempts: &'a KeyedAttempts,
    ids: Vec<TransactionId>,
    next_claim: Claim,
    progress: Arc<Progress>,
}

/// What a claim does if another attempt has the key.
#[derive(Clone, Copy)]
enum Claim {
    /// Of several repeats that have waited for one attempt, only the first replaces it.
    Yields {
        except: Option<TransactionId>,
    },
    Overtakes,
}

impl KeyedAttempts {
    pub(super) fn begin_call(&self, timeout: Duration) -> KeyedCall<'_> {
        let stalled_after = (timeout / 2).min(STALLED_AFTER_MAX);
        let progress = Progress { last_answer: Mutex::new(Instant::now()), stalled_after };
        let next_claim = Claim::Yields { except: None };
        KeyedCall { attempts: self, ids: Vec::new(), next_claim, progress: Arc::new(progress) }
    }

    pub(super) fn makes_progress(&self, id: TransactionId) -> bool {
        let attempts = lock(&self.0);
        let Some(progress) = attempts.get(&id) else { return false };
        lock(&progress.last_answer).elapsed() < progress.stalled_after
    }
}

impl Progress {
    pub(super) fn note_answer(&self) {
        *lock(&self.last_answer) = Instant::now();
    }
}

impl KeyedCall<'_> {
    /// Lists the next attempt, and returns its id.
    pub(super) fn add_attempt(&mut self, random: TransactionId) -> TransactionId {
        let id = match self.next_claim {
            Claim::Yields { except } => yielding(random, except),
            Claim::Overtakes => random,
        };
        self.next_claim = Claim::Yields { except: Some(id) };
        self.progress.note_answer();
        self.ids.push(id);
        lock(&self.attempts.0).insert(id, self.progress());
        id
    }

    /// Lets the next attempt yield to no other.
    pub(super) fn overtake(&mut self) {
        self.next_claim = Claim::Overtakes;
    }

    pub(super) fn progress(&self) -> Arc<Progress> {
        Arc::clone(&self.progress)
    }

    /// Waits until the attempt that has the key has ended or stalled.
    pub(super) async fn join(
        &mut self,
        services: &TransactionServices,
        earlier: TransactionId,
        deadline: Instant,
    ) -> Result {
        if self.ids.contains(&earlier) {
            self.overtake();
            return Ok(());
        }
        self.next_claim = Claim::Yields { except: Some(earlier) };
        timeout_at(deadline, await_attempt(services, earlier)).await.map_err(|_| {
            let message = "another call with the same idempotency key may still commit the \
                           transaction; call again unchanged to learn its result";
            Error::new(Code::Deadline, message).having(Outcome::Unknown)
        })
    }
}

impl Drop for KeyedCall<'_> {
    fn drop(&mut self) {
        let mut attempts = lock(&self.attempts.0);
        for id in &self.ids {
            attempts.remove(id);
        }
    }
}

async fn await_attempt(services: &TransactionServices, id: TransactionId) {
    let mut pauses = PAUSES.pauses();
    while makes_progress(services, id).await {
        sleep(pauses.next_pause()).await;
    }
}

async fn makes_progress(services: &TransactionServices, id: TransactionId) -> bool {
    if services.keyed_attempts.makes_progress(id) {
        return true;
    }
    let Some(peers) = services.peers() else { return false };
    peers.makes_progress(id).await
}
