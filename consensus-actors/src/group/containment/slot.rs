//! What a process records of one replica, and what the next process concludes from it.
//!
//! A call that ends its process does so three times on each node. The first time nothing is known,
//! because noting each entry would cost too much. The second process notes each entry until it has
//! caught up, so that entry becomes a *suspect*. It may be innocent, since another group or an
//! operator may have ended the process. The third process notes each call of the suspect, and runs
//! no other suspect meanwhile. If it ends there too, the replica holds.

use consensus_core::{
    GroupId, Index,
    internal::{Hold, Place},
};
use serde::{Deserialize, Serialize};

/// The process that has written a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Writer {
    /// See [`Disk::cache_id`](crate::surroundings::disk::Disk::cache_id).
    pub(super) cache: Option<u64>,
    /// A hash of its program.
    pub(super) build: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Slot {
    /// The id of the replica's files.
    pub(super) storage: GroupId,
    pub(super) writer: Writer,
    /// No caller has seen the results of a later entry from this replica, in any process. `None` if
    /// that is unknown, until the replica has caught up.
    pub(super) finished: Option<Index>,
    /// What the replica runs, if that is noted.
    pub(super) running: Option<Place>,
    /// The entry in which a process has ended once.
    pub(super) suspect: Option<Index>,
    pub(super) hold: Option<Hold>,
    /// How many copies of the whole state have begun since one has last ended.
    pub(super) unfinished_copies: u8,
}

impl Slot {
    /// Returns the slot of a replica that has none. With `has_past`, it may have run before.
    pub(super) fn new(storage: GroupId, writer: Writer, has_past: bool) -> Self {
        let finished = (!has_past).then_some(Index::ZERO);
        Self {
            storage,
            writer,
            finished,
            running: None,
            suspect: None,
            hold: None,
            unfinished_copies: 0,
        }
    }

    /// Returns the slot for a new process.
    pub(super) fn after_restart(mut self, writer: Writer, has_crashed: bool) -> Self {
        let may_be_outdated = writer.cache.is_none() || writer.cache != self.writer.cache;
        if may_be_outdated {
            self.finished = None;
        }
        if let Some(place) = self.running.take() {
            if self.suspect.take() == Some(place.index) {
                self.hold_at(place);
            } else {
                self.suspect = Some(place.index);
            }
        }
        // An operator has changed something, such as the program or its memory.
        if !has_crashed || writer.build != self.writer.build {
            self.suspect = None;
            self.unfinished_copies = 0;
            self.hold.take_if(|hold| !hold.is_promise);
        }
        Self { writer, ..self }
    }

    fn hold_at(&mut self, place: Place) {
        let previous = self.hold.filter(|previous| previous.place.index <= place.index);
        let earlier = previous.map(|Hold { place: last, earlier, .. }| {
            let first = earlier.map_or(last.index, |(first, _)| first);
            (first, last.index)
        });
        let is_unfinished = self.finished.is_some_and(|finished| finished < place.index);
        self.hold = Some(Hold { place, earlier, is_promise: is_unfinished && place.position > 0 });
    }

    /// Forgets the holds at entries that the replica's snapshot covers.
    pub(super) fn forget_up_to(&mut self, snapshot: Index) {
        self.hold.take_if(|hold| hold.place.index <= snapshot);
        if let Some(hold) = &mut self.hold {
            hold.earlier.take_if(|(_, last)| *last <= snapshot);
        }
    }

    /// Notes that the replica has applied all entries up to an index, and runs none.
    pub(super) fn finish(&mut self, applied: Index) {
        self.finished = self.finished.map(|finished| finished.max(applied));
        self.running = None;
        self.suspect.take_if(|suspect| *suspect <= applied);
    }

    pub(super) fn has_finished(&self, index: Index) -> bool {
        self.finished.is_some_and(|finished| index <= finished)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITER: Writer = Writer { cache: Some(1), build: 1 };

    fn place(index: u64, position: u16) -> Place {
        Place { index: Index(index), position }
    }

    fn finished_up_to(index: u64) -> Slot {
        let mut slot = Slot::new(GroupId(1), WRITER, false);
        slot.finish(Index(index));
        slot
    }

    fn end_at(slot: Slot, place: Place) -> Slot {
        Slot { running: Some(place), ..slot }.after_restart(WRITER, true)
    }

    fn end_twice_at(slot: Slot, place: Place) -> Slot {
        end_at(end_at(slot, Place { position: 0, ..place }), place)
    }

    // Goal: only two ends in one entry make a hold.
    #[test]
    fn replica_holds_after_two_ends_in_one_entry() {
        let once = end_at(finished_up_to(6), place(7, 0));
        assert_eq!(once.hold, None);
        assert_eq!(end_at(once, place(5, 0)).hold, None);
        let mut passed = once;
        passed.finish(Index(7));
        assert_eq!(end_at(passed, place(7, 0)).hold, None);

        let hold = Hold { place: place(7, 2), earlier: None, is_promise: true };
        assert_eq!(end_at(once, place(7, 2)).hold, Some(hold));
    }

    // Goal: a replica promises nothing about an entry whose results a caller may have seen.
    #[test]
    fn promise_needs_proof() {
        let is_promise = |slot: Slot| slot.hold.unwrap().is_promise;
        assert!(!is_promise(end_twice_at(finished_up_to(7), place(7, 1))));
        assert!(!is_promise(end_twice_at(finished_up_to(6), place(7, 0))));
        assert!(!is_promise(end_twice_at(Slot::new(GroupId(1), WRITER, true), place(7, 1))));
        for cache in [None, Some(2)] {
            let rebooted = finished_up_to(6).after_restart(Writer { cache, ..WRITER }, true);
            assert!(!is_promise(end_twice_at(rebooted, place(7, 1))));
        }
    }

    // Goal: another program or an orderly stop releases a hold, unless it is a promise.
    #[test]
    fn only_promises_outlast_an_operator() {
        let promise = end_twice_at(finished_up_to(6), place(7, 1));
        let mere_hold = end_twice_at(finished_up_to(7), place(7, 1));
        assert_eq!(mere_hold.after_restart(WRITER, true).hold, mere_hold.hold);
        for (writer, has_crashed) in [(WRITER, false), (Writer { build: 2, cache: None }, true)] {
            assert_eq!(promise.after_restart(writer, has_crashed).hold, promise.hold);
            assert_eq!(mere_hold.after_restart(writer, has_crashed).hold, None);
        }
    }

    // Goal: a replica waits at its earlier holds until a snapshot covers them.
    #[test]
    fn earlier_holds_stay_until_a_snapshot() {
        let mut slot = finished_up_to(6);
        for index in [7, 9, 12] {
            slot = end_twice_at(slot, place(index, 1));
        }
        slot.forget_up_to(Index(8));
        assert_eq!(slot.hold.unwrap().earlier, Some((Index(7), Index(9))));
        slot.forget_up_to(Index(9));
        assert_eq!(slot.hold.unwrap().earlier, None);
        slot.forget_up_to(Index(12));
        assert_eq!(slot.hold, None);
    }
}
