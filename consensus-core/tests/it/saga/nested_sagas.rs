//! Tests of nested sagas, and of the keys that sagas hold.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::saga::{
    AppendError, EffectKey, Entry, Epoch, Ledger, NestedSagas, Op, Order, Parent, Place, Record,
    SagaId, Seq, Start, StartError, StepId,
};

const OUTER: SagaId = SagaId(1);
const OTHER: SagaId = SagaId(2);
const STEP: StepId = StepId(3);

/// Returns the step of `saga` that is itself a saga.
fn step(saga: SagaId) -> EffectKey {
    EffectKey { saga, step: STEP, op: Op::Action, round: 0 }
}

/// Nested sagas with the ledger of their logs, in its first epoch.
struct SagaStore {
    nested_sagas: NestedSagas,
    ledger: Ledger,
    epoch: Epoch,
}

impl SagaStore {
    fn new() -> Self {
        let mut ledger = Ledger::default();
        let epoch = ledger.claim();
        Self { nested_sagas: NestedSagas::default(), ledger, epoch }
    }

    fn start_as(
        &mut self,
        saga: SagaId,
        (keys, refuses): (&str, bool),
        parent: Option<Parent>,
    ) -> Result<(), StartError> {
        let keys = keys.split_whitespace().map(str::to_owned).collect();
        let start = Start { digest: 7, input: Bytes::new(), keys, refuses, parent };
        self.nested_sagas.start(&mut self.ledger, saga, start)
    }

    /// Starts a saga that waits for its keys.
    fn start(&mut self, saga: SagaId, keys: &str) {
        self.start_as(saga, (keys, false), None).expect("it may wait");
    }

    /// Starts a saga, and logs its intent to request the step that is itself a saga.
    fn start_step(&mut self, saga: SagaId, keys: &str) {
        self.start(saga, keys);
        self.write(saga, Record::Intended(STEP));
    }

    /// Requests the nested saga for a step, as an executor does; returns the id of that saga.
    fn ask(&mut self, saga: SagaId, keys: &str) -> Result<SagaId, StartError> {
        self.ask_as(saga, (keys, false))
    }

    fn ask_as(&mut self, saga: SagaId, keys: (&str, bool)) -> Result<SagaId, StartError> {
        let step = step(saga);
        let epoch = self.epoch;
        let child = SagaId::of_step(step);
        self.start_as(child, keys, Some(Parent { step, epoch })).map(|()| child)
    }

    fn write(&mut self, saga: SagaId, record: Record) {
        let seq = self.ledger.log(saga).last().map_or(Seq(1), |last| last.seq.next());
        let entry = Entry { seq, epoch: self.epoch, spent: Duration::ZERO, record };
        self.nested_sagas.append(&mut self.ledger, saga, entry).expect("it has its place");
    }

    fn end(&mut self, saga: SagaId) -> Vec<SagaId> {
        let over = self.nested_sagas.end(&mut self.ledger, saga, self.epoch);
        over.expect("it is the latest executor").into_iter().map(|(saga, _)| saga).collect()
    }

    /// Returns the sagas that have begun and were not removed, in their order.
    fn begun(&self) -> Vec<SagaId> {
        self.ledger.behind(Place::default()).map(|(_, saga)| saga).collect()
    }
}

// Goal: a repeated request for a step, from any executor, finds the existing saga with its
// progress.
#[test]
fn repeated_request_starts_no_second_saga() {
    let mut store = SagaStore::new();
    store.start_step(OUTER, "");
    let inner = store.ask(OUTER, "").unwrap();
    store.write(inner, Record::Intended(StepId(0)));
    assert_eq!(store.ask(OUTER, ""), Ok(inner));
    store.epoch = store.ledger.claim();
    assert_eq!(store.ask(OUTER, ""), Ok(inner));
    assert_eq!((store.begun(), store.ledger.log(inner).len()), (vec![OUTER, inner], 2));
}

// Goal: a request starts no saga if the step is already resolved, if its executor was replaced, or
// if it belongs to an earlier round.
#[test]
fn late_request_starts_no_saga() {
    for late in [
        Record::Done { step: STEP, output: Bytes::new(), attempts: 1 },
        Record::Rejected { step: STEP, cause: Bytes::new(), attempts: 1 },
        Record::Unresolved { step: STEP, attempts: 1 },
    ] {
        let mut store = SagaStore::new();
        store.start_step(OUTER, "");
        store.write(OUTER, late);
        assert_eq!(store.ask(OUTER, ""), Err(StartError::Late));
    }
    let mut store = SagaStore::new();
    store.start_step(OUTER, "");
    store.ledger.claim();
    assert_eq!(store.ask(OUTER, ""), Err(StartError::Late));
    assert_eq!(store.begun(), [OUTER]);
}

// Goal: a rejected retriable step is requested again in a new round, which is a new saga.
#[test]
fn each_round_of_a_step_is_a_saga() {
    let mut store = SagaStore::new();
    store.start_step(OUTER, "");
    let first = store.ask(OUTER, "").unwrap();
    store.end(first);
    store.write(OUTER, Record::Rejected { step: STEP, cause: Bytes::new(), attempts: 1 });
    let step = EffectKey { round: 1, ..step(OUTER) };
    let epoch = store.epoch;
    let second = SagaId::of_step(step);
    store.start_as(second, ("", false), Some(Parent { step, epoch })).unwrap();
    assert_eq!(store.begun(), [OUTER, first, second]);
    assert_eq!(store.end(OUTER), [OUTER, first], "the second goes on by itself");
    assert_eq!(store.end(second), [second]);
    assert!(store.nested_sagas.is_empty());
}

// Goal: if one attempt at a step is refused because a key is locked, a later attempt is refused,
// too, even if the key is free by then. The rejection may not be in the log yet.
#[test]
fn refused_step_stays_refused() {
    let mut store = SagaStore::new();
    store.start(OTHER, "a");
    store.start_step(OUTER, "");
    let held = Err(StartError::Held { key: "a".to_owned(), holder: OTHER });
    assert_eq!(store.ask_as(OUTER, ("a", true)), held);
    store.end(OTHER);
    assert_eq!(store.ask_as(OUTER, ("a", true)), held);
    assert_eq!(store.end(OUTER), [OUTER]);
    assert!(store.nested_sagas.is_empty());
}

// Goal: a nested saga that has ended is kept with its log, so that a repeated request finds it and
// it can be undone. It is removed together with its parent.
#[test]
fn ended_nested_saga_is_kept_for_its_parent() {
    let mut store = SagaStore::new();
    store.start_step(OUTER, "");
    let inner = store.ask(OUTER, "").unwrap();
    assert_eq!(store.end(inner), []);
    assert!(store.nested_sagas.rests(inner) && !store.ledger.log(inner).is_empty());
    assert_eq!(store.ask(OUTER, ""), Ok(inner));
    let revoke = Record::Ordered { order: Order::Revoke, reason: "back".to_owned() };
    store.write(inner, revoke);
    assert!(!store.nested_sagas.rests(inner));
    assert_eq!(store.end(inner), []);
    let stale = Epoch(store.epoch.0 - 1);
    let refused = store.nested_sagas.end(&mut store.ledger, OUTER, stale);
    assert_eq!(refused, Err(AppendError::Stale(store.epoch)));
    assert_eq!(store.end(OUTER), [OUTER, inner]);
    assert!(store.nested_sagas.is_empty() && store.begun().is_empty());
}

// Goal: a saga holds its keys while it is being undone.
#[test]
fn keys_are_held_during_undo() {
    let mut store = SagaStore::new();
    store.start(OUTER, "a");
    store.start(OTHER, "a");
    store.write(OUTER, Record::Intended(STEP));
    store.write(OUTER, Record::Unresolved { step: STEP, attempts: 1 });
    store.write(OUTER, Record::Undone { step: STEP, attempts: 1 });
    assert_eq!(store.begun(), [OUTER]);
    assert_eq!(store.nested_sagas.waits(OTHER), Some(("a", OUTER)));
    store.end(OUTER);
    assert_eq!(store.begun(), [OTHER]);
    store.end(OTHER);
    assert!(store.nested_sagas.is_empty());
}

// Goal: a saga does not begin before an earlier one that needs the same key, even if the earlier
// one also waits for another key.
#[test]
fn keys_are_granted_in_order() {
    let mut store = SagaStore::new();
    let last = SagaId(3);
    store.start(OUTER, "a");
    store.start(OTHER, "a b");
    store.start(last, "b");
    assert_eq!(store.begun(), [OUTER]);
    store.end(OUTER);
    assert_eq!(store.begun(), [OTHER]);
    store.end(OTHER);
    assert_eq!(store.begun(), [last]);
}

// Goal: two sagas hold one key each, and each has a step that needs the key of the other. The
// second step is refused, and the first one gets its key when the other saga has ended.
#[test]
fn deadlock_is_refused() {
    let mut store = SagaStore::new();
    for (saga, key) in [(OUTER, "a"), (OTHER, "b")] {
        store.start_step(saga, key);
    }
    let inner = store.ask(OUTER, "b").unwrap();
    assert!(store.nested_sagas.is_waiting(inner));
    assert_eq!(store.ask(OTHER, "a"), Err(StartError::Circle));
    store.end(OTHER);
    assert_eq!(store.begun(), [OUTER, inner]);
}

// Goal: the keys of a nested saga are held until its parent has ended.
#[test]
fn keys_of_a_nested_saga_are_held_for_its_parent() {
    let mut store = SagaStore::new();
    store.start_step(OUTER, "a");
    let inner = store.ask(OUTER, "a b").unwrap();
    assert_eq!(store.begun(), [OUTER, inner], "what its saga holds it holds");
    store.start(OTHER, "b");
    store.end(inner);
    assert_eq!(store.nested_sagas.waits(OTHER), Some(("b", OUTER)));
    store.end(OUTER);
    assert_eq!(store.begun(), [OTHER]);
}

// Goal: if an operator abandons a saga while one of its nested sagas is running, all keys stay
// locked until that one has ended, including keys that it requests later.
#[test]
fn keys_stay_locked_after_the_parent_is_abandoned() {
    let mut store = SagaStore::new();
    store.start_step(OUTER, "a");
    let inner = store.ask(OUTER, "b").unwrap();
    store.start(OTHER, "b");
    assert_eq!(store.end(OUTER), [OUTER], "it is given up");
    assert_eq!(store.begun(), [inner]);
    store.write(inner, Record::Intended(STEP));
    let innermost = store.ask(inner, "c").unwrap();
    assert_eq!(store.begun(), [inner, innermost]);
    store.end(innermost);
    assert_eq!(store.end(inner), [inner, innermost]);
    assert_eq!(store.begun(), [OTHER]);
    store.end(OTHER);
    assert!(store.nested_sagas.is_empty());
}

// Goal: a saga that is cancelled while it waits for a key does not begin when the key is free, even
// if its parent continues.
#[test]
fn cancelled_saga_does_not_begin() {
    let mut store = SagaStore::new();
    store.start(OTHER, "a");
    store.start_step(OUTER, "");
    let inner = store.ask(OUTER, "a").unwrap();
    assert_eq!(store.end(inner), []);
    assert!(store.nested_sagas.rests(inner) && !store.nested_sagas.is_waiting(inner));
    store.end(OTHER);
    assert_eq!(store.begun(), [OUTER]);
    assert_eq!(store.end(OUTER), [OUTER, inner]);
    assert!(store.nested_sagas.is_empty());
}
