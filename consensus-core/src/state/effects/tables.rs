//! The stored effects of a group. They depend only on the log.
//!
//! In a snapshot they are a length u64, and then blocks with a length u32 each: the numbers, and one
//! block for each item.

use std::{
    collections::BTreeMap,
    io::{self, Read, Write},
};

use serde::{Deserialize, Serialize};

use super::{
    Collected, EXAMINED_MAX, EventPage, Item, ItemList, Kind, Limit, PAGE_LIMIT, Start,
    moves::SpanNumbers,
};
use crate::{
    base::{
        bug_switch::Bugs,
        codec::{DecodeError, from_compact, to_compact},
        time::WallTime,
    },
    contract::process::GroupId,
    state::{
        ranges::{Layout, Span},
        replica::{Mutant, RestoreError},
    },
};

/// The timers, events and messages of a group.
#[derive(Clone, Debug, Default)]
pub struct Tables {
    pub(crate) numbers: Numbers,
    /// By time and revision.
    timers: ItemList,
    /// The same timers, by key and name.
    named_timers: ItemList,
    pub(super) events: ItemList,
    pub(crate) outbox: ItemList,
    pub(crate) dead_letters: ItemList,
    pub(crate) bugs: Bugs<Mutant>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Numbers {
    /// The last revision.
    pub(crate) counter: u64,
    /// Tells these revisions from those of another cluster. 0 before the group has effects.
    pub(crate) origin: u32,
    /// The revision up to which events are no longer retained.
    pub(super) dropped: u64,
    pub(crate) is_suspended: bool,
    /// The last revision that was delivered here, by [sender](Tables::sender).
    pub(super) delivered: BTreeMap<String, u64>,
    /// The latest token of each singleton.
    pub(crate) tokens: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "crate::state::fields::is_default")]
    pub(super) spans: SpanNumbers,
}

fn due(timer: &Item) -> (WallTime, u64, &[u8]) {
    (timer.time(), timer.revision(), timer.key())
}

fn named(timer: &Item) -> (&[u8], &[u8]) {
    (timer.key(), timer.name())
}

impl Tables {
    /// Returns the last revision.
    pub fn counter(&self) -> u64 {
        self.numbers.counter
    }

    /// Returns the revision up to which events are no longer retained.
    pub fn dropped(&self) -> u64 {
        self.numbers.dropped
    }

    /// Returns whether timers, sinks and singletons wait for an operator, as after a restore.
    pub fn is_suspended(&self) -> bool {
        self.numbers.is_suspended
    }

    /// Returns the timers, the next one first.
    pub fn timers(&self) -> &ItemList {
        &self.timers
    }

    /// Returns the retained events.
    pub fn events(&self) -> &ItemList {
        &self.events
    }

    /// Returns the messages that are not acknowledged.
    pub fn outbox(&self) -> &ItemList {
        &self.outbox
    }

    /// Returns the messages that the group has refused.
    pub fn dead_letters(&self) -> &ItemList {
        &self.dead_letters
    }

    /// Returns the hash by which replicas compare their tables; `None` before the first revision.
    /// Events count only by their revisions, since releases may retain different numbers of them.
    pub fn digest(&self) -> Option<u64> {
        let Numbers { counter, is_suspended, delivered, tokens, .. } = &self.numbers;
        let lists = self.timers.digest() ^ self.outbox.digest() ^ self.dead_letters.digest();
        (*counter > 0).then(|| {
            twox_hash::XxHash3_64::oneshot_with_seed(
                lists,
                &to_compact(&(counter, is_suspended, delivered, tokens)),
            )
        })
    }

    pub(crate) fn next_revision(&mut self) -> u64 {
        self.numbers.counter += 1;
        self.numbers.counter
    }

    /// Returns the name under which the deliveries of a group to the recipient of `message` are noted.
    pub(crate) fn sender(&self, from: GroupId, message: &Item) -> String {
        let from = if self.bugs.has(Mutant::SendersShareRevision) { 0 } else { from.0 };
        format!("{from:x} {}", message.name_text())
    }

    /// Returns the revision up to which all messages of a sender were applied.
    pub(crate) fn delivered(&mut self, sender: &str) -> &mut u64 {
        self.numbers.delivered.entry(sender.to_owned()).or_default()
    }

    /// Stores the effects of a command. `retained` limits the events.
    pub(crate) fn store(&mut self, collected: Collected, retained: Option<Limit>) {
        let Some(counter) = collected.counter else { return };
        self.numbers.counter = self.numbers.counter.max(counter);
        for item in collected.items {
            let item = item.with_revision(self.next_revision());
            match item.kind() {
                Kind::Timer => self.set_timer(&item),
                Kind::Cancel => drop(self.cancel_timer(item.key(), item.name())),
                Kind::Event => self.add_event(item, retained),
                Kind::Deletion => {
                    if !self.bugs.has(Mutant::DeleteKeepsTimers) {
                        self.cancel_timers(item.key());
                    }
                    self.add_event(item, retained);
                }
                Kind::Message | Kind::SinkMessage => self.outbox.push(item),
                Kind::DeadLetter => self.dead_letters.push(item),
            }
        }
    }

    /// Makes these the tables of a restored cluster. The old one has not reached revision `first`.
    pub(crate) fn begin_new_cluster(&mut self, first: u64) {
        if !self.bugs.has(Mutant::CounterNotRaised) {
            self.numbers.counter = self.numbers.counter.max(first);
        }
        (self.events, self.numbers.dropped) = (ItemList::default(), self.numbers.counter);
        self.numbers.is_suspended = true;
        self.numbers.tokens.values_mut().for_each(|token| *token = 0);
    }
}

/// Timers.
impl Tables {
    pub(crate) fn timers_of<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a Item> {
        self.named_timers.seek(&|it| it.key() < key).take_while(move |it| it.key() == key)
    }

    /// Returns the keys from `first` on that have timers.
    pub(crate) fn timer_keys<'a>(&'a self, first: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let first = self.named_timers.seek(&|it| it.key() < first.as_bytes()).next();
        let timers = std::iter::successors(first, |last| {
            self.named_timers.seek(&|it| it.key() <= last.key()).next()
        });
        timers.filter_map(|it| str::from_utf8(it.key()).ok())
    }

    pub(crate) fn cancel_timers(&mut self, key: &[u8]) {
        for timer in Vec::from_iter(self.timers_of(key).cloned()) {
            self.cancel_timer(key, timer.name());
        }
    }

    pub(super) fn set_timer(&mut self, timer: &Item) {
        self.cancel_timer(timer.key(), timer.name());
        self.named_timers.insert(timer, &|it| named(it) < named(timer));
        self.timers.insert(timer, &|it| due(it) < due(timer));
    }

    pub(crate) fn cancel_timer(&mut self, key: &[u8], name: &[u8]) -> Option<Item> {
        let timer = self
            .named_timers
            .remove(&|it| named(it) < (key, name), &|it| named(it) == (key, name))?;
        self.timers.remove(&|it| due(it) < due(&timer), &|_| true)
    }

    /// Removes a timer that fires, or sets its next period. Returns false if it is gone.
    pub(crate) fn begin_firing(&mut self, timer: &Item, now: WallTime) -> bool {
        if self.timers.seek(&|it| due(it) < due(timer)).next() != Some(timer) {
            return self.bugs.has(Mutant::CancelledTimerFires);
        }
        match timer.period() {
            Some(period) => {
                let passed = now.0.saturating_sub(timer.time().0) % period;
                self.set_timer(
                    &timer.clone().with_time(WallTime(now.0.saturating_add(period - passed))),
                );
            }
            None => drop(self.cancel_timer(timer.key(), timer.name())),
        }
        true
    }
}

/// Events.
impl Tables {
    fn add_event(&mut self, event: Item, retained: Option<Limit>) {
        let Some(Limit { items, bytes }) = retained else { return };
        // A merge must not push out the events of one side, which may all have lower revisions.
        let has_merged =
            self.events.first().is_some_and(|it| it.revision() <= self.numbers.spans.merged_at);
        let [items, bytes] =
            [items, bytes].map(|it| if has_merged { it.saturating_mul(3) } else { it });
        while (self.events.len() >= items || self.events.bytes() + event.size() > bytes)
            && let Some(oldest) = self.events.pop_first()
        {
            self.numbers.dropped = oldest.revision();
        }
        self.events.push(event);
    }

    /// Returns the next events of a key, or of all keys.
    pub fn read_events(&self, key: Option<&str>, start: Start) -> EventPage {
        self.read_events_within(Layout::Hash, &Span::default(), key, start)
    }

    /// Returns the next events of a key, or of all keys of a span.
    pub(crate) fn read_events_within(
        &self,
        layout: Layout,
        span: &Span,
        key: Option<&str>,
        start: Start,
    ) -> EventPage {
        let mut parts = Vec::from_iter(
            self.dropped_within(span)
                .filter(|(it, _)| key.is_none_or(|key| layout.is_in(key.as_bytes(), it))),
        );
        parts.dedup_by_key(|it| it.1);
        let dropped = parts.iter().map(|it| it.1).max().unwrap_or(0);
        let after = match start {
            Start::Now => self.counter(),
            Start::Oldest => dropped,
            Start::After(revision) => revision.max(dropped).min(self.counter()),
        };
        let (mut items, mut bytes, mut upto, mut last) = (Vec::new(), 0, self.counter(), 0);
        for (examined, event) in self.events.after(after).enumerate() {
            let is_full = items.len() >= PAGE_LIMIT.items
                || bytes >= PAGE_LIMIT.bytes
                || examined >= EXAMINED_MAX;
            if std::mem::replace(&mut last, event.revision()) < last && is_full {
                if !self.bugs.has(Mutant::CursorPassesEvents) {
                    upto = event.revision() - 1;
                }
                break;
            }
            if key.map_or_else(
                || span.is_all() || layout.is_in(event.key(), span),
                |key| key.as_bytes() == event.key(),
            ) {
                bytes += event.size();
                items.push(event.clone());
            }
        }
        let divide_at = match parts.into_iter().nth(1) {
            Some((second, _)) if start == Start::Oldest => Some(second.start),
            Some(_) | None => self.bound_between_ties(layout, &items),
        };
        EventPage {
            origin: self.numbers.origin,
            after,
            items,
            upto,
            has_more: upto < self.counter(),
            divide_at,
        }
    }
}

/// Snapshots. `prepared` has the counter of each prepared transaction.
impl Tables {
    fn saved_lists(&self) -> impl Iterator<Item = &ItemList> {
        let lists = [&self.named_timers, &self.events, &self.outbox, &self.dead_letters];
        lists.into_iter().skip(self.bugs.has(Mutant::TimersNotSaved).into())
    }

    /// Returns the length of the items in a snapshot.
    pub(crate) fn encoded_bytes(&self) -> usize {
        self.saved_lists().map(ItemList::encoded_bytes).sum()
    }

    pub(crate) fn write(&self, prepared: &[Option<u64>], out: &mut dyn Write) -> io::Result<()> {
        let head = to_compact(&(&self.numbers, prepared));
        out.write_all(&((4 + head.len() + self.encoded_bytes()) as u64).to_le_bytes())?;
        let items = self.saved_lists().flat_map(ItemList::iter).map(Item::encoded);
        for block in std::iter::once(&*head).chain(items) {
            out.write_all(&(block.len() as u32).to_le_bytes())?;
            out.write_all(block)?;
        }
        Ok(())
    }

    /// Returns the part of a snapshot that has the tables.
    pub(crate) fn section(input: &mut dyn Read) -> io::Result<io::Take<&mut dyn Read>> {
        let mut length = [0; 8];
        input.read_exact(&mut length)?;
        Ok(input.take(u64::from_le_bytes(length)))
    }

    /// Reads a snapshot into empty tables, and returns `prepared`. Without `keeps_items`, the items
    /// are only checked.
    pub(crate) fn read(
        &mut self,
        input: &mut dyn Read,
        keeps_items: bool,
    ) -> Result<Vec<Option<u64>>, RestoreError> {
        let (mut input, mut buffer) = (Self::section(input)?, Vec::new());
        let prepared;
        (self.numbers, prepared) = from_compact(read_block(&mut input, &mut buffer)?, "effects")?;
        if self.bugs.has(Mutant::DroppedEventsForgotten) {
            self.numbers.dropped = 0;
        }
        if self.bugs.has(Mutant::DeliveriesForgotten) {
            self.numbers.delivered.clear();
        }
        while input.limit() > 0 {
            let item = Item::read(read_block(&mut input, &mut buffer)?)?;
            match item.kind() {
                Kind::Cancel => return Err(DecodeError::Invalid("item").into()),
                _ if !keeps_items => {}
                Kind::Timer => self.named_timers.push(item),
                Kind::Event | Kind::Deletion => self.events.push(item),
                Kind::Message | Kind::SinkMessage => self.outbox.push(item),
                Kind::DeadLetter => self.dead_letters.push(item),
            }
        }
        let mut timers =
            Vec::from_iter(self.named_timers.iter().map(|it| ((it.time(), it.revision()), it)));
        timers.sort_unstable_by(|(a, it), (b, other)| {
            a.cmp(b).then_with(|| it.key().cmp(other.key()))
        });
        timers.into_iter().for_each(|(_, timer)| self.timers.push(timer.clone()));
        Ok(prepared)
    }
}

fn read_block<'a>(input: &mut dyn Read, buffer: &'a mut Vec<u8>) -> Result<&'a [u8], RestoreError> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    buffer.clear();
    match input.take(length.into()).read_to_end(buffer)? == length as usize {
        true => Ok(buffer),
        false => Err(DecodeError::Truncated.into()),
    }
}
