//! The node's clocks: monotonic time for protocols, wall time for commands, and the actor that
//! sends ticks.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use actix::{Actor, AsyncContext, Context, Handler, Message};
use consensus_core::{Time, WallTime, replica::ClockReading};
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use crate::base::{abort::AbortOnPanic, runtime};

/// Source of time that the async runtime does not control. In production it reads the machine's
/// clocks. In tests each node has its own clocks, which disagree.
pub(crate) trait TimeSource: Send + Sync {
    /// Reads the wall clock.
    fn wall(&self) -> WallTime;

    /// Reads a monotonic clock that continues while the machine is suspended. Returns `None` if the
    /// runtime's clock is to be used.
    fn since_boot(&self) -> Option<Duration> {
        None
    }

    /// Returns how far a test has moved the wall clock. That is not a jump for the group to doubt.
    fn skipped(&self) -> Duration {
        Duration::ZERO
    }
}

/// Reads the machine's wall clock. Monotonic time comes from the runtime, so tests can pause it.
pub(crate) struct MachineTimeSource;

impl TimeSource for MachineTimeSource {
    fn wall(&self) -> WallTime {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        WallTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }
}

/// Reads the machine's wall clock, and a monotonic clock that continues while the machine is
/// suspended.
pub(crate) struct NodeTimeSource;

/// Unlike the runtime's clock, this one continues while the machine is suspended.
#[cfg(any(target_os = "linux", target_os = "android"))]
const SINCE_BOOT: ClockId = ClockId::Boottime;

/// Whether this clock continues while the machine is suspended depends on the system. On macOS it
/// does.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const SINCE_BOOT: ClockId = ClockId::Monotonic;

impl TimeSource for NodeTimeSource {
    fn wall(&self) -> WallTime {
        MachineTimeSource.wall()
    }

    fn since_boot(&self) -> Option<Duration> {
        Duration::try_from(clock_gettime(SINCE_BOOT)).ok()
    }
}

/// The clocks of a node, which measure time since its start.
#[derive(Clone)]
pub(crate) struct NodeClock {
    started: Instant,
    /// The calendar's monotonic time at the start.
    since_boot: Option<Duration>,
    /// The wall time at the start.
    wall: WallTime,
    time_source: Arc<dyn TimeSource>,
}

impl fmt::Debug for NodeClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeClock").field("started", &self.started).finish_non_exhaustive()
    }
}

impl NodeClock {
    /// Creates the clock of a node that starts now.
    pub(crate) fn start(time_source: Arc<dyn TimeSource>) -> Self {
        let since_boot = time_source.since_boot();
        // `reading` adds all skipped time, also that from before the start.
        let wall = WallTime(time_source.wall().0 - time_source.skipped().as_millis() as u64);
        Self { started: Instant::now(), since_boot, wall, time_source }
    }

    /// Reads the monotonic clock.
    pub(crate) fn now(&self) -> Time {
        let since_start = match (self.time_source.since_boot(), self.since_boot) {
            (Some(now), Some(started)) => now.saturating_sub(started),
            (None, _) | (_, None) => self.started.elapsed(),
        };
        Time::after_start(since_start)
    }

    /// Returns the wall time, and the wall time at the start plus the monotonic time until `now`.
    pub(crate) fn reading(&self, now: Time) -> ClockReading {
        let since_start = u64::try_from(now.since(Time::ZERO).as_millis()).unwrap_or(u64::MAX);
        let steady = WallTime(self.wall.0.saturating_add(since_start)) + self.time_source.skipped();
        ClockReading { wall: self.wall(), steady }
    }

    /// Reads the wall clock.
    pub(crate) fn wall(&self) -> WallTime {
        self.time_source.wall()
    }
}

/// A receiver of ticks.
pub(crate) trait TickReceiver: Send + Sync {
    /// Sends a tick.
    fn tick(&self);

    /// Returns whether it needs no tick until it gets another input.
    fn is_idle(&self) -> bool {
        false
    }
}

/// Registers a receiver of ticks.
pub(crate) struct Register(pub(crate) Arc<dyn TickReceiver>);

impl Message for Register {
    type Result = ();
}

/// The actor that sends ticks. A tick is an ordinary message, so it is always delivered, and never
/// before older messages.
pub(crate) struct Clock {
    time: NodeClock,
    period: Duration,
    receivers: Vec<Arc<dyn TickReceiver>>,
}

impl Clock {
    /// Starts a clock that ticks every `period`.
    pub(crate) fn launch(time: NodeClock, period: Duration) -> actix::Addr<Self> {
        runtime::start_actor(Self { time, period, receivers: Vec::new() })
    }
}

struct SendTicks;

impl Message for SendTicks {
    type Result = ();
}

impl Actor for Clock {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if !runtime::is_running() {
            return;
        }
        // This is a separate task, because an actor's own timers wait until its mailbox is empty.
        let clock = ctx.address().downgrade();
        let time = self.time.clone();
        let period = self.period;
        runtime::spawn(async move {
            let mut last = time.now();
            let mut skipped = false;
            loop {
                tokio::time::sleep(period).await;
                let now = time.now();
                let late = now.since(last) > period * 4;
                last = now;
                // After a pause of the process or the machine, messages that wait in the sockets
                // are read before the next tick. One of them may be the leader's heartbeat, and an
                // election without a reason would end its term. Only one tick is skipped: a machine
                // that is always late must still tick.
                if late && !skipped {
                    skipped = true;
                    continue;
                }
                skipped = false;
                let Some(clock) = clock.upgrade() else { return };
                clock.do_send(SendTicks);
            }
        });
    }
}

impl Handler<Register> for Clock {
    type Result = ();

    fn handle(&mut self, Register(receiver): Register, _: &mut Self::Context) {
        let _guard = AbortOnPanic("clock");
        self.receivers.push(receiver);
    }
}

impl Handler<SendTicks> for Clock {
    type Result = ();

    fn handle(&mut self, _: SendTicks, _: &mut Self::Context) {
        let _guard = AbortOnPanic("clock");
        for receiver in &self.receivers {
            receiver.tick();
        }
    }
}
