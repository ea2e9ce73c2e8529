//! The replica's part in a backup: it holds back commands during the pause, and copies its state.

use std::marker::PhantomData;

use actix::{Context, Handler, Message, MessageResult};
use bytes::Bytes;
use consensus_core::{
    Index, StateMachine, Ticket,
    client::Request,
    codec::Decode,
    journal::Disk,
    replica::{Body, Envelope, GroupCommand},
    snapshot::{CHUNK_BYTES_MAX, Cut, Draft, Manifest, SnapshotError},
};
use tokio::sync::oneshot;

use super::Replica;
use crate::abort::AbortOnPanic;

/// A copy of a state. It writes itself as a snapshot, and checks that it can be read back.
pub(crate) type StateCopy =
    Box<dyn FnOnce(&mut dyn Disk) -> Result<Manifest, SnapshotError> + Send>;

/// Requests a copy of the user's state.
pub(crate) struct CopyState<S>(pub(crate) PhantomData<S>);

impl<S: StateMachine> Message for CopyState<S> {
    type Result = S;
}

impl<S: StateMachine> Handler<CopyState<S>> for Replica<S> {
    type Result = MessageResult<CopyState<S>>;

    fn handle(&mut self, _: CopyState<S>, _: &mut Context<Self>) -> Self::Result {
        let _guard = AbortOnPanic("replica");
        MessageResult(self.replica.machine().clone())
    }
}

/// Requests a copy of the state. There is no answer unless the replica is at this index.
pub(crate) struct CopyAt {
    pub(crate) index: Index,
    /// Encoded commands that are applied to the copy.
    pub(crate) additions: Vec<Bytes>,
    pub(crate) answer: oneshot::Sender<StateCopy>,
}

impl Message for CopyAt {
    type Result = ();
}

impl<S: StateMachine> Handler<CopyAt> for Replica<S> {
    type Result = ();

    fn handle(&mut self, CopyAt { index, additions, answer }: CopyAt, _: &mut Context<Self>) {
        let _guard = AbortOnPanic("replica");
        if self.replica.applied() != index || self.is_stopped() || self.is_restoring {
            return;
        }
        let (group, mut copy) = (self.context.group, self.replica.clone());
        let cut = Cut { index, term: 1, membership: self.context.group_status.membership() };
        answer
            .send(Box::new(move |disk| {
                additions.iter().for_each(|command| copy.apply_outside_log(command));
                Draft::begin(disk, group, cut, CHUNK_BYTES_MAX)?.save_and_drop(copy)
            }))
            .ok();
    }
}

impl<S: StateMachine> Replica<S> {
    /// Returns whether an entry must wait. Transactions that have begun continue, so that they end.
    pub(super) fn must_pause(&self, entry: &Bytes) -> bool {
        (self.context.write_pause.is_on() || !self.paused.is_empty())
            && GroupCommand::in_entry(entry).is_none()
            && Envelope::decode_all(entry.clone()).is_ok_and(|it| it.body != Body::Open)
    }

    /// Proposes the entries that have waited, if the pause has ended.
    pub(super) fn resume_paused(&mut self) {
        if self.paused.is_empty() || self.context.write_pause.is_on() {
            return;
        }
        self.read_clocks();
        let paused: Vec<(Ticket, Bytes)> = std::mem::take(&mut self.paused);
        for (ticket, entry) in paused {
            self.send_to_protocol(ticket, Request::Propose(entry));
        }
    }
}
