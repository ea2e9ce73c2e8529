//! A hosted group as tools use it: commands and queries by name, arguments as JSON or as text.

use std::{future::Future, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    CommitToken, Index, Interface, NodeId, Outcome, ReadLevel, StateMachine, Status,
    client::{Admin, Ask, Attempted, ClusterInfo},
    codec::Encode,
    divergence::Verdict,
    eventual::SessionToken,
    replica::GroupCommand,
    snapshot::{Manifest, Saved},
    transaction::TransactionQuery,
};
use serde_json::Value;
use tokio::sync::{broadcast, oneshot};

use super::{
    Started,
    named_call::{NamedCall, find_operation, parse},
};
use crate::{
    Protocol, arguments,
    client::{
        self, Client,
        call::{self, Call, ReadConsistency},
    },
    error::{Code, Error, Result},
    eventual::{inbox::Inbox, request::EventualOptions},
    group::{
        replica::{
            CopyAt, FollowerProgress, NotifyWhenIdle, Origin, ReportTransactions, Requests, Resign,
            StateCopy, TakeSnapshot, TransactionReport,
        },
        status::{ByzantineStatus, GroupStatus, ReleaseStatus, TransactionStatus},
    },
    lock::Schemas,
    replicated::Replicated,
    suggest::listed,
    transaction::PlannedCall,
    transport::{
        Identity,
        external_client::{ClientEndpoint, ExternalClient},
    },
};

/// The reply of a group as JSON, and the token of the state that it comes from.
pub(crate) struct Replied {
    pub(crate) reply: Value,
    pub(crate) token: Option<CommitToken>,
    pub(crate) session: Option<Box<SessionToken>>,
}

/// The future answer of a group.
pub(crate) type Answer = Pin<Box<dyn Future<Output = Result<Replied>> + Send>>;

/// The future result of taking a snapshot. It is ready when the snapshot is durable.
pub(crate) type SnapshotResult = Pin<Box<dyn Future<Output = Result<Saved>> + Send>>;

/// A group that this node hosts, with any state machine.
pub(crate) trait Group: ClientEndpoint {
    /// Applies a command. Commands with the same `key` are applied only once.
    fn command(
        &self,
        call: NamedCall<'_>,
        key: Option<&str>,
        deadline: Option<Duration>,
    ) -> Result<Answer>;

    /// Answers a query, at the given consistency level or else at the one that the query declares.
    fn query(
        &self,
        call: NamedCall<'_>,
        reading: Option<ReadConsistency>,
        deadline: Option<Duration>,
    ) -> Result<Answer>;

    /// Deletes the state that `call` names, in an eventual group.
    fn delete(
        &self,
        call: NamedCall<'_>,
        key: Option<&str>,
        deadline: Option<Duration>,
    ) -> Result<Answer>;

    /// Returns the replica of the data, if the group is an eventual one. The group's status is then
    /// that of the small log beside the data.
    fn eventual(&self) -> Option<&Inbox>;

    /// Returns a call as a part of a transaction.
    fn planned(&self, call: NamedCall<'_>) -> Result<PlannedCall>;

    /// Returns the transactions that the group has not finished, as far as this node knows, and
    /// the number of requests that wait for locks here.
    fn transactions(&self) -> oneshot::Receiver<TransactionReport>;

    /// Sends an operator's request to the group's protocol.
    fn admin(&self, admin: Admin, deadline: Option<Duration>) -> Answer;

    /// Hands over leadership before the node ends. Returns whether nothing is left to do.
    fn resign(&self) -> oneshot::Receiver<bool>;

    /// Returns a receiver that is ready when no caller on this node waits for an answer.
    fn idle(&self) -> oneshot::Receiver<()>;

    /// Returns up to which index the log of each follower is known to match, if this node leads.
    fn followers(&self) -> oneshot::Receiver<Vec<(NodeId, Index)>>;

    /// Returns the stable name of the state machine.
    fn machine(&self) -> &'static str;

    /// Returns whether the group keeps the logs of sagas.
    fn keeps_sagas(&self) -> bool;

    /// Returns the group's commands and queries.
    fn interface(&self) -> Interface;

    /// Returns the arguments of the command or query of this name that may be missing.
    fn optional_arguments(&self, operation: &str) -> &'static [&'static str];

    /// Returns the consistency level of a query whose caller does not choose another.
    fn read_level(&self, query: &str) -> ReadLevel;

    /// Takes a snapshot of the state that this node has applied, and returns which snapshot it is.
    fn take_snapshot(&self) -> SnapshotResult;

    /// Returns an applied index that includes all that was committed before the call.
    fn read_index(&self) -> Pin<Box<dyn Future<Output = Result<Index>>>>;

    /// Copies the state, if this node's replica is at `index`. Applies `additions` to the copy.
    fn copy_at(&self, index: Index, additions: Vec<Bytes>) -> oneshot::Receiver<StateCopy>;

    /// Returns the result of the last comparison of states.
    fn comparison(&self) -> Option<(Index, Verdict)>;

    /// Adds the types of the arguments and replies.
    fn add_schemas(&self, arguments: &mut Schemas, replies: &mut Schemas);

    /// Returns the group's snapshots on this node, oldest first.
    fn snapshots(&self) -> Vec<Manifest>;

    /// Tells whether this replica leads and holds a lease now.
    fn holds_lease(&self) -> bool;

    /// Returns a receiver that is notified when this node has applied something.
    fn follow_applied(&self) -> broadcast::Receiver<()>;

    /// Returns the versions of the group and of its members' programs.
    fn release(&self) -> ReleaseStatus;

    /// Returns the keys and the evidence, if the group's replicas do not trust each other.
    fn byzantine(&self) -> Option<ByzantineStatus>;

    /// Returns what the group's transactions do, and for how long the oldest is in doubt.
    fn transaction_status(&self) -> (TransactionStatus, Option<Duration>);

    /// Tells whether this node's state has caught up with the group since the node's start, or
    /// since the group last had no leader.
    fn has_caught_up(&self) -> bool;

    /// Tells whether the group may be new to a cluster that is already running.
    fn is_added_later(&self) -> bool;

    /// Makes all replicas skip the entry at `index`, which no program can read.
    fn pass_over(&self, index: Index, deadline: Option<Duration>) -> Answer;

    /// Returns the name of the group's protocol, the group's status, and the last applied index.
    fn status(&self) -> (&'static str, Status, Index);
}

/// A hosted group of the state machine `S`. Its log has the state `L`, which is `S` unless the
/// group is an eventual one.
pub(super) struct HostedGroup<S: Replicated, L: Replicated> {
    name: String,
    protocol: Protocol,
    client: Client<S>,
    eventual: Option<Arc<Inbox>>,
    log: Client<L>,
    group_status: Arc<GroupStatus>,
    identity: Identity,
}

impl<S: Replicated, L: Replicated> HostedGroup<S, L> {
    pub(super) fn new(
        (name, protocol): (String, Protocol),
        (client, eventual): (Client<S>, Option<Arc<Inbox>>),
        (log, group_status): Started<L>,
        identity: Identity,
    ) -> Self {
        Self { name, protocol, client, eventual, log, group_status, identity }
    }
}

/// Sends a call, and returns its reply as JSON.
fn answer(call: Call<Bytes>, deadline: Option<Duration>) -> Answer {
    let call = deadline.into_iter().fold(call, Call::deadline);
    Box::pin(async move {
        let call::Answer { reply, token, session } = call.encoded_answer().await?;
        Ok(Replied { reply: arguments::to_json(&reply)?, token, session })
    })
}

impl<S: Replicated, L: Replicated> Group for HostedGroup<S, L> {
    fn command(
        &self,
        call: NamedCall<'_>,
        key: Option<&str>,
        deadline: Option<Duration>,
    ) -> Result<Answer> {
        let Interface { commands, queries } = S::INTERFACE;
        let operation = find_operation(&self.name, "command", call.name, commands, queries)?;
        let options = call.eventual.clone();
        let command: S::Command = parse(operation, call)?;
        let ask = match key {
            Some(key) => client::encoding::keyed_command_request(key, &command)?,
            None => client::encoding::command_request(&command)?,
        };
        Ok(answer(self.client.start(Ok(ask)).with_eventual(|it| *it = options), deadline))
    }

    fn query(
        &self,
        call: NamedCall<'_>,
        reading: Option<ReadConsistency>,
        deadline: Option<Duration>,
    ) -> Result<Answer> {
        let Interface { commands, queries } = S::INTERFACE;
        let operation = find_operation(&self.name, "query", call.name, queries, commands)?;
        let options = call.eventual.clone();
        let query: S::Query = parse(operation, call)?;
        let call = self.client.start(client::encoding::query_request::<S>(&query));
        let answer =
            answer(call.with_consistency(reading).with_eventual(|it| *it = options), deadline);
        // Queries change nothing, so a failed one has certainly not been applied.
        Ok(Box::pin(async { answer.await.map_err(|e| e.with_outcome(Outcome::NotApplied)) }))
    }

    fn delete(
        &self,
        call: NamedCall<'_>,
        key: Option<&str>,
        deadline: Option<Duration>,
    ) -> Result<Answer> {
        let delete = match call.state {
            Some(state) => self.client.with_key(state),
            None => self.client.clone(),
        };
        let delete = delete
            .start_delete()
            .with_eventual(|it| *it = EventualOptions { is_delete: true, ..call.eventual });
        Ok(answer(key.into_iter().fold(delete, Call::key), deadline))
    }

    fn eventual(&self) -> Option<&Inbox> {
        self.eventual.as_deref()
    }

    fn planned(&self, call: NamedCall<'_>) -> Result<PlannedCall> {
        let Interface { commands, queries } = S::INTERFACE;
        let sink = self.client.sink();
        if queries.iter().any(|query| query.name == call.name) {
            let operation = find_operation(&self.name, "query", call.name, queries, commands)?;
            let query: S::Query = parse(operation, call)?;
            return Ok(PlannedCall::Group {
                sink,
                ask: client::encoding::query_request::<S>(&query)?,
            });
        }
        let operation = find_operation(&self.name, "command", call.name, commands, queries)?;
        if !S::is_transactional(operation.name) {
            let can = commands.iter().map(|it| it.name).filter(|name| S::is_transactional(name));
            let message = format!(
                "the command {:?} of {:?} cannot be part of a transaction: its method is not \
                 marked `#[command(tx)]`; those that are: {}",
                operation.name,
                self.name,
                listed(can)
            );
            return Err(Error::new(Code::InvalidArgument, message));
        }
        let command: S::Command = parse(operation, call)?;
        Ok(PlannedCall::Group { sink, ask: client::encoding::command_request(&command)? })
    }

    fn transactions(&self) -> oneshot::Receiver<TransactionReport> {
        let (report, reported) = oneshot::channel();
        self.log.addr().do_send(ReportTransactions(report));
        reported
    }

    fn admin(&self, admin: Admin, deadline: Option<Duration>) -> Answer {
        answer(self.log.start(Ok(Ask::Admin(admin))), deadline)
    }

    fn resign(&self) -> oneshot::Receiver<bool> {
        let (resigned, settled) = oneshot::channel();
        if self.group_status.first_members().is_some() {
            self.log.addr().do_send(Resign(resigned));
        }
        settled
    }

    fn idle(&self) -> oneshot::Receiver<()> {
        if let Some(data) = &self.eventual {
            return data.idle();
        }
        let (waits, idle) = oneshot::channel();
        self.log.addr().do_send(NotifyWhenIdle(waits));
        idle
    }

    fn followers(&self) -> oneshot::Receiver<Vec<(NodeId, Index)>> {
        let (answer, answered) = oneshot::channel();
        self.log.addr().do_send(FollowerProgress(answer));
        answered
    }

    fn machine(&self) -> &'static str {
        S::NAME
    }

    fn keeps_sagas(&self) -> bool {
        S::KEEPS_SAGAS
    }

    fn interface(&self) -> Interface {
        <S as StateMachine>::INTERFACE
    }

    fn optional_arguments(&self, operation: &str) -> &'static [&'static str] {
        S::optional_arguments(operation)
    }

    fn read_level(&self, query: &str) -> ReadLevel {
        S::read_level(query)
    }

    fn take_snapshot(&self) -> SnapshotResult {
        let client = self.log.clone();
        let (node, name) = (self.identity.node, self.name.clone());
        let is_witness = self.group_status.read().0.membership.is_witness(node);
        let has_begun = self.group_status.first_members().is_some();
        Box::pin(async move {
            if !has_begun {
                let message = format!("{name:?} has not begun on {node}; ask another node");
                return Err(Error::new(Code::SnapshotFailed, message));
            }
            if is_witness {
                let message = format!(
                    "{node} is a witness and has no state of {name:?} to take a snapshot of; ask \
                     another node"
                );
                return Err(Error::new(Code::SnapshotFailed, message));
            }
            let (waiter, saved) = oneshot::channel();
            let stopping = || Error::stopping(Outcome::Unknown);
            client.addr().send(TakeSnapshot(waiter)).await.map_err(|_| stopping())?;
            saved.await.map_err(|_| stopping())?
        })
    }

    fn read_index(&self) -> Pin<Box<dyn Future<Output = Result<Index>>>> {
        // Every group answers this query, and no lock delays it.
        let query = TransactionQuery::IsUnchanged { since: Index::ZERO, queries: Vec::new() };
        let call: Call<()> = self
            .log
            .start(Ok(Ask::Query { query: query.to_request(), level: ReadLevel::Linearizable }));
        Box::pin(async {
            Ok(call.encoded_answer().await?.token.ok_or_else(Error::without_token)?.index())
        })
    }

    fn copy_at(&self, index: Index, additions: Vec<Bytes>) -> oneshot::Receiver<StateCopy> {
        let (answer, copied) = oneshot::channel();
        self.log.addr().do_send(CopyAt { index, additions, answer });
        copied
    }

    fn comparison(&self) -> Option<(Index, Verdict)> {
        self.group_status.comparison()
    }

    fn add_schemas(&self, arguments: &mut Schemas, replies: &mut Schemas) {
        arguments.add_arguments::<S::Command>(true);
        arguments.add_arguments::<S::Query>(false);
        S::add_reply_schemas(replies);
    }

    fn snapshots(&self) -> Vec<Manifest> {
        self.group_status.snapshots()
    }

    fn holds_lease(&self) -> bool {
        self.group_status.holds_lease()
    }

    fn follow_applied(&self) -> broadcast::Receiver<()> {
        self.group_status.follow_applied()
    }

    fn release(&self) -> ReleaseStatus {
        self.group_status.release()
    }

    fn transaction_status(&self) -> (TransactionStatus, Option<Duration>) {
        let (status, now) = (self.group_status.transactions(), self.group_status.voter_time());
        (status, status.oldest.map(|oldest| now.since(oldest)))
    }

    fn byzantine(&self) -> Option<ByzantineStatus> {
        self.group_status.byzantine()
    }

    fn is_added_later(&self) -> bool {
        self.group_status.is_added_later()
    }

    fn has_caught_up(&self) -> bool {
        self.group_status.has_caught_up()
    }

    fn pass_over(&self, index: Index, deadline: Option<Duration>) -> Answer {
        // The command has a key, since a group that has stopped opens no session.
        let key = format!("pass over {index}").into_bytes().into();
        let command = GroupCommand::PassOver { index }.encoded().into();
        let answer = answer(self.log.start(Ok(Ask::Keyed { key, command })), deadline);
        let name = self.name.clone();
        Box::pin(async move {
            answer.await.map_err(|error| match error.code() {
                Code::InvalidArgument => {
                    let message = format!(
                        "the leader of {name:?} can read entry {index}, so the entry is not \
                         skipped; start the leader's release on the nodes that cannot read it"
                    );
                    Error::new(Code::OrderRefused, message)
                }
                _ => error,
            })
        })
    }

    fn status(&self) -> (&'static str, Status, Index) {
        let (status, applied) = self.group_status.read();
        (self.protocol.name(), status, applied)
    }
}

impl<S: Replicated, L: Replicated> ClientEndpoint for HostedGroup<S, L> {
    fn handle_requests(&self, client: ExternalClient, requests: Vec<Attempted>) {
        match &self.eventual {
            Some(data) => data.handle_requests(&client, requests),
            None => self.log.addr().do_send(Requests(Origin::ExternalClient(client), requests)),
        }
    }

    fn is_eventual(&self) -> bool {
        self.eventual.is_some()
    }

    fn framework_version(&self) -> u32 {
        self.group_status.versions().framework
    }

    fn cluster_info(&self) -> ClusterInfo {
        let (Status { leader, membership, .. }, _) = self.group_status.read();
        let addresses = self.identity.addresses();
        let contact = |member| Some((member, addresses.get(&member)?.clone()));
        let members = membership.members().filter_map(contact).collect();
        ClusterInfo { leader, members }
    }

    fn follow(&self) -> broadcast::Receiver<()> {
        self.group_status.follow()
    }
}
