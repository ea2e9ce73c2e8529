//! The planned calls of a run.

use bytes::Bytes;

use super::{CALLS, Environment, FaultEvent, PlannedCall, RequestedLevel, draw_times};
use crate::{
    contract::read::ReadLevel,
    protocols::sim_hooks::{fault::Faults, random::Random},
    sim::{common::plan::Plan, workloads::workload::Body},
    state::{effects::EffectCommand, request::split_key},
};

pub(super) fn calls(
    plan: &Plan,
    environment: &Environment,
    bodies: Vec<(Body, ReadLevel)>,
    fault_events: &[FaultEvent],
) -> Vec<PlannedCall> {
    let mut random = Random::new(plan.seed(), CALLS);
    let keyed = if environment.sessions_expire { 0 } else { random.below(500_000) };
    let mut times = draw_times(plan, environment, fault_events, &mut random, bodies.len());
    times.sort_unstable();
    let mut calls = Vec::with_capacity(times.len());
    for (number, (at, (body, declared))) in times.into_iter().zip(bodies).enumerate() {
        let key = matches!(body, Body::Command(_)) && random.happens(keyed);
        // Sometimes a caller uses the key of another call for a different command.
        let other = calls.get(number / 2).filter(|other: &&PlannedCall| other.body != body);
        let is_calm = plan.faults() == Faults::NONE;
        let reused = other.is_some_and(|other| {
            random.happens(30_000) && state_of(&other.body) == state_of(&body)
        }) && !is_calm;
        let number = if reused { number / 2 } else { number };
        let key = key.then(|| Bytes::from(format!("op{number}")));
        // Some callers give up early. Most wait longer than a change of leaders takes.
        let time_limit = match random.below(10) {
            0 if !is_calm => {
                random.between(environment.election_timeout / 10, environment.election_timeout)
            }
            _ => {
                random.between(environment.election_timeout * 5, environment.election_timeout * 40)
            }
        };
        let read_level = if is_calm {
            RequestedLevel::Level(declared)
        } else {
            draw_read_level(environment, declared, &mut random)
        };
        calls.push(PlannedCall { at, body, pick: random.any(), key, time_limit, read_level });
    }
    calls
}

/// Returns the state of a family for which the idempotency key of a call counts.
fn state_of(body: &Body) -> Option<Vec<u8>> {
    let (Body::Command(request) | Body::Query(request)) = body;
    match EffectCommand::in_request(request) {
        Some(EffectCommand::Delete(key)) => Some(key.into_bytes()),
        Some(_) | None => split_key(request).map(|(key, _)| key.to_vec()),
    }
}

/// Draws the level at which a caller reads. `declared` is the level that the state machine declares
/// for the query.
pub(super) fn draw_read_level(
    environment: &Environment,
    declared: ReadLevel,
    random: &mut Random,
) -> RequestedLevel {
    match random.below(10) {
        0..4 if environment.leases.is_on => RequestedLevel::Level(ReadLevel::Lease),
        0..5 => RequestedLevel::Level(declared),
        5 => RequestedLevel::Level(ReadLevel::Linearizable),
        6..8 => {
            let timeout = environment.election_timeout;
            let lags = [timeout / 50, timeout / 4, timeout, timeout * 4];
            let max_lag = random.pick(&lags).copied().unwrap_or(timeout);
            if environment.leases.has_excess_drift {
                // If a clock is so far off, the age of a state is unknown.
                return RequestedLevel::Level(ReadLevel::Linearizable);
            }
            RequestedLevel::Level(ReadLevel::Stale { max_lag })
        }
        _ => RequestedLevel::AfterCommand(random.any()),
    }
}
