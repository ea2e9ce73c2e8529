//! The calls that wait for one window, and when they are refused.

use std::{collections::VecDeque, time::Duration};

use super::{
    CALL_BYTES, Demand, Ending, Permit, Turn,
    window::{Share, Window, cost_of},
};
use crate::base::time::Time;

/// A lane sheds load until it has refused no call for this long, or is idle.
const SHEDDING_LASTS: Duration = Duration::from_secs(1);

/// The least time between two searches of the whole queue for calls that have run out of time.
const REVIEW_PERIOD: Duration = Duration::from_millis(50);

/// A full lane has stalled if no call was served for this long, and for twice the usual latency.
const STALL_MIN: Duration = Duration::from_millis(250);

/// Quicker calls do not start in parts, because the host's ticks are too far apart for that.
const PACED_FROM: Duration = Duration::from_millis(100);

const PROBED_KEYS_MAX: usize = 16;

/// A stall of this length is no queue, because the first call in a queue would have ended.
const LONG_STALL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Lane<T> {
    window: Window,
    waiting: VecDeque<Waiter<T>>,
    waiting_cost: u64,
    waiting_bytes: usize,
    next_review: Time,
    next_part: Time,
    cost_of_part: u64,
    shedding: Option<Shedding>,
    /// While the lane is idle: from when on its last overload is forgotten.
    reopens_at: Option<Time>,
    /// When a call was last served, or the lane was last idle.
    advanced_at: Time,
    next_probe: Time,
    /// The keys of the latest calls that have started beyond the window, and may hang too.
    probed_keys: VecDeque<u32>,
}

#[derive(Debug)]
struct Waiter<T> {
    call: T,
    demand: Demand,
    deadline: Time,
}

#[derive(Clone, Copy, Debug)]
struct Shedding {
    until: Time,
    /// The longest timeout that has not sufficed. Much more patient calls may still wait.
    timeout: Duration,
}

impl<T> Lane<T> {
    pub(super) fn new(first: Demand) -> Box<Self> {
        Box::new(Self {
            window: Window::new(first.calls_service),
            waiting: VecDeque::new(),
            waiting_cost: 0,
            waiting_bytes: 0,
            next_review: Time::ZERO,
            next_part: Time::ZERO,
            cost_of_part: 0,
            shedding: None,
            reopens_at: Some(Time::ZERO),
            advanced_at: Time::ZERO,
            next_probe: Time::ZERO,
            probed_keys: VecDeque::new(),
        })
    }

    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.window.is_unused() && self.waiting.is_empty()
    }

    /// Returns whether the lane has work, or has not been asked since it last refused a call.
    pub(super) fn is_in_use(&self) -> bool {
        !self.is_idle() || self.shedding.is_some()
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    #[inline]
    pub(super) fn try_start(&mut self, now: Time, demand: Demand) -> Option<Permit> {
        if self.reopens_at.take().is_some_and(|at| now >= at) {
            if now >= self.advanced_at + SHEDDING_LASTS {
                self.window.forget_rounds();
            }
            self.advanced_at = now;
            self.shedding = None;
            self.window.reopen();
        }
        let may_start = self.waiting.is_empty() && self.window.has_room();
        may_start.then(|| Permit { lane: demand.lane, share: self.window.start(now, demand) })
    }

    pub(super) fn enqueue(
        &mut self,
        now: Time,
        demand: Demand,
        call: T,
        has_memory: bool,
    ) -> Result<(), T> {
        let is_next_probe = !self.probed_keys.contains(&demand.key)
            && self.waiting.back().is_some_and(|last| self.probed_keys.contains(&last.demand.key));
        if let Some(shedding) = &mut self.shedding
            && now < shedding.until
            && demand.timeout / 2 <= shedding.timeout
            && self.waiting_cost >= self.window.reserve(demand.timeout)
            && !is_next_probe
        {
            shedding.until = now + SHEDDING_LASTS;
            return Err(call);
        }
        if !has_memory {
            self.shed(now, demand.timeout);
            return Err(call);
        }
        self.waiting_cost += cost_of(demand);
        self.waiting_bytes += CALL_BYTES + demand.bytes;
        self.waiting.push_back(Waiter { call, demand, deadline: now + demand.timeout });
        Ok(())
    }

    #[inline]
    pub(super) fn finish(&mut self, now: Time, share: Share, ending: Ending) {
        self.window.finish(now, share, ending);
        if ending == Ending::Served {
            self.advanced_at = now;
            self.next_probe = now;
            self.probed_keys.clear();
        }
        self.adapt_window(now);
        if self.is_idle() {
            // After a timeout, the work of the call may still be under way.
            let is_drained = ending != Ending::TimedOut && !self.is_shedding(now);
            self.reopens_at = Some(if is_drained { now } else { now + SHEDDING_LASTS });
        }
    }

    #[inline]
    fn adapt_window(&mut self, now: Time) {
        if self.window.is_round_over(now) {
            self.window.end_round(now, self.is_shedding(now), !self.waiting.is_empty());
        }
    }

    pub(super) fn poll(&mut self, now: Time, turns: &mut Vec<Turn<T>>) {
        if self.waiting.is_empty() {
            return;
        }
        self.adapt_window(now);
        self.start_waiting(now, turns);
        if self.waiting.is_empty() {
            self.waiting.shrink_to_fit();
        } else if now >= self.next_review {
            self.next_review = now + REVIEW_PERIOD;
            self.refuse_late(now, turns);
            turns.extend(self.probe_if_stalled(now));
        }
        if self.is_idle() {
            self.reopens_at = Some(now + SHEDDING_LASTS);
        }
    }

    /// Fills the window. Slow calls start in parts: as one batch, they would use only one link or
    /// disk of their way at a time, and would stay one batch in each round.
    fn start_waiting(&mut self, now: Time, turns: &mut Vec<Turn<T>>) {
        let latency = self.window.usual_latency();
        if now >= self.next_part {
            self.next_part = now + latency.min(STALL_MIN) / 4;
            self.cost_of_part = 0;
        }
        while self.window.has_room()
            && (latency < PACED_FROM || self.cost_of_part <= self.window.size() / 2)
            && let Some(waiter) = self.waiting.pop_front()
        {
            if !self.is_late(now, &waiter) {
                self.cost_of_part += cost_of(waiter.demand);
            }
            turns.push(self.end_wait(now, waiter));
        }
    }

    /// Starts one more call if all running ones may hang. If it is quick, the window grows.
    fn probe_if_stalled(&mut self, now: Time) -> Option<Turn<T>> {
        let stall = now.since(self.advanced_at);
        if stall < STALL_MIN.max(2 * self.window.usual_latency()) || now < self.next_probe {
            return None;
        }
        if stall >= LONG_STALL {
            self.window.widen_for_slow_service();
        }
        let is_untried = |waiter: &Waiter<T>| !self.probed_keys.contains(&waiter.demand.key);
        let waiter = self.waiting.remove(self.waiting.iter().position(is_untried)?)?;
        self.next_probe =
            now + if self.probed_keys.is_empty() { STALL_MIN } else { stall.min(LONG_STALL) };
        self.probed_keys.push_front(waiter.demand.key);
        self.probed_keys.truncate(PROBED_KEYS_MAX);
        Some(self.end_wait(now, waiter))
    }

    fn refuse_late(&mut self, now: Time, turns: &mut Vec<Turn<T>>) {
        // Most calls have the same timeout, so few of those before the last late one stay.
        let last = self.waiting.iter().rposition(|waiter| self.is_late(now, waiter));
        let Some(last) = last else { return };
        let front = Vec::from_iter(self.waiting.drain(..=last));
        for waiter in front.into_iter().rev() {
            if self.is_late(now, &waiter) {
                turns.push(self.end_wait(now, waiter));
            } else {
                self.waiting.push_front(waiter);
            }
        }
    }

    /// Returns whether a call would probably expire if it started now.
    fn is_late(&self, now: Time, waiter: &Waiter<T>) -> bool {
        let time_needed = if self.is_shedding(now) {
            // Younger calls are plenty, so no place is risked on one that might just succeed.
            (self.window.usual_latency() * 4 / 3).max(waiter.demand.timeout / 2)
        } else {
            self.window.expected_latency() * 4 / 3
        };
        waiter.deadline <= now + time_needed
    }

    fn is_shedding(&self, now: Time) -> bool {
        self.shedding.is_some_and(|shedding| now < shedding.until)
    }

    fn end_wait(&mut self, now: Time, waiter: Waiter<T>) -> Turn<T> {
        let is_late = self.is_late(now, &waiter);
        let Waiter { call, demand, deadline } = waiter;
        self.waiting_cost -= cost_of(demand);
        self.waiting_bytes -= CALL_BYTES + demand.bytes;
        if is_late {
            self.shed(now, demand.timeout);
            return Turn::Refuse(call);
        }
        let permit = Permit { lane: demand.lane, share: self.window.start(now, demand) };
        Turn::Start(call, permit, deadline.since(now))
    }

    fn shed(&mut self, now: Time, timeout: Duration) {
        let present = self.shedding.filter(|shedding| now < shedding.until);
        let timeout = present.map_or(timeout, |shedding| shedding.timeout.max(timeout));
        self.shedding = Some(Shedding { until: now + SHEDDING_LASTS, timeout });
    }
}
