//! The stored effects of a group. They depend only on the log.
//!
//! In a snapshot they are a length u64, and then blocks with a length u32 each: the [`Head`], and
//! one block for each item. The [logs](Logs::write) of the states follow within that length.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    io::{self, Read, Write},
};

use serde::{Deserialize, Serialize};

use super::{
    EventPage, Item, ItemList, Kind, Limit, PAGE_LIMIT, Start, Timers,
    brake::Brake,
    dead_letters::DeadLetters,
    moves::SpanNumbers,
    outbox::{Outbox, hops_of_effects},
};
use crate::{
    base::{
        codec::{DecodeError, from_compact, to_compact},
        time::WallTime,
    },
    contract::process::GroupId,
    state::{
        items::{BLOCK_HEADER, Collected, EXAMINED_MAX, read_block, write_block},
        logs::Logs,
        restore_error::RestoreError,
        spans::{Layout, Span},
    },
};

/// The timers, events and messages of a group.
#[derive(Clone, Debug, Default)]
pub struct Tables {
    pub(crate) numbers: Numbers,
    pub(crate) timers: Timers,
    pub(super) events: ItemList,
    pub(crate) outbox: Outbox,
    pub(crate) dead_letters: DeadLetters,
    pub(crate) brake: Brake,
    /// Whether a simulation lets one message fill the outbox. That affects only what the leader
    /// proposes, so replicas may differ in it.
    pub(crate) is_outbox_shrunk: bool,
    /// What has brought the command that is running.
    pub(crate) trigger: Option<crate::state::items::Trigger>,
    /// The hops of the message whose command is running, if the group counts them.
    pub(crate) cause_hops: Option<u64>,
}

/// The first block of the tables in a snapshot.
#[derive(Serialize, Deserialize)]
struct Head<'a> {
    numbers: Cow<'a, Numbers>,
    prepared: Cow<'a, [Option<u64>]>,
    /// Release 0.1.4 could not read it, and never brakes.
    #[serde(default, skip_serializing_if = "Brake::is_unused")]
    brake: Cow<'a, Brake>,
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
    /// The latest token of each singleton, also [of other groups](Tables::admit_token).
    pub(crate) tokens: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "crate::state::fields::is_default")]
    pub(super) spans: SpanNumbers,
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

    /// Returns the timers that are in memory, the next one first. A family on disk has none there.
    pub fn timers(&self) -> &ItemList {
        &self.timers.by_time
    }

    /// Returns the number of timers.
    #[inline]
    pub fn timer_count(&self) -> usize {
        self.timers.totals().count
    }

    /// Returns the timer that is due next.
    pub fn next_timer(&self) -> Option<&Item> {
        self.timers.next()
    }

    /// Returns the retained events.
    pub fn events(&self) -> &ItemList {
        &self.events
    }

    /// Returns the messages that are not acknowledged.
    pub fn outbox(&self) -> &ItemList {
        &self.outbox
    }

    /// Returns the messages that the group has refused, and the timers that have failed.
    pub fn dead_letters(&self) -> &ItemList {
        &self.dead_letters
    }

    /// Returns those dead letters that are messages which the group has braked.
    pub fn braked_letters(&self) -> impl Iterator<Item = &Item> {
        self.dead_letters.braked()
    }

    /// Returns how many braked messages were discarded, because those letters were too many.
    pub fn discarded_messages(&self) -> u64 {
        self.brake.discarded
    }

    /// Removes a dead letter, and returns whether it was there.
    pub(crate) fn remove_letter(&mut self, revision: u64) -> bool {
        let was_there = self.dead_letters.remove_revision(revision).is_some();
        self.forget_settled_storm();
        was_there
    }

    /// Forgets the discarded messages once the letters of their storm are gone. An operator has
    /// then dealt with it, or another region has the letters and the count.
    pub(super) fn forget_settled_storm(&mut self) {
        if !self.dead_letters.has_braked() {
            self.brake.discarded = 0;
        }
    }

    /// Returns the hash by which replicas compare their tables; `None` before the first revision.
    /// Events count only by their revisions, since releases may retain different numbers of them.
    pub fn digest(&self) -> Option<u64> {
        let Numbers { counter, is_suspended, delivered, tokens, .. } = &self.numbers;
        if *counter == 0 {
            return None;
        }
        let mut lists = self.timers.totals().digest
            ^ self.outbox.totals.digest
            ^ self.dead_letters.totals.digest;
        if !self.brake.is_unused() {
            lists ^= twox_hash::XxHash3_64::oneshot(&to_compact(&self.brake));
        }
        let numbers = to_compact(&(counter, is_suspended, delivered, tokens));
        Some(twox_hash::XxHash3_64::oneshot_with_seed(lists, &numbers))
    }

    pub(crate) fn next_revision(&mut self) -> u64 {
        self.numbers.counter += 1;
        self.numbers.counter
    }

    /// Returns the name under which the deliveries of a group to the recipient of `message` are noted.
    pub(crate) fn sender(&self, from: GroupId, message: &Item) -> String {
        format!("{:x} {}", from.0, message.name_text())
    }

    /// Returns the revision up to which all messages of a sender were applied.
    pub(crate) fn delivered(&mut self, sender: &str) -> &mut u64 {
        self.numbers.delivered.entry(sender.to_owned()).or_default()
    }

    /// Notes a token of another group's singleton. Returns false if a later one is known.
    pub(crate) fn admit_token(&mut self, group: GroupId, singleton: &str, token: u64) -> bool {
        // The control character keeps it apart from the names of this group's own singletons.
        let name = format!("\0{:x} {singleton}", group.0);
        self.raise_token(name, token) == token
    }

    /// Notes a token of a singleton, and returns the highest one that is known.
    pub(super) fn raise_token(&mut self, singleton: String, token: u64) -> u64 {
        let highest = self.numbers.tokens.entry(singleton).or_default();
        *highest = token.max(*highest);
        *highest
    }

    /// Gives each effect of a finished command the next revision, and applies it to its table. It
    /// does nothing if the command ran before all members of the group supported effects.
    /// `retained` limits the stored events; with `None`, no event is stored. `has_events` tells whether
    /// the state with a key declares any.
    pub(crate) fn store(
        &mut self,
        collected: Collected,
        logs: &mut Logs,
        retained: Option<Limit>,
        has_events: &dyn Fn(&str) -> bool,
    ) {
        let Some(counter) = collected.counter else { return };
        // The command may have drawn numbers with `cx.number()`, which must not be used again.
        self.numbers.counter = self.numbers.counter.max(counter);
        let hops = self.cause_hops.map_or(0, |cause| hops_of_effects(cause, &collected.items));
        for item in collected.items {
            let item = item.with_revision(self.next_revision());
            match item.kind() {
                Kind::Timer => self.timers.set(&item),
                Kind::Cancel => {
                    self.timers.cancel(item.key(), item.name());
                }
                Kind::Event => self.add_event(item, retained),
                Kind::Deletion => {
                    self.timers.cancel_all_of(item.key());
                    logs.delete(&item);
                    // In a keyspace, the list may be only for other tables. A notice there would
                    // let the key outlast an erasure.
                    if has_events(&item.key_text()) {
                        self.add_event(item, retained);
                    }
                }
                Kind::Append => logs.append(&item),
                Kind::Trim => logs.trim(&item),
                Kind::Message | Kind::SinkMessage => self.outbox.push(item.with_hops(hops)),
                Kind::DeadLetter
                    if item.period().is_some() && !self.dead_letters.has_room_for(&item) =>
                {
                    let key = item.key_text();
                    tracing::error!(?key, "the dead letters are full, so an old signal is dropped");
                }
                Kind::DeadLetter => self.dead_letters.push(item),
            }
        }
    }

    /// Prepares restored tables for a new cluster. The old cluster may have run on after they were
    /// saved, but has not reached the revision `first`, so counting on from there reuses no number.
    ///
    /// All earlier events count as dropped, and the singletons' fencing tokens become invalid.
    /// Timers, sinks and singletons wait until an operator resumes them.
    pub(crate) fn suspend_from(&mut self, first: u64) {
        self.numbers.counter = self.numbers.counter.max(first);
        self.events = ItemList::default();
        self.numbers.dropped = self.numbers.counter;
        self.numbers.is_suspended = true;
        for token in self.numbers.tokens.values_mut() {
            *token = 0;
        }
    }
}

/// Timers.
impl Tables {
    /// Removes a due timer, or reschedules it if it repeats. Returns whether the caller must run
    /// its command: false if the timer was cancelled or replaced since it was found due. This comes
    /// before the command, so that the command can itself cancel the timer or set it again.
    pub(crate) fn begin_firing(&mut self, timer: &Item, now: WallTime) -> bool {
        if !self.timers.contains(timer) {
            return false;
        }
        if let Some(period) = timer.period() {
            // The timer keeps its rhythm, and skips the periods that it has missed.
            let into_period = now.0.saturating_sub(timer.time().0) % period;
            let next_time = WallTime(now.0.saturating_add(period - into_period));
            self.timers.set(&timer.clone().with_time(next_time));
        } else {
            self.timers.cancel(timer.key(), timer.name());
        }
        true
    }
}

/// Events.
impl Tables {
    /// Stores an event for subscribers, and drops the oldest ones to stay within `retained`. With
    /// `None`, the state declares no events, and nothing is stored.
    fn add_event(&mut self, event: Item, retained: Option<Limit>) {
        let Some(mut limit) = retained else { return };
        // After a merge, the list has the events of two regions, and those of one may all have
        // lower revisions. The usual limit would push them out at once, so it is higher until the
        // events from before the merge are gone.
        let merged_at = self.numbers.spans.merged_at;
        let has_merged_events =
            self.events.first().is_some_and(|oldest| oldest.revision() <= merged_at);
        if has_merged_events {
            limit.items = limit.items.saturating_mul(3);
            limit.bytes = limit.bytes.saturating_mul(3);
        }
        let lacks_room = |events: &ItemList| {
            events.len() >= limit.items || events.bytes() + event.size() > limit.bytes
        };
        while lacks_room(&self.events)
            && let Some(oldest) = self.events.pop_first()
        {
            // A subscriber that resumes before this revision learns that it has missed events.
            self.numbers.dropped = oldest.revision();
        }
        self.events.push(event);
    }

    /// Drops the first events, as far as they are from before a time. Returns false if others of that
    /// age remain. After a merge, they may lie behind younger ones.
    pub(crate) fn drop_events_before(&mut self, time: WallTime) -> bool {
        let is_old = |event: &Item| event.time() < time;
        while self.events.first().is_some_and(is_old)
            && let Some(oldest) = self.events.pop_first()
        {
            self.numbers.dropped = oldest.revision();
        }
        !self.events.iter().any(is_old)
    }

    /// Returns the next events of a key, or of all keys.
    pub fn read_events(&self, key: Option<&str>, start: Start) -> EventPage {
        self.read_events_within(Layout::Hash, &Span::default(), key, start)
    }

    /// Returns a subscriber's next page of the events of `key`, or without a key of all of `span`.
    ///
    /// The page's `after` differs from the requested revision if events were dropped, or if this
    /// replica is behind. Its `divide_at` tells the subscriber to read the two sides of a position
    /// separately, because one revision cannot describe its place in both.
    pub(crate) fn read_events_within(
        &self,
        layout: Layout,
        span: &Span,
        key: Option<&str>,
        start: Start,
    ) -> EventPage {
        // After a merge, the parts of a span may have dropped events up to different revisions.
        let is_wanted = |part: &Span| key.is_none_or(|key| layout.is_in(key.as_bytes(), part));
        let mut parts =
            Vec::from_iter(self.dropped_within(span).filter(|(part, _)| is_wanted(part)));
        parts.dedup_by_key(|(_, dropped)| *dropped);
        let dropped = parts.iter().map(|(_, dropped)| *dropped).max().unwrap_or(0);

        let after = match start {
            Start::Now => self.counter(),
            Start::Oldest => dropped,
            Start::After(revision) => revision.max(dropped).min(self.counter()),
        };
        let (items, upto) = self.events_after(after, layout, span, key);
        let divide_at = match parts.into_iter().nth(1) {
            // To get the oldest events of each part, the subscriber must read the parts one by one.
            Some((second_part, _)) if start == Start::Oldest => Some(second_part.start),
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

    /// Returns a page of the events after the revision `after`: those of `key`, or without a key
    /// those of `span`. Also returns the revision after which the next page begins. That may lie
    /// beyond the last returned event, so that the events of other keys are not examined again.
    fn events_after(
        &self,
        after: u64,
        layout: Layout,
        span: &Span,
        key: Option<&str>,
    ) -> (Vec<Item>, u64) {
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut upto = self.counter();
        let mut previous_revision = 0;
        for (examined, event) in self.events.after(after).enumerate() {
            let is_full = events.len() >= PAGE_LIMIT.items
                || bytes >= PAGE_LIMIT.bytes
                || examined >= EXAMINED_MAX;
            // The next page begins after a revision, so events that share one must stay together.
            if is_full && event.revision() > previous_revision {
                upto = event.revision() - 1;
                break;
            }
            previous_revision = event.revision();
            let is_wanted = match key {
                Some(key) => key.as_bytes() == event.key(),
                None => span.is_all() || layout.is_in(event.key(), span),
            };
            if is_wanted {
                bytes += event.size();
                events.push(event.clone());
            }
        }
        (events, upto)
    }
}

/// Snapshots. `prepared` has the counter of each prepared transaction.
impl Tables {
    fn lists(&self) -> impl Iterator<Item = &ItemList> {
        [self.events(), self.outbox(), self.dead_letters()].into_iter()
    }

    /// Returns the length of the items in a snapshot.
    pub(crate) fn encoded_bytes(&self) -> usize {
        let of_lists: usize = self.lists().map(|list| list.totals.encoded_bytes).sum();
        self.timers.totals().encoded_bytes + of_lists
    }

    /// Writes the tables into a snapshot, in the form that this module's description gives.
    /// `prepared` has the group's counter of effects at the time when each open transaction was
    /// prepared. It is only saved here, and `read` returns it for the table of transactions.
    pub(crate) fn write(
        &self,
        prepared: &[Option<u64>],
        logs: &Logs,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let head = to_compact(&Head {
            numbers: Cow::Borrowed(&self.numbers),
            prepared: Cow::Borrowed(prepared),
            brake: Cow::Borrowed(&self.brake),
        });
        // The state follows in the snapshot, so a reader needs to know where the tables end.
        let section_bytes = BLOCK_HEADER + head.len() + self.encoded_bytes() + logs.encoded_bytes();
        out.write_all(&(section_bytes as u64).to_le_bytes())?;
        write_block(out, &head)?;
        for timer in self.timers.by_name(&[]) {
            write_block(out, timer.encoded())?;
        }
        for item in self.lists().flat_map(ItemList::iter) {
            write_block(out, item.encoded())?;
        }
        logs.write(out)
    }

    /// Returns the part of a snapshot that has the tables.
    pub(crate) fn section(input: &mut dyn Read) -> io::Result<io::Take<&mut dyn Read>> {
        let mut length = [0; 8];
        input.read_exact(&mut length)?;
        Ok(input.take(u64::from_le_bytes(length)))
    }

    /// Reads the effects in a snapshot into empty tables. Without `keeps_items`, the items are
    /// checked but not stored, for callers that only verify or inspect the snapshot.
    ///
    /// Returns what the caller must restore to the prepared transactions: for each, the group's
    /// counter of effects when it was prepared, or `None` if the group had no effects then.
    pub(crate) fn read(
        &mut self,
        input: &mut dyn Read,
        logs: &mut Logs,
        keeps_items: bool,
    ) -> Result<Vec<Option<u64>>, RestoreError> {
        let mut input = Self::section(input)?;
        let mut buffer = Vec::new();
        let head: Head<'_> = from_compact(read_block(&mut input, &mut buffer)?, "effects")?;
        self.numbers = head.numbers.into_owned();
        self.brake = head.brake.into_owned();
        while input.limit() > 0 {
            let block = read_block(&mut input, &mut buffer)?;
            if block.is_empty() {
                logs.read(&mut input, keeps_items)?;
                break;
            }
            let item = Item::read(block)?;
            match item.kind() {
                // These are never stored as items, so the snapshot is damaged.
                Kind::Cancel | Kind::Append | Kind::Trim => {
                    return Err(DecodeError::Invalid("item").into());
                }
                _ if !keeps_items => {}
                Kind::Timer => self.timers.load(item),
                Kind::Event | Kind::Deletion => self.events.push(item),
                Kind::Message | Kind::SinkMessage => self.outbox.push(item),
                Kind::DeadLetter => self.dead_letters.push(item),
            }
        }
        self.timers.finish_loading();
        Ok(head.prepared.into_owned())
    }

    /// Reads past the tables in a snapshot, and returns the number of messages in the outbox.
    pub(crate) fn count_messages(input: &mut dyn Read) -> Result<u64, RestoreError> {
        let mut input = Self::section(input)?;
        let mut buffer = Vec::new();
        let _numbers = read_block(&mut input, &mut buffer)?;
        let mut messages = 0;
        while input.limit() > 0 {
            let block = read_block(&mut input, &mut buffer)?;
            if block.is_empty() {
                Logs::default().read(&mut input, false)?;
                break;
            }
            messages +=
                u64::from(matches!(Item::read(block)?.kind(), Kind::Message | Kind::SinkMessage));
        }
        Ok(messages)
    }
}
