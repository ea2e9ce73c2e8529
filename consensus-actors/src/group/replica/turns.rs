//! Runs the host of a replica on the shared threads, in *turns*.
//!
//! An actor is tied to its thread, so a slow command or a read that hangs would stop all actors
//! there. A host that has mail instead goes to the next free thread. The replica's actor only passes
//! calls on to it.
//!
//! Waking a thread costs more than passing a request on. So mail that runs none of the user's
//! commands or queries gets a *light* turn on the thread of the roles, which needs its result anyway.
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

use super::{
    Collected, Inbox, Mail, Mailbox, ProtocolHandle, ReplicaHandle, ReplicaHost,
    containment::Deputy,
};
#[cfg(test)]
use crate::testing::virtual_time::bad_calls::{is_turn_struck, keep_until_process_ends};
use crate::{
    base::sync::lock,
    surroundings::{Thread, Workers},
};

/// After so much mail, other hosts get their turns.
const MAIL_PER_TURN: usize = 16;

pub(super) struct Turns {
    /// `None` if all turns are at `home`.
    runner: Option<Workers>,
    /// The thread of the group's roles. It runs a host without a replica, which only forwards calls.
    home: Thread,
    is_home_node_thread: bool,
    /// Whether the last turn was requested on the node's own thread.
    pub(super) is_turn_on_node_thread: AtomicBool,
    /// `None` once the replica has ended.
    queue: Mutex<Option<Queue>>,
    /// Set if there is a runner.
    pub(super) deputy: Option<Deputy>,
}

struct Queue {
    mail: VecDeque<Mail>,
    /// `None` while the host has a turn, or waits for one.
    idle_host: Option<Box<ReplicaHost>>,
    /// The roles that the host had before its last mail.
    protocol: Arc<dyn ProtocolHandle>,
    /// Whether the watchdog looks at the host.
    is_watched: bool,
}

/// Ends the replica if it is dropped with the host: after a stop, or by a thread that has ended.
struct Turn {
    turns: Arc<Turns>,
    host: Option<Box<ReplicaHost>>,
    is_light: bool,
}

impl ReplicaHost {
    /// Returns whether this mail needs neither the disk nor a command or a query of the user.
    fn is_light(&self, mail: &Mail) -> bool {
        let is_passed_on = match mail {
            Mail::Wake(_) | Mail::Requests(..) | Mail::Responses(_) => true,
            Mail::Tick => !self.server.has_postponed_reads(),
            Mail::Outputs(_) | Mail::Work { .. } | Mail::Run(_) | Mail::Stop => false,
        };
        is_passed_on
            && self.context.disk.is_none()
            && !self.context.group_status.feed.has_followers()
    }

    /// Starts the host, and the replica's actor on a thread, by default on this one.
    pub(crate) fn launch(
        mut self: Box<Self>,
        thread: Option<&Thread>,
    ) -> io::Result<ReplicaHandle> {
        let watchdog = self.context.watchdog.clone();
        let platform = &self.context.surroundings.platform;
        let turns = Arc::new(Turns {
            runner: watchdog.as_ref().map(|_| platform.new_runner()).transpose()?,
            home: self.context.home.clone(),
            is_home_node_thread: thread.is_none(),
            is_turn_on_node_thread: AtomicBool::new(false),
            queue: Mutex::new(None),
            deputy: watchdog.map(|watchdog| Deputy::new(&mut self, watchdog)),
        });
        // The program's tasks share this thread. They cannot block it, since the roles run there.
        if let Some(arbiter) = turns.home.arbiter() {
            arbiter.spawn_fn(|| Inbox::collect_on_this_thread(Collected::AllButQueries));
        }
        let launch_actor = self.context.kind.launch;
        let protocol = Arc::clone(&self.context.protocol);
        let idle_host = Some(self);
        *lock(&turns.queue) =
            Some(Queue { mail: VecDeque::new(), idle_host, protocol, is_watched: false });

        let me = ReplicaHandle(Arc::new(Arc::downgrade(&turns)));
        let inbox = Arc::new(Inbox::new(me.clone()));
        let way = WayToHost { inbox, turns: Box::new(Arc::clone(&turns)) };
        me.clone().run(|host| host.on_started(me));
        let typed = launch_actor(way, thread);
        Ok(ReplicaHandle(Arc::new(WithActor { turns, typed })))
    }
}

impl Turns {
    /// Returns false if the replica has ended.
    pub(super) fn post(self: &Arc<Self>, mail: Mail) -> bool {
        let mut guard = lock(&self.queue);
        let Some(queue) = &mut *guard else { return false };
        let idle_host = queue.idle_host.take();
        let is_light =
            self.runner.is_some() && idle_host.as_ref().is_some_and(|host| host.is_light(&mail));
        queue.mail.push_back(mail);
        let was_watched = mem::replace(&mut queue.is_watched, true);
        drop(guard);
        if let Some(deputy) = self.deputy.as_ref().filter(|_| !was_watched) {
            deputy.watched.watchdog.watch(Arc::downgrade(self) as _);
        }
        if idle_host.is_some() {
            self.request(Turn { turns: Arc::clone(self), host: idle_host, is_light });
        }
        true
    }

    fn request(&self, turn: Turn) {
        let has_replica = turn.host.as_ref().is_some_and(|host| host.server.has_replica());
        let needs_runner = has_replica && !turn.is_light;
        self.is_turn_on_node_thread.store(self.is_home_node_thread && !needs_runner, Relaxed);
        let job = Box::new(move || turn.run());
        match &self.runner {
            Some(runner) if needs_runner => runner(job),
            Some(_) | None => self.home.0.run(job),
        }
    }

    /// Returns whether the host has no work. Its next mail then begins a new watch.
    pub(super) fn end_watch_if_idle(&self) -> bool {
        let Some(queue) = &mut *lock(&self.queue) else { return true };
        queue.is_watched = queue.idle_host.is_none();
        !queue.is_watched
    }

    /// Returns the host's roles, unless the replica has ended.
    pub(super) fn protocol(&self) -> Option<Arc<dyn ProtocolHandle>> {
        lock(&self.queue).as_ref().map(|queue| Arc::clone(&queue.protocol))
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
        let had_replica = host.server.has_replica();
        // Mail stays in the queue until it is handled, so that the watchdog can still reach it.
        for _ in 0..MAIL_PER_TURN {
            let mut guard = lock(&turns.queue);
            let Some(queue) = &mut *guard else { return };
            queue.protocol = Arc::clone(&host.context.protocol);
            if self.is_light && queue.mail.front().is_some_and(|mail| !host.is_light(mail)) {
                break;
            }
            let Some(mail) = queue.mail.pop_front() else {
                queue.idle_host = self.host.take();
                return;
            };
            drop(guard);
            if matches!(mail, Mail::Stop) {
                return;
            }
            let rest_of_work = host.handle(mail, self.is_light);
            host.tracker.has_progressed.store(true, Relaxed);
            if let Some(rest_of_work) = rest_of_work {
                turns.post(rest_of_work);
                break;
            }
            if host.server.has_replica() != had_replica {
                break;
            }
        }
        self.is_light = false;
        turns.request(self);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        #[cfg(test)]
        if is_turn_struck() {
            keep_until_process_ends(Self {
                turns: Arc::clone(&self.turns),
                host: self.host.take(),
                is_light: false,
            });
        }
        let Some(host) = &mut self.host else { return };
        // Mail may post more when it is dropped, so that happens outside the lock.
        let _queue = lock(&self.turns.queue).take();
        host.on_stopped();
    }
}

impl Mailbox for Arc<Turns> {
    fn post(&self, mail: Mail) -> bool {
        Turns::post(self, mail)
    }
}

impl Mailbox for Weak<Turns> {
    fn post(&self, mail: Mail) -> bool {
        self.upgrade().is_some_and(|turns| Turns::post(&turns, mail))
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
        Turns::post(&self.turns, mail)
    }

    fn typed(&self) -> Option<&ReplicaHandle> {
        Some(&self.typed)
    }
}

/// What the actor has of its host. The host ends with it.
pub(crate) struct WayToHost {
    pub(super) inbox: Arc<Inbox>,
    /// Its type is hidden, which keeps the host's debug information out of a program's object files.
    pub(super) turns: Box<dyn Mailbox>,
}

impl Drop for WayToHost {
    fn drop(&mut self) {
        self.turns.post(Mail::Stop);
    }
}
