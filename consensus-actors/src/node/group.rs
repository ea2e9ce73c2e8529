//! A hosted group as tools use it: commands and queries by name, arguments as JSON or as text.

use std::{future::Future, pin::Pin, sync::Arc, time::Duration};

use consensus_core::{
    CommitToken, Index, Interface, NodeId, Operation, Outcome, ReadLevel, StateMachine, Status,
    client::{Admin, Ask, Attempted, ClusterInfo},
    codec::Encode,
    divergence::Verdict,
    replica::GroupCommand,
    snapshot::{Manifest, Saved},
    transaction::TransactionQuery,
};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{broadcast, oneshot};

use crate::{
    Protocol,
    arguments::{self, OperationName},
    client::{
        self, Client,
        call::{self, Call, ReadConsistency},
    },
    error::{Code, Error, Result},
    group::{
        replica::{
            CopyAt, FollowerProgress, NotifyWhenIdle, Origin, ReportTransactions, Requests, Resign,
            StateCopy, TakeSnapshot, TransactionReport,
        },
        status::{ByzantineStatus, GroupStatus, ReleaseStatus, TransactionStatus},
    },
    lock::Schemas,
    replicated::Replicated,
    suggest::{did_you_mean, listed},
    transaction::PlannedCall,
    transport::{
        Identity,
        external_client::{ClientEndpoint, ExternalClient},
    },
};

/// The arguments of a command or query, as a tool sends them.
#[derive(Clone, Debug)]
pub(crate) enum Arguments {
    /// A JSON object.
    Json(serde_json::Map<String, Value>),
    /// Names and texts, as in a URL. Each text is read as the type that the operation expects.
    Text(Vec<(String, String)>),
}

/// A call as a tool sends it.
#[derive(Clone, Debug)]
pub(crate) struct NamedCall<'a> {
    /// The key of the state, if the group belongs to a family.
    pub(crate) state: Option<&'a str>,
    /// The command or query.
    pub(crate) name: &'a str,
    pub(crate) arguments: Arguments,
}

/// The reply of a group as JSON, and the token of the state that it comes from.
pub(crate) struct Replied {
    pub(crate) reply: Value,
    pub(crate) token: Option<CommitToken>,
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

    /// Copies the state, if this node's replica is at `index`.
    fn copy_at(&self, index: Index) -> oneshot::Receiver<StateCopy>;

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

    /// Makes all replicas skip the entry at `index`, which no program can read.
    fn pass_over(&self, index: Index, deadline: Option<Duration>) -> Answer;

    /// Returns the name of the group's protocol, the group's status, and the last applied index.
    fn status(&self) -> (&'static str, Status, Index);
}

/// A hosted group of the state machine `S`.
pub(super) struct HostedGroup<S: Replicated> {
    name: String,
    protocol: Protocol,
    client: Client<S>,
    group_status: Arc<GroupStatus>,
    identity: Identity,
}

impl<S: Replicated> HostedGroup<S> {
    pub(super) fn new(
        (name, protocol): (String, Protocol),
        client: Client<S>,
        group_status: Arc<GroupStatus>,
        identity: Identity,
    ) -> Self {
        Self { name, protocol, client, group_status, identity }
    }

    fn answer(
        &self,
        ask: Ask,
        reading: Option<ReadConsistency>,
        deadline: Option<Duration>,
    ) -> Answer {
        let call: Call<bytes::Bytes> = self.client.start(Ok(ask)).with_consistency(reading);
        let call = match deadline {
            Some(deadline) => call.deadline(deadline),
            None => call,
        };
        Box::pin(async move {
            let call::Answer { reply, token } = call.encoded_answer().await?;
            Ok(Replied { reply: arguments::to_json(&reply)?, token })
        })
    }
}

impl<S: Replicated> Group for HostedGroup<S> {
    fn command(
        &self,
        call: NamedCall<'_>,
        key: Option<&str>,
        deadline: Option<Duration>,
    ) -> Result<Answer> {
        let Interface { commands, queries } = S::INTERFACE;
        let operation = find_operation(&self.name, "command", call.name, commands, queries)?;
        let command: S::Command = parse(operation, call)?;
        let ask = match key {
            Some(key) => client::encoding::keyed_command_request(key, &command)?,
            None => client::encoding::command_request(&command)?,
        };
        Ok(self.answer(ask, None, deadline))
    }

    fn query(
        &self,
        call: NamedCall<'_>,
        reading: Option<ReadConsistency>,
        deadline: Option<Duration>,
    ) -> Result<Answer> {
        let Interface { commands, queries } = S::INTERFACE;
        let operation = find_operation(&self.name, "query", call.name, queries, commands)?;
        let query: S::Query = parse(operation, call)?;
        let answer = self.answer(client::encoding::query_request::<S>(&query)?, reading, deadline);
        // Queries change nothing, so a failed one has certainly not been applied.
        Ok(Box::pin(async { answer.await.map_err(|e| e.with_outcome(Outcome::NotApplied)) }))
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
        self.client.addr().do_send(ReportTransactions(report));
        reported
    }

    fn admin(&self, admin: Admin, deadline: Option<Duration>) -> Answer {
        self.answer(Ask::Admin(admin), None, deadline)
    }

    fn resign(&self) -> oneshot::Receiver<bool> {
        let (resigned, settled) = oneshot::channel();
        self.client.addr().do_send(Resign(resigned));
        settled
    }

    fn idle(&self) -> oneshot::Receiver<()> {
        let (waits, idle) = oneshot::channel();
        self.client.addr().do_send(NotifyWhenIdle(waits));
        idle
    }

    fn followers(&self) -> oneshot::Receiver<Vec<(NodeId, Index)>> {
        let (answer, answered) = oneshot::channel();
        self.client.addr().do_send(FollowerProgress(answer));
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
        let client = self.client.clone();
        let (node, name) = (self.identity.node, self.name.clone());
        let is_witness = self.group_status.read().0.membership.is_witness(node);
        Box::pin(async move {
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
            .client
            .start(Ok(Ask::Query { query: query.to_request(), level: ReadLevel::Linearizable }));
        Box::pin(async {
            Ok(call.encoded_answer().await?.token.ok_or_else(Error::without_token)?.index())
        })
    }

    fn copy_at(&self, index: Index) -> oneshot::Receiver<StateCopy> {
        let (answer, copied) = oneshot::channel();
        self.client.addr().do_send(CopyAt(index, answer));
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

    fn has_caught_up(&self) -> bool {
        self.group_status.has_caught_up()
    }

    fn pass_over(&self, index: Index, deadline: Option<Duration>) -> Answer {
        // The command has a key, since a group that has stopped opens no session.
        let key = format!("pass over {index}").into_bytes().into();
        let command = GroupCommand::PassOver { index }.encoded().into();
        let answer = self.answer(Ask::Keyed { key, command }, None, deadline);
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

impl<S: Replicated> ClientEndpoint for HostedGroup<S> {
    fn handle_requests(&self, client: ExternalClient, requests: Vec<Attempted>) {
        self.client.addr().do_send(Requests(Origin::ExternalClient(client), requests));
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

/// Finds an operation by name. If there is none, the error lists the known operations.
fn find_operation(
    group: &str,
    kind: &str,
    name: &str,
    operations: &'static [Operation],
    others: &'static [Operation],
) -> Result<&'static Operation> {
    if let Some(operation) = operations.iter().find(|operation| operation.name == name) {
        return Ok(operation);
    }
    let message = if others.iter().any(|operation| operation.name == name) {
        let (other, way) = match kind {
            "command" => ("query", format!("GET /v1/groups/{group}/queries/{name}")),
            _ => ("command", format!("POST /v1/groups/{group}/commands/{name}")),
        };
        format!("{name:?} is a {other} of {group:?}, not a {kind}; use {way}")
    } else {
        // The caller may have meant an operation of the other kind.
        let names = |of: &'static [Operation]| of.iter().map(|operation| operation.name);
        let meant = did_you_mean(name, names(operations).chain(names(others)));
        let (known, known_others) = (listed(names(operations)), listed(names(others)));
        let (kinds, other_kinds) = match kind {
            "command" => ("commands", "queries"),
            _ => ("queries", "commands"),
        };
        format!(
            "{group:?} has no {kind} {name:?}{meant}; its {kinds}: {known}; its {other_kinds}: \
             {known_others}"
        )
    };
    Err(Error::new(Code::UnknownOperation, message))
}

/// Builds a command or query from its name and arguments.
fn parse<T: DeserializeOwned>(
    operation: &Operation,
    NamedCall { state, arguments, .. }: NamedCall<'_>,
) -> Result<T> {
    let name = OperationName { name: operation.name, key: state };
    let parsed = match arguments {
        Arguments::Json(json) => arguments::from_json(name, json),
        Arguments::Text(pairs) => arguments::from_text(name, pairs),
    };
    parsed.map_err(|reason| {
        let wanted: Vec<_> = operation
            .arguments
            .iter()
            .map(|argument| format!("{}: {}", argument.name, argument.kind))
            .collect();
        let wanted = if wanted.is_empty() { "no arguments".to_owned() } else { wanted.join(", ") };
        let message = format!("{reason}; {:?} takes {wanted}", operation.name);
        Error::new(Code::InvalidArgument, message)
    })
}
