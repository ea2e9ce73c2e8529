//! Calls that wait for their answers, and the receivers of calls.

use std::{
    any::Any,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use consensus_core::{
    CommitToken, GroupId, Outcome, client::Ask, internal::Permit, replica::StateType,
};
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
};

use super::{
    fence::Fence,
    open_calls::Channel,
    router::{Retry, Router},
    session::SessionCall,
    source::Source,
    task_gate::TaskGate,
};
use crate::{
    base::error::{Error, Result},
    group::{calls::call::Answer, eventual::request::EventualOptions, status::GroupStatus},
    net::transport::Identity,
    telemetry::trace::Parent,
};

/// The maximum number of calls that wait for an eventual group to handle them.
pub(crate) const WAITING_MAX: usize = 8_192;

/// The same limit for a group with a log. Its gate takes the calls over, and has room for as many.
pub(crate) const BURST_MAX: usize = 65_536;

/// A call from outside the actor system.
pub(crate) struct PendingCall {
    pub(crate) ask: Ask,
    /// The commit token for a query that must be answered after it.
    pub(crate) after: Option<CommitToken>,
    pub(crate) eventual: EventualOptions,
    /// Whether the command may share an entry of the log with others.
    pub(crate) may_batch: bool,
    pub(crate) source: Source,
    /// The run of a singleton that makes the call.
    pub(crate) fence: Option<Arc<Fence>>,
    /// For how long the call's transaction has run. The oldest one gets a lock first.
    pub(crate) age_ms: u32,
    pub(crate) parent: Parent,
    pub(crate) deadline: Option<Duration>,
    pub(crate) answer: Responder,
}

/// The way to a caller. A routed call whose key has moved is sent again instead.
pub(crate) struct Responder {
    pub(crate) channel: Channel,
    /// The call's place in the gate of its group, while it runs.
    pub(super) permit: Option<Permit>,
    pub(super) retry: Option<Box<Retry>>,
    pub(super) session: Option<Box<SessionCall>>,
}

impl Responder {
    pub(super) fn new(channel: oneshot::Sender<Result<Answer>>) -> Self {
        Self { channel: Channel::Direct(channel), permit: None, retry: None, session: None }
    }

    #[inline]
    pub(crate) fn send(self, result: Result<Answer>) {
        match (self.retry, result) {
            (Some(retry), Err(error)) => retry.on_error(error, Self { retry: None, ..self }),
            (_, result) => {
                if let Some(session) = &self.session
                    && let Ok(answer) = &result
                {
                    session.on_answer(answer);
                }
                self.channel.send(result);
            }
        }
    }
}

impl PendingCall {
    /// Creates a call without options.
    pub(crate) fn new(ask: Ask, answer: oneshot::Sender<Result<Answer>>, parent: Parent) -> Self {
        Self {
            ask,
            after: None,
            eventual: EventualOptions::default(),
            may_batch: false,
            source: Source::current(),
            fence: None,
            age_ms: 0,
            parent,
            deadline: None,
            answer: Responder::new(answer),
        }
    }

    pub(crate) fn refuse(self, error: Error) {
        self.answer.send(Err(error));
    }
}

/// A receiver of calls.
pub(crate) trait CallSink: Send + Sync {
    /// Accepts a call. The answer, or an error, is always sent to the channel in the call.
    fn accept(self: Arc<Self>, call: PendingCall);

    /// Returns the group that gets the calls, if this node hosts it.
    fn group(&self) -> Option<&HostedGroupInfo> {
        None
    }

    /// Returns the name of the group, if it has a log.
    fn name(&self) -> &str {
        self.group()
            .map(|hosted| &*hosted.name)
            .or_else(|| Some(&self.remote()?.name))
            .unwrap_or_default()
    }

    /// Returns the router, if the group's keys may be in several regions.
    fn router(&self) -> Option<Arc<Router>> {
        None
    }

    /// Returns the run of a singleton whose client this is.
    fn fence(&self) -> Option<&Fence> {
        None
    }

    /// Returns the group of a remote client.
    fn remote(&self) -> Option<&RemoteGroup> {
        None
    }

    /// Returns whether the calls go to an eventual group.
    fn is_eventual(&self) -> bool {
        self.remote().is_some_and(|remote| remote.is_eventual)
    }

    /// Returns the key and the group, if the calls are for one state of a family.
    fn state(&self) -> Option<(&str, &Arc<dyn CallSink>)> {
        None
    }

    /// Returns the table, if the calls are for one of a keyspace. The partitions have the empty name.
    fn table(&self) -> Option<&'static str> {
        None
    }

    /// Returns a request as the group gets it.
    fn address(&self, ask: Ask) -> Ask {
        ask
    }
}

impl dyn CallSink {
    /// Returns a runtime with timers, which the thread of a caller may lack. A moment has none.
    pub(crate) fn runtime(&self) -> Option<&Handle> {
        let hosted = self.group().map(|group| &group.scan_gate);
        Some(&hosted.or_else(|| self.remote()?.scan_gate.as_ref())?.runtime)
    }
}

/// The group that a remote client calls.
#[derive(Default)]
pub(crate) struct RemoteGroup {
    pub(crate) name: String,
    /// The addresses that the program gave to the client.
    pub(crate) addresses: Vec<String>,
    /// Whether the client trusts no single node.
    pub(crate) has_key: bool,
    pub(crate) is_eventual: bool,
    pub(crate) scan_gate: Option<Arc<TaskGate>>,
}

/// Sends calls to the task of a remote client, from any thread.
pub(crate) struct CallSender {
    calls: mpsc::UnboundedSender<(PendingCall, OwnedSemaphorePermit)>,
    /// One permit for each waiting call. The channel itself has no limit.
    permits: Arc<Semaphore>,
    group: RemoteGroup,
}

/// The receiving end of a [`CallSender`]. Each call holds its permit until it is dropped.
pub(crate) type CallReceiver = mpsc::UnboundedReceiver<(PendingCall, OwnedSemaphorePermit)>;

impl CallSender {
    /// Creates the sender and the receiver.
    pub(crate) fn new(group: RemoteGroup) -> (Arc<Self>, CallReceiver) {
        let (calls, receiver) = mpsc::unbounded_channel();
        let permits = Arc::new(Semaphore::new(BURST_MAX));
        (Arc::new(Self { calls, permits, group }), receiver)
    }
}

impl CallSink for CallSender {
    fn remote(&self) -> Option<&RemoteGroup> {
        Some(&self.group)
    }

    fn accept(self: Arc<Self>, call: PendingCall) {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            return call.refuse(Error::too_many_waiting(BURST_MAX));
        };
        if let Err(mpsc::error::SendError((call, _))) = self.calls.send((call, permit)) {
            call.refuse(Error::stopping(Outcome::NotApplied));
        }
    }
}

/// A hosted group, as the receiver of calls knows it.
#[derive(Clone)]
pub(crate) struct HostedGroupInfo {
    /// The arbiter of the group's actors.
    pub(crate) arbiter: Option<actix::ArbiterHandle>,
    pub(crate) id: GroupId,
    pub(crate) name: Arc<str>,
    pub(crate) state: &'static StateType,
    /// Whether it has a state for each key.
    pub(crate) has_keys: bool,
    #[cfg(feature = "workflows")]
    pub(crate) is_workflow: bool,
    pub(crate) status: Arc<GroupStatus>,
    pub(crate) identity: Arc<Identity>,
    /// The deadline of calls that have none of their own.
    pub(crate) deadline: Duration,
    /// Admits the scans and lookups of a family, if this is its first group.
    pub(crate) scan_gate: Arc<TaskGate>,
    /// The node's services for transactions, whose type only `transactions` knows.
    pub(crate) services: Arc<dyn Any + Send + Sync>,
    pub(crate) node: HostingNode,
}

impl HostedGroupInfo {
    /// Tells whether scans must still compare integer keys as texts, as a peer does. A caller may
    /// take the next page from that peer, and would miss keys if the order were another.
    pub(crate) fn scans_keys_as_texts(&self) -> bool {
        !self.status.versions().orders_keys_by_value() && self.identity.has_outdated_peer()
    }
}

/// The node that hosts a group, whose type only `node` knows. It is set once the node is assembled.
pub(crate) type HostingNode = Arc<OnceLock<Weak<dyn Any + Send + Sync>>>;
