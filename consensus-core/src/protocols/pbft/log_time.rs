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
//!
//! A request that is dated by a correct clock may then seem to have expired. So replicas *report* the
//! time in the log to a remote client, which dates its next requests by it. No rule against replays
//! is relaxed for this.

use std::time::Duration;

use bytes::Bytes;

use super::{
    Pbft,
    client_table::REQUEST_LIFETIME,
    keys::Digest,
    message::{Message, Reply},
    request::{ClientId, Request, RequestBody},
    state::State,
};
use crate::{
    base::time::{Time, WallTime},
    contract::process::Effects,
};

/// The instance of a replica's key with which it vouches. Hosts draw lower ones.
const VOUCHING_INSTANCE: u64 = u64::MAX;

const VOUCH_EVERY: Duration = Duration::from_secs(1);

/// A remote client numbers its requests from here on once it dates them by the log.
pub(super) const FIRST_NUMBER_BY_LOG: u64 = 1 << 63;

/// A client whose request is dated earlier than the log by more than this gets a report.
const UNREPORTED_LAG_MAX: Duration = Duration::from_secs(60);

/// Returns the time that commands see.
pub fn log_time_of(state: &State) -> WallTime {
    state.log_time()
}

/// Returns the report for the client of a request, if it needs one.
pub fn report_log_time(request: &RequestBody, log_time: WallTime) -> Option<Reply> {
    (log_time.since(request.time) > UNREPORTED_LAG_MAX).then(|| Reply {
        request: digest_in_report(request.digest()),
        responses: vec![Bytes::copy_from_slice(&log_time.0.to_le_bytes())],
    })
}

/// Returns the time in a reply that is a report for the request with this digest.
pub(super) fn reported_log_time(reply: &Reply, request: Digest) -> Option<WallTime> {
    let [time] = &reply.responses[..] else { return None };
    let time = u64::from_le_bytes(time[..].try_into().ok()?);
    (reply.request == digest_in_report(request)).then_some(WallTime(time))
}

/// No request has this digest, so clients of earlier releases ignore a report.
fn digest_in_report(request: Digest) -> Digest {
    Digest::of("log time", &[request.as_bytes()])
}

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
        let entries = keyring.replicas.values().filter_map(|key| self.clients.keys.get(&key.id()));
        let vouched =
            entries.filter_map(|entry| Some(entry.instances.get(&VOUCHING_INSTANCE)?.time));
        // This is empty unless the log is ahead of the clocks, or a replica is faulty.
        let mut ahead = Vec::from_iter(vouched.filter(|time| *time > self.clients.time));
        ahead.sort_unstable();
        let distrusted = keyring.faulty_max();
        ahead.iter().nth_back(distrusted).copied().unwrap_or(self.clients.time)
    }

    /// Returns whether a request was withheld for too long while the log was ahead.
    ///
    /// The client table measures the age by the time of batches. That suits remote clients while
    /// they date their requests by their clocks. But replicas always date theirs by the log.
    pub(super) fn has_expired_in_log(&self, request: &RequestBody, log_time: WallTime) -> bool {
        let is_dated_by_log = || {
            request.number >= FIRST_NUMBER_BY_LOG
                || self.config.keyring().is_replica(request.client.key)
        };
        log_time.since(request.time) > REQUEST_LIFETIME && is_dated_by_log()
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
