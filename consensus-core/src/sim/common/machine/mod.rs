//! The machine of a simulated node: whether its process runs, its clocks, and the faults that wait
//! for it.

mod clock;

pub(crate) use clock::{Clock, NOON};

use crate::{
    base::time::Time,
    protocols::sim_hooks::{fault::Fault, random::Random},
    sim::log::script::FaultEvent,
};

/// Where a process is made to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrashPoint {
    /// Before anything of a step is carried out.
    Before,
    /// When so many effects of a step are carried out, or within a write or sync.
    Between(u64),
    /// Within the sync of a write that is long enough to tear.
    Torn,
    /// When records are durable and the process has not learned so.
    After,
}

impl CrashPoint {
    /// Returns where a fault makes a process end, if it waits for such a moment.
    pub(crate) fn of(fault_event: FaultEvent) -> Option<Self> {
        match fault_event.fault {
            Fault::CrashBefore => Some(Self::Before),
            Fault::CrashBetween => Some(Self::Between(fault_event.pick % 8)),
            Fault::CrashAfter => Some(Self::After),
            Fault::TornWrite => Some(Self::Torn),
            _ => None,
        }
    }
}

/// Whether a node runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProcessState {
    Up,
    Down,
    /// For good: its disk cannot be trusted.
    Lost(String),
}

/// A machine, and the process on it.
#[derive(Debug)]
pub(crate) struct Machine<E> {
    pub(crate) state: ProcessState,
    /// Counts its processes: an event that was meant for one does not reach the next.
    pub(crate) generation: u64,
    pub(crate) clock: Clock,
    /// The events that wait for a paused process; `None` if the process is not paused.
    pub(crate) paused_events: Option<Vec<E>>,
    /// It lost its disk, and its peers refuse it.
    pub(crate) is_excluded: bool,
    pub(crate) planned_crash: Option<CrashPoint>,
    /// Until when its disk is slow, and until when its process learns late of a sync.
    pub(crate) slow_until: Time,
    pub(crate) late_until: Time,
    pub(crate) random: Random,
}

impl<E> Machine<E> {
    /// Makes a machine that was never started.
    pub(crate) fn new(clock: Clock, random: Random) -> Self {
        Self {
            state: ProcessState::Down,
            generation: 0,
            clock,
            paused_events: None,
            is_excluded: false,
            planned_crash: None,
            slow_until: Time::ZERO,
            late_until: Time::ZERO,
            random,
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.state == ProcessState::Up
    }

    /// Tells whether its process of this number runs.
    pub(crate) fn is_running(&self, generation: u64) -> bool {
        self.generation == generation && self.is_up()
    }

    /// Tells whether it runs and does not stand still.
    pub(crate) fn is_responsive(&self) -> bool {
        self.is_up() && self.paused_events.is_none()
    }

    /// Tells whether its disk is slow.
    pub(crate) fn is_slow(&self, now: Time) -> bool {
        self.slow_until > now
    }

    /// Tells whether its process learns late that records are durable.
    pub(crate) fn is_late(&self, now: Time) -> bool {
        self.late_until > now
    }

    /// Ends the faults that wait for it.
    pub(crate) fn clear_faults(&mut self) {
        self.planned_crash = None;
        self.slow_until = Time::ZERO;
        self.late_until = Time::ZERO;
    }
}
