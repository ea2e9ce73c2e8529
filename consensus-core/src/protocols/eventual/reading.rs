//! Reads that merge other replicas first, and read repair.
//!
//! A read sends the digests of its records, so a peer that agrees sends no data. A peer that turns
//! out to lack something is sent the merged record, with its original dots (ABD-P05). A command
//! that removes something makes such a read before it runs.

use std::collections::BTreeMap;

use bytes::Bytes;

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    call::{Answered, Failure},
    execution::Call,
    host::Effect,
    listing::Basis,
    message::{Body, MESSAGE_BYTES, RequestId, WantedKey},
    replica::{Merged, Replica},
    store::digest,
};
use crate::{
    base::{bug_switch::mutant, sorted::SortedMap, time::Time},
    contract::{
        membership::voters::NodeId,
        process::{Ticket, Token},
    },
    state::dot::Context,
};

/// The maximum number of keys in a request.
pub(super) const KEYS_MAX: usize = 256;

#[derive(Clone, Debug, Default)]
pub(super) struct Reads {
    /// The calls of this step.
    open: Vec<Call>,
    sent: BTreeMap<RequestId, Read>,
    /// Answers that wait until their records are durable, each with its deadline.
    unsynced: Vec<(Token, Time, Ticket, Answered)>,
    /// Whether records of peers have arrived in this step.
    pub(super) has_merged: bool,
}

#[derive(Clone, Debug)]
struct Read {
    keys: Vec<Bytes>,
    calls: Vec<Call>,
    /// For each peer, how many keys it has answered, and whether it counted for all of them.
    progress: SortedMap<NodeId, (usize, bool)>,
    retry_at: Time,
}

impl Replica {
    pub(super) fn add_read(&mut self, call: Call, out: &mut Vec<Effect>) {
        self.reads.open.push(call);
        if self.reads.open.len() >= KEYS_MAX {
            self.send_read(out);
        }
    }

    /// Sends the reads of this step as one request.
    pub(super) fn send_read(&mut self, out: &mut Vec<Effect>) {
        if self.reads.open.is_empty() {
            return;
        }
        let calls = std::mem::take(&mut self.reads.open);
        let mut keys: Vec<Bytes> = calls.iter().map(|call| call.key.clone()).collect();
        keys.sort_unstable();
        keys.dedup();
        let read = Read { keys, calls, progress: SortedMap::new(), retry_at: self.now };
        let id = self.next_id();
        self.review_read(id, read, out);
    }

    pub(super) fn wanted(&self, key: &Bytes, after: Option<&Context>) -> WantedKey {
        let mut context = self.store.record(key).context;
        if let Some(after) = after {
            context.merge(after);
        }
        WantedKey { key: key.clone(), digest: self.store.digest(key), context }
    }

    /// Asks all peers for the changes that a call's session token names.
    pub(super) fn fetch(&mut self, call: &Call, out: &mut Vec<Effect>) {
        let id = self.next_id();
        let wanted = self.wanted(&call.key, call.request.after.as_ref());
        for peer in self.others() {
            self.send(peer, Body::Read { id, first: 0, keys: vec![wanted.clone()] }, out);
        }
    }

    /// Asks peers for the keys that they have not answered.
    fn ask(&mut self, id: RequestId, read: &Read, peers: Vec<NodeId>, out: &mut Vec<Effect>) {
        let wanted: Vec<WantedKey> = read.keys.iter().map(|key| self.wanted(key, None)).collect();
        for peer in peers {
            let first = read.progress.get(&peer).map_or(0, |(upto, _)| *upto);
            if let Some(keys @ [_, ..]) = wanted.get(first..) {
                self.send(peer, Body::Read { id, first, keys: keys.to_vec() }, out);
            }
        }
    }

    /// Answers the calls of a read that are done, and asks the peers when that is due.
    fn review_read(&mut self, id: RequestId, mut read: Read, out: &mut Vec<Effect>) {
        for mut call in std::mem::take(&mut read.calls) {
            let complete = read.progress.iter().filter(|(_, (upto, _))| *upto >= read.keys.len());
            let peers = complete.map(|(peer, (_, is_counted))| (*peer, *is_counted));
            let own = (self.config.node, self.is_counted());
            let answered = self.count(call.request.level, peers.chain([own]));
            let needed = self.progress.view.needed(call.request.level);
            let is_done = answered >= needed;
            mutant! { let is_done = is_done || wrong::reads_from_too_few(self, answered, needed) }
            if is_done {
                call.has_read = true;
                self.start(call, out);
            } else if self.now >= call.deadline {
                self.answer(call.ticket, Err(Failure::TooFewAnswered { answered, needed }), out);
            } else {
                read.calls.push(call);
            }
        }
        if read.calls.is_empty() {
            return;
        }
        if self.now >= read.retry_at {
            read.retry_at = self.now + self.config.retry_after;
            // A peer that did not count may do so by now.
            read.progress.retain(|_, (_, is_counted)| *is_counted);
            let mut voters = self.others();
            voters.retain(|peer| self.progress.view.voters.contains_key(peer));
            self.ask(id, &read, voters, out);
        }
        self.reads.sent.insert(id, read);
    }

    pub(super) fn on_read(
        &mut self,
        from: NodeId,
        id: RequestId,
        first: usize,
        keys: Vec<WantedKey>,
        out: &mut Vec<Effect>,
    ) {
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut upto = first;
        for WantedKey { key, digest: theirs, context } in keys.into_iter().take(KEYS_MAX) {
            if bytes >= MESSAGE_BYTES {
                break;
            }
            upto = upto.saturating_add(1);
            // The reader may have an item whose mark this replica has dropped. Its token may also
            // name changes to other keys. The context tells it that it lacks none for this key.
            let mut record = self.store.record(&key);
            self.add_complete_part(&mut record.context, &context);
            let record = record.encode();
            if digest(&key, &record) != theirs {
                bytes += key.len() + record.len();
                records.push((key, record));
            }
        }
        let process = self.named_process();
        self.send(from, Body::ReadReply { id, upto, records, process }, out);
    }

    pub(super) fn on_read_reply(
        &mut self,
        (from, is_counted): (NodeId, bool),
        id: RequestId,
        upto: usize,
        records: Vec<(Bytes, Bytes)>,
        out: &mut Vec<Effect>,
    ) {
        self.reads.has_merged = true;
        let merged = self.merge(&records, out);
        if merged == Merged::NotYet {
            return;
        }
        if self.on_pulled_records(from, id, upto, merged, out) || merged != Merged::All {
            return;
        }
        self.repair(from, records, out);
        let Some(mut read) = self.reads.sent.remove(&id) else { return };
        let (known, has_counted) = read.progress.entry(from).or_insert((0, true));
        if upto > *known {
            *known = upto;
            *has_counted = *has_counted && is_counted;
            if upto < read.keys.len() {
                self.ask(id, &read, vec![from], out);
            }
        }
        self.review_read(id, read, out);
    }

    /// Sends a peer the records that are newer here than in its reply.
    fn repair(&mut self, peer: NodeId, theirs: Vec<(Bytes, Bytes)>, out: &mut Vec<Effect>) {
        let is_older = |(key, record): &(Bytes, Bytes)| {
            self.store.get(key).is_some_and(|stored| stored.bytes != record)
        };
        let keys: Vec<Bytes> = theirs.into_iter().filter(is_older).map(|(key, _)| key).collect();
        if !keys.is_empty() {
            self.hints.entry(peer).or_default().extend(keys);
            self.deliver_hints(out);
        }
    }

    /// Answers a query when what it has read is durable. A crash must not take back what a caller
    /// saw.
    pub(super) fn answer_when_durable(
        &mut self,
        call: &Call,
        reply: Bytes,
        basis: Basis,
        out: &mut Vec<Effect>,
    ) {
        let answered = self.answered(call, reply, basis.context);
        let token = basis.durable_at;
        if token <= self.journal.durable || self.journal.is_full {
            self.answer(call.ticket, Ok(answered), out);
        } else {
            self.reads.unsynced.push((token, call.deadline, call.ticket, answered));
        }
    }

    pub(super) fn answer_durable_reads(&mut self, out: &mut Vec<Effect>) {
        for (token, deadline, ticket, answered) in std::mem::take(&mut self.reads.unsynced) {
            if token <= self.journal.durable {
                self.answer(ticket, Ok(answered), out);
            } else if self.now >= deadline {
                self.answer(ticket, Err(Failure::TooFewAnswered { answered: 0, needed: 1 }), out);
            } else {
                self.reads.unsynced.push((token, deadline, ticket, answered));
            }
        }
    }

    pub(super) fn tick_reads(&mut self, out: &mut Vec<Effect>) {
        for (id, read) in std::mem::take(&mut self.reads.sent) {
            self.review_read(id, read, out);
        }
        self.answer_durable_reads(out);
    }
}
