//! Transactions of callers, for state machines with commands that transactions may use.
//!
//! Each transaction has several calls to the group, which all take effect or none. Transactions
//! across groups run in the search over whole nodes.

use bytes::Bytes;

use super::workload::{AnyWorkload, Body};
use crate::{
    base::{
        codec::{Decode, Encode},
        time::WallTime,
    },
    contract::read::ReadLevel,
    protocols::sim_hooks::random::Random,
    state::{
        effects::EffectCommand,
        items::Collected,
        replica::{AnyState, GroupCommand, Reply, StateType},
        state_machine::operation_name,
        transaction::{Answer, Call, Site, TransactionCommand, TransactionId, carry_out},
    },
};

/// The maximum number of calls of a transaction.
const CALLS_MAX: u64 = 4;

/// The stream of random numbers for transactions. Other streams do not depend on it.
const TRANSACTIONS: u64 = 6;

/// Returns an operation as a call of a transaction, if it can be one.
fn to_call(state: &StateType, body: &Body) -> Option<Call> {
    match body {
        Body::Query(query) => Some(Call::Query(query.clone())),
        Body::Command(command) => {
            let name = operation_name(command).unwrap_or_default();
            (state.is_transactional)(name).then(|| Call::Command(command.clone()))
        }
    }
}

/// Turns half of the commands that transactions may use into transactions with further calls.
pub(crate) fn combine(state: &StateType, bodies: &mut [(Body, ReadLevel)], seed: u64) {
    let mut random = Random::new(seed, TRANSACTIONS);
    let calls: Vec<Call> = bodies.iter().filter_map(|(body, _)| to_call(state, body)).collect();
    for (body, _) in bodies {
        let Some(first @ Call::Command(_)) = to_call(state, body) else { continue };
        if random.below(2) == 0 {
            continue;
        }
        let others = (0..random.below(CALLS_MAX)).filter_map(|_| random.pick(&calls).cloned());
        let command = TransactionCommand::Commit {
            calls: std::iter::once(first).chain(others.collect::<Vec<_>>()).collect(),
            id: TransactionId(u128::from(random.any()) << 64 | u128::from(random.any())),
            expires: WallTime(u64::MAX),
            waits: true,
            key: None,
            participants: Vec::new(),
            replies: Bytes::new(),
            procedure: None,
        };
        *body = Body::Command(GroupCommand::Transaction(command).encoded().into());
    }
}

/// Returns the calls of a transaction; `None` for a command of the user.
pub(crate) fn calls_in(command: &[u8]) -> Option<Vec<Call>> {
    if !GroupCommand::is_encoded_in(command) {
        return None;
    }
    match GroupCommand::decode_all(Bytes::copy_from_slice(command)) {
        Ok(GroupCommand::Transaction(TransactionCommand::Commit { calls, .. })) => Some(calls),
        Ok(_) | Err(_) => None,
    }
}

/// Carries out the calls of a transaction on a state.
pub(crate) fn execute(
    state: &mut Box<dyn AnyState>,
    site: Site<'_>,
    calls: &[Call],
) -> (Reply, Collected) {
    let mut changed = state.copy(None);
    let (answer, effects) = match carry_out(&mut *changed, site, calls, None) {
        Ok((replies, effects)) => {
            *state = changed;
            (Answer::Accepted { replies }, effects)
        }
        Err(refused) => (refused, Collected::default()),
    };
    (Ok(answer.encoded().into()), effects)
}

fn to_body(call: &Call) -> Body {
    match call {
        Call::Command(command) => Body::Command(command.clone()),
        Call::Query(query) => Body::Query(query.clone()),
    }
}

/// Describes an operation, for people.
pub(crate) fn describe(workload: &dyn AnyWorkload, body: &Body) -> String {
    match calls_in(body.bytes()) {
        None => EffectCommand::in_request(body.bytes())
            .map_or_else(|| workload.describe(body), |command| format!("{command:?}")),
        Some(calls) => {
            let calls: Vec<_> =
                calls.iter().map(|call| workload.describe(&to_body(call))).collect();
            format!("transaction: {}", calls.join("; "))
        }
    }
}

/// Describes the reply to an operation, for people.
pub(crate) fn describe_reply(workload: &dyn AnyWorkload, body: &Body, reply: &Bytes) -> String {
    let Some(calls) = calls_in(body.bytes()) else { return workload.describe_reply(body, reply) };
    let described = |call: usize, reply: &Bytes| match calls.get(call) {
        Some(call) => workload.describe_reply(&to_body(call), reply),
        None => "a reply without a call".to_owned(),
    };
    match Answer::decode_all(reply.clone()) {
        Ok(Answer::Accepted { replies }) => {
            let replies = replies.iter().enumerate().map(|(call, reply)| described(call, reply));
            replies.collect::<Vec<_>>().join("; ")
        }
        Ok(Answer::Refused { call, reply }) => {
            let reply = described(call as usize, &reply);
            format!("refused by call {}: {reply}", call + 1)
        }
        Ok(Answer::Failed { call, rejection }) => {
            format!("aborted by call {}: {rejection}", call + 1)
        }
        Ok(other) => format!("{other:?}"),
        Err(error) => format!("an unreadable answer: {error}"),
    }
}
