//! Rules for values that must fit together. The error for a broken rule names the values and their
//! sources.

use std::time::Duration;

use consensus_core::{
    Capability,
    raft::{self, ConfigError},
};

use super::{
    key::Setting,
    kind::Typed,
    layers::{Layers, Selector, Sourced},
    table::{CHECK_QUORUM, CLOCK_DRIFT, ELECTION_TIMEOUT, HEARTBEAT, LEASE, PROTOCOL},
};
use crate::base::error::{Code, Error, Result};

/// Checks the effective values for a node, or for a group on it.
pub(super) fn check(layers: &Layers, selector: Selector<'_>) -> Result {
    let rules = [check_timing, check_leases];
    rules.iter().try_for_each(|rule| rule(layers, selector))
}

/// Heartbeats must be much more frequent than election timeouts.
fn check_timing(layers: &Layers, selector: Selector<'_>) -> Result {
    let election_timeout = find_value(layers, selector, &ELECTION_TIMEOUT);
    let heartbeat = find_value(layers, selector, &HEARTBEAT);
    raft::check_timing(election_timeout.value, heartbeat.value).map_err(|error| {
        let heartbeat_name = heartbeat.origin.name_to_change(&HEARTBEAT.key);
        let message = match error {
            ConfigError::ZeroHeartbeat => format!(
                "the heartbeat is zero ({}); set {heartbeat_name} to a longer time",
                heartbeat.origin
            ),
            ConfigError::HeartbeatTooLong { heartbeat_max, .. } => format!(
                "a heartbeat every {:?} ({}) is too slow for the election timeout of {:?} ({}): \
                 set {heartbeat_name} to {}ms or less, or {} to {}ms or more",
                heartbeat.value,
                heartbeat.origin,
                election_timeout.value,
                election_timeout.origin,
                // Whole milliseconds, because that is how durations are written.
                heartbeat_max.as_millis(),
                election_timeout.origin.name_to_change(&ELECTION_TIMEOUT.key),
                whole_milliseconds(heartbeat.value) * 3,
            ),
            other => other.to_string(),
        };
        Error::new(Code::Config, message)
    })
}

/// Leases require voters that refuse other candidates while they have a leader.
fn check_leases(layers: &Layers, selector: Selector<'_>) -> Result {
    let lease = find_value(layers, selector, &LEASE);
    if lease.value
        && let Err(reason) = find_value(layers, selector, &PROTOCOL).value.check(Capability::Leases)
    {
        return Err(Error::new(
            Code::Config,
            format!("lease is on ({}), but {reason}", lease.origin),
        ));
    }
    let check_quorum = find_value(layers, selector, &CHECK_QUORUM);
    let drift = find_value(layers, selector, &CLOCK_DRIFT);
    let percent = u8::try_from(drift.value).unwrap_or(u8::MAX);
    raft::check_lease(lease.value, check_quorum.value, percent).map_err(|error| {
        let message = match error {
            ConfigError::LeaseWithoutQuorumCheck => format!(
                "lease is on ({}), which requires check_quorum, but that is off ({}); set {} to \
                 true, or {} to false",
                lease.origin,
                check_quorum.origin,
                check_quorum.origin.name_to_change(&CHECK_QUORUM.key),
                lease.origin.name_to_change(&LEASE.key),
            ),
            other => other.to_string(),
        };
        Error::new(Code::Config, message)
    })
}

fn whole_milliseconds(duration: Duration) -> u128 {
    duration.as_micros().div_ceil(1_000)
}

fn find_value<T: Typed>(
    layers: &Layers,
    selector: Selector<'_>,
    setting: &Setting<T>,
) -> Sourced<T> {
    let found = layers.find(&setting.key, selector).expect("a setting of a rule has a default");
    let value = T::from_value(found.value).expect("a value is of its setting's kind");
    Sourced { value, origin: found.origin }
}
