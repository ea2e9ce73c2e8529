//! The ends of nested sagas, and of sagas that still wait for keys.

use consensus_core::saga::{AppendError, Entry, Epoch, Order, Record, SagaId};

use super::{FinishedSaga, SagaMeta, SagaStore, commands::Ending};

impl SagaStore {
    /// Removes the stored end of a nested saga that is now being undone with its parent.
    pub(super) fn reopen(&mut self, saga: SagaId) {
        if self.families.rests(saga) {
            return;
        }
        let ending = self.covers.get_mut(&saga).and_then(|cover| cover.ending.take());
        self.kept -= usize::from(ending.is_some());
    }

    /// Stores how a saga ended. A nested saga is kept until its parent has ended too.
    pub(super) fn end(
        &mut self,
        saga: SagaId,
        epoch: Epoch,
        ending: Ending,
    ) -> Result<(), AppendError> {
        let over = self.families.end(&mut self.ledger, saga, epoch)?;
        if self.families.contains(saga) {
            self.set_note(saga, None);
            if let Some(cover) = self.covers.get_mut(&saga) {
                self.kept += usize::from(cover.ending.is_none());
                cover.ending = Some(ending);
            }
            return Ok(());
        }
        let mut ending = Some(ending);
        for ended in over {
            self.archive(ended, ending.take());
        }
        Ok(())
    }

    /// Reduces a saga to its result, and to its log for a while. A saga that never began counts as
    /// abandoned.
    fn archive(&mut self, (saga, log): (SagaId, Vec<Entry>), ending: Option<Ending>) {
        self.set_note(saga, None);
        let Some(SagaMeta { definition, print, ending: kept, started_at, .. }) =
            self.covers.remove(&saga)
        else {
            return;
        };
        self.kept -= usize::from(kept.is_some());
        let ending = ending.or(kept).unwrap_or(Ending::Abandoned);
        let begun = log.first().map(|entry| &entry.record);
        let is_step = matches!(begun, Some(Record::Begun { parent: Some(_), .. }));
        self.past.keep(saga, log, &ending);
        let ended_at = self.now.unwrap_or_default();
        let was_step = is_step && self.now.is_some();
        self.keep_result(
            saga,
            FinishedSaga { definition, print, ending, ended_at, was_step, started_at },
        );
    }

    /// Carries out an operator's command for a saga that waits for keys, which no executor knows.
    /// Returns the reason if it refuses.
    pub(super) fn apply_to_waiting(&mut self, saga: SagaId, order: &Order) -> Option<String> {
        let ending = match order {
            Order::Cancel | Order::Revoke => {
                let cause = "it was cancelled before it began".to_owned();
                Ending::Compensated { failed: None, cause }
            }
            Order::Abandon => Ending::Abandoned,
            Order::Retry(_) | Order::Repeat(_) | Order::Skip(_) => {
                // This text is part of the replicated state, so all releases need the same one.
                return Some("it has not begun: it waits for what another saga holds".to_owned());
            }
        };
        let ended = self.end(saga, self.ledger.epoch(), ending);
        ended.err().map(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use consensus_core::saga::{EffectKey, Entry, Op, Parent, Place, Record, Seq, StepId};

    use super::{
        super::{Begin, Fact, Refusal, Standing},
        *,
    };
    use crate::saga::lock_keys::LockKeys;

    const PARENT: SagaId = SagaId(1);
    const CHILD: SagaId = SagaId(2);
    const STEP: StepId = StepId(3);

    fn key(saga: SagaId) -> EffectKey {
        EffectKey { saga, step: STEP, op: Op::Action, round: 0 }
    }

    /// Returns a store in its first epoch.
    fn store() -> (SagaStore, Epoch) {
        let mut store = SagaStore::default();
        let epoch = store.ledger.claim();
        (store, epoch)
    }

    fn begin(
        store: &mut SagaStore,
        saga: SagaId,
        keys: &[&str],
        parent: Option<(SagaId, Epoch)>,
    ) -> Result<(), Refusal> {
        let parent = parent.map(|(saga, epoch)| Parent { step: key(saga), epoch });
        let definition = "test version 1".to_owned();
        let holds = LockKeys::waiting(keys.to_vec());
        store.begin(saga, Begin { definition, digest: 7, input: Bytes::new(), holds, parent })
    }

    fn record(store: &mut SagaStore, saga: SagaId, record: Record) {
        let epoch = store.ledger.epoch();
        let seq = store.ledger.log(saga).last().map_or(Seq(1), |last| last.seq.next());
        let entry = Entry { seq, epoch, spent: Duration::ZERO, record };
        store.write(epoch, vec![Fact::Entry(saga, entry)]).unwrap();
    }

    fn end(store: &mut SagaStore, saga: SagaId) {
        let epoch = store.ledger.epoch();
        let ending = Ending::Completed(Bytes::new());
        store.write(epoch, vec![Fact::Ended(saga, ending)]).unwrap();
    }

    // Goal: a nested saga is started only while the current executor requests its step. Once it was
    // started, later requests find it.
    #[test]
    fn nested_saga_starts_only_while_its_step_is_requested() {
        let done = Record::Done { step: STEP, output: Bytes::new(), attempts: 1 };
        let lost = |step| Record::Unresolved { step, attempts: 1 };
        let retry = |order| Record::Ordered { order, reason: "because".to_owned() };
        let failed = Record::UndoFailed { step: StepId(1), cause: Bytes::new(), attempts: 1 };
        for (records, begins) in [
            (vec![], false),
            (vec![Record::Intended(StepId(2))], false),
            (vec![Record::Intended(STEP)], true),
            (vec![Record::Intended(STEP), Record::Resumed], true),
            (vec![Record::Intended(STEP), done], false),
            (vec![Record::Intended(STEP), lost(STEP)], false),
            (vec![Record::Intended(STEP), lost(StepId(2))], true),
            (vec![Record::Intended(STEP), lost(STEP), retry(Order::Retry(None))], true),
            (vec![Record::Intended(STEP), lost(STEP), failed, retry(Order::Retry(None))], false),
            (vec![Record::Intended(STEP), retry(Order::Skip(STEP))], false),
        ] {
            let (mut store, epoch) = store();
            begin(&mut store, PARENT, &[], None).unwrap();
            for next_record in records.clone() {
                record(&mut store, PARENT, next_record);
            }
            let begun = begin(&mut store, CHILD, &[], Some((PARENT, epoch)));
            let expected = if begins { Ok(()) } else { Err(Refusal::Late) };
            assert_eq!(begun, expected, "{records:?}");
            record(&mut store, PARENT, Record::Turned(consensus_core::saga::Reason::Cancelled));
            let later = store.ledger.claim();
            assert_eq!(begin(&mut store, CHILD, &[], Some((PARENT, epoch))).is_ok(), begins);
            let other = begin(&mut store, SagaId(9), &[], Some((PARENT, epoch)));
            assert_eq!(other, Err(Refusal::Late), "of a former executor");
            assert_eq!(begin(&mut store, SagaId(9), &[], Some((PARENT, later))).is_ok(), begins);
        }
    }

    // Goal: a nested saga is kept with its log until its parent has ended, and so are its own
    // nested sagas. After that, only the results of all of them are left.
    #[test]
    fn nested_saga_is_kept_until_its_parent_has_ended() {
        let (mut store, epoch) = store();
        let grandchild = SagaId(3);
        begin(&mut store, PARENT, &[], None).unwrap();
        for (saga, above) in [(CHILD, PARENT), (grandchild, CHILD)] {
            record(&mut store, above, Record::Intended(STEP));
            begin(&mut store, saga, &[], Some((above, epoch))).unwrap();
        }
        for saga in [grandchild, CHILD] {
            end(&mut store, saga);
            end(&mut store, saga);
            assert!(matches!(store.standing(saga), Standing::Ended(Ending::Completed(_))));
            assert!(!store.ledger.log(saga).is_empty());
        }
        assert_eq!((store.kept, store.list(None, false).len()), (2, 1));

        let revoke = Record::Ordered { order: Order::Revoke, reason: "back".to_owned() };
        record(&mut store, CHILD, revoke);
        assert_eq!((store.kept, store.standing(CHILD)), (1, Standing::UnderWay));
        end(&mut store, CHILD);
        end(&mut store, PARENT);
        assert!(store.covers.is_empty() && store.families.is_empty());
        assert_eq!((store.kept, store.ledger.sagas().count(), store.ended.len()), (0, 0, 3));
        for saga in [PARENT, CHILD, grandchild] {
            let records = store.records((saga, Seq(1)), true);
            let kept = store.row(saga).map(|row| row.records);
            assert!(!records.is_empty() && kept == Some(records.len() as u64), "{saga:?}");
        }
        assert_eq!(store.records((SagaId(0), Seq(1)), false), [], "executors are told of none");
    }

    // Goal: keys of a nested saga are held for its parent until the parent has ended. When an
    // operator abandons the parent, nested sagas that still wait for keys end with it, and those
    // that are under way release their keys.
    #[test]
    fn keys_of_nested_sagas_are_held_for_the_root() {
        let (mut store, epoch) = store();
        let [other, waits, behind] = [3, 4, 5].map(SagaId);
        begin(&mut store, PARENT, &["a"], None).unwrap();
        begin(&mut store, other, &["b"], None).unwrap();
        for saga in [PARENT, other] {
            record(&mut store, saga, Record::Intended(STEP));
        }
        begin(&mut store, CHILD, &["a", "c"], Some((PARENT, epoch))).unwrap();
        begin(&mut store, waits, &["b"], Some((PARENT, epoch))).unwrap();
        begin(&mut store, behind, &["c"], None).unwrap();
        let begun = |store: &SagaStore| {
            store.ledger.behind(Place::default()).map(|(_, saga)| saga).collect::<Vec<_>>()
        };
        assert_eq!(begun(&store), [PARENT, other, CHILD]);
        let circle = begin(&mut store, SagaId(6), &["c"], Some((other, epoch)));
        assert_eq!(circle, Err(Refusal::Circle), "the parent waits for b");

        end(&mut store, CHILD);
        assert_eq!(begun(&store).len(), 3, "c is held for the parent");
        end(&mut store, PARENT);
        assert_eq!(begun(&store), [other, behind]);
        assert_eq!(store.standing(waits), Standing::Ended(Ending::Abandoned));
        end(&mut store, behind);
        end(&mut store, other);
        assert!(store.covers.is_empty() && store.families.is_empty());
    }

    // Goal: a nested saga that is under way when its parent is abandoned continues to its own end.
    #[test]
    fn running_nested_saga_outlives_its_abandoned_parent() {
        let (mut store, epoch) = store();
        begin(&mut store, PARENT, &[], None).unwrap();
        record(&mut store, PARENT, Record::Intended(STEP));
        begin(&mut store, CHILD, &[], Some((PARENT, epoch))).unwrap();
        store.write(epoch, vec![Fact::Ended(PARENT, Ending::Abandoned)]).unwrap();
        assert_eq!(store.standing(CHILD), Standing::UnderWay);
        end(&mut store, CHILD);
        assert!(store.covers.is_empty() && store.families.is_empty());
    }
}
