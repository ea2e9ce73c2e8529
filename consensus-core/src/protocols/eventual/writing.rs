//! Sends changed records to the other replicas, and answers writes when enough have them on disk.
//!
//! The changes of one step travel as one batch. They are sent to all replicas at once (QRP-P03),
//! while this replica's own disk writes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    call::{Answered, Failure, Level},
    completeness::DotRange,
    execution::Call,
    host::Effect,
    message::{Body, MESSAGE_BYTES, RequestId},
    replica::{Merged, Replica},
};
use crate::{
    base::{bug_switch::mutant, sorted::SortedMap, time::Time},
    contract::{
        membership::voters::NodeId,
        process::{Ticket, Token},
    },
};

/// A batch whose records have grown beyond this length no longer fits into a frame. It is not sent
/// again, and its keys become hints.
const BATCH_BYTES_MAX: usize = (4 << 20) - (128 << 10);

#[derive(Clone, Debug, Default)]
pub(super) struct Writes {
    /// The batch that this step fills.
    open: Batch,
    open_bytes: usize,
    /// The number of this replica's last dot that was in a batch.
    pub(super) last_shared: u64,
    pub(super) sent: BTreeMap<RequestId, Batch>,
    /// The sent batches with callers that are not durable here yet, oldest first.
    unsynced: BTreeSet<RequestId>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Batch {
    pub(super) keys: BTreeSet<Bytes>,
    /// The changes of this replica that the keys bring. Hints name none.
    dots: Option<DotRange>,
    waiters: Vec<Waiter>,
    /// The journal record at which this replica has the keys on disk.
    token: Token,
    /// The peers that were sent the batch, and have not answered.
    pub(super) missing: BTreeSet<NodeId>,
    /// The peers that have it on disk, each with whether it counted then.
    pub(super) stored: SortedMap<NodeId, bool>,
    retry_at: Time,
    /// Whether the keys come from hints.
    pub(super) is_hinted: bool,
}

#[derive(Clone, Debug)]
struct Waiter {
    ticket: Ticket,
    level: Level,
    deadline: Time,
    answered: Answered,
}

impl Batch {
    pub(super) fn of_hints(keys: BTreeSet<Bytes>, peer: NodeId) -> Self {
        Self { keys, missing: [peer].into(), is_hinted: true, ..Self::default() }
    }
}

impl Replica {
    /// Adds a key to the batch of this step.
    pub(super) fn share(&mut self, key: &Bytes) {
        if self.writes.open.keys.insert(key.clone()) {
            self.writes.open_bytes += key.len() + self.store.record_bytes(key);
        }
    }

    /// Lets a call wait until enough replicas have its key on disk.
    pub(super) fn add_write(&mut self, call: Call, answered: Answered, out: &mut Vec<Effect>) {
        self.share(&call.key);
        let Call { ticket, deadline, request, .. } = call;
        self.writes.open.waiters.push(Waiter { ticket, level: request.level, deadline, answered });
        self.send_write_if_full(out);
    }

    pub(super) fn send_write_if_full(&mut self, out: &mut Vec<Effect>) {
        if self.writes.open_bytes >= MESSAGE_BYTES {
            self.send_write(out);
        }
    }

    /// Sends the batch of this step.
    pub(super) fn send_write(&mut self, out: &mut Vec<Effect>) {
        if self.writes.open.keys.is_empty() {
            return;
        }
        let mut batch = std::mem::take(&mut self.writes.open);
        self.writes.open_bytes = 0;
        batch.token = self.journal.latest();
        batch.dots = self.take_unshared_dots();
        // The detector may be wrong, so a caller that needs peers does not rely on it.
        let needs_peers = batch.waiters.iter().any(|waiter| waiter.level > Level::One);
        for peer in self.others() {
            let is_suspected = self.suspected.contains(&peer);
            if is_suspected {
                self.add_hints(peer, &batch.keys, out);
            }
            if !is_suspected || needs_peers {
                batch.missing.insert(peer);
            }
        }
        let id = self.next_id();
        if !batch.waiters.is_empty() && batch.token > self.journal.durable {
            self.writes.unsynced.insert(id);
        }
        self.send_batch(id, &mut batch, out);
        self.review_batch(id, batch, out);
    }

    /// Sends the present records of a batch's keys. They include those of an earlier attempt.
    pub(super) fn send_batch(&mut self, id: RequestId, batch: &mut Batch, out: &mut Vec<Effect>) {
        batch.retry_at = self.now + self.config.retry_after;
        let record = |key: &Bytes| Some((key.clone(), self.store.get(key)?.bytes.clone()));
        let records: Vec<_> = batch.keys.iter().filter_map(record).collect();
        for peer in &batch.missing {
            self.send(*peer, Body::Store { id, records: records.clone(), dots: batch.dots }, out);
        }
    }

    pub(super) fn on_store(
        &mut self,
        from: NodeId,
        id: RequestId,
        records: Vec<(Bytes, Bytes)>,
        dots: Option<DotRange>,
        out: &mut Vec<Effect>,
    ) {
        self.reads.has_merged = true;
        if self.merge(&records, out) != Merged::All {
            return;
        }
        if let Some(dots) = dots {
            self.add_complete_range(dots, out);
        }
        // A record that changed nothing may have come before, and still be on its way to the disk.
        let after = self.journal.latest();
        mutant! { let after = wrong::store_answered_before_durable(self, after) }
        self.send_after(after, from, Body::StoreReply { id }, out);
    }

    pub(super) fn on_store_reply(
        &mut self,
        (from, is_counted): (NodeId, bool),
        id: RequestId,
        out: &mut Vec<Effect>,
    ) {
        let Some(mut batch) = self.writes.sent.remove(&id) else { return };
        batch.missing.remove(&from);
        batch.stored.insert(from, is_counted);
        if batch.is_hinted {
            return self.on_hints_delivered(from, batch.keys, out);
        }
        self.review_batch(id, batch, out);
    }

    /// Answers the writes that this replica's disk has completed.
    pub(super) fn answer_writes(&mut self, out: &mut Vec<Effect>) {
        while let Some(id) = self.writes.unsynced.first().copied() {
            if self.writes.sent.get(&id).is_some_and(|batch| batch.token > self.journal.durable) {
                return;
            }
            self.writes.unsynced.remove(&id);
            if let Some(batch) = self.writes.sent.remove(&id) {
                self.review_batch(id, batch, out);
            }
        }
    }

    /// Returns how many of these replicas count for a level.
    pub(super) fn count(
        &self,
        level: Level,
        replicas: impl Iterator<Item = (NodeId, bool)>,
    ) -> usize {
        let view = &self.progress.view;
        let counts = |(node, is_counted): &(NodeId, bool)| match level {
            Level::One => view.has(*node),
            Level::Quorum | Level::All => *is_counted && view.voters.contains_key(node),
        };
        replicas.filter(counts).count()
    }

    /// Answers the callers of a batch that are done. Keeps the batch if it is still needed.
    fn review_batch(&mut self, id: RequestId, mut batch: Batch, out: &mut Vec<Effect>) {
        let is_durable = batch.token <= self.journal.durable;
        let local_copy = is_durable.then(|| (self.config.node, self.is_counted()));
        for waiter in std::mem::take(&mut batch.waiters) {
            let peers = batch.stored.iter().map(|(peer, is_counted)| (*peer, *is_counted));
            let stored = self.count(waiter.level, peers.chain(local_copy));
            let needed = self.progress.view.needed(waiter.level);
            if stored >= needed {
                self.answer(waiter.ticket, Ok(waiter.answered), out);
            } else if self.now < waiter.deadline {
                batch.waiters.push(waiter);
            } else {
                let failure = Failure::TooFewStored { stored, needed };
                self.answer(waiter.ticket, Err(failure), out);
            }
        }
        if !batch.waiters.is_empty() || !batch.missing.is_empty() {
            self.writes.sent.insert(id, batch);
        }
    }

    /// Ends writes at their deadlines, and handles batches that peers have not answered in time.
    pub(super) fn tick_writes(&mut self, out: &mut Vec<Effect>) {
        let now = self.now;
        let is_due = |_: &RequestId, batch: &mut Batch| {
            now >= batch.retry_at || batch.waiters.iter().any(|waiter| now >= waiter.deadline)
        };
        for (id, mut batch) in self.writes.sent.extract_if(.., is_due).collect::<Vec<_>>() {
            if now >= batch.retry_at {
                self.retry_batch(id, &mut batch, out);
            }
            self.review_batch(id, batch, out);
        }
    }

    /// Sends a batch again while it has callers. Otherwise its keys become hints.
    fn retry_batch(&mut self, id: RequestId, batch: &mut Batch, out: &mut Vec<Effect>) {
        batch.missing.retain(|peer| self.progress.view.has(*peer));
        let size = |key: &Bytes| key.len() + self.store.record_bytes(key);
        let fits = batch.keys.iter().map(size).sum::<usize>() <= BATCH_BYTES_MAX;
        if fits && !batch.waiters.is_empty() {
            // The view may have new replicas, and a replica may count by now.
            let is_missing = |peer: &NodeId| batch.stored.get(peer) != Some(&true);
            batch.missing = self.others().into_iter().filter(is_missing).collect();
        } else if !fits || !batch.is_hinted || !batch.missing.is_disjoint(&self.suspected) {
            for peer in std::mem::take(&mut batch.missing) {
                self.add_hints(peer, &batch.keys, out);
            }
        }
        self.send_batch(id, batch, out);
    }
}
