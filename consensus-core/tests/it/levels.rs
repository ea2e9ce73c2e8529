//! Tests of weaker read levels: which histories each level accepts, and which it refuses.

use consensus_core::sim::{
    history::{Event, Moment},
    levels::{Level, LevelError, check},
    linearizability::{self, Verdict},
    models::{Call, Cell, Value},
};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use crate::linearizability::{DONE, History, READ, STEPS_MAX, draw, history, text, write};

const STALE: Level = Level::Stale { since: None };

/// Returns whether a history has an order if all its reads are checked at `level`.
fn holds(history: &History, level: Level) -> bool {
    match judge(history, level) {
        Verdict::Linearizable => true,
        Verdict::NotLinearizable { .. } => false,
        Verdict::Unknown => panic!("the histories here are small"),
    }
}

fn judge(history: &History, level: Level) -> Verdict {
    let of = |call: &Call| if *call == Call::Read { level } else { Level::Linearizable };
    let levels: Vec<Level> = history.iter().map(|operation| of(&operation.call)).collect();
    check(&Cell, history, &levels, STEPS_MAX).expect("only reads are weak")
}

/// Reads, and whether they are valid as linearizable, session and stale reads.
type Case = (&'static [(u64, &'static str)], [bool; 3]);

/// Returns a history in which process 1 writes "a" and then "b". These reads follow, one after
/// another.
fn reads(reads: &[(u64, &str)]) -> History {
    let mut events = vec![(1, write("a")), (1, DONE), (1, write("b")), (1, DONE)];
    for (process, value) in reads {
        let value = if value.is_empty() { Value::Absent } else { text(value) };
        events.extend([(*process, READ), (*process, Event::Ok(value))]);
    }
    history(events)
}

// Goal: each level accepts the histories that it allows, and refuses all others.
#[test]
fn each_level_draws_its_line() {
    let cases: [Case; 8] = [
        (&[(2, "b"), (1, "b")], [true, true, true]),
        // A session may miss the writes of other processes, all of them or only the last one.
        (&[(2, "a"), (2, "b")], [false, true, true]),
        (&[(2, ""), (3, "b"), (2, "a")], [false, true, true]),
        // It may not miss its own writes.
        (&[(1, "a")], [false, false, true]),
        (&[(1, "")], [false, false, true]),
        // It may not read an older state than before.
        (&[(2, "b"), (2, "a")], [false, false, true]),
        (&[(2, "a"), (2, "")], [false, false, true]),
        // No read may return a value that was never written.
        (&[(2, "c")], [false, false, false]),
    ];
    for (calls, expected) in cases {
        let history = reads(calls);
        let held = [Level::Linearizable, Level::Session, STALE].map(|level| holds(&history, level));
        assert_eq!(held, expected, "{calls:?}");
    }
}

// Goal: at no level may a read see a write that was invoked after the read had ended.
#[test]
fn no_level_sees_the_future() {
    let events = vec![(2, READ), (2, Event::Ok(text("a"))), (1, write("a")), (1, DONE)];
    let history = history(events);
    for level in [Level::Linearizable, Level::Session, STALE] {
        assert!(!holds(&history, level), "{level:?}");
    }
}

// Goal: a stale read with a bound may see any state that was current within the bound, and no older
// one.
#[test]
fn stale_read_is_bounded() {
    let history = reads(&[(2, "a")]);
    let since = |moment| holds(&history, Level::Stale { since: Some(Moment(moment)) });
    // "a" was overwritten between the events 2 and 3.
    assert!(since(1) && since(2) && since(3));
    assert!(!since(4));
}

// Goal: sessions of different processes may see writes at different times, but not in a different
// order.
#[test]
fn sessions_agree_on_the_order() {
    let both = |last: [&str; 2]| {
        let mut events = vec![(1, write("a")), (2, write("b")), (1, DONE), (2, DONE)];
        for (process, values) in [(3, ["a", "b"]), (4, last)] {
            let value = |value: &str| (process, Event::Ok(text(value)));
            events.extend([(process, READ), value(values[0]), (process, READ), value(values[1])]);
        }
        holds(&history(events), Level::Session)
    };
    assert!(both(["a", "b"]));
    assert!(!both(["b", "a"]));
}

// Goal: one history may contain several levels. A session read sees no older state than an earlier
// stale read of the same process.
#[test]
fn session_goes_on_from_a_stale_read() {
    let judged = |values: [&str; 2], levels: [Level; 2]| {
        let history = reads(&[(2, values[0]), (2, values[1])]);
        let writes = [Level::Linearizable; 2];
        let levels: Vec<Level> = writes.into_iter().chain(levels).collect();
        let verdict = check(&Cell, &history, &levels, STEPS_MAX).expect("only reads are weak");
        verdict == Verdict::Linearizable
    };
    assert!(judged(["b", "a"], [Level::Session, STALE]));
    assert!(!judged(["b", "a"], [STALE, Level::Session]));
    assert!(judged(["a", "b"], [STALE, Level::Linearizable]));
    assert!(!judged(["b", "a"], [STALE, Level::Linearizable]));
}

// Goal: if a session reads a state that is too old, the window shows the earlier operation that it
// missed.
#[test]
fn window_holds_what_a_session_missed() {
    let Verdict::NotLinearizable { window } = judge(&reads(&[(1, "a")]), Level::Session) else {
        panic!("a session reads its own writes")
    };
    assert_eq!((window.operations, window.minimal), (vec![1, 2], true));
    let back = reads(&[(2, "b"), (2, "a")]);
    let Verdict::NotLinearizable { window } = judge(&back, Level::Session) else {
        panic!("a session does not go back")
    };
    assert_eq!((window.operations, window.minimal), (vec![2, 3], true));
}

// Goal: every level accepts all histories that a stronger one accepts.
// Method: small random histories, checked at every level. Weaker levels accept more of them.
#[test]
fn weaker_levels_accept_more() {
    let mut rng = ChaCha8Rng::seed_from_u64(5);
    let mut accepted = [0; 4];
    for _ in 0..3_000 {
        let history = draw(&mut rng);
        let since = Level::Stale { since: Some(Moment(u64::from(rng.next_u32() % 8))) };
        let levels = [Level::Linearizable, since, Level::Session, STALE];
        let held = levels.map(|level| holds(&history, level));
        let strong = linearizability::check(&Cell, &history, STEPS_MAX);
        assert_eq!(strong == Verdict::Linearizable, held[0]);
        assert!(!held[0] || held.iter().all(|held| *held), "{held:?} {history:#?}");
        assert!(held[3] || held.iter().all(|held| !*held), "{held:?} {history:#?}");
        accepted.iter_mut().zip(held).for_each(|(count, held)| *count += u32::from(held));
    }
    assert!(accepted[0] < accepted[1] && accepted[0] < accepted[2], "{accepted:?}");
    assert!(accepted[1] < accepted[3] && accepted[2] < accepted[3], "{accepted:?}");
}

// Goal: levels that do not fit the history are refused.
#[test]
fn levels_that_do_not_fit_are_refused() {
    let history = reads(&[]);
    assert_eq!(
        check(&Cell, &history, &[], STEPS_MAX),
        Err(LevelError::Count { levels: 0, operations: 2 })
    );
    assert_eq!(
        check(&Cell, &history, &[Level::Linearizable, STALE], STEPS_MAX),
        Err(LevelError::NotARead { place: 1 })
    );
}
