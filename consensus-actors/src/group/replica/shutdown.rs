//! The shutdown of a replica.

use actix::{Handler, Message};
use consensus_core::{
    StateMachine, SubmitError, TransferError,
    client::{Answered, Failure},
};
use tokio::sync::oneshot;

use super::{Replica, Requester};
use crate::abort::AbortOnPanic;

/// The node is shutting down, so the replica must transfer leadership. The answer says whether
/// nothing is left to do.
pub(crate) struct Resign(pub(crate) oneshot::Sender<bool>);

/// Requests a notification when no caller on this node waits for an answer.
pub(crate) struct NotifyWhenIdle(pub(crate) oneshot::Sender<()>);

impl Message for Resign {
    type Result = ();
}

impl Message for NotifyWhenIdle {
    type Result = ();
}

/// Returns whether a replica that was told to resign has nothing left to do: it no longer leads, or
/// no other node can take over.
pub(super) fn is_settled(result: &Result<Answered, Failure>) -> bool {
    match result {
        Ok(_) | Err(Failure::Rejected(_)) => true,
        Err(Failure::Refused(error)) => matches!(
            error,
            SubmitError::NotLeader { .. } | SubmitError::Transfer(TransferError::NoFollower)
        ),
    }
}

impl<S: StateMachine> Replica<S> {
    /// Sends the notifications that no caller waits.
    pub(super) fn notify_idle(&mut self) {
        self.idle.drain(..).for_each(|waits| {
            waits.send(()).ok();
        });
    }
}

impl<S: StateMachine> Handler<Resign> for Replica<S> {
    type Result = ();

    fn handle(&mut self, Resign(resigned): Resign, _: &mut Self::Context) {
        let _guard = AbortOnPanic("replica");
        let ticket = self.next_ticket();
        self.requests.insert(ticket, (Requester::Node(resigned), None));
        self.context.protocol.resign(ticket);
    }
}

impl<S: StateMachine> Handler<NotifyWhenIdle> for Replica<S> {
    type Result = ();

    fn handle(&mut self, NotifyWhenIdle(idle): NotifyWhenIdle, _: &mut Self::Context) {
        let _guard = AbortOnPanic("replica");
        self.idle.push(idle);
        self.flush();
    }
}
