//! Checks a decision that an operator wants to force, against all that is known of the real one.

use std::time::Duration;

use consensus_core::{
    GroupId, WallTime,
    transaction::{Answer, Decision, TransactionCommand, TransactionId},
};
use tokio::time::timeout;

use super::services::TransactionServices;
use crate::{
    answers::OpenTransaction,
    base::error::{Code, Error, Result},
};

/// A home counts as lost if it is silent for so many election timeouts, within the bounds below.
/// The upper bound keeps the answer within the time limit of the command line.
const SILENT_TIMEOUTS: u32 = 4;
const SILENCE_MIN: Duration = Duration::from_secs(4);
const SILENCE_MAX: Duration = Duration::from_secs(12);

/// Refuses a forced decision that would needlessly apply only a part of a transaction. `rows` are
/// the transaction's rows in `tx list`.
pub(crate) async fn check_forced_decision(
    services: &TransactionServices,
    id: TransactionId,
    rows: &[OpenTransaction],
    forced: Decision,
    election_timeout: Duration,
) -> Result {
    let Some(home_name) = rows.iter().find_map(|row| row.home.as_deref()) else { return Ok(()) };
    let home = find_home(services, home_name);
    let refuse = |reason: &str| {
        let message = format!("the coordinator group {home_name:?} of transaction {id} {reason}");
        Err(Error::new(Code::OrderRefused, message))
    };

    let silence = election_timeout.saturating_mul(SILENT_TIMEOUTS).clamp(SILENCE_MIN, SILENCE_MAX);
    let answer = match recorded_decision(rows) {
        Some(decision) => Some(Answer::Decided(Some(decision))),
        None => ask_home(services, home, id, silence).await,
    };
    let Some(Answer::Decided(actual)) = answer else {
        return check_earlier_overrides(rows, forced);
    };
    match (actual, forced) {
        (Some(Decision::Commit), Decision::Commit) | (Some(Decision::Abort), Decision::Abort) => {
            Ok(())
        }
        (Some(Decision::Commit), Decision::Abort) => {
            refuse("has committed it; force `commit` instead")
        }
        (Some(Decision::Abort), Decision::Commit) => {
            refuse("has aborted it; force `abort` instead")
        }
        (None, Decision::Abort | Decision::Commit) => refuse(
            "is running, and makes the decision itself; wait for the transaction to end, which \
             takes seconds unless you have yet to finish a rolling update",
        ),
    }
}

/// Returns the group that a row names. A row has the id of a group that its node does not host.
fn find_home(services: &TransactionServices, name: &str) -> GroupId {
    let named = GroupId::named(name);
    if services.group(named).is_some() {
        return named;
    }
    let number = name.strip_prefix('g').and_then(|digits| u64::from_str_radix(digits, 16).ok());
    number.map(GroupId).filter(|id| format!("{id:?}") == name).unwrap_or(named)
}

/// Returns the real decision, if a replica of the home has it or an overridden group has learned it.
fn recorded_decision(rows: &[OpenTransaction]) -> Option<Decision> {
    let learned = || rows.iter().filter_map(|row| row.actual.as_ref()?.as_deref());
    if rows.iter().any(|row| row.state == "committed") || learned().any(|name| name == "commit") {
        return Some(Decision::Commit);
    }
    learned().any(|name| name == "abort").then_some(Decision::Abort)
}

async fn ask_home(
    services: &TransactionServices,
    home: GroupId,
    id: TransactionId,
    time_limit: Duration,
) -> Option<Answer> {
    // The rows lack the expiry. With the latest possible one, the home never presumes an abort.
    let question = TransactionCommand::Resolve { id, expires: WallTime(u64::MAX) };
    let answer = services.send_to_group(home, &question, Some(time_limit));
    let (decided, _) = timeout(time_limit, answer).await.ok()?.ok()?.split_off_replies();
    Some(decided)
}

/// Refuses the opposite of a decision that was forced for another group of the transaction.
fn check_earlier_overrides(rows: &[OpenTransaction], forced: Decision) -> Result {
    let (same, opposite) = match forced {
        Decision::Commit => ("commit", "abort"),
        Decision::Abort => ("abort", "commit"),
    };
    let forced_to = |decision| rows.iter().find(|row| row.decision.as_deref() == Some(decision));
    // If both were forced already, the remaining groups must still be able to end.
    if let Some(OpenTransaction { id, group, .. }) = forced_to(opposite)
        && forced_to(same).is_none()
    {
        let message = format!(
            "{group:?} was forced to {opposite} transaction {id}; force `{opposite}` again"
        );
        return Err(Error::new(Code::OrderRefused, message));
    }
    Ok(())
}
