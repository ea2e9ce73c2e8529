//! The way by which calls, messages, ticks and the disk reach the actor of an eventual group.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use actix::Addr;
use bytes::Bytes;
use consensus_core::{
    NodeId, Outcome, Token,
    client::{self, Attempt, Attempted, Response},
    codec::{Decode, DecodeError, Encode},
    eventual::{Answered, Failure, Input, RemoteAnswer, Replica, Request, Status},
};
use tokio::sync::oneshot;

use super::{
    actor::{EventualReplica, Run, Step, Wake},
    request::Addressee,
};
use crate::{
    base::{
        clock::{NodeClock, TickReceiver},
        error::{Error, Result},
        hidden::hidden,
        sync::lock,
    },
    group::{
        calls::pending_call::{CallSink, PendingCall, Responder, WAITING_MAX},
        containment::Watched,
    },
    net::transport::{GroupReceiver, Item, external_client::ExternalClient, fragments::Fragments},
    storage::journal::Durability,
};

/// The query of a watch up to this size does not count against its connection's limit. Otherwise
/// quiet watches would block the client's other calls. The replica limits their number.
const SHORT_WATCH_BYTES: usize = 4 << 10;

/// The receiver of the answer to a request.
pub(crate) enum Caller {
    /// A caller in this process, and the key of its state.
    Local(Responder, String),
    Remote(ExternalClient, Attempt),
}

impl Caller {
    pub(crate) fn answer(self, group: &Addressee, result: Result<Answered, Failure>) {
        match self {
            Self::Local(answer, key) => answer.send(group.answer(&key, result)),
            Self::Remote(client, attempt) => client.answer(response(attempt, result)),
        }
    }
}

/// Returns the response to a remote client.
pub(crate) fn response(attempt: Attempt, result: Result<Answered, Failure>) -> Response {
    Response { attempt, result: Ok(Bytes::from(RemoteAnswer(result).encoded()).into()) }
}

/// Reads the request of a remote client.
pub(crate) fn remote_request(request: &client::Request) -> Option<Request> {
    let client::Request::Propose(bytes) = request else { return None };
    Request::decode_all(bytes.clone()).ok()
}

/// What the actor shares with other threads.
#[derive(Default)]
pub(crate) struct Shared {
    /// The calls that wait. The actor is woken when the first one is added. `None` unless the actor
    /// runs.
    pub(crate) calls: Mutex<Option<Vec<(Request, Caller)>>>,
    pub(crate) status: Mutex<Status>,
    /// When the actor has last renewed the status, which it does several times a second.
    pub(super) published_at: Mutex<consensus_core::Time>,
    pub(crate) are_watches_closed: AtomicBool,
}

/// The replica of an eventual group on this node.
pub(crate) struct Inbox {
    pub(crate) group: Addressee,
    pub(crate) actor: ReplicaAddress,
    pub(crate) shared: Arc<Shared>,
    pub(crate) clock: NodeClock,
    pub(crate) fragments: Fragments,
}

hidden!(pub(crate) ReplicaAddress: Addr<EventualReplica>);

impl Inbox {
    fn push(&self, request: Request, caller: Caller) {
        let mut waiting = lock(&self.shared.calls);
        let Some(calls) = &mut *waiting else {
            return caller.answer(&self.group, Err(Failure::NoReplica));
        };
        if calls.len() >= WAITING_MAX {
            return caller.answer(&self.group, Err(Failure::Busy(WAITING_MAX)));
        }
        calls.push((request, caller));
        let is_first = calls.len() == 1;
        drop(waiting);
        if is_first {
            self.actor.do_send(Wake);
        }
    }

    /// Takes the requests of a remote client.
    pub(crate) fn handle_requests(&self, client: &ExternalClient, requests: Vec<Attempted>) {
        for Attempted { attempt, request } in requests {
            let caller = Caller::Remote(client.clone(), attempt);
            let is_short = matches!(&request, client::Request::Propose(bytes) if bytes.len() <= SHORT_WATCH_BYTES);
            match remote_request(&request)
                .filter(|request| self.group.has_keys || request.key.is_empty())
            {
                Some(request) if request.is_watch() && is_short => {
                    self.push(request, Caller::Remote(client.without_weight(), attempt));
                }
                Some(request) => self.push(request, caller),
                None => {
                    let reason = "this is no call to this group; build the client from its type";
                    caller.answer(&self.group, Err(Failure::Invalid(reason.to_owned())));
                }
            }
        }
    }

    pub(crate) fn send(&self, input: Input) {
        self.actor.do_send(Step(vec![input]));
    }

    /// Lets the watchdog see all later calls.
    pub(crate) fn watch_calls(&self, watched: Watched) {
        self.actor.do_send(Run(Box::new(|actor| actor.watch_calls(watched))));
    }

    /// Returns the state for operators. It is up to a tenth of a second old.
    pub(crate) fn status(&self) -> Status {
        lock(&self.shared.status).clone()
    }

    /// Returns for how long the actor has shown no sign of life.
    pub(crate) fn silence(&self) -> Duration {
        self.clock.now().since(*lock(&self.shared.published_at))
    }

    /// Ends the watches on this node, which stops. Those of remote clients go on at another node.
    pub(crate) fn close_watches(&self) {
        self.shared.are_watches_closed.store(true, Relaxed);
        self.actor.do_send(Run(Box::new(EventualReplica::close_watches)));
    }

    /// Returns a receiver that is ready when no caller waits for an answer.
    pub(crate) fn idle(&self) -> oneshot::Receiver<()> {
        let (waits, idle) = oneshot::channel();
        self.actor.do_send(Run(Box::new(|actor| actor.notify_when_idle(waits))));
        idle
    }

    /// Returns a future that is ready when the replica has all writes that were acknowledged at a
    /// quorum before this call.
    pub(crate) fn complete(&self) -> impl Future<Output = ()> {
        let began = self.clock.now();
        async move {
            while self.status().complete_until.is_none_or(|until| until <= began) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }

    /// Returns all keys with their records.
    pub(crate) async fn records(&self) -> Option<Vec<(Bytes, Bytes)>> {
        self.inspect(Replica::records).await
    }

    /// Reads the replica on its actor. Returns `None` if that has ended.
    pub(crate) async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Replica) -> T + Send + 'static,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.actor.do_send(Run(Box::new(|actor| drop(answer.send(read(&actor.core))))));
        answered.await.ok()
    }
}

impl CallSink for Inbox {
    fn is_eventual(&self) -> bool {
        true
    }

    fn accept(self: Arc<Self>, call: PendingCall) {
        if call.eventual.known_reply.is_some() && self.shared.are_watches_closed.load(Relaxed) {
            return call.refuse(Error::stopping(Outcome::NotApplied));
        }
        match self.group.request(&call) {
            Ok(request) => {
                let caller = Caller::Local(call.answer, request.key.clone());
                self.push(request, caller);
            }
            Err(error) => call.refuse(error),
        }
    }
}

impl GroupReceiver for Inbox {
    fn deliver(&self, from: NodeId, items: Vec<Item>) -> Result<(), DecodeError> {
        let mut inputs = Vec::with_capacity(items.len());
        for item in items {
            if let Some(item) = self.fragments.join(from, item)? {
                inputs.push(Input::Receive(from, item.into_message()?));
            }
        }
        self.actor.do_send(Step(inputs));
        Ok(())
    }

    fn set_presence(&self, peer: NodeId, present: bool) {
        self.send(Input::Presence(peer, present));
    }
}

impl TickReceiver for Inbox {
    fn tick(&self) {
        self.send(Input::Tick);
    }
}

impl Durability for Inbox {
    fn persisted(&self, upto: Token) {
        self.send(Input::Persisted(upto));
    }

    fn storage_full(&self, full: bool) {
        self.send(Input::StorageFull(full));
    }

    fn make_room(&self) {
        self.send(Input::MakeRoom);
    }
}
