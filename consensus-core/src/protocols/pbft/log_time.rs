//! Lets the time in the log pass while it is ahead of the clocks.
//!
//! Commands see the latest time of a batch, and backups accept only times near their own clocks. So
//! after clocks that were ahead are corrected, that time stands still. Each replica then *vouches*
//! once a second for a slightly later time, and the log has the latest time for which f + 1 replicas
//! have vouched. One of them is correct, so faulty ones cannot make the time pass faster.
//!
//! A replica vouches with an empty request of a reserved instance, whose time the client table
//! keeps like that of any other. Correct replicas send none before all members know this rule. So
//! earlier releases compute the same table and the same time, whatever faulty replicas send.

use std::time::Duration;

use super::{
    Pbft,
    client_table::REQUEST_LIFETIME,
    message::Message,
    request::{ClientId, Request, RequestBody},
    state::State,
};
use crate::{
    base::{
        node_mutant::Mutant as NodeMutant,
        time::{Time, WallTime},
    },
    contract::process::Effects,
};

/// The version of the framework from which PBFT replicas vouch for times, and may demand the
/// decisions of transactions.
pub const VOUCHED_TIME_FROM: u32 = 8;

/// The instance of a replica's key with which it vouches. Hosts draw lower ones.
const VOUCHING_INSTANCE: u64 = u64::MAX;

const VOUCH_EVERY: Duration = Duration::from_secs(1);

/// This replica's part in vouching.
#[derive(Clone, Debug, Default)]
pub(super) struct Pace {
    /// By how much the time passes in `VOUCH_EVERY`.
    step: Duration,
    /// The latest time that the log is known to have had. A restored state brings its own.
    reached: WallTime,
    last_request: Option<Request>,
    due: Time,
}

impl State {
    pub(super) fn on_pace(&mut self, reached: WallTime, slowdown_percent: u8) {
        let pace = self.pace.get_or_insert_default();
        pace.step = VOUCH_EVERY * u32::from(100_u8.saturating_sub(slowdown_percent)) / 100;
        pace.reached = pace.reached.max(reached);
    }

    /// Returns the time that commands see. It depends only on the executed batches.
    pub(super) fn log_time(&self) -> WallTime {
        let keyring = self.config.keyring();
        let vouched_by = |replica| {
            let entry = self.clients.keys.get(&keyring.replica(replica)?.id())?;
            Some(entry.instances.get(&VOUCHING_INSTANCE)?.time)
        };
        let mut times = Vec::from_iter(keyring.replicas().filter_map(vouched_by));
        times.sort_unstable();
        let trusts_any = self.config.log.node_bugs().has(NodeMutant::TimeOfOneReplica);
        let distrusted = if trusts_any { 0 } else { keyring.faulty_max() };
        let vouched = times.into_iter().nth_back(distrusted).unwrap_or_default();
        vouched.max(self.clients.time)
    }

    /// Returns whether a replica's request was withheld for too long while the log was ahead.
    ///
    /// The client table measures the age by the time of batches. That suits remote clients, which
    /// date their requests by their clocks. But replicas date theirs by the log.
    pub(super) fn has_expired_in_log(&self, request: &RequestBody) -> bool {
        self.log_time().since(request.time) > REQUEST_LIFETIME
            && self.config.keyring().is_replica(request.client.key)
            && !self.config.log.node_bugs().has(NodeMutant::RequestOutlivesKey)
    }

    /// Vouches for the next time, if that is due and the log is ahead of this node's clock.
    pub(super) fn vouch_for_time(&mut self, wall: WallTime, out: &mut Effects<Pbft>) {
        let Some(time) = self.take_due_time(wall) else { return };
        let client = ClientId { instance: VOUCHING_INSTANCE, ..self.config.client() };
        // The time also serves as the number, which must grow across restarts.
        let body = RequestBody::new(client, time.0, time);
        if !self.is_voter() || !self.reaches_quorum() || !self.clients.is_fresh(&body) {
            return;
        }
        let request = self.config.signer().sign_request(body);
        self.pace.get_or_insert_default().last_request = Some(request.clone());
        self.pool.add(request.clone(), self.now);
        self.send_all(&Message::Request(request), out);
    }

    fn take_due_time(&mut self, wall: WallTime) -> Option<WallTime> {
        if self.now < self.pace.as_ref()?.due {
            return None;
        }
        let log_time = self.log_time();
        let pace = self.pace.as_mut()?;
        pace.due = self.now + VOUCH_EVERY;
        pace.reached = pace.reached.max(log_time);
        if pace.reached.since(wall) <= self.config.byzantine.clock_error_max {
            return None;
        }
        let previous = match &pace.last_request {
            Some(request) if self.pool.contains(request) => return None,
            Some(request) => request.body.time,
            None => pace.reached,
        };
        // Counting on from the log would add up the steps of all replicas. Running far ahead of it
        // would let a faulty replica make the time jump.
        Some((previous + pace.step).clamp(pace.reached, pace.reached + 2 * pace.step))
    }
}
