//! Admission control: decides whether a call starts, waits, or is refused.
//!
//! A system that starts all calls under overload spends its time on calls that then expire. A gate
//! lets only a *window* of calls run, which it adapts to their latency (`window.rs`). The others
//! wait in order, where they cost nothing and are certainly not applied.
//!
//! A burst cannot be told from the start of an overload. So a gate refuses nothing until a waiting
//! call has run out of time. From then on it *sheds* load: it keeps the queue short,
//! and refuses further calls at once.
//!
//! Calls that wait for different things use different *lanes*, each with a window and a queue of
//! its own. So calls that hang fill only their own lane. If that cannot be known beforehand, they
//! *stall* a shared lane, which then tries calls with other keys beyond its window.

mod base_latency;
mod lane;
mod round;
mod stall;
#[cfg(test)]
mod tests;
mod window;

use std::{collections::BTreeMap, time::Duration};

use self::lane::Lane;
use super::time::Time;

/// The memory for the waiting calls of one lane. All lanes together get less than twice as much.
const WAITING_BYTES_MAX: usize = 256 << 20;

/// What a waiting call is taken to need beside its request.
const CALL_BYTES: usize = 4 << 10;

/// Idle lanes are kept up to about this number, because they know the latency of their calls.
const IDLE_LANES: usize = 16;

/// What a gate must know about a call.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// Any number that stands for what the call waits for.
    pub lane: u32,
    /// A hash of what the call uses. Calls in one lane with equal keys start in order.
    pub key: u32,
    /// Whether the calls of the lane need something outside of the cluster, which may be slow.
    pub calls_service: bool,
    /// Whether all calls of the lane use one key, at whose lock they may have to take turns.
    pub has_busy_key: bool,
    /// How long the syncs that the call needs take at present, without any queue.
    pub disk_time_ms: u32,
    /// The size of the request.
    pub bytes: usize,
    /// How long the caller waits.
    pub timeout: Duration,
}

/// The place of a running call. It must be given back with [`Gate::finish`].
#[derive(Debug)]
pub struct Permit {
    lane: u32,
    share: window::Share,
}

/// What the end of a call says about the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The call was carried out, whatever its reply is.
    Served,
    /// Its deadline has passed.
    TimedOut,
    /// It has failed for another reason, so its latency says nothing.
    Failed,
    /// Its caller has left during the wait, so it was not carried out.
    Abandoned,
}

/// What happens to a call that has waited.
#[derive(Debug)]
pub enum Turn<T> {
    /// It starts, and has so much time left.
    Start(T, Permit, Duration),
    /// It can no longer end in time.
    Refuse(T),
}

/// Admits calls. `T` is a call that waits.
#[derive(Debug)]
pub struct Gate<T> {
    lanes: BTreeMap<u32, Box<Lane<T>>>,
    /// How many lanes were left when the idle ones were last removed.
    lanes_kept: usize,
    waiting_bytes: usize,
    waiting_calls: usize,
}

impl<T> Default for Gate<T> {
    fn default() -> Self {
        Self { lanes: BTreeMap::new(), lanes_kept: 0, waiting_bytes: 0, waiting_calls: 0 }
    }
}

impl<T> Gate<T> {
    /// Starts a call if it need not wait. Otherwise [`Self::enqueue`] must follow.
    #[inline]
    pub fn try_start(&mut self, now: Time, demand: Demand) -> Option<Permit> {
        let lane = match self.lanes.get_mut(&demand.lane) {
            Some(lane) => lane,
            None => self.add_lane(demand),
        };
        lane.try_start(now, demand)
    }

    #[cold]
    fn add_lane(&mut self, demand: Demand) -> &mut Lane<T> {
        if self.lanes.len() >= 2 * self.lanes_kept + IDLE_LANES {
            self.lanes.retain(|_, lane| !lane.is_idle());
            self.lanes_kept = self.lanes.len();
        }
        self.lanes.entry(demand.lane).or_insert_with(|| Lane::new(demand))
    }

    /// Lets a call wait for [`Self::poll`].
    ///
    /// # Errors
    /// The call, if it is refused.
    pub fn enqueue(&mut self, now: Time, demand: Demand, call: T) -> Result<(), T> {
        let lane = self.lanes.entry(demand.lane).or_insert_with(|| Lane::new(demand));
        // A lane gets half of what the others have left, so one that hangs leaves room.
        let has_memory = lane.waiting_bytes() + self.waiting_bytes < 2 * WAITING_BYTES_MAX;
        lane.enqueue(now, demand, call, has_memory)?;
        self.waiting_bytes += CALL_BYTES + demand.bytes;
        self.waiting_calls += 1;
        Ok(())
    }

    /// Notes the end of a call.
    #[inline]
    pub fn finish(&mut self, now: Time, permit: Permit, ending: Ending) {
        let lane = self.lanes.get_mut(&permit.lane).expect("a lane stays while its calls run");
        lane.finish(now, permit.share, ending);
    }

    /// Removes the calls whose wait is over. While any wait, the host calls this after the ends of
    /// other calls, and at each tick. Afterwards, calls wait only if others run. So a host without
    /// running calls needs no ticks.
    pub fn poll(&mut self, now: Time) -> Vec<Turn<T>> {
        let mut turns = Vec::new();
        if self.waiting_calls == 0 {
            return turns;
        }
        self.waiting_bytes = 0;
        for lane in self.lanes.values_mut() {
            lane.poll(now, &mut turns);
            self.waiting_bytes += lane.waiting_bytes();
        }
        self.waiting_calls -= turns.len();
        turns
    }

    /// Returns how many calls wait.
    #[inline]
    pub fn waiting(&self) -> usize {
        self.waiting_calls
    }

    /// Returns whether any call waits in a lane.
    pub fn has_queue(&self, lane: u32) -> bool {
        self.lanes.get(&lane).is_some_and(|lane| lane.waiting_bytes() > 0)
    }

    /// Returns whether calls run or wait in a lane, or were just refused there.
    pub fn is_in_use(&self, lane: u32) -> bool {
        self.lanes.get(&lane).is_some_and(|lane| lane.is_in_use())
    }
}
