//! Keeps the entries that this node's replicas have applied, so that an archiver can fetch them.
//!
//! The spool is only a cache. It never makes a replica wait, and may drop entries at any time. The
//! entries of all groups share numbered *segments*. `node/operations/backup/spool_files.rs` moves these to files.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use consensus_core::{Decided, GroupId, sorted::SortedMap};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::base::sync::lock;

/// If more segments wait for the disk, the spool drops all that it has before them.
const UNWRITTEN_MAX: usize = 32;

/// What an entry takes in a segment beyond its command.
const ENTRY_BYTES: usize = size_of::<Bytes>();

/// Consecutive entries of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entries {
    pub(crate) group: GroupId,
    /// The index before the first of them.
    pub(crate) after: u64,
    /// An entry of the protocol itself has no command.
    pub(crate) commands: Vec<Option<Bytes>>,
}

impl Entries {
    pub(crate) fn last(&self) -> u64 {
        self.after.saturating_add(self.commands.len() as u64)
    }

    /// Returns the entries after an index, if the very next one is among them.
    pub(crate) fn continuing(&self, index: u64) -> Option<Self> {
        let skipped = index.checked_sub(self.after).filter(|_| index < self.last())?;
        let commands = self.commands[skipped as usize..].to_vec();
        Some(Self { group: self.group, after: index, commands })
    }

    pub(crate) fn bytes(&self) -> usize {
        self.commands.iter().map(|command| bytes_of(command.as_ref())).sum()
    }
}

fn bytes_of(command: Option<&Bytes>) -> usize {
    ENTRY_BYTES + command.map_or(0, Bytes::len)
}

pub(crate) type Segment = Arc<[Entries]>;

#[derive(Default)]
pub(crate) struct Spool {
    /// Lets replicas skip the lock while no archiver follows.
    is_on: AtomicBool,
    content: Mutex<Content>,
    pub(crate) sealed: Notify,
}

#[derive(Default)]
struct Content {
    segment_bytes: usize,
    open: SortedMap<GroupId, Entries>,
    open_bytes: usize,
    open_number: u64,
    unwritten: VecDeque<(u64, Segment)>,
    /// The segments before this one are dropped.
    first_number: u64,
    /// Where the entries of each group are, in the order of their indexes.
    places: SortedMap<GroupId, VecDeque<Place>>,
}

/// The entries that one group has in one segment.
struct Place {
    segment: u64,
    after: u64,
    last: u64,
}

impl Spool {
    /// Returns false if it was on already.
    pub(crate) fn turn_on(&self, segment_bytes: usize) -> bool {
        lock(&self.content).segment_bytes = segment_bytes;
        !self.is_on.swap(true, Relaxed)
    }

    pub(crate) fn turn_off(&self) {
        self.is_on.store(false, Relaxed);
        self.drop_before(self.seal());
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// Adds the entry that a replica has just applied.
    pub(crate) fn add(&self, group: GroupId, entry: &Decided) {
        let content = &mut *lock(&self.content);
        let index = entry.index.0;
        let segment = content.open_number;
        let places = content.places.entry(group).or_default();
        match places.back_mut() {
            // A replica that was loaded again repeats some entries.
            Some(place) if index <= place.last => return,
            Some(place) if place.segment == segment && index == place.last + 1 => {
                place.last = index
            }
            // A snapshot leaves a gap, and a segment has only one place for each group.
            Some(_) | None => {
                places.pop_back_if(|place| place.segment == segment);
                places.push_back(Place { segment, after: index - 1, last: index });
                content
                    .open
                    .insert(group, Entries { group, after: index - 1, commands: Vec::new() });
            }
        }
        let entries = content.open.get_mut(&group).expect("the group has a place in this segment");
        entries.commands.push(entry.command.clone());
        content.open_bytes += bytes_of(entry.command.as_ref());
        if content.open_bytes >= content.segment_bytes {
            content.seal();
            self.sealed.notify_one();
        }
    }

    /// Ends the open segment. Returns the number from which on all segments have only later entries.
    pub(crate) fn seal(&self) -> u64 {
        let mut content = lock(&self.content);
        content.seal();
        content.open_number
    }

    /// Returns the number of the segment that has the entry after an index.
    pub(crate) fn find(&self, group: GroupId, index: u64) -> Option<u64> {
        let content = lock(&self.content);
        let places = content.places.get(&group)?;
        let place = places.get(places.partition_point(|place| place.last <= index))?;
        (place.after <= index).then_some(place.segment)
    }

    /// Returns a segment, unless it has left the memory.
    pub(crate) fn in_memory(&self, number: u64) -> Option<Segment> {
        let content = lock(&self.content);
        if number == content.open_number {
            return Some(content.open.values().cloned().collect());
        }
        let (_, segment) = content.unwritten.iter().find(|(waiting, _)| *waiting == number)?;
        Some(Arc::clone(segment))
    }

    pub(crate) fn first_unwritten(&self) -> Option<(u64, Segment)> {
        lock(&self.content).unwritten.front().cloned()
    }

    pub(crate) fn on_written(&self, number: u64) {
        lock(&self.content).unwritten.retain(|(waiting, _)| *waiting > number);
    }

    pub(crate) fn first_number(&self) -> u64 {
        lock(&self.content).first_number
    }

    pub(crate) fn drop_before(&self, number: u64) {
        lock(&self.content).drop_before(number);
    }
}

impl Content {
    fn seal(&mut self) {
        if self.open.is_empty() {
            return;
        }
        let segment = std::mem::take(&mut self.open).into_values().collect();
        self.unwritten.push_back((self.open_number, segment));
        self.open_number += 1;
        self.open_bytes = 0;
        if self.unwritten.len() > UNWRITTEN_MAX {
            self.drop_before(self.open_number - UNWRITTEN_MAX as u64);
        }
    }

    fn drop_before(&mut self, number: u64) {
        self.first_number = self.first_number.max(number);
        self.unwritten.retain(|(waiting, _)| *waiting >= number);
        self.places.retain(|_, places| {
            places.drain(..places.partition_point(|place| place.segment < number));
            !places.is_empty()
        });
    }
}
