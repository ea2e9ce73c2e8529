//! What belongs to a key besides its state: idempotency keys, logs, effects, prepared calls and the
//! quarantine.
//!
//! A split, a merge, an erasure, a restore and a comparison must each treat all of these tables.
//! So they loop over [`SideTables::each`], and [`SideTable`] has no default methods: a new table
//! does not compile until it has answered every question, even if the answer is "nothing".
//! Commands use the fields directly, and pay for no virtual call.
//!
//! Entries of the log run these loops. Replicas of two releases diverge if their order changes.

use std::{iter, mem, ops::Bound};

use twox_hash::XxHash3_64;

use super::{
    StateType, Versions,
    keys::Keys,
    pages::{CopyCursor, Page},
};
use crate::{
    base::{codec::to_compact, time::WallTime},
    contract::log::Index,
    state::{
        containment::Quarantine,
        effects::{Item, Staged, Tables},
        logs::Logs,
        spans::{Layout, Ownership, Phase, Span},
        transaction::TransactionTable,
    },
};

#[derive(Clone, Debug, Default)]
pub(super) struct SideTables {
    /// Idempotency keys, with their replies.
    pub(super) keys: Keys,
    /// The logs of the states, and the feed of changes.
    pub(super) logs: Logs,
    /// Timers, events, messages, dead letters and the marks of deliveries.
    pub(super) effects: Tables,
    /// Prepared calls and their locks.
    pub(super) transactions: TransactionTable,
    /// The calls that are rejected, because they have ended nodes.
    pub(super) quarantine: Quarantine,
}

impl SideTables {
    pub(super) fn each(&self) -> [&dyn SideTable; 5] {
        let Self { keys, logs, effects, transactions, quarantine } = self;
        [keys, logs, effects, transactions, quarantine]
    }

    pub(super) fn each_mut(&mut self) -> [&mut dyn SideTable; 5] {
        let Self { keys, logs, effects, transactions, quarantine } = self;
        [keys, logs, effects, transactions, quarantine]
    }
}

/// A table with data of keys.
///
/// Data that changes with a key's state travels with that state, in the same page: see the first
/// three methods. Data that is only ever appended is read once, by [`Self::read_span`].
pub(super) trait SideTable {
    /// Returns in order the keys from `first` on for which [`Self::read_key`] has something.
    fn keys_from(&self, first: &str) -> Box<dyn Iterator<Item = String> + '_>;

    /// Adds to a page what travels with the state of `key`. Returns its length.
    fn read_key(&self, key: &str, page: &mut Page) -> usize;

    /// Removes what travels with the state of `key`.
    fn remove_key(&mut self, key: &str);

    /// Adds the next part of a span to a page, and subtracts its length from `room`. Returns
    /// whether it has reached the end.
    fn read_span(
        &mut self,
        moved: Moved<'_>,
        cursor: &mut CopyCursor,
        page: &mut Page,
        room: &mut usize,
    ) -> bool;

    /// Adds to the last page what is final only once the span is frozen.
    fn read_frozen(&self, moved: Moved<'_>, page: &mut Page);

    /// Takes its part out of a page, at the target of a hand-over. What must stay unseen until the
    /// group owns the span goes to `staged`.
    ///
    /// # Errors
    /// The reason to abort the hand-over.
    fn store_page(
        &mut self,
        page: &mut Page,
        staged: &mut Staged,
        arrival: Arrival,
    ) -> Result<(), &'static str>;

    /// Takes over what it has staged. `before` is the ownership without the loaded span.
    fn activate(&mut self, before: &Ownership, staged: &mut Staged, versions: Versions);

    /// Removes data of keys outside the span of `kept`. Returns false if it must be called again.
    fn keep_only(
        &mut self,
        kept: &Ownership,
        removal: &mut Removal<'_>,
        versions: Versions,
    ) -> bool;

    /// Erases what has expired. Returns false if some of that had to stay.
    fn drop_expired(&mut self, ages: Ages) -> bool;

    /// Prepares a restored table for a new cluster, whose log begins after `index`.
    fn begin_new_cluster(&mut self, index: Index, versions: Versions);

    /// Returns the hashes that are quick to compute, each with its name for operators.
    fn digests(&self, versions: Versions) -> Vec<Digest>;

    /// Returns the hashes that need a pass over the whole table.
    fn digests_of_contents(&self, oldest_key: WallTime) -> Vec<Digest>;

    /// Returns about how much memory it takes.
    fn bytes_in_memory(&self) -> usize;

    /// Returns about how much it adds to a snapshot.
    fn bytes_in_snapshot(&self) -> usize;
}

/// The keys that a hand-over moves.
#[derive(Clone, Copy)]
pub(super) struct Moved<'a> {
    pub(super) layout: Layout,
    pub(super) span: &'a Span,
}

/// The circumstances in which a page reaches the target of a hand-over.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    /// Idempotency keys from before this time are left out.
    pub(super) oldest_key: Option<WallTime>,
    /// Whether the target has no keys of its own.
    pub(super) is_split: bool,
    pub(super) is_last: bool,
}

/// The occasion on which a group removes the data of keys that it does not own.
pub(super) enum Removal<'a> {
    /// The source of a hand-over has released its span.
    Release,
    /// A restored replica gets its span in a new cluster. A whole sweep follows.
    Restore(&'static StateType),
    /// The first part of a sweep. It looks at about `limit` records, from the time `swept` on.
    BeforeStates { swept: &'a mut WallTime, limit: usize },
    /// The last part of a sweep.
    AfterStates,
}

/// The times before which an erasure drops data.
#[derive(Clone, Copy)]
pub(super) struct Ages {
    pub(super) oldest_key: WallTime,
    /// `None` if the operator wants to keep all events.
    pub(super) oldest_history: Option<WallTime>,
}

pub(super) type Digest = (&'static str, u64);

impl SideTable for Keys {
    // Idempotency keys are only appended, so none travels with a state.
    fn keys_from(&self, _: &str) -> Box<dyn Iterator<Item = String> + '_> {
        Box::new(iter::empty())
    }

    fn read_key(&self, _: &str, _: &mut Page) -> usize {
        0
    }

    fn remove_key(&mut self, _: &str) {}

    fn read_span(
        &mut self,
        moved: Moved<'_>,
        cursor: &mut CopyCursor,
        page: &mut Page,
        room: &mut usize,
    ) -> bool {
        let (encoded, has_read_all) =
            self.encode_span(moved.layout, moved.span, &mut cursor.idempotency_key, room);
        page.idempotency_keys = encoded;
        has_read_all
    }

    fn read_frozen(&self, _: Moved<'_>, _: &mut Page) {}

    fn store_page(
        &mut self,
        page: &mut Page,
        _: &mut Staged,
        Arrival { oldest_key, .. }: Arrival,
    ) -> Result<(), &'static str> {
        self.add_moved(mem::take(&mut page.idempotency_keys), oldest_key)
            .or(Err("a page is damaged"))
    }

    // Nothing is staged: no request reaches these keys before the group owns their states.
    fn activate(&mut self, _: &Ownership, _: &mut Staged, _: Versions) {}

    fn keep_only(
        &mut self,
        kept: &Ownership,
        removal: &mut Removal<'_>,
        versions: Versions,
    ) -> bool {
        match removal {
            Removal::BeforeStates { swept, limit } => {
                !versions.removes_moved_keys()
                    || self.remove_outside(kept.layout, kept.span.as_ref(), swept, *limit)
            }
            Removal::Release | Removal::Restore(_) | Removal::AfterStates => true,
        }
    }

    fn drop_expired(&mut self, ages: Ages) -> bool {
        self.expire_before(ages.oldest_key);
        true
    }

    // The keys stay, so that a caller can repeat a call in the new cluster.
    fn begin_new_cluster(&mut self, _: Index, _: Versions) {}

    // The table keeps no running hash.
    fn digests(&self, _: Versions) -> Vec<Digest> {
        Vec::new()
    }

    fn digests_of_contents(&self, oldest_key: WallTime) -> Vec<Digest> {
        // A replica that lacks a commit would let a retry with its key commit again.
        vec![("committed transactions", self.hash_committed(oldest_key))]
    }

    fn bytes_in_memory(&self) -> usize {
        self.bytes()
    }

    fn bytes_in_snapshot(&self) -> usize {
        self.encoded_bytes()
    }
}

/// A log may be larger than the memory, so it travels and is swept apart from its state.
impl SideTable for Logs {
    fn keys_from(&self, _: &str) -> Box<dyn Iterator<Item = String> + '_> {
        Box::new(iter::empty())
    }

    fn read_key(&self, _: &str, _: &mut Page) -> usize {
        0
    }

    fn remove_key(&mut self, _: &str) {}

    fn read_span(
        &mut self,
        moved: Moved<'_>,
        cursor: &mut CopyCursor,
        page: &mut Page,
        room: &mut usize,
    ) -> bool {
        let is_moved = |key: &[u8]| moved.layout.is_in(key, moved.span);
        self.read_rows(&is_moved, &mut cursor.log_row, &mut page.extras.logs, room)
    }

    fn read_frozen(&self, moved: Moved<'_>, page: &mut Page) {
        self.read_feeds(moved.span, &mut page.extras.logs);
    }

    fn store_page(
        &mut self,
        page: &mut Page,
        _: &mut Staged,
        arrival: Arrival,
    ) -> Result<(), &'static str> {
        let moved = mem::take(&mut page.extras.logs);
        self.store_rows(&moved);
        if arrival.is_last {
            self.adopt_feeds(moved, arrival.is_split);
        }
        Ok(())
    }

    fn activate(&mut self, _: &Ownership, _: &mut Staged, _: Versions) {}

    fn keep_only(&mut self, kept: &Ownership, removal: &mut Removal<'_>, _: Versions) -> bool {
        match removal {
            Removal::BeforeStates { limit, .. } => {
                return self.sweep(kept.layout, kept.span.as_ref(), *limit);
            }
            Removal::Restore(_) | Removal::AfterStates => self.end_sweep(),
            Removal::Release => {}
        }
        true
    }

    // That can take many entries, so an erasure sends its own command for it.
    fn drop_expired(&mut self, _: Ages) -> bool {
        true
    }

    fn begin_new_cluster(&mut self, index: Index, _: Versions) {
        self.end_cursors(index.0);
    }

    fn digests(&self, _: Versions) -> Vec<Digest> {
        Vec::from_iter(self.digest().map(|digest| ("logs", digest)))
    }

    fn digests_of_contents(&self, _: WallTime) -> Vec<Digest> {
        Vec::from_iter(self.digest_of_contents().map(|digest| ("logs", digest)))
    }

    fn bytes_in_memory(&self) -> usize {
        self.resident_bytes()
    }

    fn bytes_in_snapshot(&self) -> usize {
        self.encoded_bytes()
    }
}

impl SideTable for Tables {
    fn keys_from(&self, first: &str) -> Box<dyn Iterator<Item = String> + '_> {
        Box::new(self.timers.keys_from(first))
    }

    fn read_key(&self, key: &str, page: &mut Page) -> usize {
        let mut bytes = 0;
        for timer in self.timers.of_key(key.as_bytes()) {
            bytes += timer.encoded().len();
            page.items.push(timer.into_owned());
        }
        bytes
    }

    fn remove_key(&mut self, key: &str) {
        self.timers.cancel_all_of(key.as_bytes());
    }

    fn read_span(
        &mut self,
        moved: Moved<'_>,
        cursor: &mut CopyCursor,
        page: &mut Page,
        room: &mut usize,
    ) -> bool {
        self.read_items(moved.layout, moved.span, &mut cursor.revisions, room, &mut page.items)
    }

    fn read_frozen(&self, moved: Moved<'_>, page: &mut Page) {
        page.last = Some((self.counter(), self.remainder(moved.layout, moved.span)));
    }

    fn store_page(
        &mut self,
        page: &mut Page,
        staged: &mut Staged,
        _: Arrival,
    ) -> Result<(), &'static str> {
        let remainder = page.last.take().map(|(_, remainder)| remainder);
        self.stage(staged, mem::take(&mut page.items), remainder)
    }

    fn activate(&mut self, before: &Ownership, staged: &mut Staged, versions: Versions) {
        let Phase::Loaded(span) = &before.phase else { return };
        self.adopt_staged(span, before.span.as_ref(), mem::take(staged));
        let is_merge = before.span.is_some();
        if is_merge && versions.records_former_bounds() {
            // Subscribers with a cursor from before the merge need this bound to resume.
            self.add_former_bound(&span.start);
        }
    }

    fn keep_only(&mut self, kept: &Ownership, removal: &mut Removal<'_>, _: Versions) -> bool {
        match removal {
            // Messages cannot wait for the sweep, or both regions would send them meanwhile.
            Removal::Release | Removal::Restore(_) => self.keep_messages(kept),
            Removal::BeforeStates { .. } => {}
            Removal::AfterStates => self.keep_events(kept),
        }
        true
    }

    fn drop_expired(&mut self, ages: Ages) -> bool {
        ages.oldest_history.is_none_or(|oldest| self.drop_events_before(oldest))
    }

    fn begin_new_cluster(&mut self, index: Index, versions: Versions) {
        if versions.has_effects() {
            self.suspend_from(index.0);
        }
    }

    fn digests(&self, _: Versions) -> Vec<Digest> {
        vec![
            ("messages", self.outbox.totals.digest ^ self.dead_letters.totals.digest),
            ("timers", self.timers.totals().digest),
            ("counters", self.digest().unwrap_or_default()),
        ]
    }

    fn digests_of_contents(&self, _: WallTime) -> Vec<Digest> {
        let hash = |item: &Item| XxHash3_64::oneshot(item.encoded());
        let messages = self.outbox.iter().chain(self.dead_letters.iter()).map(hash);
        let timers = self.timers.by_name(&[]).map(|timer| hash(&timer));
        vec![
            ("messages", messages.fold(0, u64::wrapping_add)),
            ("timers", timers.fold(0, u64::wrapping_add)),
        ]
    }

    fn bytes_in_memory(&self) -> usize {
        self.encoded_bytes()
    }

    fn bytes_in_snapshot(&self) -> usize {
        self.encoded_bytes()
    }
}

/// A hand-over moves nothing of this table, because it waits until its span has no locks.
impl SideTable for TransactionTable {
    fn keys_from(&self, _: &str) -> Box<dyn Iterator<Item = String> + '_> {
        Box::new(iter::empty())
    }

    fn read_key(&self, _: &str, _: &mut Page) -> usize {
        0
    }

    fn remove_key(&mut self, _: &str) {}

    fn read_span(&mut self, _: Moved<'_>, _: &mut CopyCursor, _: &mut Page, _: &mut usize) -> bool {
        true
    }

    fn read_frozen(&self, _: Moved<'_>, _: &mut Page) {}

    fn store_page(&mut self, _: &mut Page, _: &mut Staged, _: Arrival) -> Result<(), &'static str> {
        Ok(())
    }

    fn activate(&mut self, _: &Ownership, _: &mut Staged, _: Versions) {}

    fn keep_only(
        &mut self,
        kept: &Ownership,
        removal: &mut Removal<'_>,
        versions: Versions,
    ) -> bool {
        match removal {
            // A commit would run such a call on an empty state, and send its messages again.
            Removal::Restore(state_type) if versions.settles_branches() => {
                self.retain_keys(state_type, &|key| kept.owns(key));
            }
            Removal::Restore(_)
            | Removal::Release
            | Removal::BeforeStates { .. }
            | Removal::AfterStates => {}
        }
        true
    }

    // Prepared calls stay until their transaction ends.
    fn drop_expired(&mut self, _: Ages) -> bool {
        true
    }

    // The new cluster finishes the open transactions.
    fn begin_new_cluster(&mut self, _: Index, _: Versions) {}

    fn digests(&self, versions: Versions) -> Vec<Digest> {
        let mut encoded = to_compact(&self.counters()).to_vec();
        self.put(versions, &mut encoded);
        vec![("open transactions", XxHash3_64::oneshot(&encoded))]
    }

    // The quick hash covers all of it.
    fn digests_of_contents(&self, _: WallTime) -> Vec<Digest> {
        Vec::new()
    }

    // Only open transactions are here, which is too little to count.
    fn bytes_in_memory(&self) -> usize {
        0
    }

    fn bytes_in_snapshot(&self) -> usize {
        0
    }
}

/// The names of a key's quarantined calls travel with its state.
impl SideTable for Quarantine {
    fn keys_from(&self, first: &str) -> Box<dyn Iterator<Item = String> + '_> {
        let from_first = self.names.range::<str, _>((Bound::Included(first), Bound::Unbounded));
        Box::new(from_first.map(|(key, _)| key.clone()))
    }

    fn read_key(&self, key: &str, page: &mut Page) -> usize {
        let Some(names) = self.names.get(key) else { return 0 };
        page.extras.quarantined.push((key.to_owned(), names.clone()));
        key.len() + names.iter().map(String::len).sum::<usize>()
    }

    fn remove_key(&mut self, key: &str) {
        self.names.remove(key);
    }

    fn read_span(&mut self, _: Moved<'_>, _: &mut CopyCursor, _: &mut Page, _: &mut usize) -> bool {
        true
    }

    fn read_frozen(&self, _: Moved<'_>, _: &mut Page) {}

    fn store_page(
        &mut self,
        page: &mut Page,
        _: &mut Staged,
        _: Arrival,
    ) -> Result<(), &'static str> {
        self.names.extend(mem::take(&mut page.extras.quarantined));
        Ok(())
    }

    fn activate(&mut self, _: &Ownership, _: &mut Staged, _: Versions) {}

    // The sweep removes each key with its state.
    fn keep_only(&mut self, _: &Ownership, _: &mut Removal<'_>, _: Versions) -> bool {
        true
    }

    // Only the replica knows which states are deleted, so it removes their keys.
    fn drop_expired(&mut self, _: Ages) -> bool {
        true
    }

    // The places are those of the old log. The calls are as harmful as before.
    fn begin_new_cluster(&mut self, _: Index, _: Versions) {
        self.failed.clear();
    }

    // Replicas learn of the places at different times, so only the names are compared.
    fn digests(&self, versions: Versions) -> Vec<Digest> {
        let digest = ("quarantine", XxHash3_64::oneshot(&to_compact(&self.names)));
        Vec::from_iter(versions.has_quarantine().then_some(digest))
    }

    fn digests_of_contents(&self, _: WallTime) -> Vec<Digest> {
        Vec::new()
    }

    // It is too small to count.
    fn bytes_in_memory(&self) -> usize {
        0
    }

    fn bytes_in_snapshot(&self) -> usize {
        0
    }
}
