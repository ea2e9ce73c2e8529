//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{
    barrier::{Admission, EffectKey, Progress, Row, SagaId},
    event::Op,
    ledger::Ledger,
    lock_queues::LockQueues,
    mutant::Mutant,
    nested::NestedSagas,
    record::{Place, Record},
};
use crate::base::bug_switch::Bugs;

pub(super) fn no_barrier(bugs: Bugs<Mutant>, row: &mut Row, key: EffectKey) -> Option<Admission> {
    if !bugs.has(Mutant::NoBarrier) {
        return None;
    }
    match key.op {
        Op::Action => {
            row.round = row.round.max(key.round);
            row.action = Progress::Running;
            Some(Admission::Run(None))
        }
        Op::Undo => {
            row.enter_undo_round(key.round);
            Some(row.begin_undo(Bugs::only(Mutant::UndoOfNothing)))
        }
    }
}

pub(super) fn barrier_forgets_oldest(bugs: Bugs<Mutant>, before: Place) -> Place {
    if bugs.has(Mutant::BarrierForgetsOldest) { before.next() } else { before }
}

/// Tells whether others pass this saga, because it waits for a key itself.
pub(super) fn overtakes(queues: &LockQueues, saga: SagaId) -> bool {
    let mut keys = queues.keys.get(&saga).into_iter().flatten();
    queues.bugs.has(Mutant::Overtakes) && keys.any(|key| queues.ahead(saga, key).next().is_some())
}

pub(super) fn begun_late(sagas: &NestedSagas, ledger: &Ledger, parent: SagaId) -> Option<bool> {
    sagas.bugs.has(Mutant::BegunLate).then(|| !ledger.log(parent).is_empty())
}

pub(super) fn keys_freed_on_the_way_back(
    sagas: &mut NestedSagas,
    ledger: &mut Ledger,
    saga: SagaId,
) {
    let appended = ledger.log(saga).last().map(|entry| &entry.record);
    if sagas.bugs.has(Mutant::KeysFreedOnTheWayBack)
        && matches!(appended, Some(Record::Undone { .. }))
    {
        sagas.release_keys(ledger, sagas.root(saga));
    }
}

pub(super) fn keys_freed_by_step(sagas: &mut NestedSagas, ledger: &mut Ledger, root: SagaId) {
    if sagas.bugs.has(Mutant::KeysFreedByStep) {
        sagas.release_keys(ledger, root);
    }
}

pub(super) fn keys_freed_by_abandoning(bugs: Bugs<Mutant>, saga: SagaId, root: SagaId) -> bool {
    saga == root && bugs.has(Mutant::KeysFreedByAbandoning)
}
