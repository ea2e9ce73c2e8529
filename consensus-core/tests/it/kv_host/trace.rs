//! Formats roles and answers for traces.

use consensus_core::{LogProtocol, SubmitError, replica::Reply};

use crate::{
    kv::{self, Answer},
    runner::or_none,
};

/// Formats the role and the term of a process: `leader@2`.
pub(crate) fn role_and_term(process: &impl LogProtocol) -> String {
    let status = process.status();
    format!("{}@{}", status.role, status.term)
}

/// Formats the reply to a command.
pub(super) fn reply(reply: &Reply) -> String {
    match reply {
        Ok(reply) if reply.len() == 8 => "session".into(),
        Ok(reply) => or_none(kv::number(reply)),
        Err(rejection) => format!("{rejection:?}"),
    }
}

/// Formats the answer to a query.
pub(super) fn answer(reply: &Reply) -> String {
    match reply {
        Ok(reply) => match rmp_serde::from_slice(reply).expect("an answer of the state machine") {
            Answer::Value(value) => or_none(value),
            Answer::History(keys) => keys.join(" "),
        },
        Err(rejection) => format!("{rejection:?}"),
    }
}

/// Formats the reason for a refusal, and the outcome that the caller may assume.
pub(super) fn refusal(error: &SubmitError) -> String {
    let why = match error {
        SubmitError::NoState { leader } => format!("no state, leader={}", or_none(*leader)),
        SubmitError::NotLeader { leader } => format!("not leader, leader={}", or_none(*leader)),
        SubmitError::Busy { limit } => format!("busy, limit={limit}"),
        SubmitError::StorageFull => "storage full".into(),
        SubmitError::LeadershipLost => "leadership lost".into(),
        _ => format!("{error}"),
    };
    format!("{why} ({:?})", error.outcome())
}
