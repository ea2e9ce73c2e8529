//! Limits how many calls of a step run at once, and keeps the other sagas in order.

use std::collections::{BTreeMap, VecDeque};

use consensus_core::{
    saga::{Call, EffectKey, Op, SagaId, StepId},
    sorted::SortedMap,
};

use super::definition::Registered;

/// A step of one definition, or its compensation. The two have separate limits, so that a
/// compensation never waits behind new calls.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LimitedStep {
    digest: u128,
    step: StepId,
    op: Op,
}

#[derive(Default)]
pub(super) struct StepLimits {
    queues: SortedMap<LimitedStep, Queue>,
    /// The steps of the calls that run. A call may outlast its saga, and may overlap with its
    /// repeat.
    running: BTreeMap<EffectKey, (LimitedStep, u32)>,
}

struct Queue {
    free_places: u32,
    /// Some of these may no longer need the call.
    waiting: VecDeque<SagaId>,
}

impl StepLimits {
    /// Returns whether a call may run now. Otherwise its saga waits for [`Self::next_in_turn`].
    pub(super) fn try_start(&mut self, registered: &Registered, call: &Call) -> bool {
        let EffectKey { saga, step, op, .. } = call.key;
        let Some(limit) = (registered.concurrency)(step) else { return true };
        let limited = LimitedStep { digest: registered.digest, step, op };
        let new_queue = || Queue { free_places: limit.get(), waiting: VecDeque::new() };
        let queue = self.queues.entry(limited).or_insert_with(new_queue);
        if queue.free_places == 0 {
            queue.waiting.push_back(saga);
            return false;
        }
        queue.free_places -= 1;
        let (_, calls) = self.running.entry(call.key).or_insert((limited, 0));
        *calls += 1;
        true
    }

    /// Frees the place of a call that has ended. Returns its step, if that has a limit.
    pub(super) fn finish(&mut self, call: &Call) -> Option<LimitedStep> {
        let (limited, calls) = self.running.remove(&call.key)?;
        if calls > 1 {
            self.running.insert(call.key, (limited, calls - 1));
        }
        self.queues.get_mut(&limited)?.free_places += 1;
        Some(limited)
    }

    /// Removes the saga that has waited longest, if the step has a free place.
    pub(super) fn next_in_turn(&mut self, limited: LimitedStep) -> Option<SagaId> {
        self.queues.get_mut(&limited).filter(|queue| queue.free_places > 0)?.waiting.pop_front()
    }
}
