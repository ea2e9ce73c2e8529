//! Tests of the linearizability checker: it finds an order exactly if there is one.

use consensus_core::sim::{
    history::{Event, HistoryError, Operation, Recorder},
    linearizability::{Model, Verdict, check},
    models::{Call, Cell, Value},
};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

pub(crate) type History = Vec<Operation<Call, Value>>;

pub(crate) const STEPS_MAX: u64 = 1_000_000;

pub(crate) fn text(value: &str) -> Value {
    Value::Text(value.to_owned())
}

pub(crate) fn write(value: &str) -> Event<Call, Value> {
    Event::Invoke(Call::Write(value.to_owned()))
}

pub(crate) const READ: Event<Call, Value> = Event::Invoke(Call::Read);
pub(crate) const DONE: Event<Call, Value> = Event::Ok(Value::Absent);

pub(crate) fn history(events: Vec<(u64, Event<Call, Value>)>) -> History {
    let mut recorder = Recorder::default();
    for (process, event) in events {
        recorder.record(process, event).expect("the events are a history");
    }
    recorder.finish()
}

fn verdict(events: Vec<(u64, Event<Call, Value>)>) -> Verdict {
    check(&Cell, &history(events), STEPS_MAX)
}

/// Returns whether a history has an order, by trying all orders. Operations in `weakened` may take
/// effect at any time while they run, or never.
pub(crate) fn has_order(history: &History, weakened: &[usize]) -> bool {
    fn extend(
        history: &History,
        weakened: &[usize],
        placed: &mut Vec<usize>,
        state: &Value,
    ) -> bool {
        let must = |place: &usize| history[*place].returned.is_some() && !weakened.contains(place);
        let open: Vec<usize> = (0..history.len()).filter(|at| !placed.contains(at)).collect();
        if !open.iter().any(must) {
            return true;
        }
        let ended_before =
            |a: usize, b: usize| history[a].ended().is_some_and(|ended| ended < history[b].invoked);
        for &place in &open {
            if open.iter().any(|other| must(other) && ended_before(*other, place))
                || placed.iter().any(|other| ended_before(place, *other))
            {
                continue;
            }
            let operation = &history[place];
            let returned = operation.returned.as_ref().map(|(_, returned)| returned);
            let returned = returned.filter(|_| must(&place));
            if let Some(next) = Cell.apply(state, &operation.call, returned) {
                placed.push(place);
                if extend(history, weakened, placed, &next) {
                    return true;
                }
                placed.pop();
            }
        }
        false
    }
    extend(history, weakened, &mut Vec::new(), &Value::Absent)
}

/// Draws a history of few operations, with results that are often right.
pub(crate) fn draw(rng: &mut ChaCha8Rng) -> History {
    let mut recorder = Recorder::default();
    let mut open = [None, None, None];
    let mut calls = 0;
    let values = ["a", "b"];
    while calls < 6 || open.iter().any(Option::is_some) {
        let process = (rng.next_u32() % 3) as usize;
        let value = values[(rng.next_u32() % 2) as usize];
        let event = match open[process].take() {
            None if calls >= 6 => continue,
            None => {
                calls += 1;
                let call = match rng.next_u32() % 4 {
                    0 | 1 => Call::Read,
                    2 => Call::Write(value.to_owned()),
                    _ => Call::Swap { from: Some("a".to_owned()), to: value.to_owned() },
                };
                open[process] = Some(call.clone());
                Event::Invoke(call)
            }
            Some(_) if rng.next_u32().is_multiple_of(5) => Event::Info,
            Some(_) if rng.next_u32().is_multiple_of(9) => Event::Fail,
            Some(Call::Read) if rng.next_u32().is_multiple_of(3) => Event::Ok(Value::Absent),
            Some(Call::Read) => Event::Ok(text(value)),
            Some(_) => Event::Ok(Value::Absent),
        };
        recorder.record(process as u64, event).expect("the events are a history");
    }
    recorder.finish()
}

// Goal: the checker's verdict and window match the definition.
// Method: thousands of small random histories, checked by trying all orders. Both verdicts occur.
// The operations in a window have no order even if all others are weakened. They have one if any of
// them is weakened, too.
#[test]
fn verdict_and_window_are_those_of_the_definition() {
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    let mut orderable = 0;
    let mut small = 0;
    for _ in 0..4_000 {
        let history = draw(&mut rng);
        let verdict = check(&Cell, &history, STEPS_MAX);
        if has_order(&history, &[]) {
            orderable += 1;
            assert_eq!(verdict, Verdict::Linearizable, "{history:#?}");
            continue;
        }
        let Verdict::NotLinearizable { window } = verdict else {
            panic!("{verdict:?}: {history:#?}")
        };
        assert!(window.minimal && !window.operations.is_empty(), "{window:?} {history:#?}");
        let others = |but: Option<usize>| -> Vec<usize> {
            let other = |at: &usize| !window.operations.contains(at) || but == Some(*at);
            (0..history.len()).filter(other).collect()
        };
        assert!(!has_order(&history, &others(None)), "{window:?} {history:#?}");
        for place in &window.operations {
            assert!(has_order(&history, &others(Some(*place))), "{window:?} {history:#?}");
        }
        assert!(window.context.iter().all(|place| !window.operations.contains(place)));
        small += u32::from(window.operations.len() < 4);
    }
    assert!((500..3_500).contains(&orderable), "{orderable} of 4,000 have an order");
    assert!(small > 400, "{small} windows are small");
}

/// Draws a history of few operations on a growing text or number. Many of them have an unknown
/// outcome.
fn draw_growing(rng: &mut ChaCha8Rng, calls_max: usize) -> History {
    let mut recorder = Recorder::default();
    let mut open = vec![None; 4];
    let mut calls = 0;
    let counts = rng.next_u32().is_multiple_of(4);
    let mut pick = |below: u32| rng.next_u32() % below;
    while calls < calls_max || open.iter().any(Option::is_some) {
        let process = pick(4) as usize;
        let value = ["a", "b"][pick(2) as usize].to_owned();
        let event = match open[process].take() {
            None if calls >= calls_max => continue,
            None => {
                calls += 1;
                let call = match pick(8) {
                    0..3 => Call::Read,
                    3..6 if counts => Call::Add(i64::from(pick(3))),
                    3..5 => Call::Extend(value),
                    5 => Call::Write(value),
                    6 => Call::Delete,
                    _ => Call::Swap { from: (pick(2) == 0).then(|| "a".to_owned()), to: value },
                };
                open[process] = Some(call.clone());
                Event::Invoke(call)
            }
            Some(_) if pick(3) == 0 => Event::Info,
            Some(Call::Read) if pick(4) == 0 => Event::Ok(Value::Absent),
            Some(Call::Read) if counts => Event::Ok(Value::Number(pick(4).into())),
            Some(Call::Read) => Event::Ok(text(["a", "b", "ab", "ba", "aa"][pick(5) as usize])),
            Some(_) => Event::Ok(Value::Absent),
        };
        recorder.record(process as u64, event).expect("the events are a history");
    }
    recorder.finish()
}

// Goal: the shortcuts of the search change no verdict. It skips operations whose effect no read
// sees, and operations of unknown outcome that explain nothing.
// Method: thousands of small random histories, checked by trying all orders. Both verdicts occur.
#[test]
fn what_nobody_sees_changes_no_verdict() {
    let mut rng = ChaCha8Rng::seed_from_u64(11);
    let mut orderable = 0;
    for number in 0..12_000 {
        let history = draw_growing(&mut rng, 4 + number % 4);
        let expected = has_order(&history, &[]);
        orderable += u32::from(expected);
        let verdict = check(&Cell, &history, STEPS_MAX);
        assert_eq!(verdict == Verdict::Linearizable, expected, "{verdict:?} {history:#?}");
    }
    assert!((1_000..11_000).contains(&orderable), "{orderable} of 12,000 have an order");
}

// Goal: an operation of unknown outcome may take effect much later, or never. A failed operation
// never takes effect.
#[test]
fn unknown_outcome_may_come_late_or_never() {
    let late = |outcome: Event<Call, Value>, read: &str| {
        verdict(vec![
            (1, write("a")),
            (1, DONE),
            (2, write("b")),
            (2, outcome),
            (3, READ),
            (3, Event::Ok(text("a"))),
            (3, READ),
            (3, Event::Ok(text(read))),
        ])
    };
    assert_eq!(late(Event::Info, "b"), Verdict::Linearizable);
    assert_eq!(late(Event::Info, "a"), Verdict::Linearizable);
    assert_eq!(late(Event::Fail, "a"), Verdict::Linearizable);
    assert!(matches!(late(Event::Fail, "b"), Verdict::NotLinearizable { .. }));
    assert!(matches!(late(DONE, "a"), Verdict::NotLinearizable { .. }));
}

// Goal: if a search takes too long, its verdict is unknown.
#[test]
fn exhausted_search_is_unknown() {
    let many = (0..40).map(|process| (process, Event::Invoke(Call::Add(2 << process))));
    let events = many.chain([(99, READ), (99, Event::Ok(Value::Number(1)))]).collect();
    assert_eq!(check(&Cell, &history(events), 10_000), Verdict::Unknown);
}

// Goal: events that cannot form a history are refused.
#[test]
fn impossible_events_are_refused() {
    let mut recorder = Recorder::<Call, Value>::default();
    assert_eq!(recorder.record(3, DONE), Err(HistoryError::NeverInvoked { process: 3 }));
    assert_eq!(recorder.record(3, READ), Ok(()));
    assert_eq!(recorder.record(3, READ), Err(HistoryError::Overlapping { process: 3 }));
}
