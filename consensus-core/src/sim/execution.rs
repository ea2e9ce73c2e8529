//! Runs commands and queries on a state machine without a replica.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::{
    encoding::read_value,
    replica::{Rejection, Reply, encode_reply},
    state_machine::{Cx, StateMachine},
};

/// Tells whether a rejection means that the command was not executed.
pub(super) fn is_refusal(rejection: Rejection) -> bool {
    match rejection {
        Rejection::Panicked | Rejection::ReplyTooLarge | Rejection::ReplyDropped => false,
        Rejection::Malformed
        | Rejection::UnknownSession
        | Rejection::AlreadyAnswered
        | Rejection::SessionWindow
        | Rejection::RequestReused
        | Rejection::KeyReused
        | Rejection::Locked => true,
    }
}

/// Runs a command. Since version 1 of the framework, its reply is refused if it would be read back
/// as another value.
pub(super) fn execute<S: StateMachine>(
    state: &mut S,
    (mut cx, framework): (Cx, u32),
    command: &[u8],
) -> Reply {
    let reply = catch_unwind(AssertUnwindSafe(|| {
        let command = read_value(command).map_err(|_| Rejection::Malformed)?;
        encode_reply(&mut Vec::new(), &state.apply(&mut cx, command), framework >= 1)
    }));
    reply.unwrap_or(Err(Rejection::Panicked))
}

pub(super) fn answer_of<S: StateMachine>(state: &S, query: &[u8]) -> Reply {
    let answer = catch_unwind(AssertUnwindSafe(|| {
        let query = read_value(query).map_err(|_| Rejection::Malformed)?;
        encode_reply(&mut Vec::new(), &state.answer(query), true)
    }));
    answer.unwrap_or(Err(Rejection::Panicked))
}
