//! Pins: the states of a family as they were at one index, for readers of a moment.
//!
//! A pin is a replica of its own, with the keys that the group owned then and without any lock. So
//! it answers queries, scans and lookups with the usual code. Making one takes no time per state:
//!
//! * On disk, the pin has a fork of the rows.
//! * In memory, it begins empty, and *saves* each state before its first change. For the time of a
//!   read, it borrows the present states, and hides those whose keys it has saved.
//!
//! Totals and logs are in maps whose copies share their rows.
//!
//! Pins belong to one process. They are in no snapshot, and change no result of a command.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use super::{
    AnyReplica, AnyState, GroupCommand, Rejection, Replica, Reply, containment::with_care,
    spans::RegionState, totals::Totals,
};
use crate::{
    base::{codec::to_compact, time::Time},
    state::{
        effects::{EffectQuery, PAGE_LIMIT},
        index::{EntryPage, Lookup, LookupAnswer},
        keyspace::Keyspace,
        parts::{Key, Parts},
        rows::Order,
        scan::{KeyPage, KeyRange, PAGE_KEYS_MAX},
        spans::Span,
        transaction::WaitsFor,
    },
};

/// The part of a replica that concerns pins.
#[derive(Default)]
pub(super) struct Pins {
    /// The pins of a group's replica, by the numbers that the host has given them.
    kept: BTreeMap<u64, Box<AnyReplica>>,
    /// Set if the replica is itself a pin of states in memory.
    saved: Option<Saved>,
    /// Set if the replica is itself a pin.
    totals: Option<Totals>,
}

/// The states that have changed since a pin was made, as they were then.
struct Saved {
    /// This includes the keys that had no state.
    keys: Arc<BTreeSet<Key>>,
    states: Box<AnyReplica>,
}

/// A query that a pin can answer.
enum PinRead {
    OfUser,
    OfFramework(EffectQuery, Span),
}

impl PinRead {
    fn of(query: &[u8]) -> Option<Self> {
        let (read, span) = match EffectQuery::in_request(query) {
            Some(EffectQuery::Within(span, inner)) => (EffectQuery::in_request(&inner)?, span),
            Some(read) => (read, Span::default()),
            None => return (!GroupCommand::is_encoded_in(query)).then_some(Self::OfUser),
        };
        let is_known = read.reads_span() || matches!(read, EffectQuery::Log(_));
        is_known.then_some(Self::OfFramework(read, span))
    }
}

/// Returns whether a moment can answer an encoded query.
pub fn is_read_of_moment(query: &[u8]) -> bool {
    PinRead::of(query).is_some()
}

/// A copy of a replica has no pins.
impl Clone for Pins {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl fmt::Debug for Pins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.kept.keys()).finish()
    }
}

impl Pins {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.kept.is_empty()
    }

    pub(super) fn end_all(&mut self) {
        self.kept.clear();
    }

    /// Returns whether this is a pin that must not read the present state of a key.
    #[inline]
    pub(super) fn hides(&self, key: &str) -> bool {
        self.saved.as_ref().is_some_and(|saved| saved.keys.contains(key))
    }

    /// Returns the saved states, if this is a pin in memory.
    pub(super) fn saved_states(&self) -> Option<&AnyReplica> {
        self.saved.as_ref().map(|saved| &*saved.states)
    }

    /// Returns the saved keys and states, if this is a pin of a keyspace in memory.
    pub(super) fn saved_of_keyspace(&self) -> Option<(&Arc<BTreeSet<Key>>, &Keyspace)> {
        let Saved { keys, states } = self.saved.as_ref()?;
        Some((keys, states.machine.as_keyspace()?))
    }
}

impl AnyReplica {
    /// Returns whether a transaction is prepared and undecided here. Other groups may already have
    /// carried it out, so a copy of this state might have only a part of it.
    pub fn has_branch_in_doubt(&self) -> bool {
        self.unfinished().any(|open| matches!(open.waits_for, WaitsFor::Decision { .. }))
    }

    /// Returns whether the group answers queries for all keys of a span.
    pub fn serves(&self, span: &Span) -> bool {
        self.check_span(span, false).is_ok()
    }

    /// Keeps the present states of a family readable under `number`.
    pub(crate) fn pin(&mut self, number: u64) {
        assert!(self.state_type.is_family, "only the changes of keys are noted");
        let mut pin = if self.is_on_disk {
            self.reader_of(self.machine.copy(None))
        } else {
            let states = self.reader_of((self.state_type.default)());
            let mut pin = self.reader_of((self.state_type.default)());
            pin.local.pins.saved = Some(Saved { keys: Arc::default(), states });
            pin
        };
        pin.local.pins.totals = Some(self.totals());
        pin.tables.logs = self.tables.logs.copy_for_reading();
        pin.tables.effects.numbers.counter = self.tables.effects.counter();
        pin.tables.effects.numbers.origin = self.tables.effects.numbers.origin;
        self.local.pins.kept.insert(number, pin);
    }

    /// Ends a pin. Returns it, since freeing it may take long.
    pub(crate) fn unpin(&mut self, number: u64) -> Option<Box<Self>> {
        self.local.pins.kept.remove(&number)
    }

    /// Returns a replica that answers queries from `states` as this one would now, but without locks.
    fn reader_of(&self, states: Box<dyn AnyState>) -> Box<Self> {
        let mut reader = Replica {
            applied: self.applied,
            now: self.now,
            program: self.program,
            versions: self.versions,
            region: self.ownership().cloned().map(RegionState::new),
            is_on_disk: self.is_on_disk,
            ..Replica::without_state(self.state_type, self.group)
        };
        reader.tables.quarantine = self.tables.quarantine.clone();
        states.into_replica(reader)
    }

    /// Answers a query, a scan or a lookup from a pin. Returns `None` if the pin has ended. `Locked`
    /// means that the query must wait, as in [`Self::query_with_care`].
    pub(crate) fn query_pin(&mut self, number: u64, query: &[u8], asked_at: Time) -> Option<Reply> {
        let pin = self.local.pins.kept.get_mut(&number)?;
        let answer = || {
            if self.is_on_disk {
                return pin.query_as_pin(query);
            }
            pin.machine.exchange(&mut self.machine);
            let reply = pin.query_as_pin(query);
            pin.machine.exchange(&mut self.machine);
            reply
        };
        let reply = with_care(self.local.tracker.as_deref(), query, asked_at, answer);
        let reply = reply.unwrap_or(Err(Rejection::Locked));
        pin.read_failure().is_none().then_some(reply)
    }

    /// Returns the replica that has the pinned state of a key: this pin, or its saved states.
    pub(super) fn holder_of(&self, key: &str) -> &Self {
        self.local.pins.saved_states().filter(|_| self.local.pins.hides(key)).unwrap_or(self)
    }

    /// Answers a query in a pin. One in memory must have borrowed the present states.
    fn query_as_pin(&self, query: &[u8]) -> Reply {
        let (read, span) = match PinRead::of(query).ok_or(Rejection::Malformed)? {
            PinRead::OfFramework(read, span) => (read, span),
            // The tables of a partition choose between the two for each key that they read.
            PinRead::OfUser if self.is_for_partition(query) => return self.query(query),
            PinRead::OfUser => {
                let key = self.key_of_command(query).ok_or(Rejection::Malformed)?;
                return self.holder_of(key).query(query);
            }
        };
        match (read, self.local.pins.saved_states()) {
            (EffectQuery::Scan(range), Some(saved)) => {
                self.scan_with_saved(saved, range, Order::Ascending, &span)
            }
            (EffectQuery::ScanDown(range), Some(saved)) => {
                self.scan_with_saved(saved, range, Order::Descending, &span)
            }
            (EffectQuery::Lookup(lookup), Some(saved)) => {
                self.look_up_with_saved(saved, *lookup, &span).map(|answer| to_compact(&answer))
            }
            (EffectQuery::Total(total), _) => {
                let totals = self.local.pins.totals.as_ref().expect("a pin has copied the totals");
                self.add_up(totals, &total, &span).map(|answer| to_compact(&answer))
            }
            (EffectQuery::Changes(feed), _) => {
                let answer = |key: &str| self.holder_of(key).answer_unlocked(key, &feed.query);
                self.read_feed(&feed, &span, &answer)
            }
            (read, _) => self.answer_effect_query(read, &span),
        }
    }

    fn scan_with_saved(&self, saved: &Self, range: KeyRange, order: Order, span: &Span) -> Reply {
        let limit = range.limit.clamp(1, PAGE_KEYS_MAX);
        let pages = vec![self.scan(range.clone(), order, span)?, saved.scan(range, order, span)?];
        let mut page = KeyPage::merge_in(order, pages, limit);
        page.cut_to_size(PAGE_LIMIT.bytes, order);
        Ok(to_compact(&page))
    }

    /// A count cannot be cut afterwards. So if one of the two parts stops early, the other one is
    /// read only up to the same entry.
    fn look_up_with_saved(
        &self,
        saved: &Self,
        mut lookup: Lookup,
        span: &Span,
    ) -> Result<LookupAnswer, Rejection> {
        let order = lookup.order;
        let mut of_saved = match saved.look_up(&lookup, span)? {
            LookupAnswer::Page(page) => page,
            refusal => return Ok(refusal),
        };
        if let Some(stop) = &of_saved.resume_after {
            lookup.unread.keep_through(stop, order);
        }
        let of_present = match self.look_up(&lookup, span)? {
            LookupAnswer::Page(page) => page,
            refusal => return Ok(refusal),
        };
        if let Some(stop) = &of_present.resume_after {
            lookup.unread.keep_through(stop, order);
            let LookupAnswer::Page(shorter) = saved.look_up(&lookup, span)? else {
                unreachable!("a narrower lookup in the same states is not refused");
            };
            of_saved = shorter;
        }
        let count = of_saved.count + of_present.count;
        let mut page = EntryPage { count, ..EntryPage::merge(vec![of_saved, of_present], order) };
        if let Some(limit) = lookup.limit {
            page.truncate(limit.max(1), PAGE_LIMIT.bytes);
        }
        Ok(LookupAnswer::Page(page))
    }
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Lets each pin in memory save the state of a key, which is about to change.
    #[cold]
    pub(super) fn save_for_pins(&mut self, key: &[u8]) {
        let key = String::from_utf8_lossy(key);
        let present = &self.machine;
        self.local.pins.kept.retain(|_, pin| {
            let Some(saved) = &mut pin.local.pins.saved else { return true };
            if !Arc::make_mut(&mut saved.keys).insert(Key::of_text(&key)) {
                return true;
            }
            // Copying runs the user's code. Its panic ends only the pin.
            let save = || {
                let mut state = present.copy(Some(&Parts::of_state(&key)));
                saved.states.machine.take_states(&mut *state);
            };
            catch_unwind(AssertUnwindSafe(save)).is_ok()
        });
    }
}
