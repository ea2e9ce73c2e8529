//! The context of a step.

use std::{
    any::{Any, TypeId, type_name},
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use consensus_core::{
    saga::{EffectKey, Epoch, Op, Request, StepId},
    sorted::SortedMap,
};
use serde::de::DeserializeOwned;

use super::handle::Sagas;
use crate::{base::error::Result, group::calls::encoding::decode};

/// The part of the context that is the same for all steps of a coordinator.
#[derive(Clone, Default)]
pub(super) struct Common {
    pub(super) idle_epoch: Arc<super::early_write::IdleEpoch>,
    /// The sagas of the same group, so that a step can run another saga.
    pub(super) sagas: OnceLock<Sagas>,
    /// The values that the program gave to its sagas, one of each type.
    values: SortedMap<TypeId, Arc<dyn Any + Send + Sync>>,
}

impl Common {
    pub(super) fn add<T: Send + Sync + 'static>(&mut self, value: T) {
        self.values.insert(TypeId::of::<T>(), Arc::new(value));
    }

    pub(super) fn find<T: 'static>(&self) -> Option<&T> {
        self.values.get(&TypeId::of::<T>()).and_then(|value| value.downcast_ref())
    }
}

/// The context of a step: the request, its key, and the outputs of earlier steps.
#[derive(Clone)]
pub struct SagaCx {
    pub(super) request: Request,
    pub(super) attempt: u32,
    pub(super) outputs: SortedMap<StepId, Bytes>,
    pub(super) common: Arc<Common>,
}

impl SagaCx {
    /// Makes a context without a saga.
    #[cfg(test)]
    pub(super) fn of(request: Request) -> Self {
        Self { request, attempt: 1, outputs: SortedMap::new(), common: Arc::default() }
    }

    /// Returns the key of the effect. It is the same for all attempts of all executors, and no
    /// other effect has it. Its text (`to_string`) can be used as an idempotency key.
    pub fn key(&self) -> EffectKey {
        self.request.key
    }

    /// Returns the key of the step itself. In a compensation this is the key of the step to undo,
    /// for services that know the effect by that key.
    pub fn action(&self) -> EffectKey {
        match self.key().op {
            Op::Action => self.key(),
            // A step that can be undone is requested in one round only.
            Op::Undo => EffectKey { op: Op::Action, round: 0, ..self.key() },
        }
    }

    /// Returns the epoch of the executor that sent the request. A participant refuses requests of
    /// an earlier epoch than the latest that it has received.
    pub fn epoch(&self) -> Epoch {
        self.request.epoch
    }

    /// Returns the number of this attempt, counted from 1 by each executor.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Returns the request, as a [`Guard`](super::Guard) needs it.
    pub fn request(&self) -> Request {
        self.request
    }

    /// Returns the output of an earlier step that this step waits for, directly or indirectly.
    ///
    /// Returns `None` for a step that this step does not wait for, and for a step that an operator
    /// skipped.
    ///
    /// # Errors
    /// [`Code::Undecodable`](crate::Code::Undecodable) if the output has another type.
    pub fn output<T: DeserializeOwned>(&self, step: StepId) -> Result<Option<T>> {
        self.outputs.get(&step).map(|output| decode(output)).transpose()
    }

    /// Returns the value of this type that the program gave to its sagas, as in
    /// `node.sagas("orders").with(bank)`.
    ///
    /// # Panics
    /// Panics if the program gave no such value. As with any panic of a step, the outcome of the
    /// step is then unknown.
    pub fn get<T: 'static>(&self) -> &T {
        let Some(value) = self.common.find() else {
            let name = type_name::<T>();
            panic!(
                "the sagas have no value of type {name}; add one with `.with(..)` after \
                 `node.sagas(..)`, or after `.test()`"
            )
        };
        value
    }
}

impl std::fmt::Debug for SagaCx {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { request: Request { key, epoch, .. }, attempt, .. } = self;
        write!(f, "SagaCx({key}, epoch {}, attempt {attempt})", epoch.0)
    }
}
