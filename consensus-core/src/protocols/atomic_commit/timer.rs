//! The timer of a role, with pauses that grow.

use std::time::Duration;

use twox_hash::XxHash3_64;

use crate::{base::time::Time, contract::membership::voters::NodeId};

/// How often the pause may double: up to 16 times the first one.
const DOUBLINGS_MAX: u32 = 4;

/// A timer that fires repeatedly. Each pause is up to twice as long as the one before.
///
/// To each pause it adds a pseudorandom part that depends on the node. So nodes that compete do not
/// keep the same pace (PAX-P08).
#[derive(Clone, Debug)]
pub(super) struct Timer {
    node: NodeId,
    first_pause: Duration,
    doublings: u32,
    pauses: u64,
    at: Option<Time>,
}

impl Timer {
    /// Creates a timer that does not run.
    pub(super) fn new(node: NodeId, first_pause: Duration) -> Self {
        Self { node, first_pause, doublings: 0, pauses: 0, at: None }
    }

    /// Starts the timer again, with the first pause.
    pub(super) fn start(&mut self, now: Time) {
        self.rest(now, 0);
    }

    /// Starts the timer with a pause that has doubled this many times.
    pub(super) fn rest(&mut self, now: Time, doublings: u32) {
        self.doublings = doublings.min(DOUBLINGS_MAX);
        self.pauses += 1;
        let pause = self.first_pause * (1 << self.doublings);
        let random = XxHash3_64::oneshot_with_seed(self.node.number(), &self.pauses.to_le_bytes());
        let jitter = random % (pause.as_nanos() as u64 / 2).max(1);
        self.at = Some(now + pause + Duration::from_nanos(jitter));
    }

    /// Stops the timer.
    pub(super) fn stop(&mut self) {
        self.at = None;
    }

    /// Returns whether the timer fires. If so, the next pause begins.
    pub(super) fn fires(&mut self, now: Time) -> bool {
        let fires = self.at.is_some_and(|at| now >= at);
        if fires {
            self.rest(now, self.doublings + 1);
        }
        fires
    }
}
