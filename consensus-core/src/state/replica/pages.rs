//! The pages in which the data of a span travels.
//!
//! States and timers are read by key, and again when the key has changed. Idempotency keys, events
//! and messages are only ever appended, so they are read once, in order.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    AnyState, Replica, StopReason,
    ranges::{Changes, Ranges},
};
use crate::{
    base::{
        codec::{from_compact, to_compact},
        msgpack::Nils,
        time::WallTime,
    },
    state::{
        effects::{EXAMINED_MAX, Item, Remainder},
        ranges::{Action, Layout, Mutant, Step},
        state_machine::Key,
        transaction::Parts,
    },
};

/// How far a copy has read.
#[derive(Clone, Debug, Default)]
pub(crate) struct CopyCursor {
    key: String,
    has_all_keys: bool,
    idempotency_key: u64,
    /// The last revisions of events, messages and dead letters.
    revisions: [u64; 3],
}

impl CopyCursor {
    pub(crate) fn has_all_keys(&self) -> bool {
        self.has_all_keys
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Page {
    time: WallTime,
    /// The version in which the encoding of the states last changed.
    form: u32,
    /// Each key with a family that has its state, or none. Its timers follow in `items`.
    states: Vec<(String, Bytes)>,
    items: Vec<Item>,
    idempotency_keys: Bytes,
    /// In the last page: the counter of effects, and what else is known of them.
    last: Option<(u64, Remainder)>,
}

/// A page with its decoded states.
pub(super) struct ReadPage(Page, Vec<Box<dyn AnyState>>);

impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns the keys from `first` on that have a state or a timer.
    pub(super) fn keys_with_data<'a>(
        &'a self,
        first: &str,
    ) -> impl Iterator<Item = &'a str> + use<'a, S> {
        let (mut states, mut timers) =
            (self.machine.keys_from(first).peekable(), self.effects.timer_keys(first).peekable());
        std::iter::from_fn(move || {
            let key = *states.peek().into_iter().chain(timers.peek()).min()?;
            states.next_if_eq(&key);
            timers.next_if_eq(&key);
            Some(key)
        })
    }

    pub(super) fn remove_key(&mut self, key: &str) {
        self.machine.remove_state(key);
        self.effects.cancel_timers(key.as_bytes());
    }

    /// Returns the next page of about `bytes`, and whether nothing is left after it.
    pub(crate) fn read_page(
        &mut self,
        id: u64,
        cursor: &mut CopyCursor,
        bytes: usize,
        is_frozen: bool,
    ) -> Result<(Bytes, bool), String> {
        let changes = self.ranges.as_mut().and_then(|it| it.changes.take_if(|it| it.id == id));
        let mut changes = changes.ok_or("the leader has changed")?;
        let (mut page, mut left) =
            (Page { time: self.now, form: self.program.form(), ..Page::default() }, bytes);
        let (layout, span) = (self.layout(), changes.span.clone());
        let mut is_whole = self.add_unread_keys(&mut page, &mut left, cursor, &mut changes)?;
        if is_whole && !self.range_bugs.has(Mutant::KeysLeftBehind) {
            (page.idempotency_keys, is_whole) =
                self.keys.read_span(layout, &span, &mut cursor.idempotency_key, &mut left);
        }
        is_whole = is_whole
            && self.effects.read_span(
                layout,
                &span,
                &mut cursor.revisions,
                &mut left,
                &mut page.items,
            );
        while is_whole
            && left > 0
            && let Some(key) = changes.keys.pop_first()
        {
            self.add_key(&mut page, &mut left, &key)?;
        }
        is_whole &= changes.keys.is_empty();
        if is_whole && is_frozen {
            let keeps_marks = !self.range_bugs.has(Mutant::MarksLeftBehind);
            page.last =
                Some((self.effects.counter(), self.effects.remainder(layout, &span, keeps_marks)));
        }
        if let Some(ranges) = &mut self.ranges {
            ranges.changes = Some(changes);
        }
        Ok((to_compact(&page), is_whole))
    }

    /// Returns whether all keys were read once.
    fn add_unread_keys(
        &self,
        page: &mut Page,
        left: &mut usize,
        cursor: &mut CopyCursor,
        Changes { span, keys, .. }: &mut Changes,
    ) -> Result<bool, String> {
        if cursor.has_all_keys {
            return Ok(true);
        }
        let first = if self.layout() == Layout::Range {
            (&cursor.key).max(&span.start)
        } else {
            &cursor.key
        };
        for (examined, key) in self.keys_with_data(first).enumerate() {
            if *left == 0 || examined == EXAMINED_MAX {
                key.clone_into(&mut cursor.key);
                return Ok(false);
            }
            if self.layout().is_in(key.as_bytes(), span) {
                keys.remove(key);
                self.add_key(page, left, key)?;
            }
        }
        cursor.has_all_keys = true;
        Ok(true)
    }

    fn add_key(&self, page: &mut Page, left: &mut usize, key: &str) -> Result<(), String> {
        let encoded = catch_unwind(AssertUnwindSafe(|| self.encode_checked(key)))
            .unwrap_or_else(|_| Err("it panics".to_owned()));
        let state =
            encoded.map_err(|reason| format!("the state of {key:?} cannot be copied: {reason}"))?;
        *left = left.saturating_sub(key.len() + state.len());
        page.states.push((key.to_owned(), state.into()));
        for timer in self
            .effects
            .timers_of(key.as_bytes())
            .filter(|_| !self.range_bugs.has(Mutant::TimersLeftBehind))
        {
            *left = left.saturating_sub(timer.encoded().len());
            page.items.push(timer.clone());
        }
        Ok(())
    }

    /// Encodes a family with the state of one key, and checks that it reads back as it was.
    fn encode_checked(&self, key: &str) -> Result<Vec<u8>, String> {
        let (mut state, mut bytes) =
            (self.machine.copy(Some(&Parts::of_key(Some(Key::new(key))))), Vec::new());
        let nils = state.write_to(&mut bytes, Nils::noted()).map_err(|it| it.to_string())?;
        state.read_from(self.program.form(), &mut &*bytes).map_err(|it| it.to_string())?;
        match state.compare_to(&mut &*bytes, &nils) {
            Err(error) if !state.is_reordering_of(&mut &*bytes, &nils) => Err(error.to_string()),
            Ok(()) | Err(_) => Ok(bytes),
        }
    }

    /// Decodes the page that a step ends, if the step fits.
    pub(super) fn read_ended_page(&self, step: &Step) -> Result<Option<ReadPage>, StopReason> {
        let ranges = self
            .ranges
            .as_ref()
            .filter(|it| it.own.after(step, Default::default(), self.range_bugs).is_some());
        let (Some(ranges), Action::Load { piece, ends_page: true, .. }) = (ranges, &step.action)
        else {
            return Ok(None);
        };
        let bytes = Vec::from_iter(ranges.pieces.iter().chain([piece]).map(|it| &**it)).concat();
        let page: Page = from_compact(&bytes, "page").map_err(StopReason::UnreadableEntry)?;
        let read = |(key, bytes): &(String, Bytes)| {
            let (mut state, version, known) =
                ((self.state_type.default)(), self.versions.program, self.program.version());
            let unreadable = |error| StopReason::UnreadableCommand {
                command: "hand-over".to_owned(),
                version,
                known,
                reason: format!("the state of {key:?}: {error}"),
            };
            state.read_from(page.form, &mut &**bytes).map(|()| state).map_err(unreadable)
        };
        let states = page.states.iter().map(read).collect::<Result<_, _>>()?;
        Ok(Some(ReadPage(page, states)))
    }

    /// States, timers and idempotency keys go to their usual places. Nothing reaches them there
    /// until the group owns them.
    pub(super) fn store_page(
        &mut self,
        ranges: &mut Ranges,
        ReadPage(page, states): ReadPage,
    ) -> Result<(), &'static str> {
        ranges.pieces.clear();
        self.raise(page.time, page.last.as_ref().map_or(0, |it| it.0));
        for ((key, _), mut state) in page.states.iter().zip(states) {
            if !self.range_bugs.has(Mutant::DeletesForgotten) {
                self.remove_key(key);
            }
            self.kept_fields.iter().for_each(|kept| state.keep_fields(kept));
            self.machine.take_states(&mut *state);
        }
        self.keys.add_moved(page.idempotency_keys).or(Err("a page is damaged"))?;
        self.effects.stage(&mut ranges.staged, page.items, page.last.map(|it| it.1))
    }
}
