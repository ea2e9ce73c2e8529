//! A hosted group as tools use it: commands and queries by name, arguments as JSON or as text.

use std::{
    future::Future,
    io::Read,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    CommitToken, Index, Interface, NodeId, Operation, Outcome, Status, WallTime,
    client::{Admin, Ask, Attempted, ClusterInfo},
    codec::Encode,
    divergence::{Report, StateDigest},
    eventual::{Machine, SessionToken},
    index::{Definition, KEY_ORDER},
    internal::Place,
    replica::{AnyState, GroupCommand, StateType},
    server::TransactionStatus,
    snapshot::Saved,
    transaction::Unfinished,
};
use serde_json::value::RawValue;
use tokio::{
    sync::{broadcast, oneshot},
    time::{Timeout, timeout},
};

use super::{
    named_call::{NamedCall, find_operation},
    region::{NO_ROLE, ShardedFamily, node_of},
    tables::{HostedTable, TableView},
};
use crate::{
    answers::{EffectReport, KeyReport, Quarantine, QuarantinedCall},
    base::{
        error::{Code, Error, Result},
        json::{self, ToJson},
        suggest::listed,
    },
    config::{protocols::Protocol, sharding::family_or_own_name},
    group::{
        calls::{
            call::{self, Call, ReadConsistency},
            encoding::{idempotency_key, read_index_request},
            key_sink::KeySink,
            pending_call::CallSink,
        },
        eventual::{inbox::Inbox, request::EventualOptions},
        replica::{self, Mail, Origin, ProtocolHandle, ReplicaHandle, WayToHost},
        status::GroupStatus,
        streams::cursor::{Cursor, with_cursor},
    },
    net::transport::{
        Identity,
        external_client::{ClientEndpoint, ExternalClient},
    },
    schema::Schemas,
    surroundings::Thread,
};

/// A diagnosis has so many quarantined calls of a group, and so many bytes of each key.
const REPORTED_CALLS_MAX: usize = 3;
const REPORTED_KEY_BYTES_MAX: usize = 256;

/// The reply of a group as JSON, and the token of the state that it comes from.
pub(crate) struct Replied {
    pub(crate) reply: Box<RawValue>,
    pub(crate) token: Option<CommitToken>,
    pub(crate) session: Option<Arc<SessionToken>>,
    /// The place in the events at which a query was answered.
    pub(crate) cursor: Option<Cursor>,
}

/// The future answer of a group.
pub(crate) type Answer = Pin<Box<dyn Future<Output = Result<Replied>> + Send>>;

/// The future result of taking a snapshot. It is ready when the snapshot is durable.
pub(crate) type SnapshotResult = Pin<Box<dyn Future<Output = Result<Saved>> + Send>>;

/// What a node needs of a state machine that it hosts, as values. So the code that hosts groups is
/// compiled once.
#[cfg_attr(test, derive(Clone))]
pub(crate) struct HostedType {
    pub(crate) state: &'static StateType,
    pub(crate) name: &'static str,
    pub(crate) protocol: Protocol,
    pub(crate) settings: &'static [(&'static str, &'static str)],
    pub(crate) is_program_only: bool,
    pub(crate) program_only_operations: &'static [&'static str],
    pub(crate) operator_commands: &'static [&'static str],
    pub(crate) has_keys: bool,
    pub(crate) keeps_sagas: bool,
    pub(crate) merge: Option<Machine>,
    pub(crate) event_type: Option<crate::schema::EventType>,
    pub(crate) log_type: Option<crate::schema::EventType>,
    /// The indexes and the totals.
    pub(crate) indexes: &'static [crate::schema::IndexType],
    pub(crate) index_definitions: &'static [Definition],
    pub(crate) trusted_field: Option<&'static str>,
    /// An addition with the compiler flags of the user's code; `None` for the framework's states.
    pub(crate) overflow: Option<fn(u8) -> u8>,
    pub(crate) reply_to_json: fn(&str) -> ToJson,
    pub(crate) digest: fn(&dyn AnyState) -> Option<StateDigest>,
    /// Reads one encoded state of this form, and returns it as JSON.
    pub(crate) state_to_json: StateToJson,
    /// Returns a hash of the version and of the types in the state.
    pub(crate) schema: fn() -> u64,
    pub(crate) encode_command: Encoder<(Bytes, bool)>,
    pub(crate) encode_query: Encoder<Bytes>,
    /// Adds the types of the arguments, and those of the replies.
    pub(crate) add_schemas: fn(&mut Schemas, &mut Schemas),
    pub(crate) launch: fn(WayToHost, Option<&Thread>) -> ReplicaHandle,
    /// In the type of a keyspace: its tables, and its partitions. Calls use their types, not this.
    pub(crate) tables: &'static [HostedTable],
}

impl HostedType {
    /// Returns what replicas compare: the digest of a state, with that of its group's `effects`.
    pub(crate) fn report_of(
        &self,
        state: &dyn AnyState,
        index: u64,
        effects: Option<u64>,
    ) -> Option<Report> {
        let compute = || {
            let of_states = match state.as_stored() {
                Some(stored) => stored.digest(self.digest),
                None => (self.digest)(state),
            };
            let digest = of_states?.with_effects(effects);
            Some(Report { index, schema: (self.schema)(), digest })
        };
        catch_unwind(AssertUnwindSafe(compute)).ok().flatten()
    }

    pub(crate) fn has_integer_keys(&self) -> bool {
        self.index_definitions.iter().any(|index| index.name == KEY_ORDER.name)
    }

    /// Returns whether the states are the runs of a workflow.
    pub(crate) fn is_workflow(&self) -> bool {
        self.state.effects.is_workflow()
    }

    /// Returns whether only the program itself may call an operation.
    pub(crate) fn is_for_program_only(&self, operation: &str) -> bool {
        self.is_program_only || self.program_only_operations.contains(&operation)
    }

    /// Returns whether anything is closed to callers from outside.
    pub(crate) fn has_program_only(&self) -> bool {
        self.is_program_only
            || !self.program_only_operations.is_empty()
            || self.indexes.iter().any(|index| index.is_program_only)
            || self.tables.iter().any(|table| table.kind.has_program_only())
    }

    pub(crate) fn is_closed_index(&self, name: &str) -> bool {
        self.indexes.iter().any(|index| index.is_program_only && index.definition.name == name)
    }

    /// Returns the indexes and totals that callers from outside may use.
    pub(crate) fn offered_indexes(
        &self,
    ) -> impl Iterator<Item = &'static crate::schema::IndexType> {
        self.indexes.iter().filter(|index| !self.is_program_only && !index.is_program_only)
    }

    /// Returns whether callers from outside the process can call an operation.
    pub(crate) fn offers(&self, operation: &str) -> bool {
        !self.is_for_program_only(operation) && !self.state.effects.internal.contains(&operation)
    }
}

/// How tools call a state whose commands carry the user's values in encoded form.
#[derive(Clone, Copy)]
pub struct ToolAdapter {
    pub(crate) encode_command: Encoder<(Bytes, bool)>,
    pub(crate) add_schemas: fn(&mut Schemas, &mut Schemas),
    /// The commands that need the role `operate`.
    pub(crate) operator_commands: &'static [&'static str],
}

pub(crate) type StateToJson = fn(u32, &mut dyn Read) -> Result<String, String>;

type Encoder<T> = fn(&Operation, &NamedCall<'_>) -> Result<T>;

/// The running log of a group.
#[derive(Clone)]
pub(crate) struct Log {
    pub(crate) inbox: Arc<replica::Inbox>,
    pub(crate) protocol: Arc<dyn ProtocolHandle>,
    pub(crate) status: Arc<GroupStatus>,
}

impl Log {
    pub(crate) fn replica(&self) -> &ReplicaHandle {
        self.inbox.replica()
    }

    pub(crate) fn start<R>(&self, ask: Ask) -> Call<R> {
        Call::new(Arc::clone(&self.inbox) as _, Ok(ask))
    }
}

/// The transactions of a group, as far as this node knows.
#[derive(Debug, Default)]
pub(crate) struct TransactionReport {
    /// The transactions that the group has not finished.
    pub(crate) unfinished: Vec<Unfinished>,
    /// What each of them has locked.
    pub(crate) locks: Vec<Option<consensus_core::transaction::Parts>>,
    /// The time in the group's log.
    pub(crate) now: WallTime,
}

/// A group that this node hosts.
pub(crate) struct Group {
    pub(crate) name: String,
    pub(crate) kind: &'static HostedType,
    pub(crate) protocol: Protocol,
    /// In an eventual group, this is the small log beside the data.
    pub(crate) log: Log,
    pub(crate) eventual: Option<Arc<Inbox>>,
    pub(crate) identity: Identity,
    /// The family, if the group is a region.
    pub(crate) family: Option<Arc<ShardedFamily>>,
    /// In a region: the router of its root.
    pub(crate) router: Option<Arc<super::calls::router::Router>>,
    /// In a keyspace: the group as the users of each table see it.
    pub(crate) views: Vec<Arc<Self>>,
    /// Set if this is one of those views.
    pub(crate) view: Option<TableView>,
}

/// Sends a call, and returns its reply as JSON.
fn answer(
    call: Call<Bytes>,
    deadline: Option<Duration>,
    may_batch: bool,
    to_json: ToJson,
) -> Answer {
    let call = call.with_deadline(deadline);
    Box::pin(async move {
        let call::Answer { reply, token, session } = call.answer_as(may_batch).await?;
        Ok(Replied { reply: to_json(&reply)?, token, session, cursor: None })
    })
}

impl Group {
    /// Returns whether the placement driver chooses the members.
    pub(crate) fn is_placed(&self) -> bool {
        self.family.as_ref().is_some_and(|family| family.is_placed())
    }

    /// Returns false for a region of which this node is no member.
    pub(crate) fn has_replica(&self) -> bool {
        self.log.status.read().0.role != NO_ROLE
    }

    /// Returns the receiver of calls to the state.
    pub(crate) fn sink(&self) -> Arc<dyn CallSink> {
        if let Some(view) = &self.view {
            return Arc::clone(&view.sink) as _;
        }
        match (&self.eventual, &self.router) {
            (Some(data), _) => Arc::clone(data) as _,
            (_, Some(router)) if router.name() == self.name => Arc::clone(router) as _,
            _ => Arc::clone(&self.log.inbox) as _,
        }
    }

    /// Returns false for a region that has no keys yet, or has given them away.
    pub(crate) fn is_routed(&self) -> bool {
        self.router.as_ref().is_none_or(|router| router.is_owner(&self.name))
    }

    /// Refuses a key that the program could never reach, such as `007` for a number.
    fn check_key(&self, call: &NamedCall<'_>) -> Result {
        self.check_key_in_table(call.state)?;
        match self.kind.state.is_key.zip(call.state) {
            Some((is_key, key)) if !is_key(key) => {
                let message = format!(
                    "{key:?} is not a key of this family; it must be a value of the key's type, \
                     written as the program prints it, such as 7 instead of 007"
                );
                Err(Error::invalid(message))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn query_request(&self, operation: &Operation, call: NamedCall<'_>) -> Result<Ask> {
        let level = (self.kind.state.read_level)(operation.name);
        Ok(Ask::Query { query: self.encode(self.kind.encode_query, operation, call)?, level })
    }

    /// Encodes a call with its key as the group stores it.
    fn encode<T>(
        &self,
        encoder: Encoder<T>,
        operation: &Operation,
        call: NamedCall<'_>,
    ) -> Result<T> {
        let key = call.state.map(|key| self.stored_key(key));
        encoder(operation, &NamedCall { state: key.as_deref(), ..call })
    }

    /// Returns the name by which errors refer to the receiver of a call.
    fn name_in_errors(&self) -> &str {
        if self.view.is_some() { self.public_name() } else { &self.name }
    }

    /// Applies a command. Commands with the same `key` are applied only once.
    pub(crate) fn command(
        &self,
        call: NamedCall<'_>,
        key: Option<&str>,
        deadline: Option<Duration>,
    ) -> Result<Answer> {
        let to_json = (self.kind.reply_to_json)(call.name);
        let (call, may_batch) = self.command_call(call, key)?;
        Ok(answer(call, deadline, may_batch, to_json))
    }

    /// Checks and encodes a command. Also returns whether it may share an entry of the log.
    pub(crate) fn command_call(
        &self,
        mut call: NamedCall<'_>,
        key: Option<&str>,
    ) -> Result<(Call<Bytes>, bool)> {
        let Interface { commands, queries } = self.kind.state.interface;
        let operation = find_operation(self.name_in_errors(), "command", &call, commands, queries)?;
        self.check_key(&call)?;
        let options = std::mem::take(&mut call.eventual);
        let (command, may_batch) = self.encode(self.kind.encode_command, operation, call)?;
        let ask = match key {
            Some(key) => Ask::Keyed { key: idempotency_key(key)?, command },
            None => Ask::Command(command),
        };
        Ok((
            Call::new(self.sink(), Ok(ask)).with_eventual(|eventual| *eventual = options),
            may_batch,
        ))
    }

    pub(crate) fn query_call(&self, call: NamedCall<'_>) -> Result<Call<Bytes>> {
        let Interface { commands, queries } = self.kind.state.interface;
        let operation = find_operation(self.name_in_errors(), "query", &call, queries, commands)?;
        Ok(Call::new(self.sink(), Ok(self.query_request(operation, call)?)))
    }

    /// Answers a query, at the given consistency level or else at the one that the query declares.
    pub(crate) fn query(
        &self,
        call: NamedCall<'_>,
        reading: Option<ReadConsistency>,
        deadline: Option<Duration>,
    ) -> Result<Answer> {
        let to_json = (self.kind.reply_to_json)(call.name);
        let options = call.eventual.clone();
        // Only the replica knows whether an earlier release has stored a state under such a key.
        let wrong_key = self.check_key(&call).err();
        let call = self
            .query_call(call)?
            .with_consistency(reading)
            .with_eventual(|eventual| *eventual = options);
        let answer: Answer = if self.kind.event_type.or(self.kind.log_type).is_some() {
            Box::pin(async move {
                let call = call.with_deadline(deadline);
                let (answer, cursor) = with_cursor(call).await?;
                Ok(Replied {
                    reply: to_json(&answer.reply)?,
                    token: answer.token,
                    session: None,
                    cursor: Some(cursor),
                })
            })
        } else {
            answer(call, deadline, false, to_json)
        };
        let explain = |error: Error| match wrong_key {
            Some(cause) if error.code() == Code::InvalidArgument => cause,
            // Queries change nothing, so a failed one has certainly not been applied.
            Some(_) | None => error.having(Outcome::NotApplied),
        };
        Ok(Box::pin(async { answer.await.map_err(explain) }))
    }

    /// Has a query answered by `sink`, which stands for this group in a moment.
    pub(crate) fn query_at(
        &self,
        sink: Arc<dyn CallSink>,
        call: NamedCall<'_>,
        deadline: Option<Duration>,
    ) -> Result<Answer> {
        self.check_key(&call)?;
        let to_json = (self.kind.reply_to_json)(call.name);
        let (_, ask) = self.query_call(call)?.into_parts();
        Ok(answer(Call::new(sink, ask), deadline, false, to_json))
    }

    /// Deletes the state that `call` names.
    pub(crate) fn delete(
        &self,
        call: NamedCall<'_>,
        key: Option<&str>,
        deadline: Option<Duration>,
    ) -> Result<Answer> {
        let sink = match call.state {
            Some(state) => Arc::new(KeySink::new(self.sink(), state)),
            None => self.sink(),
        };
        let delete = Call::new(sink, Ok(Ask::Command(Bytes::new()))).with_eventual(|eventual| {
            *eventual = EventualOptions { is_delete: true, ..call.eventual }
        });
        Ok(answer(key.into_iter().fold(delete, Call::key), deadline, false, json::untyped))
    }

    /// Returns the replica of the data, if the group is an eventual one. The group's status is then
    /// that of the small log beside the data.
    pub(crate) fn eventual(&self) -> Option<&Inbox> {
        self.eventual.as_deref()
    }

    pub(crate) fn is_eventual(&self) -> bool {
        self.eventual.is_some()
    }

    /// Returns a call as a part of a transaction.
    pub(crate) fn transaction_call(&self, call: NamedCall<'_>) -> Result<Ask> {
        let Interface { commands, queries } = self.kind.state.interface;

        if queries.iter().any(|query| query.name == call.name) {
            let operation =
                find_operation(self.name_in_errors(), "query", &call, queries, commands)?;
            return self.query_request(operation, call);
        }
        let operation = find_operation(self.name_in_errors(), "command", &call, commands, queries)?;
        self.check_key(&call)?;
        if !(self.kind.state.is_transactional)(operation.name) {
            let can = commands
                .iter()
                .map(|operation| operation.name)
                .filter(|name| (self.kind.state.is_transactional)(name));
            let message = format!(
                "the command {:?} of {:?} cannot be part of a transaction: its method is not \
                 marked `#[command(tx)]`; those that are: {}",
                operation.name,
                self.name_in_errors(),
                listed(can)
            );
            return Err(Error::invalid(message));
        }
        self.encode(self.kind.encode_command, operation, call)
            .map(|(command, _)| Ask::Command(command))
    }

    /// Returns the transactions that the group has not finished, as far as this node knows.
    pub(crate) fn transactions(&self) -> oneshot::Receiver<TransactionReport> {
        let (report, reported) = oneshot::channel();
        let status = Arc::clone(&self.log.status);
        self.log.replica().run(move |host| {
            let (locks, unfinished) = host
                .replica()
                .unfinished()
                .map(|open| (host.replica().locks_of(open.id).cloned(), open))
                .unzip();
            report.send(TransactionReport { unfinished, locks, now: status.voter_time() }).ok();
        });
        reported
    }

    /// Calls a function of the replica. Returns its result, if that comes within a second.
    fn report<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut replica::ReplicaHost) -> T + Send + 'static,
    ) -> Timeout<oneshot::Receiver<T>> {
        let (report, reported) = oneshot::channel();
        if !self.log.status.is_hanging.load(Relaxed) {
            self.log.replica().run(move |host| _ = report.send(read(host)));
        }
        timeout(Duration::from_secs(1), reported)
    }

    /// Returns how full the table of idempotency keys is, if the replica answers within a second.
    pub(crate) fn key_report(&self) -> impl Future<Output = Option<KeyReport>> + use<> {
        let has_keys =
            !self.is_eventual() && !self.log.status.membership().is_witness(self.identity.node);
        let reported = has_keys.then(|| self.report(|host| host.key_report()));
        async { reported?.await.ok()?.ok()? }
    }

    /// Returns the state of timers and messages, if the replica answers within a second.
    pub(crate) fn effect_report(&self) -> impl Future<Output = Option<EffectReport>> + use<> {
        let reported = self.report(|host| host.effect_report());
        async { reported.await.ok()?.ok() }
    }

    /// Returns the number of quarantined calls and a few of them, if the replica answers within a
    /// second.
    pub(crate) fn quarantine_report(&self) -> impl Future<Output = Option<Quarantine>> + use<> {
        let describe = self.describer_of_quarantined();
        let reported = self.report(move |host| {
            let all = || host.replica().quarantined();
            let calls = all().take(REPORTED_CALLS_MAX).map(|(key, call)| {
                describe(&key[..key.floor_char_boundary(REPORTED_KEY_BYTES_MAX)], call)
            });
            Quarantine { total: all().count(), calls: calls.collect(), ..Quarantine::default() }
        });
        async { reported.await.ok()?.ok() }
    }

    /// Returns a function that describes a quarantined call of this group, by its key and its name.
    pub(crate) fn describer_of_quarantined(
        &self,
    ) -> impl Fn(&str, &str) -> QuarantinedCall + Send + use<> {
        let group = family_or_own_name(&self.name).to_owned();
        let has_keys = self.kind.has_keys;
        move |key, call| QuarantinedCall {
            group: group.clone(),
            key: has_keys.then(|| key.to_owned()),
            call: call.to_owned(),
        }
    }

    /// Sends an operator's request to the group's protocol.
    pub(crate) fn admin(&self, admin: Admin, deadline: Option<Duration>) -> Answer {
        answer(self.log.start(Ask::Admin(admin)), deadline, false, json::untyped)
    }

    /// Hands over leadership before the node ends. Returns whether nothing is left to do.
    pub(crate) fn resign(&self) -> oneshot::Receiver<bool> {
        let (resigned, settled) = oneshot::channel();
        if self.log.status.first_members().is_some() {
            self.log.replica().run(|host| host.resign(resigned));
        }
        settled
    }

    /// Calls a function of the replica, and returns its result. `None` if the replica hangs or ends.
    pub(crate) async fn ask_replica<T: Send + 'static>(
        &self,
        ask: fn(&mut replica::ReplicaHost) -> T,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.log.replica().run(move |host| _ = answer.send(ask(host)));
        self.log.status.unless_hanging(answered).await?.ok()
    }

    /// Returns a receiver that is ready when no caller on this node waits for an answer.
    pub(crate) fn idle(&self) -> oneshot::Receiver<()> {
        if let Some(data) = &self.eventual {
            return data.idle();
        }
        let (waits, idle) = oneshot::channel();
        self.log.replica().run(|host| host.notify_when_idle(waits));
        idle
    }

    /// Returns up to which index the log of each follower is known to match, if this node leads.
    pub(crate) async fn followers(&self) -> Vec<(NodeId, Index)> {
        let (answer, answered) = oneshot::channel();
        if self.family.is_none() {
            self.log.protocol.request_follower_progress(answer);
            return answered.await.unwrap_or_default();
        }
        self.log.replica().run(|host| host.context.protocol.request_follower_progress(answer));
        let Some(Ok(followers)) = self.log.status.unless_hanging(answered).await else {
            return Vec::new();
        };
        followers.into_iter().map(|(member, index)| (node_of(member), index)).collect()
    }

    /// Takes a snapshot of the state that this node has applied, and returns which snapshot it is.
    pub(crate) fn take_snapshot(&self) -> SnapshotResult {
        let replica = self.log.replica().clone();
        let node = self.identity.node;
        let name = self.name.clone();
        let is_witness = self.log.status.read().0.membership.is_witness(node);
        let has_begun = self.log.status.first_members().is_some();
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
            replica.run(|host| host.request_snapshot(waiter));
            saved.await.map_err(|_| Error::stopping(Outcome::Unknown))?
        })
    }

    /// Returns an applied index that includes all that was committed before the call.
    pub(crate) fn read_index(&self) -> Pin<Box<dyn Future<Output = Result<Index>>>> {
        let call: Call<()> = self.log.start(read_index_request());
        Box::pin(async {
            Ok(call.encoded_answer().await?.token.ok_or_else(Error::without_token)?.index())
        })
    }

    /// Returns what the group's transactions do, and for how long the oldest is in doubt.
    pub(crate) fn transaction_status(&self) -> (TransactionStatus, Option<Duration>) {
        let status = self.log.status.transactions();
        let now = self.log.status.voter_time();
        (status, status.oldest.map(|oldest| now.since(oldest)))
    }

    /// Returns whether the protocol lets the group fail a call at which its replicas hold.
    pub(crate) fn decides_holds(&self) -> bool {
        !self.protocol.is_byzantine() && !self.protocol.is_leaderless()
    }

    /// Returns the call in an entry at which this node's replica holds, if the group can fail it.
    pub(crate) fn failable_call_in(&self, index: Index) -> Option<Place> {
        self.log.status.release().failable.filter(|place| place.index == index)
    }

    /// Makes all replicas skip the entry at `index`, which no program can read. If this node's
    /// replica holds at a call in that entry, only that call fails.
    pub(crate) fn pass_over(&self, index: Index, deadline: Option<Duration>) -> Answer {
        let ask = match self.failable_call_in(index) {
            Some(place) => Ask::to_fail(place),
            // The command has a key, since a group that has stopped opens no session.
            None => Ask::Keyed {
                key: format!("pass over {index}").into_bytes().into(),
                command: GroupCommand::PassOver { index }.encoded().into(),
            },
        };
        let answer = answer(self.log.start(ask), deadline, false, json::untyped);
        let name = self.name.clone();
        let has_holds = !self.log.status.release().holds.is_empty();
        let decides_holds = self.decides_holds();
        let explain = move |error: Error| {
            let message = match error.code() {
                Code::InvalidArgument if has_holds => format!(
                    "the leader of {name:?} does not hold at this call in entry {index}, so \
                     nothing is skipped; `doctor` names the entry, and what the group waits for"
                ),
                Code::InvalidArgument => format!(
                    "the leader of {name:?} can read entry {index}, so the entry is not skipped; \
                     start the leader's release on the nodes that cannot read it"
                ),
                Code::OrderRefused if decides_holds => format!(
                    "the leader of {name:?} holds before a call, but this node does not hold in \
                     entry {index}, so nothing is skipped; `doctor` names the entry, and the nodes \
                     to ask with --addr"
                ),
                _ => return error,
            };
            Error::new(Code::OrderRefused, message)
        };
        Box::pin(async move { answer.await.map_err(explain) })
    }

    /// Returns what this node knows of the group's leader, members and log.
    pub(crate) fn status(&self) -> Status {
        let (status, _) = self.log.status.read();
        status
    }

    /// Returns the index of the last entry that this node has applied.
    pub(crate) fn applied(&self) -> Index {
        let (_, applied) = self.log.status.read();
        applied
    }
}

impl ClientEndpoint for Group {
    fn handle_requests(&self, client: ExternalClient, requests: Vec<Attempted>) {
        match &self.eventual {
            Some(data) => data.handle_requests(&client, requests),
            None => {
                self.log.replica().post(Mail::Requests(Origin::ExternalClient(client), requests))
            }
        }
    }

    fn is_eventual(&self) -> bool {
        self.eventual.is_some()
    }

    fn framework_version(&self) -> u32 {
        // Clients use it only to decide on batches, which would be barriers.
        if self.log.status.interferes_by_key { 0 } else { self.log.status.versions().framework }
    }

    fn sync_time_ms(&self) -> u16 {
        self.identity.reports.sync_time_ms()
    }

    fn cluster_info(&self) -> ClusterInfo {
        let (Status { leader, membership, .. }, _) = self.log.status.read();
        let addresses = self.identity.addresses();
        let contact = |member| Some((member, addresses.get(&member)?.clone()));
        let members = membership.members().filter_map(contact).collect();
        // A client stays at the node that it has chosen.
        let leader = leader
            .map(|leader| if self.protocol.is_leaderless() { self.identity.node } else { leader });
        ClusterInfo { leader, members }
    }

    fn follow(&self) -> broadcast::Receiver<()> {
        self.log.status.follow()
    }
}
