//! The replica's part in a backup: it holds back commands during the pause, and copies its state.

use std::marker::PhantomData;

use actix::{Context, Handler, Message, ResponseFuture};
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

use super::{Replica, StateView};
use crate::abort::AbortOnPanic;

/// The state of a group for a backup.
pub(crate) struct StateCopy {
    /// Whether this is the state itself. Its owner then waits until it is saved or dropped.
    pub(crate) is_lent: bool,
    pub(crate) save: SaveState,
}

/// Writes a state as a snapshot, and checks that it can be read back.
type SaveState = Box<dyn FnOnce(&mut dyn Disk) -> Result<Manifest, SnapshotError> + Send>;

/// Requests a copy of the user's state.
pub(crate) struct CopyState<S>(pub(crate) PhantomData<S>);

impl<S: StateMachine> Message for CopyState<S> {
    type Result = S;
}

impl<S: StateMachine> Handler<CopyState<S>> for Replica<S> {
    type Result = ResponseFuture<S>;

    fn handle(&mut self, _: CopyState<S>, ctx: &mut Context<Self>) -> Self::Result {
        let _guard = AbortOnPanic("replica");
        let (answer, copy) = oneshot::channel();
        self.with_state(Box::new(|it, _| drop(answer.send(it.replica.machine().clone()))), ctx);
        Box::pin(async {
            // The actor has ended, and this task ends with its thread.
            let Ok(copy) = copy.await else { return std::future::pending().await };
            copy
        })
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

    fn handle(&mut self, request: CopyAt, ctx: &mut Context<Self>) {
        let _guard = AbortOnPanic("replica");
        self.with_state(Box::new(|replica, ctx| replica.copy_at(request, ctx)), ctx);
    }
}

impl<S: StateMachine> Replica<S> {
    fn copy_at(&mut self, CopyAt { index, additions, answer }: CopyAt, ctx: &mut Context<Self>) {
        if self.replica.applied() != index || self.is_stopped() || self.is_restoring {
            return;
        }
        let group = self.context.group;
        let cut = Cut { index, term: 1, membership: self.context.group_status.membership() };
        let receive = move |mut view: StateView<S>| {
            let is_lent = view.is_lent();
            let save: SaveState = Box::new(move |disk| {
                if !additions.is_empty() {
                    let mut copy = view.replica().clone();
                    additions.into_iter().for_each(|command| copy.apply_outside_log(&command));
                    view = StateView::of_copy(copy);
                }
                view.save(Draft::begin(disk, group, cut, CHUNK_BYTES_MAX)?)
            });
            answer.send(StateCopy { is_lent, save }).ok();
        };
        // The standby copy may be busy, and all groups are paused until this is answered.
        match self.has_room_for_copy() {
            true => receive(StateView::of_copy(self.replica.clone())),
            false => self.view_state(Box::new(receive), ctx),
        }
    }

    /// Returns whether an entry must wait. Transactions that have begun continue, so that they end.
    pub(super) fn must_pause(&self, entry: &Bytes) -> bool {
        if self.is_lent() {
            return true;
        }
        (self.context.write_pause.is_on() || !self.paused.is_empty())
            && GroupCommand::in_entry(entry).is_none()
            && Envelope::decode_all(entry.clone()).is_ok_and(|it| it.body != Body::Open)
    }

    /// Proposes the entries that have waited, if the pause has ended.
    pub(super) fn resume_paused(&mut self) {
        if self.is_lent() {
            return self.refer_to_leader();
        }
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
