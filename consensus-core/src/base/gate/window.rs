//! How many calls of a lane may run at once.
//!
//! By Little's law, a saturated system that takes `latency` for `load` calls takes `target` for
//! `load * target / latency` calls. That is the next window, much as in FAST TCP (Wei et al.,
//! 2006). It is computed after each *round*, in which about one window of calls ends.
//!
//! A distant peer or a slow disk makes calls slow at any load, and fewer calls would not help. So
//! the target lies above that *base latency*. The host measures the disks, and the rest is learned.
//!
//! Loads are sums of costs, and times are microseconds.

use std::time::Duration;

use super::{Demand, Ending, base_latency::BaseLatency, round::Round};
use crate::base::time::Time;

/// A call costs one unit, and one more for each so many bytes.
const BYTES_PER_COST: usize = 128;

/// So that a few of the largest calls fit into the first window.
const COST_MAX: u64 = 32;

/// The window of a lane that shows no sign of overload is at least this large.
const OPEN_SIZE: u64 = 128;

/// With two calls, one is ready when the other ends.
pub(super) const CALLS_MIN: u64 = 2;

/// Half of the window of a session.
const CALLS_MAX: u64 = 8_192;

/// By what factor a window may exceed the load of the last round.
const GROWTH_MAX: u64 = 4;

/// How long running calls should be in queues. Heartbeats and the ends of transactions share links
/// and disks with them, and are delayed by about as much.
const QUEUE_DELAY: u64 = 250_000;

/// How long calls should wait at most while others are refused.
const RESERVE_TIME: Duration = Duration::from_millis(500);

/// After a slow call, the window follows the rate of the calls for this long.
const CARE_LASTS: Duration = Duration::from_secs(3);

/// A round has at least this cost, unless that takes longer than a call and than `QUEUE_DELAY`.
const ROUND_COST_MIN: u64 = 32;

/// So many calls at the base latency show that there is room for more.
const CALLS_OF_PROOF: u64 = 8;

/// So many timeouts in a round show an overload, even if no call waits.
const TIMEOUTS_OF_OVERLOAD: u64 = 4;

/// A disk that becomes slow raises load and latency once. A growing queue does so again and again.
const RISING_ROUNDS_OF_OVERLOAD: u32 = 3;

/// Longer timeouts count as this one, so that a single call cannot dominate their mean.
const TIMEOUT_SECONDS_MAX: u64 = 60;

/// The part of a window that a call has.
#[derive(Clone, Copy, Debug)]
pub(super) struct Share {
    pub(super) started: Time,
    /// The load at the start, including this call.
    pub(super) load: u32,
    pub(super) timeout_ms: u16,
    pub(super) cost: u16,
}

#[derive(Debug)]
pub(super) struct Window {
    size: u64,
    load: u64,
    calls: u64,
    /// Whether the calls need a service, and show no overload yet. Then latency proves nothing.
    is_tolerant: bool,
    calls_service: bool,
    has_busy_key: bool,
    round: Round,
    round_began: Time,
    careful_until: Time,
    base_latency: BaseLatency,
    /// How long the syncs of a call take at present.
    disk_time: u64,
    target: u64,
    last_latency: u64,
    last_load: u64,
    /// In how many rounds in a row both have risen. One that doubles the load counts twice.
    rising_rounds: u32,
    /// The lower latency of the last two rounds, so that a single stall does not count.
    usual_latency: u64,
    /// The start of the last call that was served within the target.
    quick_call_started: Option<Time>,
}

#[inline]
pub(super) fn cost_of(demand: Demand) -> u64 {
    (1 + (demand.bytes / BYTES_PER_COST) as u64).min(COST_MAX)
}

impl Window {
    pub(super) fn new(calls_service: bool, has_busy_key: bool) -> Self {
        Self {
            size: OPEN_SIZE,
            load: 0,
            calls: 0,
            is_tolerant: calls_service,
            calls_service,
            has_busy_key,
            round: Round::default(),
            round_began: Time::ZERO,
            careful_until: Time::ZERO,
            base_latency: BaseLatency::default(),
            disk_time: 0,
            target: QUEUE_DELAY,
            last_latency: 0,
            last_load: 0,
            rising_rounds: 0,
            usual_latency: 0,
            quick_call_started: None,
        }
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Returns the cost of the calls that may wait while others are refused. They refill the window
    /// when a batch of calls ends.
    pub(super) fn reserve(&self, timeout: Duration) -> u64 {
        let wait = RESERVE_TIME.min(timeout / 4).as_micros() as u64;
        (self.size * wait).div_ceil(self.usual_latency.max(wait).max(1))
    }

    #[inline]
    pub(super) fn is_unused(&self) -> bool {
        self.calls == 0
    }

    #[inline]
    pub(super) fn has_room(&self) -> bool {
        self.load < self.size && self.calls < CALLS_MAX
    }

    /// Returns whether calls with this sum of costs could all start now.
    pub(super) fn has_room_for(&self, cost: u64) -> bool {
        self.load + cost <= self.size
    }

    pub(super) fn usual_latency(&self) -> Duration {
        Duration::from_micros(self.usual_latency)
    }

    /// Returns how long a call will take that starts now, perhaps in a window that has just shrunk.
    pub(super) fn expected_latency(&self) -> Duration {
        let in_present_window = self.usual_latency * self.size / self.last_load.max(self.size);
        let expected = in_present_window.max(self.base_latency.get()).min(self.usual_latency);
        Duration::from_micros(expected.min(2 * self.target))
    }

    /// Forgets the measurements from before a pause, except for the base latency.
    #[cold]
    pub(super) fn forget_rounds(&mut self) {
        let unused = Self::new(self.calls_service, self.has_busy_key);
        *self = Self { base_latency: self.base_latency, ..unused };
    }

    /// Takes the first step of growth early, because a second round might come too late.
    pub(super) fn widen_for_slow_calls(&mut self) {
        if self.is_tolerant || self.disk_time > QUEUE_DELAY {
            self.size = self.size.max(GROWTH_MAX * OPEN_SIZE);
        }
    }

    #[inline]
    pub(super) fn note_disk_time(&mut self, milliseconds: u32) {
        self.disk_time = u64::from(milliseconds) * 1_000;
    }

    /// Forgets an overload.
    #[inline]
    pub(super) fn reopen(&mut self) {
        self.size = self.size.max(OPEN_SIZE);
        self.usual_latency = 0;
        self.base_latency.forget_peak();
        self.is_tolerant = self.calls_service;
    }

    #[inline]
    pub(super) fn start(&mut self, now: Time, demand: Demand) -> Share {
        let cost = cost_of(demand);
        self.load += cost;
        self.calls += 1;
        let seconds = demand.timeout.as_secs().min(TIMEOUT_SECONDS_MAX) as u16;
        let timeout_ms = 1_000 * seconds + demand.timeout.subsec_millis() as u16;
        Share { started: now, load: self.load as u32, timeout_ms, cost: cost as u16 }
    }

    #[inline]
    pub(super) fn finish(&mut self, now: Time, share: Share, ending: Ending) {
        let latency = now.micros_since(share.started);
        let is_measured = match ending {
            Ending::Served => true,
            // If a later call was quick, this one has hung for a reason of its own.
            Ending::TimedOut => self.quick_call_started <= Some(share.started),
            Ending::Failed | Ending::Abandoned => false,
        };
        if ending == Ending::Served && latency <= self.target {
            self.quick_call_started = Some(share.started);
        }
        if ending == Ending::Served && latency > self.target + self.base_latency.get() {
            self.careful_until = now + CARE_LASTS;
        }
        if is_measured {
            if self.round.calls == 0 {
                let length = Duration::from_micros(self.usual_latency.max(QUEUE_DELAY));
                self.round.begin(self.load.max(ROUND_COST_MIN), now + length);
            }
            self.round.add(now, share, ending);
        }
        self.load -= u64::from(share.cost);
        self.calls -= 1;
    }

    #[inline]
    pub(super) fn is_round_over(&self, now: Time) -> bool {
        self.round.is_over(now)
    }

    /// Computes the next size.
    pub(super) fn end_round(&mut self, now: Time, is_shedding: bool, has_queue: bool) {
        let round = std::mem::take(&mut self.round);
        let latency = round.mean_latency();
        let previous_latency = std::mem::replace(&mut self.last_latency, latency);
        self.usual_latency = latency.min(previous_latency);
        let is_queue_growing = self.note_trend(&round, previous_latency);

        let is_failing = is_shedding || round.timeouts >= TIMEOUTS_OF_OVERLOAD;
        if is_failing || (is_queue_growing && latency > round.mean_timeout() / 4) {
            self.is_tolerant = false;
        } else if !has_queue && latency <= self.target {
            self.is_tolerant = self.calls_service;
        }
        self.base_latency.learn(&round, self.target, is_shedding, has_queue);
        self.target = self.target_for(round.mean_timeout());

        let mut size = self.fitting_size(&round).min(GROWTH_MAX * round.highest_load);
        let is_careful = now < self.careful_until && !self.base_latency.is_proven_by(&round);
        if latency <= self.latency_of_disks().min(self.target) && !round.has_many_timeouts() {
            // Any number of calls can share a sync.
            size = self.size.max(GROWTH_MAX * round.highest_load);
        } else if is_careful && latency <= self.target {
            // Quick calls may have passed others that are stuck in a queue. The rate shows that.
            size = size.min(self.size_by_rate(now, &round));
        }
        if self.has_busy_key && !self.is_tolerant {
            // Quick calls have found the key free for a moment, while the others still wait for it.
            size = size.min(self.size.max(self.size_by_rate(now, &round)));
        }
        let is_slow = latency > QUEUE_DELAY.max(self.latency_of_disks());
        if is_shedding && (is_slow || self.has_busy_key) {
            // The base latency may be the queue of another lane, as it often is at a busy key. If
            // all lanes then grew quickly, each would prove a higher one to the others.
            let step = round.mean_cost().max(round.highest_load / 4);
            size = size.min(round.highest_load + step);
        }
        self.round_began = now;
        let may_close = is_failing || has_queue || is_queue_growing;
        self.size = if may_close { size } else { size.max(self.size.min(OPEN_SIZE)) };
    }

    /// Compares a round with the one before. Returns whether load and latency keep rising together.
    fn note_trend(&mut self, round: &Round, previous_latency: u64) -> bool {
        let load = round.mean_load();
        let previous_load = std::mem::replace(&mut self.last_load, load);
        let is_rising = has_risen(previous_latency, round.mean_latency())
            && has_risen(previous_load, load)
            && round.is_in_order()
            && round.calls > CALLS_MIN;
        let weight = if load >= 2 * previous_load { 2 } else { 1 };
        self.rising_rounds = if is_rising { self.rising_rounds + weight } else { 0 };
        self.rising_rounds >= RISING_ROUNDS_OF_OVERLOAD
    }

    fn target_for(&self, timeout: u64) -> u64 {
        if self.is_tolerant {
            return timeout * 2 / 3;
        }
        let base = self.base_latency.get();
        let wanted = base + QUEUE_DELAY.max(base);
        let by_base = wanted.min(timeout / 3).max(base + base / 4);
        let by_disks = (self.latency_of_disks() * 3 / 2).min(timeout * 2 / 3);
        by_base.max(by_disks)
    }

    /// A call waits for the sync that is under way, and then for its own.
    fn latency_of_disks(&self) -> u64 {
        2 * self.disk_time
    }

    /// Returns half as much again as the lane has served within the target, at the rate of a round.
    fn size_by_rate(&self, now: Time, round: &Round) -> u64 {
        let served = round.cost * self.target / now.micros_since(self.round_began).max(1);
        served * 3 / 2 + round.mean_cost()
    }

    fn fitting_size(&self, round: &Round) -> u64 {
        let latency = round.mean_latency();
        let load = round.mean_load();
        let fitting = load.saturating_mul(self.target) / latency;
        // With few calls, the base latency may be the queue of another lane.
        let may_double = round.calls >= CALLS_OF_PROOF || 3 * latency <= 2 * self.target;
        if round.timeouts == round.calls {
            // Their work may still be queued somewhere, and must drain.
            1
        } else if round.has_many_timeouts() {
            fitting.min(load / 2).max(1)
        } else if latency > self.target && !round.is_in_order() && round.timeouts == 0 {
            // The calls have not passed one queue, so a smaller window may not help.
            fitting.min(load * 3 / 4).max(self.size.min(OPEN_SIZE / 4))
        } else if latency > self.target {
            // With smaller steps, it would take long to notice that fewer calls are no faster.
            fitting.clamp(load / 4, load * 3 / 4).max(CALLS_MIN * round.mean_cost())
        } else if self.base_latency.explains(latency) && may_double {
            fitting.max(2 * round.highest_load)
        } else {
            // The added call lets lanes that share a link approach equal windows.
            let used = round.highest_load.min(self.size);
            fitting.max(used + round.mean_cost().max(used / 8))
        }
    }
}

/// Returns whether a value has grown by more than an eighth.
fn has_risen(before: u64, after: u64) -> bool {
    after > before + before / 8
}

#[cfg(test)]
mod tests {
    use super::{super::tests::DEMAND, *};

    // Goal: the latency of a full window is not expected of calls that start after it has shrunk.
    #[test]
    fn smaller_window_is_expected_to_be_quicker() {
        let mut window = Window::new(false, false);
        window.target = 1_000_000;
        window.usual_latency = 1_600_000;
        window.last_load = 128;
        for (size, expected_ms) in [(256, 1_600), (128, 1_600), (64, 800), (32, 400)] {
            window.size = size;
            assert_eq!(window.expected_latency(), Duration::from_millis(expected_ms));
        }
    }

    // Goal: two slow bursts of different sizes prove no base latency if the lane was idle between.
    #[test]
    fn separate_bursts_are_not_compared() {
        for (was_idle, expected) in [(false, 1_000_000), (true, 0)] {
            let mut window = Window::new(false, false);
            let mut now = Time::ZERO;
            for calls in [120, 50] {
                let shares = Vec::from_iter((0..calls).map(|_| window.start(now, DEMAND)));
                now = now + Duration::from_secs(1);
                for share in shares {
                    window.finish(now, share, Ending::Served);
                }
                window.end_round(now, false, false);
                if was_idle {
                    window.reopen();
                }
            }
            assert_eq!(window.base_latency.get(), expected);
        }
    }
}
