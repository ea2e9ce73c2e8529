//! The clients that a program uses to call a group.
//!
//! # How a call travels
//!
//! A node's replica sends the calls of that node's callers. A `client::Client` of `consensus-core`
//! decides where each request goes, and when it is sent again.
//!
//! * **Commands** go to the leader's replica, over the connection between the two nodes if this
//!   node does not lead. The reply comes back the same way. Without a reply, the request is sent
//!   again with the same session and request number, so the command is applied once. Commands that
//!   wait together share a request and an entry, if they can (`replica/batch.rs`).
//! * **Queries** go to the protocol's role on the called node, whether it leads or not. A leader
//!   confirms with a round of heartbeats that it still leads. A follower asks the leader for the
//!   index that a read must see, with one request for all reads that wait
//!   (`leadership/follower_reads.rs`). The replica answers when it has applied that index.
//! * **Operators' requests** (`client::Admin`), such as a transfer of leadership, travel like
//!   commands, so any node accepts them. The leader's protocol answers with `Done` or with the
//!   reason for a refusal. They may be sent more than once, so repeating one must do no harm.
//!
//! Each sending of a request is an attempt. Its number identifies the call, and is also the
//! protocol's ticket for requests of this node's callers. So one table contains everything about a
//! call, including the channel to its caller. Each start of the process numbers requests and
//! attempts from a random offset, so that late answers to the previous process are not mistaken for
//! new ones.
//!
//! # Timestamps of commands
//!
//! The node that creates a command gives it a timestamp. The leader replaces the timestamp if it is
//! wrong. The correct time is the latest that a majority of the voters' clocks has reached
//! (`replica/voter_clocks.rs`). Nodes send each other their clock readings with each frame
//! (`transport/reports.rs`). A replica evaluates these readings once per heartbeat, so for a batch
//! of commands it only has to read the node's own clocks.
//!
//! # Levels of queries
//!
//! A level that cannot be served is refused at the deadline. It is never replaced by a weaker one.
//!
//! * **Linearizable**: a majority always confirms the read, as described above.
//! * **Stale**: a confirmed index stays valid, so a replica remembers the index and when it
//!   requested the confirmation (`leadership/freshness.rs`). If the query allows that much lag,
//!   this node answers from its own state, by its own clock alone. Otherwise the query is handled
//!   like any other.
//! * **After a commit token**: the node waits until it has applied the token's index, and contacts
//!   no other node. The token of a reply has an index at or after the command's entry. For a
//!   repeated command, it is at or after the entry of the repeat.
//! * **Lease**: no round of heartbeats is needed while the leader holds a lease (`raft/lease.rs`).
//!   Without a lease, a majority confirms the read. A follower's request says whether a lease may
//!   confirm all its reads.
//!
//! Leases follow these rules:
//!
//! * In each answer to a heartbeat, a voter that uses leases states for how long it will refuse its
//!   vote to other candidates. It does so in any case for an election timeout after a message from
//!   a leader, and after its own start.
//! * The leader counts this time from when it sent the heartbeat, and subtracts the possible
//!   difference between the clocks.
//! * The leader checks its lease for each read, with a time that the host read after the read
//!   arrived.
//! * No lease is valid before an entry of the current term is committed, or while another node may
//!   have been told to campaign.

pub(crate) mod remote;

use std::{marker::PhantomData, sync::Arc};

use actix::{Addr, ArbiterHandle, ResponseFuture};
use consensus_core::{
    Keyed, NodeId, StateMachine,
    client::{Admin, Ask},
};
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

#[cfg(doc)]
use crate::base::error::Code;
use crate::{
    base::error::{Error, Result},
    group::{
        calls::{
            call::{Call, Reads, await_answer},
            encoding::{decode, keyed_command_request, query_request},
            key_sink::KeySink,
            pending_call::{CallSink, PendingCall},
            session::Past,
        },
        hosted::Group,
        replica::{Inbox, Replica, ReplicaHandle},
    },
    replicated::{Command, Query, Replicated, client::remote::Connecting},
    telemetry::trace::Parent,
};

/// A client of a group. It is cheap to clone, and can be used from any thread and any runtime.
///
/// Calls are sent to the leader. If an answer is lost, the call is sent again with the same request
/// number, so a command is applied once. `#[replicated]` generates a typed client with a method for
/// each command and query.
///
/// A client from [`Node::host`](crate::Node::host) calls the replica in this process. A client from
/// [`Client::connect`] is remote. The calls are the same.
pub struct Client<S: StateMachine> {
    /// The receiver of calls: the inbox of the replica in this process, or the task of a remote
    /// client.
    sink: Arc<dyn CallSink>,
    /// The inbox of the replica in this process. `None` if the client is remote.
    inbox: Option<Arc<Inbox>>,
    state: PhantomData<fn() -> S>,
}

impl<S: StateMachine> Clone for Client<S> {
    fn clone(&self) -> Self {
        Self { sink: Arc::clone(&self.sink), inbox: self.inbox.clone(), state: PhantomData }
    }
}

impl<S: StateMachine> std::fmt::Debug for Client<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Client<{}>", std::any::type_name::<S>())
    }
}

impl<S: StateMachine> From<Addr<Replica<S>>> for Client<S> {
    fn from(addr: Addr<Replica<S>>) -> Self {
        Self::of_inbox(Arc::new(Inbox::new(ReplicaHandle::new(addr))))
    }
}

impl<S: StateMachine> Client<S> {
    /// Connects to the group `name` from a program that is not a member of the cluster. `addresses`
    /// are the peer ports of one or more of its nodes.
    ///
    /// One reachable address is enough: the client learns the others, and uses them if a node
    /// fails. The leader answers queries, at the levels of [`Call`]. While no leader is found, the
    /// connected node answers those whose level it can serve. The client has a session of its own,
    /// so that every command is applied once. It also has a thread of its own, which ends with the
    /// last clone. From another machine it needs a certificate: [`Connecting::tls`].
    ///
    /// ```no_run
    /// # use consensus_actors::prelude::*;
    /// # #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
    /// # struct Counter { value: i64 }
    /// # #[replicated]
    /// # impl Counter {
    /// #     #[command]
    /// #     fn add(&mut self, by: i64) -> i64 { self.value += by; self.value }
    /// # }
    /// # fn main() {}
    /// # async fn example() -> consensus_actors::Result {
    /// let hits = CounterClient::connect(["127.0.0.1:4801", "127.0.0.1:4802"], "hits").await?;
    /// let total = hits.add(1).deadline("2s").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Code::Unreachable`], with the reason for each address, if no node answers in time.
    /// [`Code::UnknownGroup`], [`Code::OtherType`], [`Code::OtherCluster`] or
    /// [`Code::OtherVersion`] if all nodes refuse the client.
    pub fn connect(
        addresses: impl IntoIterator<Item = impl Into<String>>,
        name: impl Into<String>,
    ) -> Connecting<S>
    where
        S: Replicated,
    {
        Connecting::new(addresses, name)
    }

    /// Creates the client of a hosted group.
    pub(crate) fn of_group(group: &Group) -> Self {
        match group.eventual {
            Some(_) => Self::of_sink(group.sink()),
            None => Self { sink: group.sink(), ..Self::of_inbox(Arc::clone(&group.log.inbox)) },
        }
    }

    pub(crate) fn of_inbox(inbox: Arc<Inbox>) -> Self {
        Self { sink: Arc::clone(&inbox) as _, inbox: Some(inbox), state: PhantomData }
    }

    /// Creates the client of one state of a family.
    pub(crate) fn for_key(group: &Client<Keyed<S>>, key: String) -> Self {
        Self::of_sink(Arc::new(KeySink::new(group.sink(), &key)))
    }

    /// Returns a client whose calls belong to a session.
    pub(crate) fn in_session(&self, past: &Arc<Past>) -> Self {
        self.with_sink(past.attach(self.sink()))
    }

    /// Returns a client of the same replica whose calls go to `sink` first.
    pub(crate) fn with_sink(&self, sink: Arc<dyn CallSink>) -> Self {
        Self { sink, ..self.clone() }
    }

    /// Returns the receiver of calls.
    pub(crate) fn sink(&self) -> Arc<dyn CallSink> {
        Arc::clone(&self.sink)
    }

    /// Creates a client without a replica of a log in this process.
    pub(crate) fn of_sink(sink: Arc<dyn CallSink>) -> Self {
        Self { sink, inbox: None, state: PhantomData }
    }

    /// Returns the address of this node's replica, which accepts the group's commands and queries
    /// as messages.
    ///
    /// # Panics
    /// If the client is remote, because the replicas then run in other processes, or if it is for a
    /// key of a family, because a replica then holds many keys. Also for an eventual group.
    pub fn addr(&self) -> Addr<Replica<S>> {
        match self.inbox.as_ref().and_then(|inbox| inbox.replica().address()) {
            Some(address) => address.clone(),
            None => panic!(
                "there is no replica in this process for a remote client, for a key of a family, \
                 or for an eventual group: call the client's methods"
            ),
        }
    }

    /// Returns the arbiter of the group's actors. A caller that runs there must not block.
    /// `None` unless the client comes from a node of this process.
    pub fn arbiter(&self) -> Option<ArbiterHandle> {
        self.sink.group()?.arbiter.clone()
    }

    /// Applies a command that `#[replicated]` generated.
    pub fn command<C: Command<State = S>>(&self, command: C) -> Call<C::Reply> {
        Call::of_command::<S>(self.sink(), &command.into())
    }

    /// Applies a command that can be part of a transaction. `K` is the marker of its call.
    #[doc(hidden)]
    pub fn transactional<C: Command<State = S>, K>(&self, command: C) -> Call<C::Reply, K> {
        Call::of_command::<S>(self.sink(), &command.into())
    }

    /// Answers a query that `#[replicated]` generated.
    pub fn query<Q: Query<State = S>>(&self, query: Q) -> Call<Q::Reply, Reads> {
        self.start(query_request::<S>(&query.into()))
    }

    /// Applies a command of a state machine that was written by hand.
    pub fn apply(&self, command: &S::Command) -> Call<S::Reply>
    where
        S: StateMachine<Reply: DeserializeOwned>,
    {
        Call::of_command::<S>(self.sink(), command)
    }

    /// Answers a query of a state machine that was written by hand.
    pub fn answer(&self, query: &S::Query) -> Call<S::Answer, Reads>
    where
        S: StateMachine<Answer: DeserializeOwned>,
    {
        self.start(query_request::<S>(query))
    }

    /// Applies a command once for a key that the caller chooses. A call that repeats the key within
    /// a day gets the first reply.
    ///
    /// The same key with another command is refused.
    pub fn command_once<C: Command<State = S>>(&self, key: &str, command: C) -> Call<C::Reply> {
        self.start(keyed_command_request(key, &command.into()))
    }

    /// Deletes the state: see [`Delete`](crate::eventual::Delete).
    pub fn delete(&self) -> Call<()>
    where
        S: super::Deletable,
    {
        self.start(Ok(Ask::Command(bytes::Bytes::new())))
            .with_eventual(|options| options.is_delete = true)
    }

    /// Transfers the group's leadership to node `to`, or to the most suitable node if `to` is
    /// `None`. Returns the new leader.
    ///
    /// Other calls wait during the transfer, usually for milliseconds.
    ///
    /// # Errors
    /// [`Code::NotAVoter`], [`Code::NoSuccessor`], [`Code::TransferUnderWay`], and
    /// [`Code::TransferAborted`], after which the former leader continues. Also the errors of any
    /// call.
    pub fn transfer(&self, to: Option<u64>) -> Call<Option<u64>> {
        let to = to.map(|number| {
            let zero = || Error::invalid("0 is not a node id; ids start at 1");
            NodeId::new(number).ok_or_else(zero)
        });
        self.start(to.transpose().map(|to| Ask::Admin(Admin::Transfer { to })))
    }

    pub(crate) fn start<R, K>(&self, ask: Result<Ask>) -> Call<R, K> {
        Call::new(Arc::clone(&self.sink), ask)
    }
}

/// Handles a command or query that was sent to a replica's address.
pub(crate) fn respond<S: StateMachine, R: DeserializeOwned + 'static>(
    replica: &Replica<S>,
    ask: Result<Ask>,
    may_batch: bool,
) -> ResponseFuture<Result<R>> {
    let (answer, answered) = oneshot::channel();
    match ask {
        Ok(ask) => replica
            .call(PendingCall { may_batch, ..PendingCall::new(ask, answer, Parent::default()) }),
        Err(error) => {
            answer.send(Err(error)).ok();
        }
    }
    Box::pin(async move { decode(&await_answer(answered).await?.reply) })
}
