//! The slot of a group's role: the mailbox that the actors of its roles read, one after the other.
//!
//! Inputs wait here and not in the mailbox of an actor. So a change of the role loses and reorders
//! none, and an input needs no allocation.

use std::{
    mem,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
};

use consensus_core::{Index, Input, NodeId, role::Seated};
use tokio::sync::oneshot;

use crate::base::sync::lock;

/// The channel for how far the log of each follower is known to match.
pub(crate) type ProgressRequest = oneshot::Sender<Vec<(NodeId, Index)>>;

/// A request that the actor answers before it handles the waiting inputs.
pub(super) enum SlotRequest<P: Seated> {
    Progress(ProgressRequest),
    Visit(Visit<P::State>),
}

type Visit<S> = Box<dyn FnOnce(&mut S) + Send>;

/// Receives the inputs for the roles of a group.
pub(crate) trait InputSink: Send + Sync + 'static {
    /// The process that handles the inputs.
    type Process: Seated;

    /// Sends inputs to the roles that they concern.
    fn send(&self, inputs: impl IntoIterator<Item = Input<Self::Process>>);

    /// Returns whether inputs wait for the role that takes commands.
    fn has_inputs(&self) -> bool;

    /// Returns whether ticks can be omitted.
    fn is_at_rest(&self) -> bool;

    /// Requests how far the log of each follower is known to match.
    fn request_follower_progress(&self, answer: ProgressRequest);

    /// Calls `visit` with the state of each actor, before that handles another input.
    fn visit_all(
        &self,
        visit: impl Fn(&mut <Self::Process as Seated>::State) + Copy + Send + 'static,
    );

    /// Ends all actors, once they have handled the waiting inputs.
    fn end_actors(&self);
}

/// The inputs that wait for the actor that has the role at the moment.
pub(crate) struct RoleSlot<P: Seated> {
    mailbox: Mutex<Mailbox<P>>,
    /// Whether ticks have no effect until another input arrives.
    is_at_rest: AtomicBool,
}

struct Mailbox<P: Seated> {
    inputs: Vec<Input<P>>,
    requests: Vec<SlotRequest<P>>,
    /// Wakes the actor. `None` if the actor will take the inputs anyway.
    waker: Option<Waker>,
    is_open: bool,
}

/// The result of [`RoleSlot::take`], besides the inputs.
pub(super) struct Taken<P: Seated> {
    pub(super) requests: Vec<SlotRequest<P>>,
    /// Whether more inputs may follow.
    pub(super) is_open: bool,
}

impl<P: Seated> RoleSlot<P> {
    /// Creates a slot without an actor. Inputs are lost until the first actor starts.
    pub(crate) fn empty() -> Self {
        let inputs = Vec::new();
        let requests = Vec::new();
        let mailbox = Mailbox { inputs, requests, waker: None, is_open: false };
        Self { mailbox: Mutex::new(mailbox), is_at_rest: AtomicBool::new(false) }
    }

    /// Calls `visit` with the state of the process, before the process handles another input.
    pub(crate) fn visit<T: Send + 'static>(
        &self,
        visit: impl FnOnce(&mut P::State) -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (answer, answered) = oneshot::channel();
        let visit = Box::new(move |state: &mut P::State| drop(answer.send(visit(state))));
        self.deliver(|mailbox| mailbox.requests.push(SlotRequest::Visit(visit)));
        answered
    }

    /// Records whether ticks can be omitted.
    pub(crate) fn set_at_rest(&self, rests: bool) {
        self.is_at_rest.store(rests, Ordering::Relaxed);
    }

    /// Accepts inputs from now on.
    pub(super) fn open(&self) {
        lock(&self.mailbox).is_open = true;
    }

    /// Drops the waiting inputs and accepts no more, because the last actor has ended.
    pub(super) fn abandon(&self) {
        self.end_actors();
        let mut mailbox = lock(&self.mailbox);
        mailbox.inputs.clear();
        mailbox.requests.clear();
    }

    /// Moves the waiting inputs to `inputs`, which must be empty. The next input wakes `waker`.
    pub(super) fn take(&self, inputs: &mut Vec<Input<P>>, waker: &Waker) -> Taken<P> {
        assert!(inputs.is_empty(), "the previous inputs were handled");
        let mut mailbox = lock(&self.mailbox);
        mem::swap(inputs, &mut mailbox.inputs);
        mailbox.waker = Some(waker.clone());
        let requests = mem::take(&mut mailbox.requests);
        Taken { requests, is_open: mailbox.is_open }
    }

    /// Puts back inputs that an ended role has not handled. Its successor gets them first.
    pub(super) fn put_back(&self, inputs: impl Iterator<Item = Input<P>>) {
        lock(&self.mailbox).inputs.splice(..0, inputs);
    }

    /// Changes the mailbox and wakes the actor, unless the slot is closed.
    fn deliver(&self, change: impl FnOnce(&mut Mailbox<P>)) {
        let mut mailbox = lock(&self.mailbox);
        if !mailbox.is_open {
            return;
        }
        change(&mut mailbox);
        let waker = mailbox.waker.take();
        drop(mailbox);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<P: Seated> InputSink for RoleSlot<P> {
    type Process = P;

    fn visit_all(&self, visit: impl Fn(&mut P::State) + Copy + Send + 'static) {
        self.visit(visit);
    }

    fn send(&self, inputs: impl IntoIterator<Item = Input<P>>) {
        self.deliver(|mailbox| mailbox.inputs.extend(inputs));
    }

    fn has_inputs(&self) -> bool {
        !lock(&self.mailbox).inputs.is_empty()
    }

    fn is_at_rest(&self) -> bool {
        self.is_at_rest.load(Ordering::Relaxed)
    }

    fn request_follower_progress(&self, answer: ProgressRequest) {
        self.deliver(|mailbox| mailbox.requests.push(SlotRequest::Progress(answer)));
    }

    fn end_actors(&self) {
        self.deliver(|mailbox| mailbox.is_open = false);
    }
}
