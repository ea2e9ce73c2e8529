//! A service that steps of sagas change, behind its barrier.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand_chacha::ChaCha8Rng;

use super::graphs::happens;
use crate::protocols::saga::{Answer, Barrier, EffectKey, Epoch, Op, Request, SagaId, StepId};

/// How often a step was done and undone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Effect {
    pub(super) done: u32,
    pub(super) undone: u32,
}

impl Effect {
    /// Tells whether the step is done and not undone.
    pub(super) fn is_in_effect(self) -> bool {
        self.done > self.undone
    }
}

/// A service. Its effects and the state of its barrier become durable together.
#[derive(Clone, Debug, Default)]
pub(super) struct Participant {
    pub(super) barrier: Barrier,
    pub(super) effects: BTreeMap<(SagaId, StepId), Effect>,
    /// How often the service has restarted. A restart aborts the requests that are in progress.
    pub(super) generation: u64,
    /// The latest epoch from which a request has arrived.
    pub(super) latest_epoch: Epoch,
}

impl Participant {
    /// Returns how often a step was done and undone.
    pub(super) fn effect(&self, key: EffectKey) -> Effect {
        self.effects.get(&(key.saga, key.step)).copied().unwrap_or_default()
    }

    /// Carries out a request that the barrier has admitted. The service may also refuse it, or
    /// abort without an answer. Returns the answer.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(super) fn carry_out(
        &mut self,
        request: Request,
        calm: bool,
        refuses: bool,
        random: &mut ChaCha8Rng,
    ) -> Option<Answer> {
        let key = request.key;
        let aborts = !calm && happens(random, 60);
        let refuses = match key.op {
            Op::Action => refuses && happens(random, 70),
            Op::Undo => !calm && happens(random, 30),
        };
        let answer = if aborts {
            None
        } else if refuses {
            Some(Answer::Rejected(Bytes::from_static(b"no")))
        } else {
            let effect = self.effects.entry((key.saga, key.step)).or_default();
            match key.op {
                Op::Action => effect.done += 1,
                Op::Undo => effect.undone += 1,
            }
            Some(Answer::Done(Bytes::from(key.to_string())))
        };
        self.barrier.finish(request, answer.clone());
        answer
    }
}
