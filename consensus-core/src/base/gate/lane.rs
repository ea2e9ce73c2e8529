//! The calls that wait for one window, and when they are refused.

use std::{collections::VecDeque, time::Duration};

use super::{
    CALL_BYTES, Demand, Ending, Permit, Turn,
    stall::{LONG_STALL, Stall},
    window::{Share, Window, cost_of},
};
use crate::base::time::Time;

/// A lane sheds load until it has refused no call for this long.
const SHEDDING_LASTS: Duration = Duration::from_secs(1);

/// It also sheds load once so many more callers have left than were served.
const ABANDONED_OF_OVERLOAD: u32 = 8;

/// Callers that leave are taken to wait only this long.
const LEAST_PATIENCE: Duration = Duration::from_millis(500);

/// The least time between two searches of the whole queue for calls that have run out of time.
const REVIEW_PERIOD: Duration = Duration::from_millis(50);

/// Quicker calls do not start in parts, because the host's ticks are too far apart for that.
const PACED_FROM: Duration = Duration::from_millis(100);

/// Parts start a quarter of the latency apart, and at most so far.
const PART_PAUSE_MAX: Duration = Duration::from_micros(62_500);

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
    stall: Stall,
    /// How many more callers have lately left than were served.
    abandoned: u32,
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
    /// Whether callers leave before their timeouts.
    are_callers_leaving: bool,
}

impl Shedding {
    /// Returns how long a caller will probably wait for its answer.
    fn patience(self, timeout: Duration) -> Duration {
        if self.are_callers_leaving { timeout.min(LEAST_PATIENCE) } else { timeout }
    }
}

impl<T> Lane<T> {
    pub(super) fn new(first: Demand) -> Box<Self> {
        Box::new(Self {
            window: Window::new(first.calls_service, first.has_busy_key),
            waiting: VecDeque::new(),
            waiting_cost: 0,
            waiting_bytes: 0,
            next_review: Time::ZERO,
            next_part: Time::ZERO,
            cost_of_part: 0,
            shedding: None,
            reopens_at: Some(Time::ZERO),
            stall: Stall::default(),
            abandoned: 0,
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
            if self.stall.has_lasted(now, SHEDDING_LASTS) {
                self.window.forget_rounds();
            }
            self.stall.end(now);
            self.shedding = None;
            self.window.reopen();
        }
        self.window.note_disk_time(demand.disk_time_ms);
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
        let is_next_probe = !self.stall.has_probed(demand.key)
            && self.waiting.back().is_some_and(|last| self.stall.has_probed(last.demand.key));
        if let Some(shedding) = &mut self.shedding
            && now < shedding.until
            && demand.timeout / 2 <= shedding.timeout
            && self.waiting_cost >= self.window.reserve(shedding.patience(demand.timeout))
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
        match ending {
            Ending::Served => {
                self.stall.end(now);
                self.abandoned = self.abandoned.saturating_sub(1);
            }
            Ending::Abandoned => self.note_abandoned(now, share),
            Ending::TimedOut | Ending::Failed => {}
        }
        self.adapt_window(now);
        if self.is_idle() {
            // After a timeout, the work of the call may still be under way.
            let is_drained = ending != Ending::TimedOut && !self.is_shedding(now);
            self.reopens_at = Some(if is_drained { now } else { now + SHEDDING_LASTS });
        }
    }

    /// Callers that leave are less patient than their timeouts say, so they need a short queue.
    #[cold]
    fn note_abandoned(&mut self, now: Time, share: Share) {
        self.cost_of_part = self.cost_of_part.saturating_sub(share.cost.into());
        self.abandoned = (self.abandoned + 1).min(ABANDONED_OF_OVERLOAD);
        if self.abandoned == ABANDONED_OF_OVERLOAD {
            self.shed(now, Duration::from_millis(share.timeout_ms.into()));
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
        // Without a running call, nothing would make the host come back for the next part.
        if now >= self.next_part || self.window.is_unused() {
            self.next_part = now + PART_PAUSE_MAX.min(latency / 4);
            self.cost_of_part = 0;
        }
        while self.window.has_room()
            && (latency < PACED_FROM || self.cost_of_part <= self.window.size() / 2)
            && let Some(waiter) = self.waiting.pop_front()
        {
            if self.is_late(now, &waiter) {
                turns.push(self.refuse(now, waiter));
            } else {
                self.cost_of_part += cost_of(waiter.demand);
                turns.push(self.start(now, waiter));
            }
        }
    }

    /// Starts one more call if all running ones may hang. If it is quick, the window grows.
    fn probe_if_stalled(&mut self, now: Time) -> Option<Turn<T>> {
        if !self.stall.is_probe_due(now, self.window.usual_latency()) {
            return None;
        }
        if self.stall.has_lasted(now, LONG_STALL) {
            self.window.widen_for_slow_calls();
        }
        let is_untried = |waiter: &Waiter<T>| !self.stall.has_probed(waiter.demand.key);
        let waiter = self.waiting.remove(self.waiting.iter().position(is_untried)?)?;
        self.stall.note_probe(now, waiter.demand.key);
        Some(self.start(now, waiter))
    }

    fn refuse_late(&mut self, now: Time, turns: &mut Vec<Turn<T>>) {
        // Most calls have the same timeout, so few of those before the last late one stay.
        let last = self.waiting.iter().rposition(|waiter| self.is_late(now, waiter));
        let Some(last) = last else { return };
        let front = Vec::from_iter(self.waiting.drain(..=last));
        for waiter in front.into_iter().rev() {
            if self.is_late(now, &waiter) {
                turns.push(self.refuse(now, waiter));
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
        } else if self.window.has_room_for(self.waiting_cost) {
            // The last calls of a burst take no other call's place, and the queues that have
            // slowed the earlier ones are draining.
            self.window.expected_latency() / 2
        } else {
            self.window.expected_latency() * 4 / 3
        };
        waiter.deadline <= now + time_needed
    }

    fn is_shedding(&self, now: Time) -> bool {
        self.shedding.is_some_and(|shedding| now < shedding.until)
    }

    fn start(&mut self, now: Time, Waiter { call, demand, deadline }: Waiter<T>) -> Turn<T> {
        self.end_wait(demand);
        let permit = Permit { lane: demand.lane, share: self.window.start(now, demand) };
        Turn::Start(call, permit, deadline.since(now))
    }

    fn refuse(&mut self, now: Time, Waiter { call, demand, .. }: Waiter<T>) -> Turn<T> {
        self.end_wait(demand);
        self.shed(now, demand.timeout);
        Turn::Refuse(call)
    }

    fn end_wait(&mut self, demand: Demand) {
        self.waiting_cost -= cost_of(demand);
        self.waiting_bytes -= CALL_BYTES + demand.bytes;
    }

    fn shed(&mut self, now: Time, timeout: Duration) {
        let present = self.shedding.filter(|shedding| now < shedding.until);
        let timeout = present.map_or(timeout, |shedding| shedding.timeout.max(timeout));
        let are_callers_leaving = self.abandoned == ABANDONED_OF_OVERLOAD
            || present.is_some_and(|shedding| shedding.are_callers_leaving);
        self.shedding =
            Some(Shedding { until: now + SHEDDING_LASTS, timeout, are_callers_leaving });
    }
}
