//! The messages that are not acknowledged, and how they count their hops.
//!
//! A message of a caller, a timer or a sink's reply has no hops. The messages that a message's
//! command sends have one more, and a further one for each doubling of their number. So a storm
//! becomes [deep](Item::is_deep) while it is small, however many messages each command sends.
//!
//! What deep messages send is the *offspring*. It has a budget of its own, so that a storm takes no
//! room from callers.

use std::ops::Deref;

use super::{Item, ItemList, Kind};
use crate::state::items::{DEEP_HOPS, Totals};

/// All messages of a group, by revision.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    all: ItemList,
    pub(crate) offspring: Totals,
    /// How many of them are for sinks. In a workflow, these are the tickets of its operations.
    pub(crate) for_sinks: usize,
}

/// Returns the hops of the messages among `effects`, which a message with `cause_hops` has caused.
pub(super) fn hops_of_effects(cause_hops: u64, effects: &[Item]) -> u64 {
    if cause_hops >= DEEP_HOPS {
        return cause_hops.saturating_add(1);
    }
    let messages = effects.iter().filter(|effect| effect.kind() == Kind::Message).count();
    let doublings = u64::from(messages.next_power_of_two().ilog2());
    // More hops would say that the cause was deep.
    (cause_hops + 1 + doublings).min(DEEP_HOPS)
}

impl Outbox {
    /// Adds a message whose revision is above all others.
    pub(crate) fn push(&mut self, message: Item) {
        if message.is_offspring() {
            self.offspring.add(&message);
        }
        self.for_sinks += usize::from(message.kind() == Kind::SinkMessage);
        self.all.push(message);
    }

    pub(crate) fn remove_revision(&mut self, revision: u64) -> Option<Item> {
        let message = self.all.remove_revision(revision)?;
        if message.is_offspring() {
            self.offspring.subtract(&message);
        }
        self.for_sinks -= usize::from(message.kind() == Kind::SinkMessage);
        Some(message)
    }
}

impl Deref for Outbox {
    type Target = ItemList;

    fn deref(&self) -> &ItemList {
        &self.all
    }
}

impl From<ItemList> for Outbox {
    fn from(all: ItemList) -> Self {
        let mut offspring = Totals::default();
        for message in all.iter().filter(|message| message.is_offspring()) {
            offspring.add(message);
        }
        let for_sinks = all.iter().filter(|message| message.kind() == Kind::SinkMessage).count();
        Self { all, offspring, for_sinks }
    }
}
