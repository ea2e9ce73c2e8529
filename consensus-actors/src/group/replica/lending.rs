//! Gives a worker the state for a snapshot or a backup: a copy, or the state itself if the memory
//! has no room for a copy.
//!
//! While its state is lent, a replica applies no entry, proposes none, and answers no query. It
//! still sends the calls of its node to another leader. The roles of the protocol go on as usual.

use std::{borrow::Borrow, sync::mpsc};

use actix::{AsyncContext, Context, Handler, Message};
use consensus_core::{
    NodeId, StateMachine, SubmitError,
    client::{Admin, Failure},
    journal::Disk,
    replica::Replica as CoreReplica,
    snapshot::{Draft, Manifest, SnapshotError},
};
use tokio::sync::oneshot;

use super::{Memory, Replica, Requester, own_attempt};
use crate::abort::AbortOnPanic;

/// A state with an encoding of up to this length is copied however little memory is free.
const SMALL_BYTES: usize = 256 << 10;

/// The state at one index. A lent one returns to its owner when this is dropped.
pub(crate) struct StateView<S> {
    /// `None` only during the drop.
    replica: Option<CoreReplica<S>>,
    give_back: Option<GiveBack<S>>,
}

type GiveBack<S> = Box<dyn FnOnce(CoreReplica<S>) + Send>;

/// Work that waits until the state is back.
pub(super) type Deferred<S> = Box<dyn FnOnce(&mut Replica<S>, &mut Context<Replica<S>>) + Send>;

impl<S: StateMachine> StateView<S> {
    pub(super) fn of_copy(copy: CoreReplica<S>) -> Self {
        Self { replica: Some(copy), give_back: None }
    }

    pub(super) fn replica(&self) -> &CoreReplica<S> {
        self.borrow()
    }

    pub(super) fn is_lent(&self) -> bool {
        self.give_back.is_some()
    }

    /// Writes a snapshot. The view ends before the snapshot is read back.
    pub(crate) fn save(self, draft: Draft<impl Disk>) -> Result<Manifest, SnapshotError> {
        draft.save_within::<S>(self, || Memory::read().encoded_bytes_max())
    }
}

impl<S> Borrow<CoreReplica<S>> for StateView<S> {
    fn borrow(&self) -> &CoreReplica<S> {
        self.replica.as_ref().expect("only the drop takes it")
    }
}

impl<S> Drop for StateView<S> {
    fn drop(&mut self) {
        if let (Some(replica), Some(give_back)) = (self.replica.take(), self.give_back.take()) {
            give_back(replica);
        }
    }
}

/// The lent state is too large to be copied, so it will be away for long.
struct LongLoan;

super::messages::messages!(LongLoan);

struct Returned<S>(CoreReplica<S>);

impl<S> Message for Returned<S> {
    type Result = ();
}

impl<S: StateMachine> Replica<S> {
    pub(super) fn has_room_for_copy(&self) -> bool {
        // A node in memory behaves the same on every machine.
        self.context.data.is_none() || Memory::read().has_room_for_copy()
    }

    pub(super) fn is_lent(&self) -> bool {
        self.loan.is_some()
    }

    /// Calls `receive`, on any thread, with the state as it is now.
    pub(super) fn view_state(
        &mut self,
        receive: Box<dyn FnOnce(StateView<S>) + Send>,
        ctx: &mut Context<Self>,
    ) {
        let is_limited = self.context.data.is_some();
        match (self.has_room_for_copy(), &mut self.standby) {
            (true, None) => receive(StateView::of_copy(self.replica.clone())),
            (_, Some(standby)) => standby.with_copy(move |copy| {
                // The standby copy may have grown while it caught up.
                if !is_limited || Memory::read().has_room_for_copy() {
                    return receive(StateView::of_copy(copy.clone()));
                }
                let (sender, returned) = mpsc::channel();
                let give_back = Box::new(move |lent| drop(sender.send(lent)));
                receive(StateView { replica: Some(copy.lend()), give_back: Some(give_back) });
                copy.take_back(returned.recv().expect("a view returns its state"));
            }),
            (false, None) => {
                let (mut view, me) = (self.lend(ctx), ctx.address());
                (self.context.snapshot_services.workers)(Box::new(move || {
                    match view.replica().fits_in(SMALL_BYTES) {
                        true => view = StateView::of_copy(view.replica().clone()),
                        false => me.do_send(LongLoan),
                    }
                    receive(view);
                }));
            }
        }
    }

    /// Pauses this replica until the view is dropped.
    pub(super) fn lend(&mut self, ctx: &mut Context<Self>) -> StateView<S> {
        assert!(!self.is_lent(), "the state is lent to one worker at a time");
        self.loan = Some(Vec::new());
        let me = ctx.address();
        let give_back = Box::new(move |lent| me.do_send(Returned(lent)));
        StateView { replica: Some(self.replica.lend()), give_back: Some(give_back) }
    }

    /// Does `work` as soon as the state is here.
    pub(super) fn with_state(&mut self, work: Deferred<S>, ctx: &mut Context<Self>) {
        match &mut self.loan {
            Some(deferred) => deferred.push(work),
            None => work(self, ctx),
        }
    }

    /// Returns the leader, if it is another node whose answers this one trusts.
    fn other_leader(&self) -> Option<NodeId> {
        let is_trusted = self.context.byzantine.is_none();
        self.client.leader().filter(|leader| is_trusted && *leader != self.context.node)
    }

    /// Refers the commands and queries that wait for the lent state to another leader.
    pub(super) fn refer_to_leader(&mut self) {
        let leader @ Some(_) = self.other_leader() else { return };
        let now = self.context.clock.now();
        for (ticket, _) in std::mem::take(&mut self.paused) {
            self.answer(now, ticket, Err(Failure::Refused(SubmitError::NotLeader { leader })));
        }
        for (at, ticket) in std::mem::take(&mut self.pending_reads) {
            let requester = own_attempt(ticket).map_or_else(|| self.requests.get(ticket), |_| None);
            // Only this replica can tell whether it has caught up.
            if matches!(requester, Some((Requester::CatchUp, _))) {
                self.pending_reads.insert((at, ticket));
            } else {
                self.answer(now, ticket, Err(Failure::Refused(SubmitError::NoState { leader })));
            }
        }
    }
}

impl<S: StateMachine> Handler<LongLoan> for Replica<S> {
    type Result = ();

    fn handle(&mut self, _: LongLoan, _: &mut Context<Self>) {
        let _guard = AbortOnPanic("replica");
        let (node, group) = (self.context.node, &self.context.name);
        tracing::warn!(
            %node, %group,
            "the memory has no room for a copy of the state, so this replica pauses while the \
             state is written; raise the memory limit to avoid that"
        );
        if self.client.leader() == Some(node) && self.context.byzantine.is_none() {
            // The result is not needed: if the transfer fails, calls wait for the state.
            let ticket = self.next_ticket();
            self.requests.insert(ticket, (Requester::Node(oneshot::channel().0), None));
            self.context.protocol.admin(vec![(ticket, Admin::Transfer { to: None })]);
        }
    }
}

impl<S: StateMachine> Handler<Returned<S>> for Replica<S> {
    type Result = ();

    fn handle(&mut self, Returned(lent): Returned<S>, ctx: &mut Context<Self>) {
        let _guard = AbortOnPanic("replica");
        self.replica.take_back(lent);
        let deferred = self.loan.take();
        self.release_held_decisions();
        self.answer_ready_reads();
        deferred.into_iter().flatten().for_each(|work| self.with_state(work, ctx));
        self.resume_paused();
        self.process_backlog(ctx);
    }
}
