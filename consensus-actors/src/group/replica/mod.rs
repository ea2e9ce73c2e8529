//! The actor of a group's replica on this node.
//!
//! The core's [server](consensus_core::server) makes all decisions. [`Replica`] gives it a mailbox
//! with the user's type. `host.rs` does all else, and is compiled once.

mod announcements;
mod byzantine;
mod change_notices;
mod context;
mod deliveries;
pub(crate) mod disk;
mod host;
mod inbox;
mod new_calls;
mod slice;
mod snapshots;
pub(crate) mod spare;
mod standby;
mod updates;

use std::{
    any::Any,
    io,
    marker::PhantomData,
    sync::{Arc, Mutex, PoisonError},
};

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, Message, WeakAddr,
    WrapFuture,
};
use consensus_core::{
    NodeId, StateMachine,
    client::{Attempted, Response},
    server::ProtocolOutput,
};

pub(crate) use self::{
    context::{ByzantineContext, ProtocolHandle, ReplicaContext, spawn_task},
    host::ReplicaHost,
    inbox::Inbox,
    snapshots::StateCopy,
};
use super::region::RegionReplica;
use crate::{
    base::runtime, group::calls::pending_call::PendingCall,
    net::transport::external_client::ExternalClient, surroundings::Thread,
};
pub(crate) use disk::DiskResources;

/// The actor that holds a group's state on this node.
///
/// Its address accepts the messages that `#[replicated]` generates for commands and queries:
/// `addr.send(counter::Add { by: 1 }).await??`.
pub struct Replica<S: StateMachine> {
    host: BoxedHost,
    state: PhantomData<fn() -> S>,
}

/// A [`ReplicaHost`] whose type is hidden, which keeps its debug information out of a program's
/// object files. The mutex is never locked. It makes the actor `Sync`.
pub(crate) struct BoxedHost(Mutex<Box<dyn Host>>);

/// What is behind the actor: the host itself, or a way to a host on the shared threads.
trait Host: Send {
    fn on_started(&mut self, me: ReplicaHandle);

    /// Takes a call. Returns whether [`Mail::StartCalls`] must follow.
    fn add_call(&mut self, call: PendingCall) -> bool;

    /// Handles mail. Returns the mail with which the actor must go on, if work is left.
    fn handle(&mut self, mail: Mail) -> Option<Mail>;

    fn on_stopped(&mut self);
}

impl ReplicaHost {
    /// Starts the replica's actor on a thread, by default on this one.
    pub(crate) fn launch(self: Box<Self>, thread: Option<&Thread>) -> io::Result<ReplicaHandle> {
        if let Some(disk) = &self.context.disk {
            let node_thread = disk.node_thread.clone();
            return disk::launch(self, thread, node_thread);
        }
        Ok((self.context.kind.launch)(BoxedHost(Mutex::new(self)), thread))
    }
}

/// A message of the framework to a replica.
pub(crate) enum Mail {
    /// Calls wait in the inbox.
    Wake(inbox::Wake),
    /// Calls have arrived as messages.
    StartCalls,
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

trait Mailbox: Any + Send + Sync {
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

impl<S: StateMachine> Mailbox for WeakAddr<Replica<S>> {
    fn post(&self, mail: Mail) -> bool {
        self.upgrade().is_some_and(|address| address.connected() && address.post(mail))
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
    pub(crate) fn launch(host: BoxedHost, thread: Option<&Thread>) -> ReplicaHandle {
        let replica = Self { host, state: PhantomData };
        ReplicaHandle::new(match thread {
            Some(thread) => thread.start_actor(replica),
            None => runtime::start_actor(replica),
        })
    }

    /// Starts a call that has arrived as a message, together with others that wait in the mailbox.
    pub(crate) fn call(&mut self, call: PendingCall, ctx: &mut Context<Self>) {
        if self.host().add_call(call) {
            ctx.notify(Mail::StartCalls);
        }
    }

    fn host(&mut self) -> &mut dyn Host {
        &mut **self.host.0.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: StateMachine> Actor for Replica<S> {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.host().on_started(ReplicaHandle(Arc::new(ctx.address().downgrade())));
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        self.host().on_stopped();
    }
}

impl<S: StateMachine> Handler<Mail> for Replica<S> {
    type Result = ();

    fn handle(&mut self, mail: Mail, ctx: &mut Self::Context) {
        if matches!(mail, Mail::Stop) {
            ctx.stop();
        }
        // The rest is done once other tasks on this thread have had a turn.
        if let Some(next) = self.host().handle(mail) {
            ctx.spawn(
                tokio::task::yield_now()
                    .into_actor(self)
                    .map(|(), actor, ctx| actor.handle(next, ctx)),
            );
        }
    }
}
