//! Tests of how a client handles queries, and the index that comes with a reply.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::{
    Index, ReadLevel, SubmitError,
    client::{Answered, CallError},
};

use crate::{
    client::{NOT_LEADER, asked, command, query},
    driver::{DEADLINE, Driver, PAUSE, RETRY_AFTER},
    runner::id,
};

// Goal: a client with a local replica sends every query to it, whichever node leads. It repeats a
// query only after a refusal, since requests to the local replica cannot be lost.
#[test]
fn queries_go_to_the_local_replica() {
    let mut driver = Driver::with_local_replica(3);
    driver.call(query());
    let (to, first, _) = driver.one_sent();
    assert_eq!(to, id(3), "there need be no leader");
    driver.client.route(Some(id(1)));
    driver.pass(RETRY_AFTER * 4);
    assert!(driver.sent.is_empty());
    assert!(driver.client.awaits(first));

    driver.refuse(first, NOT_LEADER);
    assert!(driver.sent.is_empty() && !driver.client.awaits(first));
    driver.pass(PAUSE);
    let (to, second, _) = driver.one_sent();
    assert_eq!(to, id(3));
    // A call that pauses after a refusal is sent at once when a leader is known.
    driver.refuse(second, NOT_LEADER);
    driver.client.route(Some(id(2)));
    driver.flush();
    assert_eq!(driver.one_sent().0, id(3));
    driver.call(command());
    assert_eq!(driver.one_sent().0, id(2), "the log is the leader's");
}

// Goal: if the local replica has no state, the client sends its queries to the leader, and to no
// other node. There it repeats them like any other call.
#[test]
fn queries_of_a_witness_go_to_the_leader() {
    let mut driver = Driver::with_local_replica(3);
    let call = driver.call(query());
    let (_, first, request) = driver.one_sent();
    driver.refuse(first, SubmitError::NoState { leader: None });
    driver.pass(PAUSE);
    assert!(driver.sent.is_empty(), "there is no leader yet");
    driver.client.reach(Some(id(2)));
    driver.flush();
    assert!(driver.sent.is_empty(), "it may be another witness");
    driver.client.route(Some(id(1)));
    driver.flush();
    let (to, second, same) = driver.one_sent();
    assert_eq!((to, &same), (id(1), &request));
    driver.pass(RETRY_AFTER * 2);
    let (to, third, _) = driver.one_sent();
    assert_eq!(to, id(1), "what goes elsewhere may be lost");
    assert!(driver.client.awaits(second));
    driver.reply(third, b"7");
    assert_eq!(driver.finished.remove(&call), Some(Ok(Bytes::from_static(b"7").into())));
}

// Goal: while no leader is reachable, a client without a local replica sends its queries to the
// member that it can reach. It sends only queries, at their level, and sends them again if it
// reaches another member. A known leader is preferred.
#[test]
fn queries_go_to_a_reachable_replica_without_a_leader() {
    let mut driver = Driver::new();
    let stale = asked(ReadLevel::Stale { max_lag: PAUSE });
    driver.call(command());
    driver.call(stale.clone());
    assert!(driver.sent.is_empty(), "nobody is reached");
    driver.client.reach(Some(id(2)));
    driver.flush();
    let (to, first, request) = driver.one_sent();
    assert_eq!((to, driver.level(&request)), (id(2), Some(ReadLevel::Stale { max_lag: PAUSE })));
    driver.refuse(first, SubmitError::TooStale { age: None });
    driver.pass(PAUSE);
    assert_eq!(driver.one_sent().0, id(2));

    driver.client.reach(None);
    driver.pass(RETRY_AFTER * 2);
    assert!(driver.sent.is_empty());
    driver.client.reach(Some(id(3)));
    driver.flush();
    assert_eq!(driver.one_sent().0, id(3));
    driver.client.route(Some(id(1)));
    driver.flush();
    let told: Vec<_> = driver.sent.drain(..).map(|(to, ..)| to).collect();
    assert_eq!(told, [id(1), id(1)], "the query, and a session for the command");
}

// Goal: the error at a query's deadline says what its level lacked: how old the state may be by
// then, or which index the replica has not applied.
#[test]
fn deadline_error_names_the_missing_guarantee() {
    let mut driver = Driver::with_local_replica(3);
    driver.pass(PAUSE);
    let max_lag = Duration::from_millis(10);
    let stale = driver.call(asked(ReadLevel::Stale { max_lag }));
    let unheard = driver.call(asked(ReadLevel::Stale { max_lag }));
    let index = Index(9);
    let after = driver.call(asked(ReadLevel::After { index }));
    let (_, attempt, _) = driver.sent.remove(0);
    driver.refuse(attempt, SubmitError::TooStale { age: Some(PAUSE) });
    driver.pass(DEADLINE);
    let age = Some(PAUSE + DEADLINE);
    let told = |call| driver.finished.get(&call).cloned();
    assert_eq!(told(stale), Some(Err(CallError::TooStale { max_lag, age })));
    assert_eq!(told(unheard), Some(Err(CallError::TooStale { max_lag, age: None })));
    assert_eq!(told(after), Some(Err(CallError::Behind { index })));
}

// Goal: a caller gets the index of its command with the reply, for use as a token, whichever
// attempt was answered.
#[test]
fn reply_comes_with_its_index() {
    let mut driver = Driver::in_session();
    let call = driver.call(command());
    let (_, attempt, _) = driver.one_sent();
    let answered = Answered { reply: Bytes::from_static(b"7"), index: Some(Index(12)) };
    driver.answer(attempt, Ok(answered.clone()));
    assert_eq!(driver.finished.remove(&call), Some(Ok(answered)));
}
