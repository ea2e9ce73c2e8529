//! Logical clocks, which order events across machines without synchronized time.
//!
//! They are plain values for a program's own messages. A clock that must not go back after a
//! restart must be stored with the events that it has stamped.

use std::{cmp::Ordering, collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use crate::base::time::WallTime;

/// A Lamport clock. If an event happened before another, it has a lower time.
///
/// The converse is false: a lower time proves nothing. Use a [`VectorClock`] to find concurrent
/// events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LamportClock(u64);

impl LamportClock {
    /// Returns the time of the last event.
    pub fn time(&self) -> u64 {
        self.0
    }

    /// Returns the time of a local event, or of a message that is sent.
    pub fn tick(&mut self) -> u64 {
        self.receive(0)
    }

    /// Returns the time at which a message with the time `sent` is received.
    pub fn receive(&mut self, sent: u64) -> u64 {
        self.0 = self.0.max(sent).saturating_add(1);
        self.0
    }
}

/// A vector clock: a counter for each process. A missing counter is zero.
///
/// `a < b` means that `a` happened before `b`. Clocks without an order are concurrent.
///
/// ```
/// use consensus_core::clocks::VectorClock;
///
/// let (mut a, mut b) = (VectorClock::default(), VectorClock::default());
/// a.tick("a");
/// b.tick("b");
/// assert!(a.is_concurrent_with(&b));
/// b.receive("b", &a);
/// assert!(a < b);
/// ```
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VectorClock<P: Ord>(BTreeMap<P, u64>);

impl<P: Ord> Default for VectorClock<P> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<P: Ord> VectorClock<P> {
    pub(crate) const EMPTY: Self = Self(BTreeMap::new());

    /// Returns the counter of a process.
    pub fn get(&self, process: &P) -> u64 {
        self.0.get(process).copied().unwrap_or_default()
    }

    /// Returns the processes and their counters.
    pub fn iter(&self) -> impl Iterator<Item = (&P, u64)> {
        self.0.iter().map(|(process, counter)| (process, *counter))
    }

    /// Counts a local event of `process`, or a message that it sends. Returns its counter.
    pub fn tick(&mut self, process: P) -> u64 {
        let counter = self.0.entry(process).or_default();
        *counter = counter.saturating_add(1);
        *counter
    }

    /// Returns whether neither clock has seen all events of the other.
    pub fn is_concurrent_with(&self, other: &Self) -> bool {
        self.partial_cmp(other).is_none()
    }

    /// Returns whether this clock has seen all events of `other`.
    pub fn includes(&self, other: &Self) -> bool {
        other.iter().all(|(process, counter)| counter <= self.get(process))
    }

    /// Raises the counter of a process to at least `counter`.
    pub(crate) fn raise(&mut self, process: P, counter: u64) {
        if counter > self.get(&process) {
            self.0.insert(process, counter);
        }
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&P) -> bool) {
        self.0.retain(|process, _| keep(process));
    }
}

impl<P: Ord + Clone> VectorClock<P> {
    /// Takes the maximum of each counter. This is not an event, so version vectors use it alone.
    pub fn merge(&mut self, other: &Self) {
        for (process, counter) in other.iter() {
            self.raise(process.clone(), counter);
        }
    }

    /// Counts that `process` receives a message with the clock `sent`.
    pub fn receive(&mut self, process: P, sent: &Self) {
        self.merge(sent);
        self.tick(process);
    }
}

impl<P: Ord> PartialEq for VectorClock<P> {
    fn eq(&self, other: &Self) -> bool {
        self.includes(other) && other.includes(self)
    }
}

impl<P: Ord> Eq for VectorClock<P> {}

impl<P: Ord> PartialOrd for VectorClock<P> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        match (self.includes(other), other.includes(self)) {
            (true, true) => Some(Ordering::Equal),
            (true, false) => Some(Ordering::Greater),
            (false, true) => Some(Ordering::Less),
            (false, false) => None,
        }
    }
}

/// A time of a [`HybridClock`]. Times of different machines can be equal; break such ties by an id.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct HybridTime {
    /// The latest wall time that the clock knew.
    pub wall: WallTime,
    /// Orders the events with the same wall time.
    pub counter: u16,
}

/// A hybrid logical clock (Kulkarni et al., 2014). It orders events like a Lamport clock, and stays
/// close to the wall time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HybridClock {
    last: HybridTime,
    ahead_max: Duration,
}

/// A received time is too far ahead of this machine's wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a received time is {by:?} ahead of this machine's clock; correct one of the clocks")]
pub struct TooFarAhead {
    /// How far it is ahead.
    pub by: Duration,
}

impl HybridClock {
    /// Creates a clock that refuses times more than `ahead_max` after the wall time.
    pub fn new(ahead_max: Duration) -> Self {
        Self { last: HybridTime::default(), ahead_max }
    }

    /// Returns the time of a local event, or of a message that is sent.
    pub fn tick(&mut self, wall: WallTime) -> HybridTime {
        let next = match self.last.counter.checked_add(1) {
            Some(counter) => HybridTime { counter, ..self.last },
            None => HybridTime { wall: self.last.wall + Duration::from_millis(1), counter: 0 },
        };
        self.last = next.max(HybridTime { wall, counter: 0 });
        self.last
    }

    /// Goes back to the wall time if the clock is further ahead than any time that it would accept.
    /// That happens only after the wall clock was set back.
    pub(crate) fn follow_correction(&mut self, wall: WallTime) {
        if self.last.wall.since(wall) > self.ahead_max {
            self.last = HybridTime { wall, counter: 0 };
        }
    }

    /// Returns the time at which a message with the time `sent` is received.
    ///
    /// # Errors
    /// [`TooFarAhead`]. The clock is then unchanged, so one wrong clock cannot move the others.
    pub fn receive(&mut self, wall: WallTime, sent: HybridTime) -> Result<HybridTime, TooFarAhead> {
        let by = sent.wall.since(wall);
        if by > self.ahead_max {
            return Err(TooFarAhead { by });
        }
        self.last = self.last.max(sent);
        Ok(self.tick(wall))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::protocols::sim_hooks::random::Random;

    // Goal: all clocks respect happened-before, and vector clocks also find concurrency (CLK-P01 to
    // P05). Method: random messages between three processes with wrong wall clocks. The true past
    // of each event is kept as a set.
    #[test]
    fn clocks_agree_with_the_true_order() {
        type Event = (BTreeSet<usize>, u64, VectorClock<usize>, HybridTime);
        for seed in 0..20 {
            let mut random = Random::new(seed, 0);
            let hybrid = HybridClock::new(Duration::from_secs(1));
            let start = (BTreeSet::new(), LamportClock::default(), VectorClock::default(), hybrid);
            let mut processes = vec![start; 3];
            let mut events = Vec::<Event>::new();
            for number in 0..60 {
                let id = random.place(3);
                let wall = WallTime(random.below(50));
                let (past, lamport, vector, hybrid) = &mut processes[id];
                past.insert(number);
                let (time, stamp) = match random.pick(&events).filter(|_| random.below(2) == 0) {
                    Some(sent) => {
                        past.extend(&sent.0);
                        vector.receive(id, &sent.2);
                        (lamport.receive(sent.1), hybrid.receive(wall, sent.3).unwrap())
                    }
                    None => {
                        vector.tick(id);
                        (lamport.tick(), hybrid.tick(wall))
                    }
                };
                assert!(stamp.wall >= wall);
                for (earlier, event) in events.iter().enumerate() {
                    let is_before = past.contains(&earlier);
                    assert_eq!(event.2 < *vector, is_before);
                    assert_eq!(event.2.is_concurrent_with(vector), !is_before);
                    assert!(!is_before || event.1 < time && event.3 < stamp);
                }
                events.push((past.clone(), time, vector.clone(), stamp));
            }
        }
    }

    // Goal: a time far ahead leaves the clock as it is (CLK-P07), and the counter never wraps.
    #[test]
    fn hybrid_clock_refuses_the_far_future() {
        let mut clock = HybridClock::new(Duration::from_secs(1));
        let at = |wall, counter| HybridTime { wall: WallTime(wall), counter };
        assert!(clock.receive(WallTime(5), at(1_006, 0)).is_err());
        assert_eq!(clock.tick(WallTime(5)), at(5, 0));
        assert_eq!(clock.receive(WallTime(5), at(1_005, u16::MAX)), Ok(at(1_006, 0)));
    }
}
