//! The server of a group on a node: all that lies between callers and the protocol.
//!
//! It sends the calls of this node to the leader, admits entries to the log, applies committed
//! ones, and answers reads. The replica's actor and the simulator both run it. This file has the
//! plain path of a call: `on_call`, `on_flush`, `accept`, `admit` and `propose` lead to the
//! protocol, and `on_protocol`, `on_work`, `apply_all` and `answer` lead back. Each other duty is
//! in the file of its name. What differs under PBFT is in `byzantine.rs`, under EPaxos in
//! `leaderless.rs`, for regions in `regions.rs` and `forwarding.rs`, and on disk in `on_disk.rs`.
//!
//! A host passes on what has arrived, then [`Input::Work`] while the server
//! [has work](Server::has_work), and then [`Input::Flush`]. It may do other things between two
//! steps. This module is for the framework's hosts. Programs do not use it.

mod admission;
mod backlog;
mod byzantine;
mod claims;
mod decoded;
mod digests;
mod effects;
mod forwarding;
mod holds;
mod interface;
pub(crate) mod invariants;
mod leaderless;
mod leadership;
mod limits;
mod locks;
mod number_jump;
mod on_disk;
mod outbox;
mod reads;
mod regions;
mod releases;
pub(crate) mod repair;
pub(crate) mod sink_calls;
mod snapshots;
mod stamps;
mod stopped;
mod storms;
mod tenants;
pub(crate) mod tickets;
mod tidying;
mod timers;
mod waiting;

use std::{collections::BTreeSet, mem, time::Duration, vec::IntoIter};

use bytes::Bytes;

pub use self::{
    admission::COMMAND_BYTES_MAX,
    interface::{
        Config, Delivery, Effect, Event, Input, NewReplica, NodeView, Now, ProtocolInput,
        ProtocolOutput, Receiver, Refusal, Route, TransactionStatus,
    },
    limits::Limits,
};
use self::{
    backlog::Backlog,
    byzantine::is_signed,
    decoded::DecodedCommands,
    digests::Digests,
    locks::Locks,
    outbox::Outbox,
    reads::Reads,
    releases::MemberReleases,
    stamps::Stamps,
    tickets::{REQUESTS_MAX, Requester, Tickets, own_attempt},
    tidying::Tidying,
    timers::Timers,
};
use crate::{
    base::{codec::Encode, time::Time},
    client::{
        Admin, Answered, Ask, Attempted, CallId, Client, ClientEffect, Failure, OrderedBy, Request,
        Response, Terms,
    },
    contract::{
        error::{SubmitError, TransferError},
        log::{Decided, Index},
        membership::voters::NodeId,
        process::{Submission, Ticket},
        read::Read,
    },
    protocols::pbft,
    state::{
        replica::{
            AnyReplica, Envelope, GroupCommand, Mutant, Rejection, Reply, Spare, VoterClocks,
        },
        transaction::Admission,
    },
};

/// The effects of a server, in the order in which they must happen.
pub type Effects<C, R> = Vec<Effect<C, R>>;

/// Serves a group on a node. `C` is a caller on this node, and `R` the sender of a request.
pub struct Server<C, R> {
    config: Config,
    replica: Box<AnyReplica>,
    state: State,
    /// The calls of this node. The server's own calls have no caller.
    client: Client<Option<C>>,
    /// The leader, as the protocol on this node knows it.
    protocol_leader: Option<NodeId>,
    forwarding: Option<forwarding::Forwarding>,
    tickets: Tickets<R>,
    signed_replies: pbft::Replies,
    backlog: Backlog,
    decoded: DecodedCommands,
    /// The unanswered requests that the handlers of sinks have made.
    tickets_of_sinks: BTreeSet<Ticket>,
    waiting: waiting::Waiting,
    reads: Reads,
    stamps: Stamps,
    releases: MemberReleases,
    claims: claims::Claims,
    locks: Locks,
    digests: Digests,
    timers: Timers,
    tidying: Tidying,
    outbox: Outbox,
    region: regions::RegionWork,
    /// When a timer or a message is due next.
    wake_at: Option<Time>,
    /// Until when new entries are held back for a repair.
    held_until: Option<Time>,
    /// Whether this node has requested a barrier, and has no answer yet.
    awaits_barrier: bool,
    /// Whether entries are held until the host has written the changes of a replica on disk.
    is_waiting_for_disk: bool,
    /// Why that has failed so far.
    disk_problem: Option<String>,
    /// The index of the checkpoint from which the replica was loaded, or zero.
    loaded_checkpoint: Index,
    unsent: Unsent<C>,
}

/// Whether the replica has its state.
enum State {
    Present,
    /// This node has no replica of the region.
    Absent,
    /// A worker has it. The replica applies no entry, proposes none, and answers no query.
    Lent,
    /// A snapshot is being read.
    Restoring,
    /// This program cannot read the snapshot or the rows, for this reason.
    Unreadable(String),
}

/// What waits for the next flush.
struct Unsent<C> {
    client: Vec<ClientEffect<Option<C>>>,
    submissions: Vec<Submission>,
    reads: Vec<Read>,
    admins: Vec<(Ticket, Admin)>,
}

impl<C, R> Server<C, R> {
    /// Creates a server that knows no leader yet.
    pub fn new(config: Config, mut replica: Box<AnyReplica>, out: &mut Effects<C, R>) -> Self {
        config.prepare(&mut replica);
        // The host bounds the calls. Only it knows which of them must not be refused.
        let client = Client::new(config.timeouts).without_limit().reading_from(config.node);
        let mut server = Self {
            state: if config.is_restoring { State::Restoring } else { State::Present },
            client: client.numbering_from(config.first_attempt),
            protocol_leader: None,
            forwarding: None,
            tickets: Tickets::new(),
            signed_replies: pbft::Replies::default(),
            backlog: Backlog::default(),
            decoded: DecodedCommands::default(),
            tickets_of_sinks: BTreeSet::new(),
            waiting: Default::default(),
            reads: Reads::default(),
            stamps: Stamps::new(
                VoterClocks::new(config.node)
                    .with_slew(config.clock_slew)
                    .with_bugs(replica.bugs()),
                config.heartbeat,
            ),
            releases: MemberReleases::new(&config, &replica),
            claims: Default::default(),
            locks: Locks::new(&config),
            digests: Digests::new(&config),
            timers: Timers::default(),
            tidying: Tidying::default(),
            outbox: Outbox::default(),
            region: Default::default(),
            wake_at: None,
            held_until: None,
            awaits_barrier: false,
            is_waiting_for_disk: false,
            disk_problem: None,
            loaded_checkpoint: Index::ZERO,
            unsent: Unsent {
                client: Vec::new(),
                submissions: Vec::new(),
                reads: Vec::new(),
                admins: Vec::new(),
            },
            config,
            replica,
        };
        server.report_stopped(out);
        out.extend([Effect::SendRelease(None), Effect::Note(Event::ReleasesChanged)]);
        server
    }

    /// Handles an input.
    #[inline(always)]
    pub fn step(&mut self, now: Now<'_>, input: Input<C, R>, out: &mut Effects<C, R>) {
        match input {
            Input::Call { ask, caller, deadline, may_batch, sender } => {
                let terms = Terms { sender, ..self.terms_of(now, &ask, deadline, out) };
                self.on_call(now, ask, caller, terms, may_batch, out)
            }
            Input::Request(from, request) => self.on_request(now, from, request, out),
            Input::SignedRequest(request) => self.on_signed_request(now, request, out),
            Input::Response(Response { attempt, result }) => {
                self.client.answered(now.time, attempt, result, &mut self.unsent.client)
            }
            Input::Protocol(outputs) => self.on_protocol(outputs, out),
            Input::Work { commands } => self.on_work(now, commands, out),
            Input::Flush => self.on_flush(now, out),
            Input::Tick => self.on_tick(now, out),
            Input::PeerRelease(peer, release) => self.on_peer_release(peer, *release, out),
            Input::PeerReachable(peer) => self.on_peer_reachable(peer, out),
            Input::PeerDigest(peer, report) => self.on_peer_digest(now, peer, *report, out),
            Input::DigestComputed(report) => self.on_digest_computed(now, report, out),
            Input::DigestTimer => self.on_digest_timer(now, out),
            Input::Restored(restored) => self.on_restored(now, restored, out),
            Input::LongLoan => self.on_long_loan(),
            Input::Returned(lent) => self.on_returned(now, lent, out),
            Input::Delivered { id, upto } => self.outbox.on_delivered(now.time, id, upto),
            Input::Idle => {
                self.replica.forget_changes();
                self.unsent.client.shrink_to_fit();
            }
            Input::Watched => self.replica.note_changed_keys(),
            Input::Forward(route) => self.on_forward(now, route, out),
            Input::Replace(new) => self.on_replace(now, new, out),
            Input::Leave => self.on_leave(out),
            Input::Close => self.on_close(),
            Input::Resign => self.on_resign(now, out),
        }
    }

    fn on_tick(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        self.client.tick(now.time, &mut self.unsent.client);
        self.held_until.take_if(|until| now.time >= *until);
        if self.is_lent() {
            self.refer_to_leader(now, out);
        }
        self.review_waiting(now, out);
        self.drop_abandoned_reads();
        self.retry_postponed_reads(now, out);
        self.drop_abandoned_answers();
        self.tick_locks(now, out);
    }

    /// Returns the settings.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the replica. Its state is the default one while it is [lent](Self::is_lent).
    pub fn replica(&self) -> &AnyReplica {
        &self.replica
    }

    /// Lets the replica keep spare copies. A host does this again for each new or restored replica.
    pub fn set_spare(&mut self, spare: Box<dyn Spare>) {
        self.replica.set_spare(spare);
    }

    /// Keeps the present states of a family readable under `number`, until the replica is replaced or
    /// erases. The state must not be lent.
    pub fn pin(&mut self, number: u64) {
        assert!(!self.is_lent(), "a pin is made of the state");
        self.replica.pin(number);
    }

    /// Answers a query, a scan or a lookup from a pin. Returns `None` if that has ended. After
    /// `Locked`, repeat the query with the same `asked_at`. The state must not be lent.
    pub fn query_pin(&mut self, number: u64, query: &[u8], asked_at: Time) -> Option<Reply> {
        assert!(!self.is_lent(), "a pin reads the state");
        self.replica.query_pin(number, query, asked_at)
    }

    /// Ends a pin. Returns it, since freeing it may take long.
    pub fn unpin(&mut self, number: u64) -> Option<Box<AnyReplica>> {
        self.replica.unpin(number)
    }

    /// Returns whether [`Input::Work`] has an effect.
    pub fn has_work(&self) -> bool {
        !self.is_restoring() && self.backlog.first().is_some()
    }

    /// Returns the entry that is applied next, if one waits.
    pub fn next_entry(&self) -> Option<&Decided> {
        self.backlog.entries().next()
    }

    /// Returns whether [`Input::Tick`] may have an effect.
    pub fn needs_ticks(&self) -> bool {
        !self.client.is_idle()
            || self.releases.has_review()
            || self.is_catching_up()
            || self.reads.has_postponed()
            || self.locks.needs_ticks(&self.replica)
            || !self.waiting.is_empty()
            || self.held_until.is_some()
            || self.claims_need_ticks()
    }

    /// Returns the time from which the server needs a tick for its timers or messages.
    pub fn wake_at(&self) -> Option<Time> {
        self.wake_at
    }

    /// Returns whether no call of this node waits.
    pub fn is_quiet(&self) -> bool {
        self.client.is_quiet()
    }

    /// Returns whether a command or a query may have to wait for the lock of a transaction.
    #[inline]
    pub fn may_be_locked(&self, operation: &[u8]) -> bool {
        self.replica.has_locks() && self.replica.may_be_locked(operation)
    }

    /// Lets a call that has just started count as older by `age` when it waits for a lock.
    pub fn backdate(&mut self, call: CallId, age: Duration) {
        self.client.backdate(call, age);
    }

    /// Returns about how many commands this node has proposed and not applied yet.
    pub fn proposed(&self) -> usize {
        self.decoded.count()
    }

    /// Removes all calls, and returns their callers in order. They get no answer any more.
    pub fn drain_callers(&mut self) -> impl Iterator<Item = C> {
        self.client.drain().flatten()
    }

    /// Returns the callers of a call, in the order of their commands.
    pub(crate) fn callers(&self, call: CallId) -> impl Iterator<Item = &C> {
        self.client.callers(call).flatten()
    }

    fn has_bug(&self, bug: Mutant) -> bool {
        self.replica.bugs().has(bug)
    }
}

/// From a call to the protocol.
impl<C, R> Server<C, R> {
    /// Returns the terms of a new call that may take the time `limit`.
    #[inline]
    fn terms_of(
        &mut self,
        now: Now<'_>,
        ask: &Ask,
        limit: Option<Duration>,
        out: &mut Effects<C, R>,
    ) -> Terms {
        let mut limit = limit.unwrap_or(self.config.deadline);
        if let Ask::Keyed { .. } = ask {
            // A later attempt would not find the key of the first one.
            limit = limit.min(self.rules().key_lifetime());
        }
        Terms::new(self.stamp(now, out), now.time + limit)
    }

    /// Hands a call to this node's client, which sends it at the next flush.
    #[inline]
    fn on_call(
        &mut self,
        now: Now<'_>,
        ask: Ask,
        caller: C,
        terms: Terms,
        may_batch: bool,
        out: &mut Effects<C, R>,
    ) {
        if let Err(refusal) = self.check_call(now, &ask) {
            return out.push(Effect::Refuse(caller, refusal));
        }
        let batches = |command: &[u8]| may_batch && self.allows_in_batch(command);
        let started = match ask {
            Ask::Command(command) if batches(&command) => {
                self.client.call_in_batch(command, Some(caller), terms)
            }
            Ask::Keyed { key, command }
                if batches(&command) && self.rules().versions().has_key_settings() =>
            {
                self.client.call_in_batch_once(key, command, Some(caller), terms)
            }
            ask => match self.client.call(ask, Some(caller), terms) {
                Ok(call) => return out.push(Effect::Note(Event::Started(call))),
                Err(refused) => Err(refused),
            },
        };
        if let Err((error, Some(caller))) = started {
            out.push(Effect::Refuse(caller, Refusal::Busy(error)));
        }
    }

    /// Returns whether a command may share an entry with those of other callers now.
    #[inline]
    fn allows_in_batch(&self, command: &[u8]) -> bool {
        // Replicas would end a batch at a locked command, and those after it would be sent again.
        !self.config.interferes_by_key
            && self.rules().versions().has_batches()
            && self.trusts_peers()
            && !self.replica.may_be_locked(command)
    }

    /// Returns whether a node can read the predecessors in an entry. The group's version does not
    /// show that to a witness, or to a replica that lags.
    #[inline]
    fn reads_predecessors(&self, node: NodeId) -> bool {
        node == self.config.node
            || self.rules().versions().orders_commands()
            || self.releases().of(node).is_some_and(|release| release.versions().orders_commands())
    }

    /// Starts a call of the server itself.
    fn call_group(&mut self, now: Time, command: &GroupCommand) {
        let ask = Ask::Command(command.encoded().into());
        self.client
            .call(ask, None, Terms::new(self.stamps.latest(), now + self.config.deadline))
            .ok();
    }

    fn on_request(
        &mut self,
        now: Now<'_>,
        from: R,
        Attempted { attempt, request }: Attempted,
        out: &mut Effects<C, R>,
    ) {
        let query = match &request {
            Request::Query { query, .. } => Some(query.clone()),
            Request::Propose(_) | Request::Admin(_) => None,
        };
        let ticket = self.tickets.issue(Requester::Remote(from, attempt), query);
        if self.tickets.is_overfull() && !admission::is_urgent(&request) {
            return self.refuse(now, [ticket], &SubmitError::Busy { limit: REQUESTS_MAX }, out);
        }
        self.accept(now, ticket, request, out);
    }

    /// Takes a request for this node's protocol.
    fn accept(
        &mut self,
        now: Now<'_>,
        ticket: Ticket,
        mut request: Request,
        out: &mut Effects<C, R>,
    ) {
        // No check can read an entry while it has that mark.
        if let Request::Propose(entry) = &mut request {
            self.take_mark_of_sink(ticket, entry);
        }
        if admission::is_too_large(&request, self.config.command_bytes_max) {
            return self.reply(now, ticket, Err(Rejection::Malformed), out);
        }
        if !self.has_replica() {
            let error = SubmitError::NotLeader { leader: self.leader() };
            return self.refuse(now, [ticket], &error, out);
        }
        match request {
            Request::Propose(command) => self.admit(now, Submission { ticket, command }, out),
            Request::Query { level, .. } => self.unsent.reads.push(Read { ticket, level }),
            Request::Admin(admin) => match self.admit_admin(now, &admin) {
                Ok(()) => self.unsent.admins.push((ticket, admin)),
                Err(error) => self.refuse(now, [ticket], &error.into(), out),
            },
        }
    }

    /// Proposes an entry, refuses it, or lets it wait.
    fn admit(&mut self, now: Now<'_>, entry: Submission, out: &mut Effects<C, R>) {
        let Some(mut entry) = self.pass_or_wait(now, entry, out) else { return };
        let is_from_sink = self.tickets_of_sinks.contains(&entry.ticket);
        let commands = match self.check_entry(now, &entry.command, is_from_sink, out) {
            Ok(commands) => commands,
            Err(failure) => return self.answer(now, entry.ticket, Err(failure), out),
        };
        entry.command = self.mark_if_commuting(entry.command, commands.as_deref());
        let admitted = if self.leads() {
            self.locks.admit(now.time, &self.replica, commands.as_deref(), entry)
        } else {
            Admission::Propose(entry)
        };
        match admitted {
            Admission::Propose(entry) => {
                if let Some(commands) = commands {
                    self.decoded.keep(entry.ticket, commands, entry.command.len());
                }
                let ticket = entry.ticket;
                self.propose(now, entry, out);
                self.propose_waiting_behind(now, ticket, out);
            }
            Admission::Waits => {}
            Admission::Answered(ticket, answer) => {
                self.answer(now, ticket, Ok(Bytes::from(answer.encoded()).into()), out);
            }
            Admission::Refused(ticket) => self.reply(now, ticket, Err(Rejection::Locked), out),
        }
    }

    /// Gives an entry its time stamp, and queues it for the protocol.
    fn propose(&mut self, now: Now<'_>, entry: Submission, out: &mut Effects<C, R>) {
        if self.awaits_quorum() || self.lacks_authority_for(&entry.command) {
            let error = SubmitError::NotLeader { leader: self.other_leader() };
            return self.refuse(now, [entry.ticket], &error, out);
        }
        // The protocol may lead already, with votes that came after the clocks were last read.
        if !self.leads() && self.trusts_peers() {
            self.stamps.expire();
        }
        let command = Envelope::stamped(entry.command, self.stamp(now, out));
        self.unsent.submissions.push(Submission { ticket: entry.ticket, command });
    }

    /// Does the duties that are due, and then sends all that has been queued.
    fn on_flush(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        self.review_disk(now, out);
        if self.stamps.is_due(now.time, self.replica.now()) {
            self.stamp(now, out);
        }
        self.report_behind(out);
        self.check_releases(now, out);
        self.check_caught_up(now, out);
        self.limit_unsettled(now);
        self.review_waiting(now, out);
        self.drive_effects(now, out);
        if self.is_stopped() {
            self.abandon_claims(now, out);
        }
        self.flush_client(now, out);
        self.pass_claims(now);
        self.flush_to_protocol(out);
    }

    /// Sends the requests of this node's client, and answers the callers whose calls have ended.
    #[inline]
    fn flush_client(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        let stamp = self.stamps.latest();
        if !self.client.is_idle() {
            let arbiter = self.config.is_leaderless.then(|| self.arbiter(now)).flatten();
            self.client.set_arbiter(arbiter);
            let mut receivers = self.client.leader().into_iter().chain(arbiter);
            let are_predecessors_read = receivers.all(|node| self.reads_predecessors(node));
            self.client.set_ordered_by(OrderedBy::best(are_predecessors_read));
            self.client.flush(now.time, stamp, &mut self.unsent.client);
        }
        // Requests that are refused at once produce new effects.
        while !self.unsent.client.is_empty() {
            let mut effects = mem::take(&mut self.unsent.client);
            if matches!(effects.last(), Some(ClientEffect::Request { .. })) {
                self.unsent.submissions.reserve(effects.len());
            }
            for effect in effects.drain(..) {
                self.on_client_effect(now, effect, out);
            }
            // The buffer is kept for the next time.
            effects.append(&mut self.unsent.client);
            self.unsent.client = effects;
            // The commands of a refused batch are sent again.
            self.client.flush(now.time, stamp, &mut self.unsent.client);
        }
    }

    /// Passes the queued entries, reads and operators' requests to the protocol.
    #[inline]
    fn flush_to_protocol(&mut self, out: &mut Effects<C, R>) {
        let holds_reads = self.holds_reads();
        let Unsent { submissions, reads, .. } = &mut self.unsent;
        if !submissions.is_empty() {
            // This is the last moment for it, because an entry may have waited for the raise.
            if !self.replica.versions().orders_commands() {
                for entry in submissions.iter_mut() {
                    entry.command = Envelope::unordered(mem::take(&mut entry.command));
                }
            }
            out.push(Effect::Protocol(ProtocolInput::Submit(mem::take(submissions))));
        }
        if !reads.is_empty() && !holds_reads {
            let reads = mem::take(reads);
            out.push(Effect::Protocol(self.read_input(reads)));
        }
        if !self.unsent.admins.is_empty() {
            for (ticket, admin) in self.unsent.admins.drain(..) {
                out.push(Effect::Protocol(ProtocolInput::Admin(ticket, admin)));
            }
        }
    }

    #[inline]
    fn on_client_effect(
        &mut self,
        now: Now<'_>,
        effect: ClientEffect<Option<C>>,
        out: &mut Effects<C, R>,
    ) {
        match effect {
            ClientEffect::Finish { call, caller: Some(caller), result } => {
                out.push(Effect::Finish { call, caller, result })
            }
            ClientEffect::Finish { call, caller: None, result } => {
                self.on_own_call_finished(now, call, result.ok(), out)
            }
            ClientEffect::Request { to, attempt, call, mut request } => {
                if let Request::Propose(entry) = &mut request {
                    out.push(Effect::Note(Event::Attempted(call, entry.clone())));
                    self.mark_if_from_sink(call, entry);
                }
                if to != self.config.node {
                    return out.push(Effect::Request(to, Attempted { attempt, request }));
                }
                let ticket = Ticket(attempt.0);
                assert!(own_attempt(ticket).is_some(), "attempts are numbered from below 2^62");
                self.accept(now, ticket, request, out);
            }
        }
    }
}

/// From the protocol to an answer.
impl<C, R> Server<C, R> {
    /// Queues the protocol's outputs, which wait for [`Input::Work`].
    fn on_protocol(&mut self, outputs: Vec<ProtocolOutput>, out: &mut Effects<C, R>) {
        let failed_before = self.replica.failed_places().len();
        for output in outputs {
            // An entry may tell the group to skip the one at which the replica has stopped.
            for entry in backlog::entries(&output) {
                if self.replica.look_ahead(entry) {
                    self.backlog.release_held();
                    self.report_stopped(out);
                }
            }
            self.backlog.push(output);
        }
        if self.replica.failed_places().len() > failed_before {
            out.push(Effect::Note(Event::CallFails));
        }
        self.report_behind(out);
    }

    /// Carries out queued outputs in order, until about `commands` commands are applied.
    fn on_work(&mut self, now: Now<'_>, mut commands: usize, out: &mut Effects<C, R>) {
        use ProtocolOutput as Output;
        while commands > 0
            && !self.is_restoring()
            && let Some(output) = self.backlog.pop()
        {
            match output {
                // A peer may wait for the export of the last checkpoint, and the stop for that peer.
                Output::TakeSnapshot(_)
                    if self.replica.stopped().is_some() && self.replica.is_on_disk() =>
                {
                    out.push(Effect::SkipSnapshot)
                }
                Output::Apply(_) | Output::TakeSnapshot(_)
                    if !self.follows_log() || self.is_waiting_for_disk =>
                {
                    self.backlog.hold(output)
                }
                Output::Apply(_)
                | Output::TakeSnapshot(_)
                | Output::RestoreSnapshot(_)
                | Output::Notice(_)
                    if self.is_lent() =>
                {
                    self.backlog.hold(output)
                }
                Output::Apply(entries) => commands = self.apply_all(now, entries, commands, out),
                Output::ReadReady { ticket, at } => self.on_read_ready(now, ticket, at, out),
                Output::Answer { ticket, error } => self.refuse(now, [ticket], &error, out),
                Output::Done { ticket } => {
                    self.answer(now, ticket, Ok(Admin::reply(self.client.leader()).into()), out)
                }
                Output::Route { leader } => self.on_route(now, leader, out),
                // Members with the previous release could not read it, so the log is kept instead.
                Output::TakeSnapshot(_) if !self.replica.is_saveable() => {
                    self.releases.on_skipped_snapshot(now);
                    out.push(Effect::SkipSnapshot)
                }
                Output::TakeSnapshot(cut) if cut.index < self.loaded_checkpoint => {
                    out.push(Effect::SkipSnapshot)
                }
                Output::TakeSnapshot(cut) => {
                    assert!(self.replica.applied() == cut.index, "a snapshot is taken at its cut");
                    // The host must copy or borrow the state before another entry changes it.
                    return out.push(Effect::TakeSnapshot(Box::new(cut)));
                }
                Output::DeclineSnapshot => out.push(Effect::Note(Event::SnapshotDeclined)),
                Output::RestoreSnapshot(snapshot) => self.on_restore_snapshot(snapshot, out),
                Output::Notice(notice) => self.on_notice(*notice, out),
            }
        }
    }

    /// Applies entries with up to about `left` commands. Returns how many more this step may apply.
    fn apply_all(
        &mut self,
        now: Now<'_>,
        mut entries: IntoIter<Decided>,
        mut left: usize,
        out: &mut Effects<C, R>,
    ) -> usize {
        self.skip_checkpointed(&mut entries);
        let mut is_digest_due = false;
        while left > 0
            && let Some(entry) = entries.as_slice().first()
        {
            let commands = entry.ticket.and_then(|ticket| self.decoded.take(ticket));
            let time_before = self.replica.now();
            let versions_before = self.replica.versions();
            let reply = self.replica.apply_commands(entry, commands);
            if self.stop_if_read_failed(now, out) {
                break;
            }
            if self.replica.stopped().is_some() {
                self.report_stopped(out);
                break;
            }
            if let Some(checks) = self.config.checks {
                invariants::assert_after_entry(&self.config, &self.replica, &self.locks, checks);
            }
            let Some(entry) = entries.next() else { break };
            // The host shows a confirmed state to its watchers, before the next entry follows.
            let is_claim = reply.is_none() && entry.command.is_some();
            let applied = self.on_applied(now, entry, reply, out);
            self.read_between_locks(now, out);
            // All replicas compute the digest after the same entry, so the step ends there.
            is_digest_due = self.digests.is_due(time_before, self.replica.now());
            if versions_before.program < self.replica.versions().program {
                is_digest_due |= self.on_version_raised(versions_before);
            }
            left = if is_digest_due || is_claim { 0 } else { left.saturating_sub(applied) };
        }
        if let Some(field) = self.replica.local.discarded_field.take() {
            out.push(Effect::Note(Event::WriteDiscarded(field)));
        }
        if let Some(field) = self.replica.local.refused_field.take() {
            out.push(Effect::Note(Event::WriteRefused(field)));
        }
        if entries.len() > 0 {
            self.backlog.put_back(ProtocolOutput::Apply(entries));
        }
        self.resume_unlocked(now, out);
        self.serve_reads(now, out);
        if is_digest_due {
            self.compute_digest(now, out);
        }
        left
    }

    /// Answers the request for an applied entry. Returns the number of its commands.
    #[inline]
    fn on_applied(
        &mut self,
        now: Now<'_>,
        entry: Decided,
        reply: Option<Reply>,
        out: &mut Effects<C, R>,
    ) -> usize {
        match (entry.ticket, &entry.command, &reply) {
            // The membership may have changed.
            (_, None, _) => self.releases.review_soon(),
            (ticket, Some(_), None) => {
                ticket.inspect(|ticket| self.note_end_of_entry(*ticket));
                self.on_claim_applied(now, ticket, out)
            }
            // The caller sends the command again, and another replica has its reply.
            (Some(ticket), ..) if self.has_diverged() => {
                self.refuse(now, [ticket], &SubmitError::LeadershipLost, out)
            }
            // The entry waits until the transaction has ended.
            (Some(ticket), Some(command), Some(Err(Rejection::Locked))) if !is_signed(ticket) => {
                self.locks.on_finished(ticket);
                self.note_end_of_entry(ticket);
                self.admit(now, Submission { ticket, command: command.clone() }, out);
            }
            (Some(ticket), _, Some(reply)) => self.reply(now, ticket, reply.clone(), out),
            (None, ..) => {}
        }
        let batched = self.backlog.subtract(&entry);
        self.count_entry_as_load(&entry, batched.unwrap_or(1));
        let has_failure = self.replica.has_failure();
        out.push(Effect::Note(Event::Applied { entry, reply, batched, has_failure }));
        batched.unwrap_or(1).into()
    }

    /// Answers with a reply from the state at the applied index.
    fn reply(&mut self, now: Now<'_>, ticket: Ticket, reply: Reply, out: &mut Effects<C, R>) {
        let answered = reply.map(|reply| Answered { reply, index: Some(self.replica.applied()) });
        self.answer(now, ticket, answered.map_err(Failure::Rejected), out);
    }

    fn refuse(
        &mut self,
        now: Now<'_>,
        tickets: impl IntoIterator<Item = Ticket>,
        error: &SubmitError,
        out: &mut Effects<C, R>,
    ) {
        for ticket in tickets {
            self.answer(now, ticket, Err(Failure::Refused(error.clone())), out);
        }
    }

    /// Ends a request, and passes the result to whoever has sent it.
    fn answer(
        &mut self,
        now: Now<'_>,
        ticket: Ticket,
        result: Result<Answered, Failure>,
        out: &mut Effects<C, R>,
    ) {
        self.locks.on_finished(ticket);
        self.tickets_of_sinks.remove(&ticket);
        self.note_end_of_entry(ticket);
        let shows_state =
            matches!(result, Ok(Answered { index: Some(_), .. }) | Err(Failure::Rejected(_)));
        if self.replica.is_unconfirmed() && shows_state {
            return self.hold_answer(ticket, result);
        }
        let is_query = self.query(ticket).is_some();
        let failure = result.as_ref().err().cloned();
        out.push(Effect::Note(Event::Answered { ticket, is_query, failure }));
        if let Some(attempt) = own_attempt(ticket) {
            return self.client.answered(now.time, attempt, result, &mut self.unsent.client);
        }
        if is_signed(ticket) {
            return self.answer_signed(ticket, result, out);
        }
        let refusal = if let Err(Failure::Refused(error)) = &result { Some(error) } else { None };
        match self.tickets.remove(ticket) {
            Some(Requester::Remote(to, attempt)) => {
                out.push(Effect::Respond(to, Response { attempt, result }))
            }
            Some(Requester::Shutdown) => {
                out.push(Effect::Note(Event::Resigned(leadership::has_resigned(refusal))))
            }
            Some(Requester::CatchUp) => self.on_catch_up_answered(now, refusal, out),
            Some(Requester::Barrier) => self.awaits_barrier = false,
            Some(Requester::Claim) => {
                self.on_claim_refused(now, refusal.unwrap_or(&SubmitError::LeadershipLost), out)
            }
            Some(Requester::Transfer) => {
                if let Some(SubmitError::Transfer(TransferError::Aborted { to })) = refusal {
                    self.releases.on_failed_transfer(*to);
                }
            }
            None => {}
        }
    }
}
