//! The timers, events and messages that a log must give. The model shares no logic with the tables
//! of replicas, goes through no snapshot, and forgets nothing.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    base::time::WallTime,
    sim::log::effects::Observed,
    state::{
        effects::{ENTRY_LIMIT, Item, Kind, Tables},
        items::{Collected, DEEP_HOPS},
    },
};

#[derive(Clone, Default)]
pub(crate) struct EffectModel {
    pub(crate) counter: u64,
    /// By time and revision.
    timers: Vec<Item>,
    events: Vec<Item>,
    messages: Vec<Item>,
    acknowledged: BTreeSet<u64>,
    /// The messages that the group has applied itself, in order.
    pub(crate) applied: Vec<Item>,
    pub(crate) dead_letters: usize,
    /// The hops of the message whose command runs, if they are counted.
    pub(crate) cause_hops: Option<u64>,
    /// The keys and names of the timers that have a dead letter.
    failed_timers: BTreeSet<(Vec<u8>, Vec<u8>)>,
}

impl EffectModel {
    #[inline]
    pub(crate) fn add(&mut self, effects: Collected) {
        let Some(counter) = effects.counter else { return };
        self.counter = counter;
        let hops = self.hops_of(&effects.items);
        for item in effects.items {
            self.counter += 1;
            let kind = item.kind();
            let item = item.clone().with_revision(self.counter);
            let is_named = |pending: &Item| {
                matches!(kind, Kind::Timer | Kind::Cancel) && pending.name() == item.name()
            };
            self.timers.retain(|pending| {
                pending.key() != item.key() || kind != Kind::Deletion && !is_named(pending)
            });
            match kind {
                Kind::Timer => self.schedule(item),
                Kind::Event | Kind::Deletion => self.events.push(item),
                Kind::Message | Kind::SinkMessage => self.messages.push(item.with_hops(hops)),
                Kind::Cancel | Kind::DeadLetter | Kind::Append | Kind::Trim => {}
            }
        }
    }

    fn hops_of(&self, effects: &[Item]) -> u64 {
        let Some(cause_hops) = self.cause_hops else { return 0 };
        let mut hops = cause_hops + 1;
        let mut messages = effects.iter().filter(|effect| effect.kind() == Kind::Message).count();
        while messages > 1 && hops < DEEP_HOPS {
            messages = messages.div_ceil(2);
            hops += 1;
        }
        hops
    }

    #[inline]
    fn schedule(&mut self, timer: Item) {
        let place = self.timers.partition_point(|pending| {
            (pending.time(), pending.revision()) < (timer.time(), timer.revision())
        });
        self.timers.insert(place, timer);
    }

    pub(crate) fn add_failed_timer(&mut self, timer: &Item) {
        self.counter += 1;
        let is_first = self.failed_timers.insert((timer.key().to_vec(), timer.name().to_vec()));
        self.dead_letters += usize::from(is_first);
    }

    pub(crate) fn next_time(&self) -> Option<WallTime> {
        self.timers.first().map(Item::time)
    }

    #[inline]
    pub(crate) fn due(&self, now: WallTime) -> Vec<Item> {
        ENTRY_LIMIT.take(&mut self.timers.iter().filter(|pending| pending.time() <= now))
    }

    /// Returns whether a timer that was due is still there, and so fires.
    #[inline]
    pub(crate) fn fire(&mut self, timer: &Item, now: WallTime) -> bool {
        let Some(place) = self.timers.iter().position(|pending| pending == timer) else {
            return false;
        };
        let at = timer.time().0;
        let timer = self.timers.remove(place);
        if let Some(period) = timer.period() {
            let periods = (now.0 - at) / period + 1;
            self.schedule(
                timer.with_time(WallTime(at.saturating_add(periods.saturating_mul(period)))),
            );
        }
        true
    }

    pub(crate) fn acknowledge(&mut self, revision: u64) -> bool {
        self.acknowledged.insert(revision)
    }

    /// Checks what subscribers and receivers have got.
    #[inline]
    pub(crate) fn check_observed(
        &self,
        observed: &Observed,
        has_events: bool,
    ) -> Result<(), String> {
        if has_events {
            for (key, page) in &observed.pages {
                let covered = self
                    .events
                    .iter()
                    .filter(|event| page.after < event.revision() && event.revision() <= page.upto);
                let expected = covered
                    .filter(|event| key.as_ref().is_none_or(|key| key.as_bytes() == event.key()));
                if !expected.eq(&page.items) {
                    return Err(format!(
                        "after revision {}, a subscriber gets other events than were emitted",
                        page.after
                    ));
                }
            }
        }
        let mut waiting = BTreeMap::new();
        waiting.extend(self.messages.iter().map(|message| {
            ((message.kind(), message.name(), message.key(), message.revision()), message)
        }));
        let mut arrived = BTreeSet::new();
        for message in observed
            .arrived
            .iter()
            .chain(&self.applied)
            .filter(|message| arrived.insert(message.revision()))
        {
            let mut oldest = waiting
                .extract_if((message.kind(), message.name(), message.key(), 0).., |_, _| true);
            if oldest.next().is_none_or(|(_, oldest)| oldest != message) {
                return Err(format!("{message:?} arrives out of order, or was never sent"));
            }
        }
        match self.acknowledged.difference(&arrived).next() {
            Some(lost) => Err(format!("message {lost} has left the outbox, but has never arrived")),
            None => Ok(()),
        }
    }

    /// Returns whether a replica has these timers and messages.
    #[inline]
    pub(crate) fn is_in(&self, tables: &Tables) -> bool {
        let outbox =
            self.messages.iter().filter(|message| !self.acknowledged.contains(&message.revision()));
        (tables.counter(), tables.dead_letters().len()) == (self.counter, self.dead_letters)
            && tables.timers().iter().eq(&self.timers)
            && tables.outbox().iter().eq(outbox)
    }
}
