//! The actor for a group's replica on this node. It receives users' calls and the protocol's
//! decisions.
//!
//! It applies committed commands, answers the queries of this node's callers whichever node leads,
//! and sends their commands to the leader. The core decides what to do with each
//! ([`consensus_core::replica`], [`consensus_core::client`]). This actor has only the mailbox, the
//! tickets and the channels to callers.

mod apply;
mod backup;
mod byzantine;
mod caught_up;
mod context;
mod decoded_commands;
mod digests;
mod handlers;
mod inbox;
mod lending;
mod locks;
mod memory_limit;
mod reads;
mod releases;
mod requester;
mod shutdown;
mod signed_replies;
mod slice;
mod snapshots;
mod stamping;
mod standby;

use std::collections::{BTreeSet, VecDeque};

use actix::{AsyncContext, Context};
pub(crate) use backup::{CopyAt, CopyState, StateCopy};
use bytes::Bytes;
use caught_up::CaughtUp;
use consensus_core::{
    Index, NodeId, Read, StateMachine, Submission, SubmitError, Ticket, Time, WallTime,
    client::{Admin, Answered, Ask, Attempted, Client, ClientEffect, Failure, Request, Response},
    codec::Encode,
    pbft::Replies,
    releases::{Release, Releases},
    replica::{self, GroupCommand, Versions},
    sorted::SortedMap,
    table::Table,
};
use decoded_commands::DecodedCommands;
use digests::Digests;
pub(crate) use digests::{DigestFn, PeerDigest};
pub(crate) use inbox::Inbox;
use lending::Deferred;
pub(crate) use lending::StateView;
use locks::Transactions;
pub(crate) use locks::{ReportTransactions, TransactionReport};
pub(crate) use memory_limit::Memory;
pub(crate) use releases::{PeerReachable, PeerRelease};
pub(crate) use requester::Origin;
use requester::{FIRST_OTHER_TICKET, Requester, own_attempt};
pub(crate) use shutdown::{NotifyWhenIdle, Resign};
use signed_replies::SignedReplies;
use snapshots::SnapshotWaiter;
pub(crate) use snapshots::{SnapshotServices, TakeSnapshot};
use stamping::Stamps;
use standby::Standby;
use tokio::sync::oneshot;

use crate::{
    client::{
        call::{Answer, lacks_leader},
        pending_call::PendingCall,
    },
    error::Error,
    group::{backlog::Backlog, role::Decision},
    trace::Spans,
    transport::{Feature, Item, Kind},
};

mod messages;

pub(crate) use context::{ByzantineContext, ProtocolHandle, ReplicaContext};
use messages::StartCalls;
pub(crate) use messages::{Decisions, FollowerProgress, Requests, Responses, Tick, TraceContext};

/// The maximum number of waiting commands and reads from callers on all nodes. A node can exceed it
/// only if it repeats requests too often, or ignores its own window, which is smaller.
const REQUESTS_MAX: usize = 1 << 15;

/// The maximum size of a request, from any node: the largest command and its envelope. A larger
/// entry might not fit into a frame, and would stop the group.
const REQUEST_BYTES_MAX: usize = crate::client::encoding::COMMAND_BYTES_MAX + 1_024;

/// What the request of a transaction may have beyond that: the lengths of its calls, and the names
/// of its participants.
const TRANSACTION_BYTES_MAX: usize = 48 << 10;

/// Returns whether a request that is longer than [`REQUEST_BYTES_MAX`] is allowed to be.
fn is_large_transaction(request: &Request) -> bool {
    request.size() <= REQUEST_BYTES_MAX + TRANSACTION_BYTES_MAX
        && match request {
            Request::Propose(entry) => {
                matches!(GroupCommand::in_entry(entry), Some(GroupCommand::Transaction(_)))
            }
            Request::Query { query, .. } => GroupCommand::is_encoded_in(query),
            Request::Admin(_) => false,
        }
}

/// The actor that holds a group's state on this node.
///
/// Its address accepts the messages that `#[replicated]` generates for commands and queries:
/// `addr.send(counter::Add { by: 1 }).await??`.
pub struct Replica<S: StateMachine> {
    context: ReplicaContext,
    pub(crate) replica: replica::Replica<S>,
    /// The calls of this node's callers, each with the channel for its answer.
    client: Client<Caller>,
    /// Calls that have arrived and are not started yet.
    new_calls: Vec<PendingCall>,
    ticket: Ticket,
    /// Requests to the protocol that do not come from this node's callers, by ticket: the
    /// requester, and the query if it is one.
    requests: Table<Ticket, (Requester, Option<Bytes>)>,
    decoded_commands: DecodedCommands<S::Command>,
    transactions: Transactions,
    /// Reads that wait for an index to be applied.
    pending_reads: BTreeSet<(Index, Ticket)>,
    backlog: Backlog,
    /// Whether the state is being restored. Until that is done, nothing is applied.
    is_restoring: bool,
    /// Why the state cannot be restored: this program does not know its type or version.
    restore_error: Option<String>,
    /// The protocol's decisions since the replica stopped applying entries.
    held_decisions: VecDeque<Decision>,
    /// The releases that the members run.
    releases: Releases,
    /// When the leader must check next whether releases require an action.
    review_at: Option<Time>,
    /// The group's versions that were last reported to operators.
    shown: Versions,
    /// Callers that wait for a durable snapshot.
    snapshot_waiters: Vec<SnapshotWaiter>,
    standby: Option<Standby<S>>,
    /// `Some` while a worker has the state: the work that waits for it.
    loan: Option<Vec<Deferred<S>>>,
    /// Whether a warning about slow work was logged.
    has_warned: bool,
    caught_up: CaughtUp,
    stamps: Stamps,
    digests: Digests<S>,
    spans: Spans,
    /// The commands that wait until the pause for a backup has ended, or the state is back.
    paused: Vec<(Ticket, Bytes)>,
    signed_replies: SignedReplies,
    outbox: Outbox,
    /// Channels to notify when no caller on this node waits for an answer.
    idle: Vec<oneshot::Sender<()>>,
}

/// The channel for the answer to a call.
type Caller = oneshot::Sender<Result<Answer, Error>>;

/// The output that a handler collects. It is sent once, at the end of the handler.
#[derive(Default)]
struct Outbox {
    submissions: Vec<Submission>,
    reads: Vec<Read>,
    admins: Vec<(Ticket, Admin)>,
    items: SortedMap<NodeId, Vec<Item>>,
    effects: Vec<ClientEffect<Caller>>,
}

// No field is pinned, so the user's state need not implement `Unpin`.
impl<S: StateMachine> Unpin for Replica<S> {}

impl<S: StateMachine> Replica<S> {
    /// Creates the replica before its first command, or one whose state is being restored.
    pub(crate) fn new(
        context: ReplicaContext,
        is_restoring: bool,
        digest: Option<DigestFn<S>>,
    ) -> Self {
        let own = Release::of::<S>(replica::Program::of::<S>());
        let faulty_max =
            context.byzantine.as_ref().map_or(0, |it| it.signer.verifier().keyring().faulty_max());
        let releases = Releases::new(own, context.version_max).tolerating(faulty_max);
        let node = context.node;
        Self {
            replica: replica::Replica::new(context.group),
            client: Client::new(context.patience)
                .numbering_from(context.first_attempt)
                .reading_from(node),
            transactions: Transactions::new(&context),
            digests: Digests::new(&context, digest),
            spans: Spans::new(node, &context.name),
            paused: Vec::new(),
            context,
            new_calls: Vec::new(),
            ticket: Ticket(FIRST_OTHER_TICKET),
            requests: Table::default(),
            decoded_commands: DecodedCommands::default(),
            pending_reads: BTreeSet::new(),
            backlog: Backlog::default(),
            is_restoring,
            restore_error: None,
            held_decisions: VecDeque::new(),
            releases,
            review_at: None,
            shown: Versions::FIRST,
            snapshot_waiters: Vec::new(),
            standby: None,
            loan: None,
            has_warned: false,
            caught_up: CaughtUp::default(),
            stamps: Stamps::new(node),
            signed_replies: SignedReplies::default(),
            outbox: Outbox::default(),
            idle: Vec::new(),
        }
    }

    /// Starts a call that arrived in the actor's mailbox.
    pub(crate) fn call(&mut self, call: PendingCall, ctx: &mut Context<Self>) {
        // Other messages that wait in the mailbox are started together with it.
        if self.new_calls.is_empty() {
            ctx.notify(StartCalls);
        }
        self.new_calls.push(call);
    }

    /// Starts the calls in `new_calls`, and sends them.
    fn start_new_calls(&mut self) {
        let (now, wall) = self.read_clocks();
        // Replicas would end a batch at a locked command.
        let sends_batches = self.replica.knows_batches()
            && self.context.byzantine.is_none()
            && !self.replica.has_locks();
        let mut calls = std::mem::take(&mut self.new_calls);
        calls.drain(..).for_each(|call| self.start_call(call, sends_batches, (now, wall)));
        self.new_calls = calls;
        self.flush_at(now, wall);
    }

    /// Starts a call. Its answer is sent by the deadline.
    fn start_call(
        &mut self,
        call: PendingCall,
        sends_batches: bool,
        (now, wall): (Time, WallTime),
    ) {
        let PendingCall { mut ask, after, eventual, may_batch, deadline, answer, parent } = call;
        let checked =
            eventual.apply_to_log((&mut ask, after), self.context.group, &self.context.name);
        if let Err(error) = checked.and_then(|()| self.check_call(&ask)) {
            answer.send(Err(error)).ok();
            return;
        }
        let deadline = now + deadline.unwrap_or(self.context.deadline);
        let started = match ask {
            Ask::Command(command) if may_batch && sends_batches && !parent.is_traced() => {
                self.client.call_in_batch(command, answer, wall, deadline)
            }
            ask => {
                let parent = parent.named_after(&ask);
                let call = self.client.call(ask, answer, wall, deadline);
                call.map(|call| self.spans.on_call(call, parent))
            }
        };
        if let Err((error, answer)) = started {
            answer.send(Err(Error::of_call(&error, &self.context.name))).ok();
        }
    }

    fn next_ticket(&mut self) -> Ticket {
        self.ticket = Ticket(self.ticket.0 + 1);
        self.ticket
    }

    /// Passes on a request that does not come from this node's callers.
    fn forward_request(&mut self, requester: Requester, request: Request) {
        let ticket = self.next_ticket();
        if self.requests.len() >= REQUESTS_MAX {
            let error = SubmitError::Busy { limit: REQUESTS_MAX };
            self.requests.insert(ticket, (requester, None));
            let now = self.context.clock.now();
            return self.answer(now, ticket, Err(Failure::Refused(error)));
        }
        let query = match &request {
            Request::Query { query, .. } => Some(query.clone()),
            Request::Propose(_) | Request::Admin(_) => None,
        };
        self.requests.insert(ticket, (requester, query));
        self.send_to_protocol(ticket, request);
    }

    /// Passes a request to the protocol, under its ticket.
    fn send_to_protocol(&mut self, ticket: Ticket, request: Request) {
        match request {
            request if request.size() > REQUEST_BYTES_MAX && !is_large_transaction(&request) => {
                let malformed = Failure::Rejected(replica::Rejection::Malformed);
                self.answer(self.context.clock.now(), ticket, Err(malformed));
            }
            Request::Propose(command) if self.must_pause(&command) => {
                self.paused.push((ticket, command))
            }
            Request::Propose(command) => match self.check_entry(&command) {
                Ok(read) => self.submit(Submission { ticket, command }, read),
                Err(failure) => self.answer(self.context.clock.now(), ticket, Err(failure)),
            },
            Request::Query { level, .. } => self.outbox.reads.push(Read { ticket, level }),
            Request::Admin(admin) => self.outbox.admins.push((ticket, admin)),
        }
    }

    /// Returns the query that was sent to the protocol under a ticket.
    fn query(&self, ticket: Ticket) -> Option<&Bytes> {
        match own_attempt(ticket) {
            Some(attempt) => self.client.query(attempt),
            None if Replies::is_remote(ticket) => self.signed_replies.replies.query(ticket),
            None => self.requests.get(ticket).and_then(|(_, query)| query.as_ref()),
        }
    }

    /// Sends the result to the requester. `now` is the time when the result arrived.
    fn answer(&mut self, now: Time, ticket: Ticket, result: Result<Answered, Failure>) {
        self.transactions.queue.on_finished(ticket);
        self.spans.on_answer(ticket);
        let failure = result.as_ref().err().filter(|_| self.query(ticket).is_none());
        if let Some(metrics) = &mut self.context.metrics {
            metrics.on_answer(now, ticket, result.is_ok());
            failure.inspect(|failure| metrics.count_failure(failure));
        }
        if let Some(attempt) = own_attempt(ticket) {
            return self.client.answered(now, attempt, result, &mut self.outbox.effects);
        }
        if Replies::is_remote(ticket) {
            return self.signed_replies.on_answer(&self.context, ticket, result);
        }
        match self.requests.remove(ticket) {
            Some((Requester::Remote(origin, attempt), _)) => {
                self.respond(&origin, Response { attempt, result });
            }
            Some((Requester::Node(resigned), _)) => {
                resigned.send(shutdown::is_settled(&result)).ok();
            }
            Some((Requester::CatchUp, _)) => self.on_catch_up_read(&result),
            None => tracing::debug!(group = %self.context.name, ?ticket, "answered again"),
        }
    }

    fn respond(&mut self, origin: &Origin, response: Response) {
        match origin {
            Origin::Peer(node) => self.post(*node, Kind::Response, &response),
            Origin::ExternalClient(client) => client.answer(response),
        }
    }

    fn post(&mut self, to: NodeId, kind: Kind, message: &impl Encode) {
        let item = Item { group: self.context.group, kind, bytes: message.encoded().into() };
        self.outbox.items.entry(to).or_default().push(item);
    }

    /// Sends an item to the other members that know its kind, ahead of what is collected.
    fn broadcast(&self, feature: Feature, kind: Kind, bytes: Bytes) {
        let ReplicaContext { node, group, group_status, features, links, .. } = &self.context;
        for peer in group_status.membership().members() {
            if peer != *node && features.has(peer, feature) == Some(true) {
                links.send(peer, vec![Item { group: *group, kind, bytes: bytes.clone() }]);
            }
        }
    }

    fn execute(&mut self, effect: ClientEffect<Caller>) {
        if let ClientEffect::Request { call, request, .. } = &effect
            && let Some(context) = self.spans.on_request(*call, request)
        {
            self.broadcast(Feature::Traces, Kind::Trace, context);
        }
        match effect {
            ClientEffect::Request { to, attempt, request, .. } if to == self.context.node => {
                assert!(attempt.0 < FIRST_OTHER_TICKET, "attempts are numbered from below 2^62");
                self.send_to_protocol(Ticket(attempt.0), request);
            }
            // It is sent again later, when another node may lead.
            ClientEffect::Request { to, request, .. } if !self.may_send(to, &request) => {}
            ClientEffect::Request { to, attempt, request, .. } => {
                self.post(to, Kind::Request, &Attempted { attempt, request });
            }
            ClientEffect::Finish { call, caller, result } => {
                self.spans.on_finish(call, result.as_ref().err());
                let ReplicaContext { group, name, .. } = &self.context;
                let cause = lacks_leader(&result).then(|| self.missing_leader_reason()).flatten();
                let answer = match cause {
                    Some(cause) => Err(Error::without_leader(name, &cause)),
                    None => Answer::from_result(result, *group, name),
                };
                caller.send(answer).ok();
            }
        }
    }

    /// Returns why this node may know no leader although there is one.
    fn missing_leader_reason(&self) -> Option<String> {
        let refusal = self.context.peer_table.standing().refusal().map(str::to_owned);
        refusal.or_else(|| self.stop_reason())
    }

    /// Sends the output that the handler has collected, each kind as one batch.
    fn flush(&mut self) {
        let (now, wall) = self.read_clocks();
        self.flush_at(now, wall);
    }

    /// Does the same with clocks that the handler has read already.
    fn flush_at(&mut self, now: Time, wall: WallTime) {
        self.client.flush(now, wall, &mut self.outbox.effects);
        // Requests that are refused at once produce new effects.
        while !self.outbox.effects.is_empty() {
            let mut effects = std::mem::take(&mut self.outbox.effects);
            if matches!(effects.last(), Some(ClientEffect::Request { .. })) {
                self.outbox.submissions.reserve(effects.len());
            }
            effects.drain(..).for_each(|effect| self.execute(effect));
            // The buffer is kept for the next time.
            effects.append(&mut self.outbox.effects);
            self.outbox.effects = effects;
            // The commands of a refused batch are sent again.
            self.client.flush(now, wall, &mut self.outbox.effects);
        }
        if !self.outbox.submissions.is_empty() {
            self.context.protocol.submit(std::mem::take(&mut self.outbox.submissions));
        }
        if !self.outbox.reads.is_empty() {
            self.context.protocol.read(std::mem::take(&mut self.outbox.reads));
        }
        if !self.outbox.admins.is_empty() {
            self.context.protocol.admin(std::mem::take(&mut self.outbox.admins));
        }
        let is_waiting = self.review_at.is_some()
            || self.is_catching_up()
            || self.has_transactions()
            || !self.paused.is_empty();
        self.context.group_status.set_calls(!self.client.is_idle() || is_waiting);
        while let Some((to, items)) = self.outbox.items.pop_first() {
            self.context.links.send(to, items);
        }
        if !self.idle.is_empty() && self.new_calls.is_empty() && self.client.is_quiet() {
            self.notify_idle();
        }
    }
}
