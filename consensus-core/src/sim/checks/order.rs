//! Checks that the order of operations in the log agrees with real time. Each query is held to its
//! read level.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;

use super::log_checker::{CheckResult, Contradiction, Executed, find_execution};
use crate::{
    base::time::Time,
    contract::read::ReadLevel,
    sim::{
        Flaw,
        common::operations::{Asked, Ended, Identity, Operations},
        histories::history::Moment,
        workloads::workload::Body,
    },
};

/// An operation's place in the log, the operation, when it began, and when it ended if that is
/// known.
type LogPosition = (u64, usize, Moment, Option<Moment>);

/// Checks that no operation that ended before another began comes after it in the log.
#[cfg_attr(not(feature = "mutants"), inline)]
pub(crate) fn check_real_time(
    operations: &Operations,
    executed: &BTreeMap<Identity, Executed>,
) -> CheckResult<()> {
    let mut positions: Vec<LogPosition> = Vec::new();
    let mut first: BTreeMap<(&Bytes, &Bytes), Moment> = BTreeMap::new();
    let moments = operations.moments();
    for (operation, asked) in operations.all().iter().enumerate() {
        let ended = asked.returned.as_ref().and_then(|(moment, _, ended)| match ended {
            Ended::Ok(_) | Ended::Applied(_) | Ended::Undone | Ended::Unanswered(_) => {
                Some(*moment)
            }
            Ended::NotApplied(_) | Ended::Unknown(_) => None,
        });
        // A command that is repeated under its idempotency key counts from its first call.
        let mut began = earliest_state(asked, &moments);
        if let (Some(key), Body::Command(command)) = (&asked.key, &asked.body) {
            began = *first.entry((key, command)).or_insert(began);
        }
        let place = match &asked.body {
            Body::Command(_) => {
                find_execution(operation, asked, executed)?.map(|executed| executed.index.0 * 2)
            }
            // A query comes after the last entry that it saw, and before the next one.
            Body::Query(_) => ended.and(asked.seen).map(|seen| seen.0 * 2 + 1),
        };
        if let Some(place) = place {
            positions.push((place, operation, began, ended));
        }
    }
    positions.sort_unstable();

    // The operation that began last, of all at earlier places.
    let mut latest: Option<(Moment, usize)> = None;
    for equal in positions.chunk_by(|left, right| left.0 == right.0) {
        for (_, operation, _, ended) in equal {
            if let (Some(ended), Some((began, other))) = (ended, latest)
                && *ended < began
            {
                let what = describe_disorder(operations, *operation, other, equal);
                let involved = [*operation, other];
                return Err(Contradiction::new(Flaw::Linearizability, what, &involved));
            }
        }
        let begun = equal.iter().map(|(_, operation, began, _)| (*began, *operation)).max();
        latest = latest.max(begun);
    }
    Ok(())
}

/// Describes an operation that ended before `other` began and comes after it in the log.
fn describe_disorder(
    operations: &Operations,
    operation: usize,
    other: usize,
    at: &[LogPosition],
) -> String {
    let later = operations.get(other);
    let index = at.first().map_or(0, |(place, ..)| place / 2);
    let lag = match later.level {
        ReadLevel::Stale { max_lag } => format!(" more than {max_lag:?}"),
        ReadLevel::Linearizable | ReadLevel::Lease | ReadLevel::After { .. } => String::new(),
    };
    match (&operations.get(operation).body, &later.body) {
        (Body::Command(_), Body::Query(_)) => format!(
            "a query began{lag} after the command at {index} was acknowledged, but does not see it"
        ),
        (Body::Command(_) | Body::Query(_), _) => {
            "an operation that ended before another began takes effect after it".to_owned()
        }
    }
}

/// Returns a moment for a query: the query must see every operation that ended before it.
fn earliest_state(asked: &Asked, moments: &[(Time, Moment)]) -> Moment {
    match asked.level {
        ReadLevel::Linearizable => asked.invoked,
        // While clocks differ by no more than is declared, reads under a lease are linearizable.
        ReadLevel::Lease if !asked.clocks_betray => asked.invoked,
        ReadLevel::Lease => Moment(0),
        ReadLevel::Stale { max_lag } => {
            let since = asked.invoked_at - in_true_time(max_lag);
            let at = moments.partition_point(|(time, _)| *time < since);
            moments.get(at).map_or(asked.invoked, |(_, moment)| *moment)
        }
        // Such a query must see the command that its token belongs to. `check_tokens` checks that.
        ReadLevel::After { .. } => Moment(0),
    }
}

/// Returns how much true time may pass while a simulated node's clock counts `local`. The clock is
/// slow by a twentieth at most.
pub fn in_true_time(local: Duration) -> Duration {
    local + local / 19 + Duration::from_micros(1)
}

/// Checks that each query with a token saw the command that the token belongs to.
pub(crate) fn check_tokens(
    operations: &Operations,
    executed: &BTreeMap<Identity, Executed>,
) -> CheckResult<()> {
    for (operation, asked) in operations.all().iter().enumerate() {
        let (Some(Ended::Ok(_) | Ended::Unanswered(_)), Some(seen), Some(after)) =
            (asked.ended(), asked.seen, asked.after)
        else {
            continue;
        };
        let command = operations.get(after);
        let Some(place) = find_execution(after, command, executed)? else { continue };
        if seen < place.index {
            let what = format!(
                "a query with the token of the command at {} saw the log only up to {seen}",
                place.index
            );
            return Err(Contradiction::new(Flaw::Session, what, &[operation, after]));
        }
    }
    Ok(())
}
