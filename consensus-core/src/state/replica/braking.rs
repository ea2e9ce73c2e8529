//! Applies the entries that brake a storm of messages, and sets the braked messages aside.

use std::{collections::BTreeSet, mem};

use super::{AnyState, Replica};
use crate::state::effects::{BRAKED_REFUSAL, Item, KeyHash, Reach};

impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns whether the group looks at the hops of the messages that it receives. A workflow
    /// does not: it limits its starts itself, and the depth of its children.
    pub(super) fn counts_hops(&self) -> bool {
        self.versions.counts_hops() && !self.state_type.effects.is_workflow()
    }

    /// Returns whether a message would become a dead letter without running.
    pub(crate) fn is_braked(&self, message: &Item) -> bool {
        self.tables.effects.brake.stops(self.now, message) && self.counts_hops()
    }

    /// Brakes some keys, or with `is_wide` all of them. Returns the number of the named ones.
    pub(super) fn brake(&mut self, keys: BTreeSet<KeyHash>, is_wide: bool) -> u64 {
        let count = keys.len() as u64;
        let reach = if is_wide { Reach::Group } else { Reach::Keys };
        self.tables.effects.brake.apply(self.now, reach, keys);
        count
    }

    /// Empties the outbox, and brakes all keys. Returns the number of dropped messages.
    pub(super) fn drop_outbox(&mut self) -> u64 {
        self.tables.effects.brake.apply(self.now, Reach::Dropped, BTreeSet::new());
        mem::take(&mut self.tables.effects.outbox).len() as u64
    }

    /// Keeps a braked message as a dead letter, or else counts it as discarded. Returns false if
    /// it must wait for room instead.
    pub(super) fn set_aside(&mut self, message: &Item) -> bool {
        if self.tables.effects.dead_letters.has_room_for_braked() {
            self.store_dead_letter(message, BRAKED_REFUSAL);
        } else if self.tables.effects.brake.may_discard(message) {
            let discarded = &mut self.tables.effects.brake.discarded;
            *discarded += 1;
            // A line for each message would flood the log.
            if discarded.is_power_of_two() {
                let key = String::from_utf8_lossy(message.receiver());
                tracing::error!(?key, discarded, "braked messages find no room, and are discarded");
            }
        } else {
            return false;
        }
        self.tables.effects.brake.renew(self.now, message);
        true
    }
}
