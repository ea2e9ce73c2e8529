//! Many sagas at once: those that cannot go on, and those that can.

use super::*;
use crate::{base::error::Error, saga::store::HELD_MAX};

/// A saga with a refused step and with a step that cannot be undone.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Stubborn;

impl SagaDefinition for Stubborn {
    type Output = ();

    fn graph() -> Graph {
        let step = |name: &str, class| Step {
            name: name.to_owned(),
            class,
            after: Vec::new(),
            timeout: Duration::from_secs(1),
            retry: Retry::default(),
        };
        let steps = vec![step("keep", Class::Compensatable), step("decide", Class::Pivot)];
        Graph::new(("stubborn", 1), None, steps).unwrap()
    }

    fn act<'a>(&'a self, step: StepId, _: &'a SagaCx) -> BoxFuture<'a, StepOutcome<Bytes>> {
        let outcome = match step {
            StepId(0) => StepOutcome::Done(()),
            _ => StepOutcome::Rejected("no"),
        };
        Box::pin(async { outcome.encoded() })
    }

    fn undo<'a>(&'a self, _: StepId, _: &'a SagaCx, _: Option<Bytes>) -> BoxFuture<'a, Undo> {
        Box::pin(async { Undo::Failed("the door is locked".to_owned()) })
    }
}

/// A saga whose definition is registered on no node.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Foreign;

impl SagaDefinition for Foreign {
    type Output = ();

    fn graph() -> Graph {
        let stubborn = Stubborn::graph();
        let steps = stubborn.steps().map(|(_, step)| step.clone()).collect();
        Graph::new(("foreign", 1), None, steps).unwrap()
    }

    fn act<'a>(&'a self, _: StepId, _: &'a SagaCx) -> BoxFuture<'a, StepOutcome<Bytes>> {
        Box::pin(async { StepOutcome::Unknown })
    }

    fn undo<'a>(&'a self, _: StepId, _: &'a SagaCx, _: Option<Bytes>) -> BoxFuture<'a, Undo> {
        Box::pin(async { Undo::Unknown })
    }
}

// Goal: a saga that cannot be continued, because its definition is unknown or its log is
// inconsistent, is stuck. The other 999 all end, with the same executor.
#[test]
fn broken_saga_does_not_stop_999_others() {
    for is_known in [true, false] {
        let mut setup = Setup::new(true);
        let bad = SagaId(500);
        for number in 1..=1_000 {
            let begun = if SagaId(number) == bad && !is_known {
                setup.begin_with(bad, &Foreign)
            } else {
                setup.begin(SagaId(number), false)
            };
            assert_eq!(begun, Reply::Begun(Ok(())));
        }
        if is_known {
            // This log is inconsistent: it says that a step is done which was never requested.
            let epoch = setup.claimed().epoch;
            let record = Record::Done { step: StepId(2), output: Bytes::new(), attempts: 0 };
            let entry = Entry { seq: Seq(2), epoch, spent: Duration::ZERO, record };
            assert_eq!(setup.write(epoch, vec![Fact::Entry(bad, entry)]), Ok(()));
        }
        let mut executor = setup.claim();
        setup.finish(&mut executor);
        for number in 1..=1_000 {
            let standing = setup.standing(SagaId(number));
            if SagaId(number) == bad {
                assert!(matches!(&standing, Standing::Stuck(note) if note.step.is_none()))
            } else {
                assert_eq!(standing, Standing::Ended(completed()), "saga {number}")
            }
        }
        let Answer::Needs(needs) = setup.store.answer(Query::Needs) else { panic!("needs") };
        let needs = needs.iter().map(|need| (need.sagas, need.is_unknown)).collect::<Vec<_>>();
        assert_eq!(needs, [(1, !is_known)]);
    }
}

// Goal: ten thousand stuck sagas cause no write, no timer and no more bytes while they wait, also
// after another executor has taken over. New sagas still end, and are refused at the limit.
#[test]
fn stuck_sagas_do_not_block_others() {
    const STUCK: u128 = 10_000;
    let mut setup = Setup::new(true);
    for number in 0..STUCK {
        assert_eq!(setup.begin_with(SagaId(number), &Stubborn), Reply::Begun(Ok(())));
    }
    let mut executor = setup.claim();
    setup.finish(&mut executor);
    let cause = "the door is locked".to_owned();
    let note = Note { step: Some("keep".to_owned()), cause, is_unknown: false };
    for number in 0..STUCK {
        assert_eq!(setup.standing(SagaId(number)), Standing::Stuck(note.clone()));
    }

    let logs = setup.logs();
    for _ in 0..3 {
        let mut executor = setup.claim();
        setup.finish(&mut executor);
        assert_eq!((executor.due(), executor.take_attempts().len()), (None, 0));
        assert!(setup.logs() == logs, "they are as they were");
    }

    let fresh = |number: u128| SagaId(STUCK + number);
    let mut executor = setup.claim();
    for number in 0..100 {
        assert_eq!(setup.begin(fresh(number), number % 2 == 0), Reply::Begun(Ok(())));
    }
    setup.finish(&mut executor);
    for number in 0..100 {
        assert!(matches!(setup.standing(fresh(number)), Standing::Ended(_)), "saga {number}");
    }

    let mut reached = STUCK;
    while reached < HELD_MAX as u128 {
        let saga = SagaId(1 << 100 | reached);
        assert_eq!(setup.begin_with(saga, &Stubborn), Reply::Begun(Ok(())));
        let epoch = setup.claimed().epoch;
        assert_eq!(setup.write(epoch, vec![Fact::Stuck(saga, Some(note.clone()))]), Ok(()));
        reached += 1;
    }
    let busy = Reply::Begun(Err(Refusal::Busy(HELD_MAX)));
    assert_eq!(setup.begin(fresh(100), false), busy);
}

// Goal: ten thousand sagas that are under way at once all end. Those with a refused step are
// undone.
#[test]
fn ten_thousand_at_once_all_end() {
    let mut setup = Setup::new(true);
    for number in 0..10_000 {
        assert_eq!(setup.begin(SagaId(number), number % 4 == 0), Reply::Begun(Ok(())));
    }
    let mut executor = setup.claim();
    setup.finish(&mut executor);
    for number in 0..10_000 {
        let standing = setup.standing(SagaId(number));
        let Standing::Ended(ending) = standing else { panic!("saga {number}: {standing:?}") };
        assert_eq!(ending == completed(), number % 4 != 0, "saga {number}");
    }
    let purse = lock(&setup.purse);
    let (taken, put_back): (u32, u32) = (purse.taken.values().sum(), purse.put_back.values().sum());
    assert_eq!((taken, put_back), (7_500 * 3 + 2_500 * 2, 2_500 * 2));
    assert!(setup.logs().is_empty());
}

// Goal: if the mailbox of a participant is full, that is not a refusal. The outcome of the step is
// unknown, and it is requested again.
#[test]
fn full_mailbox_is_unknown() {
    let full = || Err::<Guarded<u16>, _>(Error::too_many_waiting(8_192));
    assert_eq!(StepOutcome::<u16>::from(full()), StepOutcome::Unknown);
    assert_eq!(StepOutcome::<u16>::called(full().map(|_| 0)), StepOutcome::Unknown);
    assert_eq!(Undo::from(full().map(|_| Guarded::Done(()))), Undo::Unknown);
}
