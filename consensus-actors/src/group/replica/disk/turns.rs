//! Runs the host of a replica on disk on the shared threads, in *turns*.
//!
//! An actor is tied to its thread, so a read that hangs would stop all actors there. A host that has
//! mail instead goes to the next free thread. The replica's actor only passes calls on to it.
//!
//! The host belongs to [`Turns`] while it is idle, and otherwise to its [`Turn`]. It ends at
//! [`Mail::Stop`], which its actor also sends when that ends. Its own handle is a weak one.

use std::{
    collections::VecDeque,
    io, mem,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use super::watchdog::Watchdog;
use crate::{
    base::sync::lock,
    group::{
        calls::pending_call::{CallSink, PendingCall},
        replica::{
            BoxedHost, Host, Inbox, Mail, Mailbox, ProtocolHandle, ReplicaHandle, ReplicaHost,
        },
    },
    surroundings::{Thread, Workers},
};

/// After so much mail, other hosts get their turns.
const MAIL_PER_TURN: usize = 16;

pub(super) struct Turns {
    runner: Workers,
    /// Runs a host without a replica. That one reads no file, and must work even if all runners hang.
    node_thread: Thread,
    /// `None` once the replica has ended.
    queue: Mutex<Option<Queue>>,
    has_progressed: Arc<AtomicBool>,
}

struct Queue {
    mail: VecDeque<Mail>,
    /// `None` while the host has a turn, or waits for one.
    idle_host: Option<Box<ReplicaHost>>,
    /// The roles that the host had before its last mail.
    protocol: Arc<dyn ProtocolHandle>,
}

/// Ends the replica if it is dropped with the host: after a stop, or by a runner that has ended.
struct Turn {
    turns: Arc<Turns>,
    host: Option<Box<ReplicaHost>>,
}

/// Starts a host, and on `thread` the actor that stands in for it.
pub(in crate::group::replica) fn launch(
    mut host: Box<ReplicaHost>,
    thread: Option<&Thread>,
    node_thread: Thread,
) -> io::Result<ReplicaHandle> {
    let runner = host.context.surroundings.platform.new_runner()?;
    let launch_actor = host.context.kind.launch;
    let turns = Arc::new(Turns {
        runner,
        node_thread,
        queue: Mutex::new(None),
        has_progressed: Arc::clone(&host.has_progressed),
    });
    Watchdog::start(&mut host, Arc::downgrade(&turns));
    let protocol = Arc::clone(&host.context.protocol);
    *lock(&turns.queue) = Some(Queue { mail: VecDeque::new(), idle_host: Some(host), protocol });

    let me = ReplicaHandle(Arc::new(Arc::downgrade(&turns)));
    let stand_in = StandIn { turns: Arc::clone(&turns), inbox: Arc::new(Inbox::new(me.clone())) };
    me.clone().run(|host| host.on_started(me));
    let typed = launch_actor(BoxedHost(Mutex::new(Box::new(stand_in))), thread);
    Ok(ReplicaHandle(Arc::new(WithActor { turns, typed })))
}

impl Turns {
    /// Returns false if the replica has ended.
    pub(super) fn post(self: &Arc<Self>, mail: Mail) -> bool {
        let mut guard = lock(&self.queue);
        let Some(queue) = &mut *guard else { return false };
        queue.mail.push_back(mail);
        let idle_host = queue.idle_host.take();
        drop(guard);
        if idle_host.is_some() {
            self.request(Turn { turns: Arc::clone(self), host: idle_host });
        }
        true
    }

    fn request(&self, turn: Turn) {
        let has_file = turn.host.as_ref().is_some_and(|host| host.on_disk.is_some());
        let job = Box::new(move || turn.run());
        if has_file { (self.runner)(job) } else { self.node_thread.0.run(job) }
    }

    /// Returns the host's roles, if it has work and has finished none since the last call.
    pub(super) fn protocol_if_stalled(&self) -> Option<Arc<dyn ProtocolHandle>> {
        let has_progressed = self.has_progressed.swap(false, Relaxed);
        let guard = lock(&self.queue);
        let queue = guard.as_ref().filter(|queue| queue.idle_host.is_none() && !has_progressed)?;
        Some(Arc::clone(&queue.protocol))
    }

    /// Removes some of the waiting mail.
    pub(super) fn take_mail(&self, is_wanted: fn(&Mail) -> bool) -> VecDeque<Mail> {
        let Some(queue) = &mut *lock(&self.queue) else { return VecDeque::new() };
        let (wanted, others) = mem::take(&mut queue.mail).into_iter().partition(is_wanted);
        queue.mail = others;
        wanted
    }
}

impl Turn {
    fn run(mut self) {
        let turns = Arc::clone(&self.turns);
        let Some(host) = &mut self.host else { return };
        let had_file = host.on_disk.is_some();
        // Mail stays in the queue until it is handled, so that the watchdog can still reach it.
        for _ in 0..MAIL_PER_TURN {
            let mut guard = lock(&turns.queue);
            let Some(queue) = &mut *guard else { return };
            queue.protocol = Arc::clone(&host.context.protocol);
            let Some(mail) = queue.mail.pop_front() else {
                queue.idle_host = self.host.take();
                return;
            };
            drop(guard);
            if matches!(mail, Mail::Stop) {
                return;
            }
            let rest_of_work = host.handle(mail);
            turns.has_progressed.store(true, Relaxed);
            if let Some(rest_of_work) = rest_of_work {
                turns.post(rest_of_work);
                break;
            }
            if host.on_disk.is_some() != had_file {
                break;
            }
        }
        turns.request(self);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let Some(host) = &mut self.host else { return };
        // Mail may post more when it is dropped, so that happens outside the lock.
        let _queue = lock(&self.turns.queue).take();
        host.on_stopped();
    }
}

impl Mailbox for Weak<Turns> {
    fn post(&self, mail: Mail) -> bool {
        self.upgrade().is_some_and(|turns| turns.post(mail))
    }
}

/// The handle that keeps both the host and its actor alive.
struct WithActor {
    turns: Arc<Turns>,
    typed: ReplicaHandle,
}

impl Mailbox for WithActor {
    fn post(&self, mail: Mail) -> bool {
        if matches!(mail, Mail::Stop) {
            self.typed.post(Mail::Stop);
        }
        self.turns.post(mail)
    }

    fn typed(&self) -> Option<&ReplicaHandle> {
        Some(&self.typed)
    }
}

/// Takes the place of the host in the actor. The host ends with it.
struct StandIn {
    turns: Arc<Turns>,
    inbox: Arc<Inbox>,
}

impl Host for StandIn {
    fn on_started(&mut self, _: ReplicaHandle) {}

    fn add_call(&mut self, call: PendingCall) -> bool {
        Arc::clone(&self.inbox).accept(call);
        false
    }

    fn handle(&mut self, mail: Mail) -> Option<Mail> {
        self.turns.post(mail);
        None
    }

    fn on_stopped(&mut self) {}
}

impl Drop for StandIn {
    fn drop(&mut self) {
        self.turns.post(Mail::Stop);
    }
}
