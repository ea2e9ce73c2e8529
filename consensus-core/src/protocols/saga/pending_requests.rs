//! Requests to participants, as the executor that sends them tracks them.

use super::{barrier::EffectKey, event::Op, graph::StepId, record::Seq};
use crate::base::time::Time;

/// A request that was sent, or is about to be.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingRequest {
    pub(super) key: EffectKey,
    pub(super) attempt: u32,
    /// When the first attempt was due.
    pub(super) first_at: Time,
    /// The record that must be durable before the request is sent.
    pub(super) after: Seq,
    pub(super) phase: Phase,
    /// Whether the request rests until its executor has room for it.
    pub(super) is_postponed: bool,
}

/// The state of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The request will be sent at this time, or later when the record that it depends on is
    /// durable.
    Resting(Time),
    /// The request was sent, and has no answer.
    Asked {
        /// The time when it was sent.
        since: Time,
        /// The time at which its outcome counts as unknown.
        until: Time,
    },
}

/// A request of an executor, for the status display of a saga. It is not stored in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnderWay {
    /// The step.
    pub step: StepId,
    /// Whether the step is to be executed or undone.
    pub op: Op,
    /// How often this was requested, as counted in [`Record`](super::Record).
    pub attempts: u32,
    /// The state of the request.
    pub phase: Phase,
}
