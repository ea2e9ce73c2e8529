//! The server of a group on a node: all that lies between callers and the protocol.
//!
//! It sends the calls of this node to the leader, admits entries to the log, applies committed
//! ones, and answers reads. The replica's actor and the simulator both run it. This file has the
//! automaton. Each duty keeps its own data, in the file of its name.
//!
//! A host passes on what has arrived, then [`Input::Work`] while the server
//! [has work](Server::has_work), and then [`Input::Flush`]. It may do other things between two
//! steps. This module is for the framework's hosts. Programs do not use it.

mod admission;
mod backlog;
mod decoded;
mod digests;
mod effects;
mod forwarding;
mod interface;
mod leaderless;
mod locks;
mod outbox;
mod reads;
mod regions;
mod releases;
mod stamps;
mod tickets;
mod timers;

use std::{mem, time::Duration, vec::IntoIter};

use bytes::Bytes;

use self::{
    admission::Admission,
    backlog::Backlog,
    decoded::DecodedCommands,
    digests::Digests,
    locks::Locks,
    outbox::Outbox,
    reads::Reads,
    releases::MemberReleases,
    stamps::Stamps,
    tickets::{REQUESTS_MAX, Requester, Tickets, own_attempt},
    timers::Timers,
};
pub use self::{
    admission::COMMAND_BYTES_MAX,
    interface::{
        Config, Delivery, Effect, Event, Input, NewReplica, NodeView, Now, ProtocolInput,
        ProtocolOutput, Receiver, Refusal, Route, TransactionStatus,
    },
};
use crate::{
    base::{
        codec::Encode,
        msgpack::read_value,
        time::{Time, WallTime},
    },
    client::{
        Admin, Answered, Ask, Attempted, CallId, Client, ClientEffect, Failure, Request, Response,
    },
    contract::{
        error::{SubmitError, TransferError},
        log::{Decided, Index},
        membership::voters::NodeId,
        process::{Submission, Ticket},
        read::{Read, ReadLevel},
    },
    protocols::pbft,
    state::{
        divergence::Report,
        effects::EffectCommand,
        releases::{Duty, NotAdmitted, Release, Releases},
        replica::{
            AnyReplica, Commands, Envelope, GroupCommand, Mutant, Rejection, Reply, StopReason,
            VoterClocks, marked,
        },
        transaction,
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
    admission: Admission,
    reads: Reads,
    stamps: Stamps,
    releases: MemberReleases,
    locks: Locks,
    digests: Digests,
    timers: Timers,
    outbox: Outbox,
    region: regions::RegionWork,
    /// When a timer or a message is due next.
    wake_at: Option<Time>,
    awaits_barrier: bool,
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
    /// This program cannot read the snapshot, for this reason.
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
        replica.node_bugs = config.node_bugs();
        let client = Client::new(config.timeouts).reading_from(config.node);
        #[cfg(feature = "mutants")]
        let client = config.client_bug.into_iter().fold(client, Client::with_mutant);
        let mut server = Self {
            state: if config.is_restoring { State::Restoring } else { State::Present },
            client: client.numbering_from(config.first_attempt),
            protocol_leader: None,
            forwarding: None,
            tickets: Tickets::new(),
            signed_replies: pbft::Replies::default(),
            backlog: Backlog::default(),
            decoded: DecodedCommands::default(),
            admission: Admission::new(config.keys_max),
            reads: Reads::default(),
            stamps: Stamps::new(
                VoterClocks::new(config.node)
                    .with_slew(config.clock_slew)
                    .with_bugs(replica.bugs()),
                config.heartbeat,
            ),
            releases: MemberReleases::new(&config, &replica),
            locks: Locks::new(&config),
            digests: Digests::new(&config),
            timers: Timers::default(),
            outbox: Outbox::default(),
            region: Default::default(),
            wake_at: None,
            awaits_barrier: false,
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
            Input::Call { ask, caller, deadline, may_batch } => {
                self.on_call(now, ask, caller, deadline, may_batch, out)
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
            Input::PeerReachable(peer) => {
                self.releases.review_soon();
                out.push(Effect::SendRelease(Some(peer)));
            }
            Input::PeerDigest(peer, report) => self.compare(now, peer, *report, out),
            Input::DigestComputed(report) => self.on_digest_computed(now, report, out),
            Input::DigestTimer => self.on_digest_timer(now, out),
            Input::Restored(restored) => self.on_restored(now, restored, out),
            // If the transfer fails, calls wait for the state.
            Input::LongLoan if self.leads() && self.trusts_peers() => self.transfer(None),
            Input::LongLoan => {}
            Input::Returned(lent) => self.on_returned(now, lent, out),
            Input::Delivered { id, upto } => {
                self.outbox.on_delivered(now.time, id, upto, &self.replica)
            }
            Input::Idle => {
                self.replica.forget_changes();
                self.unsent.client.shrink_to_fit();
            }
            Input::Watched => self.replica.note_changed_keys(),
            Input::Forward(route) => self.on_forward(now, route, out),
            Input::Replace(new) => self.on_replace(now, new, out),
            Input::Resign if !self.has_replica() => out.push(Effect::Note(Event::Resigned(true))),
            Input::Resign => {
                let ticket = self.tickets.issue(Requester::Shutdown, None);
                out.push(Effect::Protocol(ProtocolInput::Resign(ticket)));
            }
        }
    }

    /// Returns the settings.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the replica. Its state is the default one while it is [lent](Self::is_lent).
    pub fn replica(&self) -> &AnyReplica {
        &self.replica
    }

    /// Moves the state out, for a host that has no memory for a copy. Until [`Input::Returned`],
    /// calls wait or go to another leader.
    ///
    /// # Panics
    /// Unless the replica has its state.
    pub fn lend(&mut self) -> Box<AnyReplica> {
        assert!(matches!(self.state, State::Present), "the state is lent to one worker at a time");
        self.state = State::Lent;
        self.replica.lend()
    }

    /// Returns whether the state is lent.
    pub fn is_lent(&self) -> bool {
        matches!(self.state, State::Lent)
    }

    /// Returns whether the server waits for [`Input::Restored`].
    pub fn is_restoring(&self) -> bool {
        matches!(self.state, State::Restoring)
    }

    /// Returns whether the replica has stopped applying entries.
    pub fn is_stopped(&self) -> bool {
        self.replica.stopped().is_some()
            || matches!(self.state, State::Unreadable(_))
            || self.has_diverged()
    }

    /// Returns why the replica has stopped applying entries, if it has.
    pub fn stop_reason(&self) -> Option<String> {
        match (self.digests.divergence(), &self.state) {
            (Some(reason), _) | (None, State::Unreadable(reason)) => Some(reason.clone()),
            (None, _) => self.replica.stopped().map(ToString::to_string),
        }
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
            || !self.reads.has_caught_up() && self.protocol_leader.is_some()
            || self.locks.needs_ticks(&self.replica)
            || self.admission.has_paused()
            || !self.region.held.is_empty()
    }

    /// Returns the time from which the server needs a tick for its timers or messages.
    pub fn wake_at(&self) -> Option<Time> {
        self.wake_at
    }

    /// Returns whether no call of this node waits.
    pub fn is_quiet(&self) -> bool {
        self.client.is_quiet()
    }

    /// Returns about how many commands this node has proposed and not applied yet.
    pub fn proposed(&self) -> usize {
        self.decoded.count()
    }

    /// Returns the releases of the members.
    pub fn releases(&self) -> &Releases {
        self.releases.known()
    }

    /// Returns the reply to a signed request, if it is kept.
    pub fn signed_reply(&self, request: pbft::Digest) -> Option<&pbft::Reply> {
        self.signed_replies.find(request)
    }

    /// Removes all calls, and returns their callers in order. They get no answer any more.
    pub fn drain_callers(&mut self) -> impl Iterator<Item = C> {
        self.client.drain().flatten()
    }

    /// Returns the callers of a call, in the order of their commands.
    pub(crate) fn callers(&self, call: CallId) -> impl Iterator<Item = &C> {
        self.client.callers(call).flatten()
    }

    /// Returns how many requests wait for locks; `None` if no entry with a lock is proposed either.
    pub(crate) fn waiting_for_locks(&self) -> Option<usize> {
        (!self.locks.is_empty()).then(|| self.locks.waiting())
    }

    fn leads(&self) -> bool {
        self.client.leader() == Some(self.config.node)
    }

    fn other_leader(&self) -> Option<NodeId> {
        self.client.leader().filter(|leader| *leader != self.config.node)
    }

    fn trusts_peers(&self) -> bool {
        self.config.faulty_max.is_none()
    }

    fn has_diverged(&self) -> bool {
        self.digests.divergence().is_some() && !self.has_bug(Mutant::DivergedServes)
    }

    fn has_bug(&self, bug: Mutant) -> bool {
        self.replica.bugs().has(bug)
    }
}

/// From a call to the protocol.
impl<C, R> Server<C, R> {
    #[inline]
    fn on_call(
        &mut self,
        now: Now<'_>,
        ask: Ask,
        caller: C,
        deadline: Option<Duration>,
        may_batch: bool,
        out: &mut Effects<C, R>,
    ) {
        if let Err(refusal) = self.check_call(now, &ask) {
            return out.push(Effect::Refuse(caller, refusal));
        }
        let mut limit = deadline.unwrap_or(self.config.deadline);
        if let Ask::Keyed { .. } = ask {
            // A later attempt would not find the key of the first one.
            limit = limit.min(self.rules().key_lifetime());
        }
        let (stamp, deadline) = (self.stamp(now, out), now.time + limit);
        // Replicas would end a batch at a locked command.
        let batches = may_batch
            && !self.config.interferes_by_key
            && self.rules().knows_batches()
            && self.trusts_peers()
            && !self.replica.has_locks();
        let started = match ask {
            Ask::Command(command) if batches => {
                self.client.call_in_batch(command, Some(caller), stamp, deadline)
            }
            Ask::Keyed { key, command } if batches && self.rules().knows_keys_in_batches() => {
                self.client.call_in_batch_once(key, command, Some(caller), stamp, deadline)
            }
            ask => self
                .client
                .call(ask, Some(caller), stamp, deadline)
                .map(|call| out.push(Effect::Note(Event::Started(call)))),
        };
        if let Err((error, Some(caller))) = started {
            out.push(Effect::Refuse(caller, Refusal::Busy(error)));
        }
    }

    #[inline]
    fn check_call(&self, now: Now<'_>, ask: &Ask) -> Result<(), Refusal> {
        let check_keys =
            |operation| self.replica.check_state_keys(operation).map_err(Refusal::LongKey);
        let command = match ask {
            Ask::Command(command) | Ask::Keyed { command, .. } => command,
            Ask::Query { query, .. } => return check_keys(query),
            Ask::Admin(_) => return Ok(()),
        };
        check_keys(command)?;
        self.replica.check_not_internal(command).map_err(Refusal::Internal)?;
        if GroupCommand::is_encoded_in(command)
            && !self.replica.state_type().effects.is_deletable
            && let Some(EffectCommand::Delete(_)) = EffectCommand::in_request(command)
        {
            return Err(Refusal::NotDeletable);
        }
        self.releases.check_call(now, self.rules(), command)?;
        if self.is_stopped()
            && !GroupCommand::is_encoded_in(command)
            && self.releases.are_all_stopped(now)
        {
            return Err(Refusal::AllStopped(self.stop_reason().unwrap_or_default()));
        }
        Ok(())
    }

    /// Starts a call of the server itself. With too many calls in flight, it is repeated later.
    fn call_group(&mut self, now: Time, command: &GroupCommand) {
        let ask = Ask::Command(command.encoded().into());
        self.client.call(ask, None, self.stamps.latest(), now + self.config.deadline).ok();
    }

    fn transfer(&mut self, to: Option<NodeId>) {
        let ticket = self.tickets.issue(Requester::Transfer, None);
        self.unsent.admins.push((ticket, Admin::Transfer { to }));
    }

    /// Returns the time stamp for commands.
    #[inline]
    fn stamp(&mut self, now: Now<'_>, out: &mut Effects<C, R>) -> WallTime {
        let log = self.replica.now();
        if !self.stamps.is_current(now.time, log) && self.stamps.read(now, log) {
            out.push(Effect::Note(Event::VoterTime(self.stamps.latest())));
            if self.leads()
                && self.trusts_peers()
                && let Some(to) = self.stamps.due_advance(now, &self.replica)
            {
                out.push(Effect::Note(Event::TimeAdvanced));
                self.call_group(now.time, &GroupCommand::Advance { to });
            }
        }
        self.stamps.latest()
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
        if self.tickets.is_overfull() {
            return self.refuse(now, [ticket], &SubmitError::Busy { limit: REQUESTS_MAX }, out);
        }
        self.accept(now, ticket, request, out);
    }

    /// The protocol verifies the signature. There is no refusal: it would not tell the client that
    /// nothing is applied, since other replicas may accept. The client sends the request again.
    fn on_signed_request(
        &mut self,
        now: Now<'_>,
        request: Box<pbft::Request>,
        out: &mut Effects<C, R>,
    ) {
        if now.node.is_paused() {
            return;
        }
        self.stamp(now, out);
        let failure =
            request.body.commands.iter().find_map(|entry| self.check_entry(now, entry, out).err());
        out.push(match failure {
            None => Effect::Protocol(ProtocolInput::SubmitSigned(request)),
            Some(failure) => Effect::Note(Event::Ignored(failure)),
        });
    }

    /// Takes a request for this node's protocol.
    fn accept(&mut self, now: Now<'_>, ticket: Ticket, request: Request, out: &mut Effects<C, R>) {
        if Admission::is_too_large(&request, self.config.command_bytes_max) {
            return self.reply(now, ticket, Err(Rejection::Malformed), out);
        }
        if !self.has_replica() {
            return self.refuse(
                now,
                [ticket],
                &SubmitError::NotLeader { leader: self.leader() },
                out,
            );
        }
        match request {
            Request::Propose(command) => self.admit(now, Submission { ticket, command }, out),
            Request::Query { level, .. } => self.unsent.reads.push(Read { ticket, level }),
            Request::Admin(admin) => self.unsent.admins.push((ticket, admin)),
        }
    }

    /// Proposes an entry, refuses it, or lets it wait.
    fn admit(&mut self, now: Now<'_>, mut entry: Submission, out: &mut Effects<C, R>) {
        let is_paused = now.node.is_paused() && !self.has_bug(Mutant::PauseIgnored);
        if self.is_lent() || self.admission.must_pause(is_paused, &entry.command) {
            return self.admission.pause(entry);
        }
        if self.replica.holds_entries() && self.replica.must_hold(&entry.command) {
            return self.region.held.push((now.time, entry));
        }
        let commands = match self.check_entry(now, &entry.command, out) {
            Ok(commands) => commands,
            Err(failure) => return self.answer(now, entry.ticket, Err(failure), out),
        };
        let commutes = self.config.interferes_by_key
            && commands.as_deref().is_some_and(|it| self.replica.commutes(&entry.command, it));
        entry.command = marked(entry.command, commutes);
        let admitted = match self.leads() {
            true => self.locks.admit(now.time, &self.replica, commands.as_deref(), entry),
            false => transaction::Admission::Propose(entry),
        };
        match admitted {
            transaction::Admission::Propose(entry) => {
                if let Some(commands) = commands {
                    self.decoded.keep(entry.ticket, commands, entry.command.len());
                }
                let ticket = entry.ticket;
                self.propose(now, entry, out);
                if !self.locks.is_empty() {
                    for entry in self.locks.take_behind(&self.replica, ticket) {
                        self.propose(now, entry, out);
                    }
                }
            }
            transaction::Admission::Waits => {}
            transaction::Admission::Answered(ticket, answer) => {
                self.answer(now, ticket, Ok(Bytes::from(answer.encoded()).into()), out);
            }
            transaction::Admission::Refused(ticket) => {
                self.reply(now, ticket, Err(Rejection::Locked), out)
            }
        }
    }

    /// Checks that all replicas can apply an entry. Returns the user's commands in it.
    fn check_entry(
        &self,
        now: Now<'_>,
        entry: &Bytes,
        out: &mut Effects<C, R>,
    ) -> Result<Option<Box<dyn Commands>>, Failure> {
        if self.config.is_first_release {
            return Ok(None);
        }
        if self.config.root.is_some() && self.is_too_early(now, entry) {
            return Err(Failure::Refused(SubmitError::NotLeader { leader: None }));
        }
        // Between barriers, an index names another entry on each replica.
        if self.config.is_leaderless
            && self.replica.state_type().is_family
            && let Some(GroupCommand::PassOver { .. }) = GroupCommand::in_entry(entry)
        {
            return Err(Failure::Refused(SubmitError::Unsupported));
        }
        self.admission.check(&self.replica, entry).map_err(Failure::Refused)?;
        let membership = || now.node.possible_members();
        let admitted =
            self.releases().admit_commands(&self.replica, self.config.node, membership, entry);
        let commands = admitted.map_err(|refused| match refused {
            NotAdmitted::Stopped => Failure::Refused(SubmitError::NotLeader { leader: None }),
            NotAdmitted::Unreadable(reason) => {
                out.push(Effect::Note(Event::Unreadable(reason)));
                Failure::Rejected(Rejection::Malformed)
            }
        })?;
        if commands.is_none()
            && let Some(GroupCommand::Advance { to }) = GroupCommand::in_entry(entry)
            && !self.stamps.may_advance(now, to)
        {
            return Err(Failure::Rejected(Rejection::Malformed));
        }
        Ok(commands)
    }

    fn propose(&mut self, now: Now<'_>, entry: Submission, out: &mut Effects<C, R>) {
        // Until a quorum is heard, the clocks that this node knows may all be wrong.
        if self.config.is_leaderless && !self.leads() {
            return self.refuse(
                now,
                [entry.ticket],
                &SubmitError::NotLeader { leader: self.client.leader() },
                out,
            );
        }
        // The protocol may lead already, with votes that came after the clocks were last read.
        if !self.leads() && self.trusts_peers() && !self.has_bug(Mutant::NewLeaderStampsAlone) {
            self.stamps.expire();
        }
        let command = Envelope::stamped(entry.command, self.stamp(now, out));
        self.unsent.submissions.push(Submission { ticket: entry.ticket, command });
    }

    fn on_flush(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if self.stamps.is_due(now.time, self.replica.now()) {
            self.stamp(now, out);
        }
        self.report_behind(out);
        if self.releases.set_versions(self.rules().versions()) {
            if self.missing_layout().is_some() {
                self.releases.review_soon();
            }
            out.push(Effect::Note(Event::ReleasesChanged));
        }
        if self.releases.take_review(now.time) {
            self.review_releases(now, out);
        }
        self.check_caught_up(now, out);
        self.limit_unsettled(now);
        if !self.region.held.is_empty() {
            self.resume_held(now, out);
        }
        self.drive_effects(now, out);
        let stamp = self.stamps.latest();
        if !self.client.is_idle() {
            self.client.flush(now.time, stamp, &mut self.unsent.client);
        }
        // Requests that are refused at once produce new effects.
        while !self.unsent.client.is_empty() {
            let mut effects = mem::take(&mut self.unsent.client);
            if matches!(effects.last(), Some(ClientEffect::Request { .. })) {
                self.unsent.submissions.reserve(effects.len());
            }
            effects.drain(..).for_each(|effect| self.on_client_effect(now, effect, out));
            // The buffer is kept for the next time.
            effects.append(&mut self.unsent.client);
            self.unsent.client = effects;
            // The commands of a refused batch are sent again.
            self.client.flush(now.time, stamp, &mut self.unsent.client);
        }
        let Unsent { submissions, reads, .. } = &mut self.unsent;
        if !submissions.is_empty() {
            out.push(Effect::Protocol(ProtocolInput::Submit(mem::take(submissions))));
        }
        if !reads.is_empty() {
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
                let reply = result.ok().and_then(|it| read_value(&it.reply).ok());
                self.timers.on_finished(now.time, call, reply);
                self.outbox.on_finished(now.time, call, reply);
                self.drive_effects(now, out);
            }
            ClientEffect::Request { to, attempt, call, request } => {
                if let Request::Propose(entry) = &request {
                    if !self.releases.may_send(to, self.rules(), entry) {
                        // It is sent again later, when another node may lead.
                        return;
                    }
                    out.push(Effect::Note(Event::Attempted(call, entry.clone())));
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
    fn on_protocol(&mut self, outputs: Vec<ProtocolOutput>, out: &mut Effects<C, R>) {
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
        self.report_behind(out);
    }

    fn on_work(&mut self, now: Now<'_>, mut commands: usize, out: &mut Effects<C, R>) {
        use ProtocolOutput as Output;
        while commands > 0
            && !self.is_restoring()
            && let Some(output) = self.backlog.pop()
        {
            match output {
                Output::Apply(_) | Output::TakeSnapshot(_) if self.is_stopped() => {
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
                Output::ReadReady { ticket, at } => {
                    self.reads.wait(
                        if self.has_bug(Mutant::ReadBeforeApplied) { Index::ZERO } else { at },
                        ticket,
                    );
                    self.serve_reads(now, out);
                }
                Output::Answer { ticket, error } => self.refuse(now, [ticket], &error, out),
                Output::Done { ticket } => {
                    self.answer(now, ticket, Ok(Admin::reply(self.client.leader()).into()), out)
                }
                Output::Route { leader } => self.on_route(now, leader, out),
                // Members with the previous release could not read it, so the log is kept instead.
                Output::TakeSnapshot(_) if !self.replica.is_saveable() => {
                    self.releases.on_skipped_snapshot(now, &self.replica);
                    out.push(Effect::SkipSnapshot)
                }
                Output::TakeSnapshot(cut) => {
                    assert!(self.replica.applied() == cut.index, "a snapshot is taken at its cut");
                    return out.push(Effect::TakeSnapshot(Box::new(cut)));
                }
                Output::DeclineSnapshot => out.push(Effect::Note(Event::SnapshotDeclined)),
                Output::RestoreSnapshot(snapshot) => {
                    self.state = State::Restoring;
                    self.backlog.drop_held();
                    out.push(Effect::RestoreSnapshot(snapshot));
                }
                Output::Notice(notice) => match *notice {
                    pbft::Notice::RemoteRequest(request, first) => {
                        self.signed_replies.expect(request, first)
                    }
                    pbft::Notice::Evidence(evidence) => {
                        out.push(Effect::Note(Event::Evidence(evidence)))
                    }
                },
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
        let mut is_digest_due = false;
        while left > 0
            && let Some(entry) = entries.as_slice().first()
        {
            let (commands, before) =
                (entry.ticket.and_then(|ticket| self.decoded.take(ticket)), self.replica.now());
            let reply = self.replica.apply_commands(entry, commands);
            if self.replica.stopped().is_some() {
                self.report_stopped(out);
                break;
            }
            let Some(entry) = entries.next() else { break };
            let applied = self.on_applied(now, entry, reply, out);
            is_digest_due = self.digests.is_due(before, self.replica.now());
            left = if is_digest_due { 0 } else { left.saturating_sub(applied) };
        }
        if entries.len() > 0 {
            self.backlog.put_back(ProtocolOutput::Apply(entries));
        }
        if !self.locks.is_empty() {
            for entry in self.locks.take_ready(&self.replica) {
                self.propose(now, entry, out);
            }
            for (ticket, since) in self.locks.take_reads() {
                self.read(now, ticket, since, out);
            }
        }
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
            // The entry waits until the transaction has ended.
            (Some(ticket), Some(command), Some(Err(Rejection::Locked)))
                if !pbft::Replies::is_remote(ticket) =>
            {
                self.locks.on_finished(ticket);
                self.admit(now, Submission { ticket, command: command.clone() }, out);
            }
            (Some(ticket), _, Some(reply)) => self.reply(now, ticket, reply.clone(), out),
            (None, ..) | (.., None) => {}
        }
        let batched = self.backlog.subtract(&entry);
        if let (Some(_), Some(_), Some(command)) = (self.config.root, entry.ticket, &entry.command)
        {
            self.region.count(batched.unwrap_or(1), command, true);
        }
        out.push(Effect::Note(Event::Applied { entry, reply, batched }));
        batched.unwrap_or(1).into()
    }

    fn on_route(&mut self, now: Now<'_>, leader: Option<NodeId>, out: &mut Effects<C, R>) {
        self.protocol_leader = leader;
        let leader = self.chosen_leader();
        out.push(Effect::Note(Event::Rerouted));
        self.stamps.expire();
        self.releases.review_soon();
        if leader != self.client.leader() && !self.has_bug(Mutant::TimersBeforeRenewals) {
            self.timers.on_election(now.time);
        }
        self.client.route(leader);
        if !self.leads() {
            self.decoded.clear();
            self.outbox.step_down();
            let waiting = self.locks.step_down();
            self.refuse(now, waiting, &SubmitError::NotLeader { leader }, out);
        }
        if self.is_lent() {
            self.refer_to_leader(now, out);
        }
    }

    /// Answers the reads whose index is applied. A stopped replica refuses the others, so that
    /// another node answers them.
    fn serve_reads(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if self.reads.is_empty() {
            return;
        }
        if self.is_lent() && !self.has_bug(Mutant::LentStateRead) {
            self.refer_to_leader(now, out);
        } else if !self.has_diverged() {
            while let Some(ticket) = self.reads.pop_ready(self.replica.applied()) {
                self.read(now, ticket, now.time, out);
            }
        }
        if self.is_stopped() {
            let error = match self.other_leader() {
                None => SubmitError::NotLeader { leader: None },
                leader => SubmitError::NoState { leader },
            };
            let waiting = self.reads.take(&|_| true);
            self.refuse(now, waiting, &error, out);
        }
    }

    /// Answers a query from the state, or lets it wait for a lock. It has waited since `since`.
    fn read(&mut self, now: Now<'_>, ticket: Ticket, since: Time, out: &mut Effects<C, R>) {
        if self.waits_for_barrier(ticket) {
            return;
        }
        // If there is no query, the caller has given up.
        let reply = self.query(ticket).map_or(Err(Rejection::Malformed), |it| {
            if self.awaits_span() { Err(Rejection::Moved) } else { self.replica.query(it) }
        });
        if self.config.root.is_some()
            && self.leads()
            && let Some(query) = self.query(ticket).cloned()
        {
            self.region.count(1, &query, false);
        }
        // All replicas must give a remote client the same answer, so that client asks again.
        if reply == Err(Rejection::Locked) && !pbft::Replies::is_remote(ticket) {
            return self.locks.hold_read(ticket, since);
        }
        self.reply(now, ticket, reply, out);
    }

    fn query(&self, ticket: Ticket) -> Option<&Bytes> {
        match own_attempt(ticket) {
            Some(attempt) => self.client.query(attempt),
            None if pbft::Replies::is_remote(ticket) => self.signed_replies.query(ticket),
            None => self.tickets.query(ticket),
        }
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

    /// Ends a request.
    fn answer(
        &mut self,
        now: Now<'_>,
        ticket: Ticket,
        result: Result<Answered, Failure>,
        out: &mut Effects<C, R>,
    ) {
        self.locks.on_finished(ticket);
        let (is_query, failure) = (self.query(ticket).is_some(), result.as_ref().err().cloned());
        out.push(Effect::Note(Event::Answered { ticket, is_query, failure }));
        if let Some(attempt) = own_attempt(ticket) {
            return self.client.answered(now.time, attempt, result, &mut self.unsent.client);
        }
        if pbft::Replies::is_remote(ticket) {
            return out.extend(
                self.signed_replies.answer(ticket, result).cloned().map(Effect::SignReply),
            );
        }
        let refusal = if let Err(Failure::Refused(error)) = &result { Some(error) } else { None };
        match self.tickets.remove(ticket) {
            Some(Requester::Remote(to, attempt)) => {
                out.push(Effect::Respond(to, Response { attempt, result }))
            }
            Some(Requester::Shutdown) => {
                use SubmitError::{NotLeader, Transfer};
                let is_done = matches!(
                    refusal,
                    None | Some(NotLeader { .. } | Transfer(TransferError::NoFollower))
                );
                out.push(Effect::Note(Event::Resigned(is_done)));
            }
            Some(Requester::CatchUp) => {
                // A witness has no state, so it lacks nothing. Without a leader there are no
                // witnesses, and a running replica gives the same refusal while it is behind.
                let needs_no_state = matches!(refusal, Some(SubmitError::NoState { .. }))
                    && (!self.config.is_leaderless || self.is_stopped());
                self.set_caught_up(refusal.is_none() || needs_no_state, out)
            }
            Some(Requester::Barrier) => self.awaits_barrier = false,
            Some(Requester::Transfer) | None => {}
        }
    }
}

/// What the server does without a caller.
impl<C, R> Server<C, R> {
    fn on_tick(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        self.client.tick(now.time, &mut self.unsent.client);
        self.resume_paused(now, out);
        // The callers of these reads have given up.
        self.reads.take(&|ticket| own_attempt(ticket).is_some_and(|it| !self.client.awaits(it)));
        if !self.locks.needs_ticks(&self.replica) {
            return;
        }
        out.extend(
            self.locks.new_status(&self.replica).map(|it| Effect::Note(Event::Transactions(it))),
        );
        for ticket in self.locks.take_expired(now.time) {
            self.reply(now, ticket, Err(Rejection::Locked), out);
        }
        if self.leads() {
            let actions = self.locks.due_actions(now.time, &self.replica);
            out.extend(actions.into_iter().map(|action| Effect::Recover(Box::new(action))));
        }
    }

    fn resume_paused(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if self.is_lent() {
            self.refer_to_leader(now, out);
        } else if self.admission.has_paused() && !now.node.is_paused() {
            for entry in self.admission.take_paused() {
                self.admit(now, entry, out);
            }
        }
    }

    /// Refers the commands and queries that wait for the lent state to another leader.
    fn refer_to_leader(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        let leader @ Some(_) = self.other_leader().filter(|_| self.trusts_peers()) else { return };
        let paused = self.admission.take_paused().into_iter().map(|entry| entry.ticket);
        self.refuse(now, paused, &SubmitError::NotLeader { leader }, out);
        // Only this replica can tell whether it has caught up.
        let own = self.reads.own();
        let reads = self.reads.take(&|ticket| Some(ticket) != own);
        self.refuse(now, reads, &SubmitError::NoState { leader }, out);
    }

    fn on_returned(&mut self, now: Now<'_>, mut lent: Box<AnyReplica>, out: &mut Effects<C, R>) {
        self.replica.take_back(&mut lent);
        self.state = State::Present;
        self.backlog.release_held();
        self.serve_reads(now, out);
        self.resume_paused(now, out);
    }

    fn on_restored(
        &mut self,
        now: Now<'_>,
        restored: Result<Box<AnyReplica>, String>,
        out: &mut Effects<C, R>,
    ) {
        match restored {
            Ok(mut replica) => {
                // Only the replaced replica has seen which of the waiting entries are skipped.
                for entry in self.backlog.entries() {
                    replica.look_ahead(entry);
                }
                replica.node_bugs = self.config.node_bugs();
                self.state = State::Present;
                out.push(Effect::Free(mem::replace(&mut self.replica, replica)));
            }
            Err(reason) => self.state = State::Unreadable(reason),
        }
        self.report_stopped(out);
        // There may be no entry to apply after the snapshot for a long time.
        self.serve_reads(now, out);
    }

    #[inline]
    fn check_caught_up(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        let own = if self.protocol_leader.is_none() {
            self.set_caught_up(false, out);
            None
        } else if self.reads.is_own_due(now.time, self.config.timeouts.retry_after) {
            // No state machine can decode this query. It only matters that it reaches the state.
            let ticket = self.tickets.issue(Requester::CatchUp, Some(Bytes::new()));
            self.unsent.reads.push(Read { ticket, level: ReadLevel::Linearizable });
            Some((ticket, now.time))
        } else {
            return;
        };
        if let Some(previous) = self.reads.replace_own(own) {
            self.tickets.remove(previous);
        }
    }

    fn set_caught_up(&mut self, is_so: bool, out: &mut Effects<C, R>) {
        if self.reads.set_caught_up(is_so) {
            out.push(Effect::Note(Event::CaughtUp(is_so)));
        }
    }

    #[inline]
    fn report_behind(&mut self, out: &mut Effects<C, R>) {
        // A leader that has stopped needs another entry to continue. So the entries that it holds
        // must not prevent it from accepting new ones.
        let is_exempt = self.is_stopped() && self.leads() && self.trusts_peers();
        if let Some(is_behind) = self.backlog.behind_change(is_exempt) {
            out.push(Effect::Protocol(ProtocolInput::Behind(is_behind)));
        }
    }

    fn report_stopped(&mut self, out: &mut Effects<C, R>) {
        if self.releases.set_stopped(self.is_stopped()) {
            self.releases.review_soon();
            out.extend(
                [Event::Stopped(self.stop_reason()), Event::ReleasesChanged].map(Effect::Note),
            );
            out.push(Effect::SendRelease(None));
            if self.config.is_leaderless {
                out.push(Effect::Protocol(ProtocolInput::Stopped(self.is_stopped())));
            }
        }
    }

    fn on_peer_release(&mut self, peer: NodeId, release: Release, out: &mut Effects<C, R>) {
        if self.releases.hear(peer, release) {
            // The peer may have started after this node sent its report to all peers.
            out.extend([Effect::SendRelease(Some(peer)), Effect::Note(Event::ReleasesChanged)]);
        }
    }

    fn review_releases(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if !self.leads() {
            let reason = self.replica.stopped().map(|stopped| &stopped.reason);
            if matches!(reason, Some(StopReason::PassedOver { .. })) && !self.is_restoring() {
                out.push(Effect::DiscardState);
            }
        } else if !self.config.is_first_release {
            match self.releases.duty(now, &self.replica) {
                Some(Duty::HandOver(to)) => self.transfer(Some(to)),
                Some(Duty::Raise(raise)) if self.replica.may_raise() && !self.awaits_span() => {
                    self.call_group(now.time, &raise)
                }
                Some(Duty::Raise(_)) | None => {}
            }
            if let Some(own) = self.missing_layout() {
                self.releases.review_later(now.time);
                if self.replica.knows_effects() && now.node.is_region() {
                    self.call_group(now.time, &own);
                }
            }
        }
    }

    fn on_digest_timer(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if !self.replica.is_settled() {
            if self.is_on_duty(now) {
                self.request_barrier();
            }
            return;
        }
        let applied = self.replica.applied();
        if !self.digests.is_idle(applied) {
            return;
        }
        match self.digests.latest() {
            // A peer may have restarted since.
            Some(report) if report.index == applied.0 => {
                out.push(Effect::SendDigest(Box::new(report.clone())))
            }
            Some(_) | None => self.compute_digest(now, out),
        }
    }

    fn compute_digest(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if matches!(self.state, State::Present)
            && !self.is_stopped()
            && self.digests.begin(&now.node.membership())
        {
            out.push(Effect::ComputeDigest);
        }
    }

    fn on_digest_computed(
        &mut self,
        now: Now<'_>,
        report: Option<Box<Report>>,
        out: &mut Effects<C, R>,
    ) {
        self.digests.end();
        if let Some(report) = report {
            self.compare(now, self.config.node, Report::clone(&report), out);
            out.push(Effect::SendDigest(report));
        }
    }

    fn compare(&mut self, now: Now<'_>, from: NodeId, report: Report, out: &mut Effects<C, R>) {
        let index = Index(report.index);
        let Some(verdict) = self.digests.compare(from, report, &now.node.membership()) else {
            return;
        };
        out.push(Effect::Note(Event::Compared(index, verdict)));
        if let Some(reason) = self.digests.divergence() {
            out.push(Effect::MarkDiverged(reason.clone()));
            self.report_stopped(out);
            self.serve_reads(now, out);
        }
    }
}
