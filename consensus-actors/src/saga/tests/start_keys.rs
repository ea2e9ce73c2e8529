//! Tests of the keys under which a saga is started only once.

use super::*;

// Goal: a saga that is started again with its key within a day is not carried out again, however
// many sagas have ended since. Another input is refused. Random ids are not kept.
#[test]
pub(super) fn start_key_outlives_the_result_of_its_saga() {
    let mut setup = Setup::new(false);
    setup.version = SagaStore::VERSION;
    let epoch = setup.claimed().epoch;
    let output = Bytes::from(vec![0; 64 << 10]);
    let keyed = SagaId(u128::MAX);
    let random = random_id(u128::MAX);
    for saga in [keyed, random].into_iter().chain((0..=512).map(SagaId)) {
        assert_eq!(setup.begin(saga, false), Reply::Begun(Ok(())));
        let ended = Fact::Ended(saga, Ending::Completed(output.clone()));
        assert_eq!(setup.write(epoch, vec![ended]), Ok(()));
    }
    let bytes = rmp_serde::to_vec_named(&setup.store).unwrap();
    setup.store = rmp_serde::from_slice(&bytes).unwrap();
    assert_eq!(setup.begin(keyed, false), Reply::Begun(Ok(())));
    assert_eq!(setup.begin(keyed, true), Reply::Begun(Err(Refusal::Reused)));
    let news = Query::News { sagas: vec![keyed, random], wishes: vec![], execute: None };
    let Answer::News(news) = setup.store.answer(news) else { panic!("it is asked for news") };
    assert_eq!(news.told, [(keyed, Standing::EndedLongAgo), (random, Standing::Unknown)]);
    assert_eq!(setup.begin(random, true), Reply::Begun(Ok(())), "it is as good as new");
}

// Goal: a start key counts towards the limit on keys once the result of its saga is removed. A
// nested saga has no start key.
#[test]
pub(super) fn start_keys_are_counted_without_nested_sagas() {
    let mut setup = Setup::new(false);
    setup.version = SagaStore::VERSION;
    let epoch = setup.claimed().epoch;
    let end = |setup: &mut Setup, saga, bytes| {
        let ended = Fact::Ended(saga, Ending::Completed(Bytes::from(vec![0; bytes])));
        assert_eq!(setup.write(epoch, vec![ended]), Ok(()));
    };
    let [parent, keyed] = [SagaId(u128::MAX), SagaId(u128::MAX - 1)];
    let begin = |saga, parent| {
        let holds = LockKeys::nothing();
        Command::Begin(
            saga,
            Begin { definition: "a".into(), digest: 1, input: Bytes::new(), holds, parent },
        )
    };
    let step = super::super::EffectKey { saga: parent, step: StepId(0), op: Op::Action, round: 0 };
    let child = SagaId::of_step(step);
    for (saga, of) in [(parent, None), (child, Some(Parent { step, epoch })), (keyed, None)] {
        assert!(setup.store.brings_key(&begin(saga, of)) == of.is_none());
        assert_eq!(setup.apply(begin(saga, of)), Reply::Begun(Ok(())));
        assert!(!setup.store.brings_key(&begin(saga, of)), "it is known");
        if saga == parent {
            let record = Record::Intended(step.step);
            let intended = Entry { seq: Seq(2), epoch, spent: Duration::ZERO, record };
            assert_eq!(setup.write(epoch, vec![Fact::Entry(parent, intended)]), Ok(()));
        }
    }
    for saga in [child, parent, keyed] {
        end(&mut setup, saga, 0);
    }
    assert!(!setup.store.brings_key(&begin(random_id(1), None)));
    for number in 0..=512 {
        assert_eq!(setup.begin(SagaId(number), false), Reply::Begun(Ok(())));
        end(&mut setup, SagaId(number), 64 << 10);
    }
    assert_eq!(setup.store.keys_kept(WallTime(0)), 2, "those of the two that are no steps");
}
