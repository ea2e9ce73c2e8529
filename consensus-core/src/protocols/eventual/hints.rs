//! Hints: the keys whose records a peer may lack. They are durable, and delivered when the peer is
//! back, one batch at a time (EVC-P08).
//!
//! A hint has no data, so it never delivers an old record. It only saves time: the comparison of
//! hash trees finds the same keys.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{
    host::Effect, journal::Fact, message::MESSAGE_BYTES, replica::Replica, writing::Batch,
};
use crate::contract::membership::voters::NodeId;

/// The maximum number of hints for one peer.
const HINTS_MAX: usize = 1 << 20;

/// The maximum number of keys in one journal record.
pub(super) const KEYS_PER_RECORD: usize = 1_024;

impl Replica {
    pub(super) fn add_hints(
        &mut self,
        peer: NodeId,
        keys: &BTreeSet<Bytes>,
        out: &mut Vec<Effect>,
    ) {
        let hints = self.hints.entry(peer).or_default();
        let room = HINTS_MAX.saturating_sub(hints.len());
        let is_new = |key: &&Bytes| hints.insert((*key).clone());
        let new: Vec<Bytes> = keys.iter().take(room).filter(is_new).cloned().collect();
        if !new.is_empty() && self.journal.has_room() {
            self.journal.persist(Fact::Hints(peer, new), out);
        }
    }

    pub(super) fn on_trusted(&mut self, peer: NodeId, out: &mut Vec<Effect>) {
        self.suspected.remove(&peer);
        self.deliver_hints(out);
    }

    /// Returns the batches of hints that are on their way, with their peers.
    pub(super) fn hints_in_flight(&self) -> impl Iterator<Item = (NodeId, &BTreeSet<Bytes>)> {
        let hinted = self.writes.sent.values().filter(|batch| batch.is_hinted);
        hinted.flat_map(|batch| batch.missing.iter().map(|peer| (*peer, &batch.keys)))
    }

    pub(super) fn hint_counts(&self) -> BTreeMap<NodeId, usize> {
        let mut counts = BTreeMap::new();
        let waiting = self.hints.iter().map(|(peer, keys)| (*peer, keys));
        for (peer, keys) in waiting.chain(self.hints_in_flight()) {
            if !keys.is_empty() {
                *counts.entry(peer).or_default() += keys.len();
            }
        }
        counts
    }

    /// Sends the next batch of hints to each trusted peer that has answered the last one.
    pub(super) fn deliver_hints(&mut self, out: &mut Vec<Effect>) {
        let is_ready = |(peer, keys): &(&NodeId, &BTreeSet<Bytes>)| {
            !keys.is_empty()
                && !self.suspected.contains(peer)
                && self.hints_in_flight().all(|(other, _)| other != **peer)
        };
        let ready: Vec<NodeId> =
            self.hints.iter().filter(is_ready).map(|(peer, _)| *peer).collect();
        for peer in ready {
            let hints = self.hints.entry(peer).or_default();
            let mut keys = BTreeSet::new();
            let mut bytes = 0;
            while bytes < MESSAGE_BYTES
                && let Some(key) = hints.pop_first()
            {
                bytes += key.len() + self.store.record_bytes(&key);
                keys.insert(key);
            }
            let id = self.next_id();
            let mut batch = Batch::of_hints(keys, peer);
            self.send_batch(id, &mut batch, out);
            self.writes.sent.insert(id, batch);
        }
    }

    pub(super) fn on_hints_delivered(
        &mut self,
        peer: NodeId,
        keys: BTreeSet<Bytes>,
        out: &mut Vec<Effect>,
    ) {
        let again = self.hints.entry(peer).or_default();
        let delivered = keys.difference(again).cloned().collect();
        if self.journal.has_room() {
            self.journal.persist(Fact::Delivered(peer, delivered), out);
        }
        self.deliver_hints(out);
    }
}
