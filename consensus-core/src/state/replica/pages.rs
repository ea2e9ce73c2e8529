//! The pages in which the data of a span travels.
//!
//! States and timers are read by key, and again when the key has changed. Idempotency keys, events
//! and messages are only ever appended, so they are read once, in order. Logs travel row by row.

use std::{
    borrow::Cow,
    collections::BTreeSet,
    iter::Peekable,
    panic::{AssertUnwindSafe, catch_unwind},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    AnyState, Replica, StopReason,
    side_tables::{Arrival, Moved},
    spans::{Changes, RegionState},
};
use crate::{
    base::{
        codec::{from_compact, to_compact},
        time::WallTime,
    },
    state::{
        effects::{Item, Remainder},
        items::EXAMINED_MAX,
        logs::MovedRows,
        spans::{Action, Layout, Mutant, Step},
        transaction::Parts,
    },
};

/// How far a copy has read.
#[derive(Clone, Debug, Default)]
pub(crate) struct CopyCursor {
    /// The key at which the first pass over the states and timers goes on.
    next_key: String,
    /// Whether that pass has ended.
    has_all_keys: bool,
    /// The number of the next record in the table of idempotency keys.
    pub(super) idempotency_key: u64,
    /// The last revisions of events, messages and dead letters.
    pub(super) revisions: [u64; 3],
    /// The next row of the logs.
    pub(super) log_row: Vec<u8>,
}

impl CopyCursor {
    pub(crate) fn has_all_keys(&self) -> bool {
        self.has_all_keys
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Page {
    time: WallTime,
    /// The version in which the encoding of the states last changed.
    form: u32,
    /// Each key with an encoded family that has only this key's state, or is empty if the key has
    /// none. The key's timers are in `items`.
    states: Vec<(String, Bytes)>,
    pub(super) items: Vec<Item>,
    pub(super) idempotency_keys: Bytes,
    /// In the last page: the counter of effects, and what else is known of them.
    pub(super) last: Option<(u64, Remainder)>,
    /// A group without any of these sends the form of release 0.1.4.
    #[serde(default, skip_serializing_if = "crate::state::fields::is_default")]
    pub(super) extras: Extras,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Extras {
    /// The names of quarantined calls, by key.
    pub(super) quarantined: Vec<(String, BTreeSet<String>)>,
    pub(super) logs: MovedRows,
}

/// A page with its decoded states.
pub(super) struct ReadPage {
    page: Page,
    states: Vec<Box<dyn AnyState>>,
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns in order the keys from `first` on that have a state or a timer. These are the keys
    /// that a hand-over must copy or free, since a key can have a timer without a stored state.
    pub(super) fn keys_with_data<'a>(
        &'a self,
        first: &str,
    ) -> impl Iterator<Item = Cow<'a, str>> + use<'a, S> {
        let of_tables = self.tables.each().map(|table| {
            Box::new(table.keys_from(first).map(Cow::Owned))
                as Box<dyn Iterator<Item = Cow<'a, str>>>
        });
        let lists = of_tables.into_iter().chain([self.state_keys(first)]);
        let mut lists = Vec::from_iter(lists.map(Iterator::peekable));
        // All lists are sorted. A key that is in several is returned once.
        std::iter::from_fn(move || {
            let key = lists.iter_mut().filter_map(Peekable::peek).min()?.clone();
            for list in &mut lists {
                list.next_if_eq(&key);
            }
            Some(key)
        })
    }

    pub(super) fn remove_key(&mut self, key: &str) {
        if !self.local.pins.is_empty() {
            self.save_for_pins(key.as_bytes());
        }
        self.local.spares.forget(key);
        self.machine.remove_state(key);
        for table in self.tables.each_mut() {
            table.remove_key(key);
        }
    }

    /// Encodes the next page that the source of the hand-over `id` sends, of about `bytes`, and
    /// advances `cursor`. Also returns whether the copy has caught up with all changes so far,
    /// which lets the caller freeze the span, or release it if it `is_frozen` already. An error is
    /// the reason to abort the hand-over.
    pub(crate) fn read_page(
        &mut self,
        id: u64,
        cursor: &mut CopyCursor,
        bytes: usize,
        is_frozen: bool,
    ) -> Result<(Bytes, bool), String> {
        // Only the replica that has begun this copy knows which keys have changed.
        let mut changes = self.take_changes(id).ok_or("the leader has changed")?;
        let mut page = Page { time: self.now, form: self.program.form(), ..Page::default() };
        let mut room = bytes;
        let span = changes.span.clone();
        let moved = Moved { layout: self.layout(), span: &span };
        // Each kind of data is read only when the kinds before it have been read to their end.
        let has_read_all = self.add_unread_keys(&mut page, &mut room, cursor, &mut changes)?
            && self
                .tables
                .each_mut()
                .into_iter()
                .all(|table| table.read_span(moved, cursor, &mut page, &mut room))
            && self.add_changed_keys(&mut page, &mut room, &mut changes)?;
        // A frozen span does not change any more, so this page is the last one.
        if has_read_all && is_frozen {
            for table in self.tables.each() {
                table.read_frozen(moved, &mut page);
            }
        }
        if let Some(region) = &mut self.region {
            region.changes = Some(changes);
        }
        if let Some(failure) = self.read_failure() {
            return Err(failure.to_string());
        }
        Ok((to_compact(&page), has_read_all))
    }

    fn take_changes(&mut self, id: u64) -> Option<Changes> {
        self.region.as_mut()?.changes.take_if(|changes| changes.id == id)
    }

    /// Continues the first pass over the span: adds the states and timers of the keys from `cursor`
    /// on, while the page has `room` for more bytes. Returns whether the pass is complete. If it is
    /// not, `cursor` has the key at which the next page goes on.
    fn add_unread_keys(
        &self,
        page: &mut Page,
        room: &mut usize,
        cursor: &mut CopyCursor,
        Changes { span, keys: changed_keys, .. }: &mut Changes,
    ) -> Result<bool, String> {
        if cursor.has_all_keys {
            return Ok(true);
        }
        // The range layout can skip to the start of the span. With the hash layout, the keys of a
        // span lie anywhere among the others.
        let first = if self.layout() == Layout::Range {
            (&cursor.next_key).max(&span.start)
        } else {
            &cursor.next_key
        };
        for (examined, key) in self.keys_with_data(first).enumerate() {
            if *room == 0 || examined == EXAMINED_MAX {
                cursor.next_key = key.into_owned();
                return Ok(false);
            }
            if self.layout().is_in(key.as_bytes(), span) {
                // The page gets the present state, so earlier changes need no second copy.
                changed_keys.remove(&*key);
                self.add_key(page, room, &key)?;
            }
        }
        cursor.has_all_keys = true;
        Ok(true)
    }

    /// Adds the keys that commands have changed during the copy, so that the target replaces its
    /// outdated data. Returns whether all of them fitted into `room`. The others stay in `changes`
    /// for the next page.
    fn add_changed_keys(
        &self,
        page: &mut Page,
        room: &mut usize,
        changes: &mut Changes,
    ) -> Result<bool, String> {
        while *room > 0
            && let Some(key) = changes.keys.pop_first()
        {
            self.add_key(page, room, &key)?;
        }
        Ok(changes.keys.is_empty())
    }

    /// Adds the state and the timers of a key to a page, and subtracts their length from `room`. A
    /// key without a state is added, too, so that the target deletes an earlier copy of it.
    fn add_key(&self, page: &mut Page, room: &mut usize, key: &str) -> Result<(), String> {
        // Copying runs the user's code. A panic there must only abort the hand-over.
        let parts = Parts::of_state(key);
        let encoded = catch_unwind(AssertUnwindSafe(|| {
            self.machine.copy(Some(&parts)).encode_checked(self.program.form(), Vec::new())
        }))
        .unwrap_or_else(|_| Err("it panics".to_owned()));
        let state =
            encoded.map_err(|reason| format!("the state of {key:?} cannot be copied: {reason}"))?;
        *room = room.saturating_sub(key.len() + state.len());
        page.states.push((key.to_owned(), state.into()));
        for table in self.tables.each() {
            *room = room.saturating_sub(table.read_key(key, page));
        }
        Ok(())
    }

    /// Decodes the page whose last piece a step carries. Returns `None` for any other step, and for
    /// one that does not fit the phase of the hand-over. This comes before the step is applied, so
    /// that a replica which cannot decode the page stops without having stored a part of it.
    pub(super) fn read_ended_page(&self, step: &Step) -> Result<Option<ReadPage>, StopReason> {
        let Some(region) = &self.region else { return Ok(None) };
        let Action::Load { piece, ends_page: true, .. } = &step.action else { return Ok(None) };
        if region.own.after(step, Default::default()).is_none() {
            return Ok(None);
        }
        let pieces: Vec<&[u8]> = region.pieces.iter().chain([piece]).map(Bytes::as_ref).collect();
        let page: Page =
            from_compact(&pieces.concat(), "page").map_err(StopReason::UnreadableEntry)?;
        let mut states = Vec::new();
        for (key, encoded) in &page.states {
            let mut state = (self.state_type.default)();
            if let Err(error) = state.read_from(page.form, &mut &**encoded) {
                return Err(self.unreadable_state("hand-over", key, &error.to_string()));
            }
            states.push(state);
        }
        Ok(Some(ReadPage { page, states }))
    }

    /// Stores a page at the target of a hand-over. States, timers and idempotency keys go to their
    /// usual places, where no request reaches them until the group owns them. Events and messages
    /// wait in `region.staged` until then. An error is the reason to abort the hand-over.
    pub(super) fn store_page(
        &mut self,
        region: &mut RegionState,
        ReadPage { mut page, states }: ReadPage,
    ) -> Result<(), &'static str> {
        region.pieces.clear();
        let counter = page.last.as_ref().map_or(0, |(counter, _)| *counter);
        // Time and revisions must not go back for the keys that move here.
        self.raise(page.time, counter);
        for ((key, _), mut state) in page.states.iter().zip(states) {
            // An earlier page may have brought a state or timers that were deleted since.
            if !self.hand_over_bugs.has(Mutant::DeletesForgotten) {
                self.remove_key(key);
            }
            // During an update, fields that the group's version lacks are reset to their defaults,
            // so that replicas of both releases have the same state.
            if let Some(kept) = &self.kept_fields {
                state.keep_fields(kept);
            }
            self.machine.take_states(&mut *state);
        }
        let arrival = Arrival {
            oldest_key: self.versions.keeps_age_of_keys().then_some(self.now - self.key_lifetime),
            is_split: region.own.span.is_none(),
            is_last: page.last.is_some(),
        };
        for table in self.tables.each_mut() {
            table.store_page(&mut page, &mut region.staged, arrival)?;
        }
        Ok(())
    }
}
