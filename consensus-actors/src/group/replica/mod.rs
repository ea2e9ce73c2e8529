//! The actor of a group's replica on this node.
//!
//! The core's [server](consensus_core::server) makes all decisions. [`Replica`] gives it a mailbox
//! with the user's type. `host.rs` does all else, and is compiled once. `turns.rs` says where it runs.

mod announcements;
mod byzantine;
mod change_notices;
mod containment;
mod context;
mod deliveries;
pub(crate) mod disk;
mod events;
mod host;
mod inbox;
mod new_calls;
mod slice;
mod snapshots;
pub(crate) mod spare;
mod standby;
mod turns;
mod updates;

use std::{any::Any, marker::PhantomData, sync::Arc};

use actix::{Actor, ActorContext, Addr, Context, Handler, Message};
use consensus_core::{
    NodeId, StateMachine,
    client::{Attempted, Response},
    server::ProtocolOutput,
};

pub(crate) use self::{
    context::{ByzantineContext, ProtocolHandle, ReplicaContext},
    host::ReplicaHost,
    inbox::{Collected, Inbox},
    snapshots::StateCopy,
    turns::WayToHost,
};
use super::region::RegionReplica;
use crate::{
    base::runtime,
    group::calls::pending_call::{CallSink, PendingCall},
    net::transport::external_client::ExternalClient,
    surroundings::Thread,
};
pub(crate) use disk::DiskResources;

/// The actor that holds a group's state on this node.
///
/// Its address accepts the messages that `#[replicated]` generates for commands and queries:
/// `addr.send(counter::Add { by: 1 }).await??`.
pub struct Replica<S: StateMachine> {
    host: WayToHost,
    state: PhantomData<fn() -> S>,
}

/// A message of the framework to a replica.
pub(crate) enum Mail {
    /// Calls wait in the inbox.
    Wake(inbox::Wake),
    /// Outputs of the protocol, in order.
    Outputs(Vec<ProtocolOutput>),
    /// Requests of callers outside this node.
    Requests(Origin, Vec<Attempted>),
    /// Answers to requests that were sent to a peer.
    Responses(Vec<Response>),
    Tick,
    /// Go on with the protocol's outputs.
    Work {
        has_role_run: bool,
    },
    /// Any rare request.
    Run(Job),
    Stop,
}

type Job = Box<dyn FnOnce(&mut ReplicaHost) + Send>;

impl Message for Mail {
    type Result = ();
}

/// The source of requests from outside this node.
#[derive(Clone)]
pub(crate) enum Origin {
    /// A peer, for its own callers.
    Peer(NodeId),
    /// A client that is not a member.
    ExternalClient(ExternalClient),
}

/// The address of a replica of any state machine.
#[derive(Clone)]
pub(crate) struct ReplicaHandle(Arc<dyn Mailbox>);

pub(super) trait Mailbox: Any + Send + Sync {
    /// Returns false if the actor is known to have ended.
    fn post(&self, mail: Mail) -> bool;

    /// Returns the handle of the typed actor, if mail does not go through that.
    fn typed(&self) -> Option<&ReplicaHandle> {
        None
    }
}

impl<S: StateMachine> Mailbox for Addr<Replica<S>> {
    fn post(&self, mail: Mail) -> bool {
        self.do_send(mail);
        true
    }
}

/// Drops the mail of a region's replica that has ended.
struct WhileRunning(ReplicaHandle, Arc<RegionReplica>);

impl Mailbox for WhileRunning {
    fn post(&self, mail: Mail) -> bool {
        // Mail may post more when it is dropped, so that happens outside the lock.
        let mut mail = Some(mail);
        self.1
            .while_running(|| mail.take().is_some_and(|mail| self.0.0.post(mail)))
            .unwrap_or(false)
    }
}

impl ReplicaHandle {
    pub(crate) fn new<S: StateMachine>(address: Addr<Replica<S>>) -> Self {
        Self(Arc::new(address))
    }

    /// Returns a handle for the parts of a region's replica.
    pub(crate) fn of_replica(&self, replica: &Arc<RegionReplica>) -> Self {
        Self(Arc::new(WhileRunning(self.clone(), Arc::clone(replica))))
    }

    /// Returns the typed address.
    pub(crate) fn address<S: StateMachine>(&self) -> Option<&Addr<Replica<S>>> {
        let typed = self.0.typed().unwrap_or(self);
        (&*typed.0 as &dyn Any).downcast_ref()
    }

    pub(crate) fn post(&self, mail: Mail) {
        self.0.post(mail);
    }

    /// Runs `job` on the actor.
    pub(crate) fn run(&self, job: impl FnOnce(&mut ReplicaHost) + Send + 'static) {
        self.post(Mail::Run(Box::new(job)));
    }

    /// Runs `job` on the actor, and returns its result; `None` if the actor has ended.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut ReplicaHost) -> T + Send + 'static,
    ) -> Option<T> {
        let (answer, answered) = tokio::sync::oneshot::channel();
        self.run(|host| drop(answer.send(job(host))));
        answered.await.ok()
    }

    /// Passes an input to the server. Returns false if the actor is known to have ended.
    pub(crate) fn input(&self, input: host::ServerInput) -> bool {
        self.0.post(Mail::Run(Box::new(|host| host.input(input))))
    }
}

impl<S: StateMachine> Replica<S> {
    /// Starts the actor on a thread, by default on this one.
    pub(crate) fn launch(host: WayToHost, thread: Option<&Thread>) -> ReplicaHandle {
        let replica = Self { host, state: PhantomData };
        ReplicaHandle::new(match thread {
            Some(thread) => thread.start_actor(replica),
            None => runtime::start_actor(replica),
        })
    }

    /// Passes on a call that has arrived as a message.
    pub(crate) fn call(&self, call: PendingCall) {
        Arc::clone(&self.host.inbox).accept(call);
    }
}

impl<S: StateMachine> Actor for Replica<S> {
    type Context = Context<Self>;
}

impl<S: StateMachine> Handler<Mail> for Replica<S> {
    type Result = ();

    fn handle(&mut self, mail: Mail, ctx: &mut Self::Context) {
        if matches!(mail, Mail::Stop) {
            ctx.stop();
        }
        self.host.turns.post(mail);
    }
}
