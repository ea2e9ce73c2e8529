//! Tests of a client's routing and retries, and of the results that its callers get.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Index, Outcome, ReadLevel, SubmitError, WallTime,
    client::{Ask, Attempt, CallError, CallId, Failure, Request, Terms},
    replica::{Body, Envelope, Rejection, RequestId, SESSION_WINDOW, SessionId},
};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use crate::{
    driver::{DEADLINE, Driver, PAUSE, RETRY_AFTER},
    runner::id,
};

pub(crate) fn command() -> Ask {
    Ask::Command(Bytes::from_static(b"command"))
}

fn keyed() -> Ask {
    Ask::Keyed { key: Bytes::from_static(b"key"), command: Bytes::from_static(b"command") }
}

pub(crate) fn asked(level: ReadLevel) -> Ask {
    Ask::Query { query: Bytes::from_static(b"query"), level }
}

pub(crate) fn query() -> Ask {
    asked(ReadLevel::Linearizable)
}

pub(crate) const NOT_LEADER: SubmitError = SubmitError::NotLeader { leader: None };

fn body(request: &Request) -> Body {
    let Request::Propose(envelope) = request else { panic!("{request:?} is no proposal") };
    Envelope::of_entry(envelope.clone()).expect("a client sends envelopes").body
}

pub(crate) fn identity(request: &Request) -> (SessionId, RequestId, RequestId) {
    match body(request) {
        Body::InSession { session, request, low, .. } => (session, request, low),
        other => panic!("{other:?} is in no session"),
    }
}

// Goal: nothing is sent without a leader, and commands are only sent once a session is open.
#[test]
fn command_waits_for_leader_and_session() {
    let mut driver = Driver::new();
    driver.call(command());
    assert!(driver.sent.is_empty());

    driver.client.route(Some(id(2)));
    driver.flush();
    let (to, attempt, request) = driver.one_sent();
    assert_eq!((to, body(&request)), (id(2), Body::Open));

    driver.reply(attempt, &SessionId::from(Index(9)).0.to_le_bytes());
    let (_, _, request) = driver.one_sent();
    assert_eq!(identity(&request), (SessionId(9), RequestId(1), RequestId(1)));
}

// Goal: queries and commands under a key need no session, and are not sent again when one opens.
#[test]
fn only_commands_need_a_session() {
    let mut driver = Driver::new();
    driver.client.route(Some(id(1)));
    driver.call(keyed());
    let (_, keyed_attempt, request) = driver.one_sent();
    assert!(matches!(body(&request), Body::Keyed { .. }));
    driver.call(query());
    assert_eq!(
        driver.one_sent().2,
        Request::Query { query: Bytes::from_static(b"query"), level: ReadLevel::Linearizable }
    );

    driver.call(command());
    let (_, attempt, _) = driver.one_sent();
    driver.reply(attempt, &7_u64.to_le_bytes());
    assert!(driver.sent.is_empty(), "the command cannot name a predecessor without a number");
    driver.reply(keyed_attempt, b"");
    identity(&driver.one_sent().2);
}

// Goal: a request names the oldest unanswered one, so that replicas can drop earlier replies.
#[test]
fn request_names_the_oldest_unanswered_one() {
    let mut driver = Driver::in_session();
    driver.call(command());
    let (_, second, request) = driver.one_sent();
    assert_eq!(identity(&request), (SessionId(7), RequestId(2), RequestId(2)));
    driver.call(command());
    assert_eq!(identity(&driver.one_sent().2).2, RequestId(2));
    driver.reply(second, b"");
    driver.call(command());
    assert_eq!(identity(&driver.one_sent().2).2, RequestId(3));
}

// Goal: if the leader changes, unanswered requests are sent to the new one at once, unchanged.
#[test]
fn new_leader_gets_the_same_request() {
    let mut driver = Driver::in_session();
    driver.call(command());
    let (_, first, request) = driver.one_sent();
    driver.client.route(None);
    driver.flush();
    assert!(driver.sent.is_empty());
    driver.client.route(Some(id(3)));
    driver.flush();
    let (to, second, again) = driver.one_sent();
    assert_eq!((to, &again), (id(3), &request));
    assert_ne!(first, second, "answers name the attempt");
}

// Goal: an unanswered call is sent again. The wait doubles with each attempt.
#[test]
fn retry_wait_doubles() {
    let mut driver = Driver::in_session();
    driver.call(command());
    let (_, _, request) = driver.one_sent();
    for factor in [1, 2, 4, 8] {
        driver.pass(RETRY_AFTER * factor - Duration::from_millis(1));
        assert!(driver.sent.is_empty());
        driver.pass(Duration::from_millis(1));
        assert_eq!(driver.one_sent().2, request);
    }
}

// Goal: a call is not sent again while earlier calls are still being answered.
#[test]
fn queued_call_is_not_repeated() {
    let mut driver = Driver::in_session();
    driver.call(command());
    let (_, earlier, _) = driver.one_sent();
    driver.call(command());
    let (_, _, later) = driver.one_sent();
    driver.pass(RETRY_AFTER / 2);
    driver.reply(earlier, b"");
    driver.pass(RETRY_AFTER / 2);
    assert!(driver.sent.is_empty());
    driver.pass(RETRY_AFTER / 2);
    assert_eq!(identity(&driver.one_sent().2).1, identity(&later).1);
}

// Goal: earlier refusals, such as of a full disk, do not delay the retry of a lost request.
#[test]
fn refusals_do_not_lengthen_the_wait() {
    let mut driver = Driver::new();
    driver.client.route(Some(id(2)));
    driver.call(command());
    for _ in 0..10 {
        let (_, attempt, _) = driver.one_sent();
        driver.refuse(attempt, SubmitError::StorageFull);
        driver.pass(PAUSE);
    }
    driver.one_sent();
    driver.pass(RETRY_AFTER);
    driver.one_sent();
}

// Goal: a call that a follower refuses is sent again after a pause. The caller gets no error.
#[test]
fn refusal_by_a_follower_is_retried() {
    let mut driver = Driver::in_session();
    driver.call(command());
    let (_, attempt, request) = driver.one_sent();
    driver.refuse(attempt, NOT_LEADER);
    assert!(driver.sent.is_empty());
    driver.pass(PAUSE);
    assert_eq!(driver.one_sent().2, request);
    assert!(driver.finished.is_empty());
}

// Goal: the answer to any attempt ends the call. Later answers are ignored.
#[test]
fn first_answer_to_any_attempt_ends_the_call() {
    let mut driver = Driver::in_session();
    let call = driver.call(command());
    let (_, first, _) = driver.one_sent();
    driver.pass(RETRY_AFTER);
    let (_, second, _) = driver.one_sent();
    driver.reply(first, b"reply");
    assert_eq!(driver.finished.remove(&call), Some(Ok(Bytes::from_static(b"reply").into())));
    driver.reply(first, b"again");
    driver.reply(second, b"reply");
    driver.refuse(second, SubmitError::LeadershipLost);
    assert!(driver.finished.is_empty());
}

// Goal: a restarted client ignores answers to its previous run, whose attempts had other numbers.
#[test]
fn answer_to_previous_run_is_ignored() {
    let mut first = Driver::new();
    first.client.route(Some(id(1)));
    first.call(command());
    let (_, stale, _) = first.one_sent();

    let mut second = Driver::new();
    second.client = second.client.numbering_from(Attempt(1 << 40));
    second.client.route(Some(id(1)));
    second.call(command());
    let (_, open, _) = second.one_sent();
    assert!(open >= Attempt(1 << 40), "{open:?}");
    second.reply(stale, &7_u64.to_le_bytes());
    assert!(second.sent.is_empty());
    second.reply(open, &9_u64.to_le_bytes());
    assert_eq!(identity(&second.one_sent().2), (SessionId(9), RequestId(1), RequestId(1)));
}

// Goal: at its deadline, a command is reported as not applied only if no attempt can be in a log.
#[test]
fn deadline_error_has_the_right_outcome() {
    let asks = [command, keyed];
    for ask in asks {
        // Never sent, because there is no leader.
        let mut driver = Driver::new();
        let call = driver.call(ask());
        driver.pass(DEADLINE);
        assert_eq!(driver.outcome(call), Some(Outcome::NotApplied));

        // Refused by every node that received it.
        let mut driver = Driver::in_session();
        let call = driver.call(ask());
        let (_, attempt, _) = driver.one_sent();
        driver.refuse(attempt, NOT_LEADER);
        driver.client.route(None);
        driver.pass(DEADLINE);
        assert_eq!(driver.outcome(call), Some(Outcome::NotApplied));

        let mut driver = Driver::in_session();
        let call = driver.call(ask());
        driver.pass(DEADLINE);
        assert_eq!(driver.outcome(call), Some(Outcome::Unknown));

        // Accepted by a leader that lost its leadership. Refusals of later attempts change nothing.
        let mut driver = Driver::in_session();
        let call = driver.call(ask());
        let (_, first, _) = driver.one_sent();
        driver.refuse(first, SubmitError::LeadershipLost);
        driver.pass(PAUSE);
        let (_, second, _) = driver.one_sent();
        driver.refuse(second, NOT_LEADER);
        driver.client.route(None);
        driver.pass(DEADLINE);
        assert_eq!(driver.outcome(call), Some(Outcome::Unknown));
    }
}

// Goal: a query changes nothing, so its outcome is known at its deadline.
#[test]
fn overdue_query_is_not_applied() {
    let mut driver = Driver::in_session();
    let call = driver.call(query());
    driver.pass(DEADLINE);
    assert_eq!(driver.outcome(call), Some(Outcome::NotApplied));
}

// Goal: a full window or disk ends a call at once, unless an earlier attempt may be in a log.
#[test]
fn busy_is_reported_unless_an_attempt_is_open() {
    let busy = || SubmitError::Busy { limit: 4 };
    for (error, reported) in
        [(busy(), CallError::Busy { limit: 4 }), (SubmitError::StorageFull, CallError::StorageFull)]
    {
        let mut driver = Driver::in_session();
        let call = driver.call(command());
        let (_, attempt, _) = driver.one_sent();
        driver.refuse(attempt, error.clone());
        assert_eq!(reported.outcome(), Outcome::NotApplied);
        assert_eq!(driver.finished.remove(&call), Some(Err(reported)));

        let call = driver.call(command());
        driver.one_sent();
        driver.pass(RETRY_AFTER);
        let (_, second, _) = driver.one_sent();
        driver.refuse(second, error);
        assert!(driver.finished.is_empty());
        driver.pass(PAUSE);
        let (_, third, _) = driver.one_sent();
        driver.reply(third, b"");
        assert_eq!(driver.outcome(call), Some(Outcome::Applied));
    }
}

// Goal: `Malformed` ends a call, unless a leader of another release may have logged the command.
#[test]
fn unreadable_command_is_reported_unless_an_attempt_is_open() {
    let mut driver = Driver::in_session();
    let call = driver.call(command());
    let (_, attempt, _) = driver.one_sent();
    driver.reject(attempt, Rejection::Malformed);
    assert_eq!(driver.outcome(call), Some(Outcome::NotApplied));

    let call = driver.call(command());
    driver.one_sent();
    driver.pass(RETRY_AFTER);
    let (_, second, _) = driver.one_sent();
    driver.reject(second, Rejection::Malformed);
    assert!(driver.finished.is_empty());
    driver.pass(PAUSE);
    let (_, third, _) = driver.one_sent();
    driver.reply(third, b"");
    assert_eq!(driver.outcome(call), Some(Outcome::Applied));
}

// Goal: a command that was certainly not applied in an expired session is sent in a new one.
#[test]
fn expired_session_is_replaced() {
    let mut driver = Driver::in_session();
    let call = driver.call(command());
    let (_, attempt, _) = driver.one_sent();
    driver.reject(attempt, Rejection::UnknownSession);
    let (_, open, request) = driver.one_sent();
    assert_eq!(body(&request), Body::Open);
    driver.reply(open, &8_u64.to_le_bytes());
    let (_, attempt, request) = driver.one_sent();
    assert_eq!(identity(&request), (SessionId(8), RequestId(1), RequestId(1)));
    driver.reply(attempt, b"");
    assert_eq!(driver.outcome(call), Some(Outcome::Applied));
}

// Goal: a command that may have been applied in an expired session is not sent in a new one.
#[test]
fn command_of_expired_session_with_open_attempt_is_unknown() {
    let mut driver = Driver::in_session();
    let call = driver.call(command());
    let (_, first, _) = driver.one_sent();
    driver.refuse(first, SubmitError::LeadershipLost);
    driver.pass(PAUSE);
    let (_, second, _) = driver.one_sent();
    driver.reject(second, Rejection::UnknownSession);
    let result = driver.finished.remove(&call);
    assert_eq!(result, Some(Err(CallError::SessionExpired)));
    assert_eq!(CallError::SessionExpired.outcome(), Outcome::Unknown);
}

// Goal: a rejection by the replicas is final, and determines the outcome of the command.
#[test]
fn rejection_ends_the_call() {
    for (rejection, outcome) in [
        (Rejection::Panicked, Outcome::Applied),
        (Rejection::AlreadyAnswered, Outcome::Unknown),
        (Rejection::Malformed, Outcome::NotApplied),
        (Rejection::RequestReused, Outcome::NotApplied),
        (Rejection::KeyReused, Outcome::NotApplied),
    ] {
        let mut driver = Driver::in_session();
        let call = driver.call(command());
        let (_, attempt, _) = driver.one_sent();
        driver.reject(attempt, rejection);
        assert_eq!(driver.outcome(call), Some(outcome), "{rejection:?}");
    }
}

// Goal: a request beyond the session's window is retried: an earlier attempt may get into a log.
#[test]
fn refusal_by_the_window_is_retried() {
    let mut driver = Driver::in_session();
    let call = driver.call(command());
    let (_, _, request) = driver.one_sent();
    driver.pass(RETRY_AFTER);
    let (_, second, _) = driver.one_sent();
    driver.reject(second, Rejection::SessionWindow);
    assert!(driver.finished.is_empty());
    driver.pass(PAUSE);
    let (_, third, again) = driver.one_sent();
    assert_eq!(again, request);
    driver.reply(third, b"");
    assert_eq!(driver.outcome(call), Some(Outcome::Applied));
}

// Goal: a query changes nothing, so any rejection of it means that it was not applied.
#[test]
fn rejected_query_is_not_applied() {
    for rejection in [Rejection::Panicked, Rejection::ReplyTooLarge, Rejection::Malformed] {
        let mut driver = Driver::in_session();
        let call = driver.call(query());
        let (_, attempt, _) = driver.one_sent();
        driver.reject(attempt, rejection);
        assert_eq!(driver.outcome(call), Some(Outcome::NotApplied), "{rejection:?}");
    }
}

// Goal: a session is opened in the end, whatever errors its attempts get. No caller sees them.
#[test]
fn session_is_requested_until_it_opens() {
    let mut driver = Driver::new();
    driver.client.route(Some(id(1)));
    let call = driver.call(command());
    let failures = [
        Failure::Refused(NOT_LEADER),
        Failure::Refused(SubmitError::Busy { limit: 1 }),
        Failure::Refused(SubmitError::StorageFull),
        Failure::Refused(SubmitError::LeadershipLost),
        Failure::Rejected(Rejection::Malformed),
        Failure::Rejected(Rejection::UnknownSession),
    ];
    for failure in failures {
        let (_, attempt, request) = driver.one_sent();
        assert_eq!(body(&request), Body::Open);
        driver.answer(attempt, Err(failure));
        driver.pass(PAUSE);
        assert!(driver.finished.is_empty());
    }
    let (_, attempt, _) = driver.one_sent();
    driver.reply(attempt, &7_u64.to_le_bytes());
    let (_, attempt, _) = driver.one_sent();
    driver.reply(attempt, b"");
    assert_eq!(driver.outcome(call), Some(Outcome::Applied));
}

// Goal: the number of calls in flight is limited.
#[test]
fn calls_are_bounded() {
    let mut driver = Driver::new();
    let deadline = driver.now + DEADLINE;
    let limit = SESSION_WINDOW as usize / 2;
    for _ in 0..limit {
        driver
            .client
            .call(command(), (), Terms::new(WallTime(0), deadline))
            .expect("there is room");
    }
    let refused = driver.client.call(command(), (), Terms::new(WallTime(0), deadline));
    assert_eq!(refused, Err((CallError::Busy { limit }, ())));
}

// Goal: commands that would exceed the session's window wait until the oldest call is answered.
#[test]
fn commands_wait_for_room_in_the_window() {
    let mut driver = Driver::in_session();
    driver.call(command());
    let (_, stuck, request) = driver.one_sent();
    let (_, oldest, _) = identity(&request);
    for _ in 1..SESSION_WINDOW {
        driver.call(command());
        let (_, attempt, request) = driver.one_sent();
        let (_, number, low) = identity(&request);
        assert!(low == oldest && number.0 - low.0 < SESSION_WINDOW);
        driver.reply(attempt, b"");
    }
    driver.call(command());
    assert!(driver.sent.is_empty());
    driver.reply(stuck, b"");
    let (_, number, low) = identity(&driver.one_sent().2);
    assert_eq!(number, low);
}

// Goal: no command is reported as not applied while an attempt may be in a log, or get into one.
// Method: seeded answers in any order, or none. `open` has the attempts that may be in a log.
#[test]
fn open_attempt_is_never_reported_as_not_applied() {
    let mut denied = 0;
    for seed in 0..300 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut driver = Driver::new();
        let mut open: Vec<(Attempt, Request)> = Vec::new();
        let mut calls: BTreeMap<CallId, Bytes> = BTreeMap::new();
        for step in 0..300_u64 {
            match rng.next_u64() % 6 {
                0 => {
                    let command = Bytes::from(step.to_le_bytes().to_vec());
                    let deadline = driver.now + Duration::from_millis(rng.next_u64() % 4_000);
                    let ask = if rng.next_u64().is_multiple_of(2) {
                        Ask::Command(command.clone())
                    } else {
                        Ask::Keyed { key: command.clone(), command: command.clone() }
                    };
                    let call = driver
                        .client
                        .call(ask, (), Terms::new(WallTime(0), deadline))
                        .expect("room");
                    calls.insert(call, command);
                }
                1 => driver.client.route(Some(id(1 + rng.next_u64() % 3))),
                2 => driver.pass(Duration::from_millis(rng.next_u64() % 300)),
                _ if !open.is_empty() => {
                    let at = (rng.next_u64() % open.len() as u64) as usize;
                    let (attempt, request) = open.swap_remove(at);
                    let opens = body(&request) == Body::Open;
                    let result = match rng.next_u64() % 8 {
                        0..3 => Ok(Bytes::from(step.to_le_bytes().to_vec())),
                        3 => Err(Failure::Refused(NOT_LEADER)),
                        4 => Err(Failure::Refused(SubmitError::Busy { limit: 1 })),
                        5 if opens => Err(Failure::Refused(SubmitError::StorageFull)),
                        5 => Err(Failure::Rejected(Rejection::UnknownSession)),
                        6 => Err(Failure::Rejected(Rejection::SessionWindow)),
                        _ => Err(Failure::Refused(SubmitError::LeadershipLost)),
                    };
                    let lost = matches!(result, Err(Failure::Refused(SubmitError::LeadershipLost)));
                    driver.answer(attempt, result.map(Bytes::into));
                    if lost {
                        open.push((attempt, request));
                    }
                }
                _ => {}
            }
            driver.flush();
            open.extend(driver.sent.drain(..).map(|(_, attempt, request)| (attempt, request)));
            for (call, result) in std::mem::take(&mut driver.finished) {
                let command = calls.remove(&call).expect("only calls of callers end");
                let Err(error) = result else { continue };
                if error.outcome() == Outcome::NotApplied {
                    denied += 1;
                    let left = open.iter().find(|(_, request)| carries(request, &command));
                    assert_eq!(left, None, "seed {seed}: {error:?}");
                }
            }
        }
    }
    assert!(denied > 1_000, "some calls are denied: {denied}");
}

fn carries(request: &Request, wanted: &Bytes) -> bool {
    match body(request) {
        Body::Open => false,
        Body::InSession { command, .. } | Body::Keyed { command, .. } => command == *wanted,
    }
}
