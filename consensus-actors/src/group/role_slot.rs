//! The slot of a group's role. It delivers inputs to the actor that has the role at the moment.

use std::sync::{
    Mutex,
    atomic::{AtomicBool, Ordering},
};

use actix::Recipient;
use consensus_core::{Index, Input, NodeId, Process, role::Seated};
use tokio::sync::oneshot;

use crate::sync::lock;

/// A message to the actor of a role.
pub(crate) enum Delivery<P: Process> {
    /// Inputs that were sent to the slot while this actor was in it.
    Inputs(Vec<Input<P>>),
    /// Inputs that reached the predecessor after its role had ended. They come before those from
    /// the slot.
    Forwarded(Vec<Input<P>>),
    /// Requests how far the log of each follower is known to match.
    FollowerProgress(oneshot::Sender<Vec<(NodeId, Index)>>),
    /// The predecessor has forwarded its last input.
    PredecessorDone,
    /// A message from an actor to itself. Everything that was sent to the slot before the hand-over
    /// arrives before this message.
    Fence,
}

impl<P: Process> actix::Message for Delivery<P> {
    type Result = ();
}

/// Receives the inputs for the roles of a group.
pub(crate) trait InputSink: Send + Sync + 'static {
    /// The process that handles the inputs.
    type Process: Process;

    /// Sends inputs to the roles that they concern.
    fn send(&self, inputs: Vec<Input<Self::Process>>);

    /// Returns whether ticks can be omitted.
    fn is_at_rest(&self) -> bool;

    /// Requests how far the log of each follower is known to match.
    fn request_follower_progress(&self, answer: oneshot::Sender<Vec<(NodeId, Index)>>);

    /// Ends all actors.
    fn end_actors(&self);
}

/// The address of the actor that has the role at the moment.
///
/// Senders read the address and send their inputs under the same lock, so no input is lost when the
/// role changes.
pub(crate) struct RoleSlot<P: Seated> {
    holder: Mutex<Option<Recipient<Delivery<P>>>>,
    /// Whether ticks have no effect until another input arrives.
    is_at_rest: AtomicBool,
}

impl<P: Seated> RoleSlot<P> {
    /// Creates a slot without an actor. Inputs that are sent before [`RoleSlot::replace_actor`] are
    /// lost.
    pub(crate) fn empty() -> Self {
        Self { holder: Mutex::new(None), is_at_rest: AtomicBool::new(false) }
    }

    /// Records whether ticks can be omitted.
    pub(crate) fn set_at_rest(&self, rests: bool) {
        self.is_at_rest.store(rests, Ordering::Relaxed);
    }

    /// Runs `start` and puts the actor that it starts into the slot. Senders wait meanwhile.
    pub(crate) fn replace_actor(
        &self,
        start: impl FnOnce() -> Recipient<Delivery<P>>,
    ) -> Recipient<Delivery<P>> {
        let mut holder = lock(&self.holder);
        let started = start();
        *holder = Some(started.clone());
        started
    }
}

impl<P: Seated> InputSink for RoleSlot<P> {
    type Process = P;

    fn send(&self, inputs: Vec<Input<P>>) {
        if let Some(holder) = lock(&self.holder).as_ref() {
            holder.do_send(Delivery::Inputs(inputs));
        }
    }

    fn is_at_rest(&self) -> bool {
        self.is_at_rest.load(Ordering::Relaxed)
    }

    fn request_follower_progress(&self, answer: oneshot::Sender<Vec<(NodeId, Index)>>) {
        if let Some(holder) = lock(&self.holder).as_ref() {
            holder.do_send(Delivery::FollowerProgress(answer));
        }
    }

    /// Removes the actor from the slot. The actor then ends.
    fn end_actors(&self) {
        *lock(&self.holder) = None;
    }
}
