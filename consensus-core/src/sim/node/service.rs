//! How a host runs its [server](crate::server): it delivers inputs, carries out effects, and checks
//! events.

use std::{mem, time::Duration};

use bytes::Bytes;

use super::{
    host::{Caller, Host, Server, ServerEffect, ServerInput, SnapshotJob},
    journal_disk::CrashKind,
    presence::Presence,
};
use crate::{
    base::{
        codec::{Decode, Encode},
        msgpack::read_value,
        time::Time,
    },
    client::{
        self, Answered, Ask, Attempt, Attempted, CallError, CallId, Request, Response, Sender,
    },
    contract::{
        error::SubmitError,
        log::{Decided, Index},
        membership::{Membership, voters::NodeId},
        process::{self, GroupId, Ticket},
        read::ReadLevel,
    },
    protocols::{
        log_protocol::{Capability, LogProtocol},
        sim_hooks::{fault::Fault, incident::Incident},
    },
    server::{self, Effect, Input, NodeView, Now, ProtocolInput, Refusal},
    sim::{
        Failure, Flaw,
        checks::log_checker,
        common::{
            machine::Clock,
            operations::Identity,
            served::Served,
            trace::{What, nanoseconds},
        },
        faults::clocks::PeerClocks,
        log::{
            event::Event,
            script::BURST_MAX,
            world::{Entry, World},
        },
        workloads::workload::Body,
    },
    state::{
        divergence::{Report, Verdict},
        replica::{
            Batch, BatchReplies, Body as Stamped, ClockReading, Envelope, EnvelopeRef,
            GroupCommand, Rejection, Reply, invariants::Checks, key_hash,
        },
    },
    storage::snapshot,
};

/// The longest time that a message waits in a mailbox, so that later ones are handled with it.
const MAILBOX_DELAY: Duration = Duration::from_micros(200);

/// What a simulated node knows outside its server.
struct View<'a> {
    true_time: Time,
    clock: &'a Clock,
    peer_clocks: Option<&'a PeerClocks>,
    membership: &'a Membership,
    presence: &'a Presence,
    timeout: Duration,
    is_paused: bool,
    is_named_leader: &'a dyn Fn() -> bool,
}

impl NodeView for View<'_> {
    fn clocks(&self, _: Time) -> ClockReading {
        self.clock.reading(self.true_time)
    }

    fn peer_clocks(&self) -> Vec<(NodeId, ClockReading, Time)> {
        let readings = self.peer_clocks.into_iter().flatten();
        readings.map(|(peer, (reading, at))| (*peer, *reading, *at)).collect()
    }

    fn membership(&self) -> Membership {
        self.membership.clone()
    }

    fn is_present(&self, peer: NodeId) -> bool {
        self.presence.is_reached(peer, self.true_time, self.timeout)
    }

    fn is_named_leader(&self) -> bool {
        (self.is_named_leader)()
    }

    fn is_paused(&self) -> bool {
        self.is_paused
    }

    fn find_group(&self, name: &str, _: Option<&str>) -> Option<GroupId> {
        Some(GroupId::named(name))
    }
}

/// Inputs.
impl<P: LogProtocol> World<'_, P> {
    pub(crate) fn start_server(&mut self, node: NodeId) -> Result<(), Failure> {
        let environment = &self.script.environment;
        let serving = self.script.serving;
        let mut config = server::Config::new(node, self.group, environment.election_timeout);
        config.heartbeat = environment.heartbeat;
        config.keys_max = serving.keys_max.unwrap_or(config.keys_max);
        config.checks = Some(Checks::AnyProgram);
        config.digest_every = serving.digest_every;
        if serving.keys_max.is_some() && self.script.byzantine.is_none() {
            config.key_lifetime *= 2;
        }
        config.is_leaderless = Capability::Leader.check(P::LACKS).is_err();
        config.interferes_by_key =
            config.is_leaderless && self.workload.state_type().is_family && !serving.all_interfere;
        config.faulty_max = self.script.byzantine.as_ref().map(|byzantine| byzantine.faulty_max());
        let host = self.host(node);
        config.first_attempt = Attempt(1 | host.machine.generation << 32);
        config.is_restoring = host.process.as_ref().and_then(P::snapshot).is_some();
        let mut replica = host.settings.replica();
        let mut out = Vec::new();
        replica.set_versions(host.settings.versions);
        host.settings.add_known_bug(&mut replica);
        host.server = Server::new(config, replica, &mut out);
        out.into_iter().try_for_each(|effect| self.carry_out_for_server(node, effect, None))
    }

    /// Passes an input to a node's server, and sends what results from it.
    pub(crate) fn serve(&mut self, node: NodeId, input: ServerInput) -> Result<(), Failure> {
        self.step_server(node, input, None)?;
        self.step_server(node, Input::Flush, None)?;
        if self.host(node).server.has_work() {
            self.schedule_apply(node);
        }
        Ok(())
    }

    /// `seen` is the index of the peer's state from which an answer comes, if it does.
    fn step_server(
        &mut self,
        node: NodeId,
        input: ServerInput,
        seen: Option<Index>,
    ) -> Result<(), Failure> {
        let true_time = self.engine.now;
        let timeout = self.script.environment.election_timeout;
        let is_paused = true_time < self.paused_until;
        let Host {
            process: Some(process), server, machine, membership, presence, peer_clocks, ..
        } = self.host(node)
        else {
            return Ok(());
        };
        let peer_clocks = peer_clocks.as_ref();
        let clock = &machine.clock;
        let mut out = Vec::new();
        let is_named_leader = &|| process.status().leader == Some(node);
        let view = View {
            true_time,
            clock,
            peer_clocks,
            membership,
            presence,
            timeout,
            is_paused,
            is_named_leader,
        };
        server.step(Now { time: clock.now(true_time), node: &view }, input, &mut out);
        for effect in out {
            if self.host(node).machine.is_up() {
                self.carry_out_for_server(node, effect, seen)?;
            }
        }
        Ok(())
    }

    pub(crate) fn tick_server(&mut self, node: NodeId) -> Result<(), Failure> {
        let now = self.engine.now;
        let every = self.script.serving.digest_every;
        if !every.is_zero() && now >= self.host(node).digest_at {
            self.host(node).digest_at = now + every;
            self.serve(node, Input::DigestTimer)?;
        }
        self.observe_effects(node);
        self.count_refused_change(node);
        let Host { server, machine, .. } = self.host(node);
        if server.needs_ticks() || server.wake_at().is_some_and(|at| at <= machine.clock.now(now)) {
            self.serve(node, Input::Tick)
        } else {
            Ok(())
        }
    }

    pub(crate) fn queue_call(
        &mut self,
        node: NodeId,
        ask: Ask,
        caller: Caller,
        deadline: Duration,
    ) {
        let may_batch = matches!(&ask, Ask::Command(command) | Ask::Keyed { command, .. } if self.workload.may_batch(command));
        if self.host(node).new_calls.is_empty() {
            self.schedule_delivery(node, Event::StartCalls);
        }
        self.host(node).new_calls.push_back(Input::Call {
            ask,
            caller,
            deadline: Some(deadline),
            may_batch,
            sender: Sender::Caller,
        });
    }

    fn schedule_delivery(&mut self, node: NodeId, event: fn(NodeId, u64) -> Event) {
        let machine = &mut self.host(node).machine;
        let pause = machine.random.between(Duration::ZERO, MAILBOX_DELAY);
        let generation = machine.generation;
        self.engine.schedule_in(pause, event(node, generation));
    }

    pub(crate) fn on_start_calls(&mut self, node: NodeId) -> Result<(), Failure> {
        for (number, call) in (1..).zip(mem::take(&mut self.host(node).new_calls)) {
            self.step_server(node, call, None)?;
            if number % BURST_MAX == 0 {
                self.step_server(node, Input::Flush, None)?;
            }
        }
        self.step_server(node, Input::Flush, None)
    }

    pub(crate) fn on_request(
        &mut self,
        from: NodeId,
        to: NodeId,
        attempt: Attempt,
        bytes: Bytes,
    ) -> Result<(), Failure> {
        let request = Request::decode_all(bytes).map_err(|error| {
            let what = format!("{to} cannot read a request of {from}: {error}");
            self.engine.failure(Flaw::Invariant, what)
        })?;
        let key = match &request {
            Request::Query { query, .. } => key_hash(query),
            Request::Propose(entry) => {
                EnvelopeRef::command(entry).and_then(|command| key_hash(&command))
            }
            Request::Admin(_) => None,
        };
        let host = self.host(to);
        if let Some(hash) = key {
            host.queried.insert((from, attempt.0), hash);
        }
        self.serve(to, Input::Request(from, Attempted { attempt, request }))
    }

    pub(crate) fn on_response(
        &mut self,
        to: NodeId,
        bytes: Bytes,
        seen: Option<Index>,
    ) -> Result<(), Failure> {
        let response = Response::decode_all(bytes).map_err(|error| {
            let what = format!("{to} cannot read a response: {error}");
            self.engine.failure(Flaw::Invariant, what)
        })?;
        self.step_server(to, Input::Response(response), seen)?;
        self.step_server(to, Input::Flush, seen)
    }

    /// Passes on the protocol's outputs. Each step has one output and one entry at most, so that
    /// the checks see the state from which each answer comes.
    pub(crate) fn on_apply(&mut self, node: NodeId) -> Result<(), Failure> {
        self.host(node).is_applying = false;
        let mut outputs = mem::take(&mut self.host(node).outputs).into_iter();
        while self.host(node).machine.is_up() {
            if self.host(node).server.has_work() {
                self.step_server(node, Input::Work { commands: 1 }, None)?;
                self.step_server(node, Input::Flush, None)?;
            } else if let Some(output) = outputs.next() {
                self.step_server(node, Input::Protocol(vec![output]), None)?;
            } else {
                break;
            }
        }
        Ok(())
    }

    pub(crate) fn on_submit(&mut self, node: NodeId) -> Result<(), Failure> {
        for input in mem::take(&mut self.host(node).inputs) {
            let input = input.into_input(|_| unreachable!("a run has no remote clients"));
            self.step(node, input)?;
        }
        Ok(())
    }
}

/// Effects.
impl<P: LogProtocol> World<'_, P> {
    fn carry_out_for_server(
        &mut self,
        node: NodeId,
        effect: ServerEffect,
        seen: Option<Index>,
    ) -> Result<(), Failure> {
        match effect {
            Effect::Finish { caller, result, .. } => {
                let key = match caller {
                    Caller::Operation(operation) => {
                        key_hash(self.engine.operations.get(operation).body.bytes())
                    }
                    Caller::Operator(_) | Caller::Delivery(_) => None,
                };
                let seen = seen.or_else(|| Some(self.seen_in_log(node, key)));
                self.on_finish(node, caller, result, seen)
            }
            Effect::Refuse(caller, Refusal::Busy(error)) => {
                self.on_finish(node, caller, Err(error), None)
            }
            Effect::Refuse(caller, refusal) => {
                if matches!(refusal, Refusal::UnknownCommand(_)) {
                    self.engine.counts.count_incident(Incident::UnknownCommand);
                }
                self.on_finish(node, caller, Err(CallError::Rejected(Rejection::Malformed)), None);
            }
            Effect::Protocol(input) => self.queue_input(node, input)?,
            Effect::Request(to, Attempted { attempt, request }) => {
                let bytes = request.encoded().into();
                self.send_event(node, to, Event::Request { from: node, to, attempt, bytes });
            }
            Effect::Respond(to, response) => {
                let bytes = response.encoded().into();
                let key = self.host(node).queried.remove(&(to, response.attempt.0));
                let seen = seen.or_else(|| Some(self.seen_in_log(node, key)));
                self.send_event(node, to, Event::Response { from: node, to, bytes, seen });
            }
            Effect::SendRelease(Some(peer)) => self.announce_to(node, peer),
            Effect::SendRelease(None) => {
                for to in self.peers(node) {
                    self.announce_to(node, to);
                }
            }
            Effect::SendDigest(report) => {
                for to in self.peers(node) {
                    let digest = Event::Digest { from: node, to, report: report.clone() };
                    self.send_event(node, to, digest);
                }
            }
            Effect::Deliver(delivery) => self.deliver(node, *delivery),
            Effect::ComputeDigest => self.compute_digest(node)?,
            Effect::TakeSnapshot(cut) => self.take_snapshot(node, *cut),
            Effect::SkipSnapshot => {
                self.count_skipped_snapshot(node);
                self.queue_snapshot_job(node, SnapshotJob::Skip)
            }
            Effect::RestoreSnapshot(snapshot) => self.restore(node, snapshot)?,
            Effect::DiscardState | Effect::FetchState => {
                self.step(node, process::Input::Snapshot(snapshot::Report::Lost))?
            }
            Effect::Note(event) => self.on_server_event(node, event)?,
            Effect::Free(_) | Effect::MarkDiverged(_) => {}
            Effect::ReadFailed(_) => unreachable!("the replicas of a run are in memory"),
            Effect::SignReply(_) | Effect::Recover(_) => {
                unreachable!("a run has no remote clients, and no transactions across groups")
            }
        }
        Ok(())
    }

    fn peers(&self, node: NodeId) -> Vec<NodeId> {
        self.hosts.keys().copied().filter(|peer| *peer != node).collect()
    }

    /// Sends a message of the server. It may be lost or late, but is never duplicated: connections
    /// do not repeat messages, and clients rely on that.
    fn send_event(&mut self, from: NodeId, to: NodeId, event: Event) {
        if let Some(at) = self.arrival(from, to) {
            self.engine.schedule(at, event);
        }
    }

    fn on_finish(
        &mut self,
        node: NodeId,
        caller: Caller,
        result: Result<Answered, CallError>,
        seen: Option<Index>,
    ) {
        match caller {
            Caller::Delivery(id) => self.answer_delivery(
                node,
                id,
                result.ok().and_then(|answer| read_value(&answer.reply).ok()).unwrap_or(0),
            ),
            Caller::Operator(admin) => self.on_admin_result(&admin, &result),
            Caller::Operation(operation) => {
                self.host(node).calls.remove(&operation);
                if matches!(result, Ok(_) | Err(CallError::Unanswered(_))) {
                    self.engine.operations.get_mut(operation).seen = seen;
                }
                self.end(operation, result);
            }
        }
    }

    fn queue_input(&mut self, node: NodeId, input: ProtocolInput) -> Result<(), Failure> {
        let is_users = |entry| {
            EnvelopeRef::command(entry).is_some() && GroupCommand::in_entry(entry).is_none()
        };
        if let ProtocolInput::Submit(entries) = &input
            && self.engine.now < self.paused_until
            && entries.iter().any(|entry| is_users(&entry.command))
        {
            let what = format!("{node} proposes a command during the pause of a backup");
            return Err(self.engine.failure(Flaw::Invariant, what));
        }
        if self.host(node).inputs.is_empty() {
            self.schedule_delivery(node, Event::Submit);
        }
        let host = self.host(node);
        if let ProtocolInput::Read(reads) = &input {
            host.read_levels.extend(reads.iter().map(|read| (read.ticket, read.level)));
        }
        match (host.inputs.last_mut(), input) {
            (Some(ProtocolInput::Submit(all)), ProtocolInput::Submit(more)) => all.extend(more),
            (Some(ProtocolInput::Read(all)), ProtocolInput::Read(more)) => all.extend(more),
            (_, input) => host.inputs.push(input),
        }
        Ok(())
    }

    fn compute_digest(&mut self, node: NodeId) -> Result<(), Failure> {
        let workload = self.workload;
        let host = self.host(node);
        let replica = host.server.replica();
        let index = replica.applied().0;
        let schema = host.edition as u64;
        let digest = workload.digest(replica.machine());
        let digest = if host.is_checked() { digest } else { None };
        let digest = digest.map(|digest| digest.with_effects(replica.digest_of_effects()));
        let report = digest.map(|digest| Box::new(Report { index, schema, digest }));
        self.step_server(node, Input::DigestComputed(report), None)
    }
}

/// Events, and their checks.
impl<P: LogProtocol> World<'_, P> {
    fn on_server_event(&mut self, node: NodeId, event: server::Event) -> Result<(), Failure> {
        use server::Event;
        match event {
            Event::Attempted(call, entry) => self.record_identities(node, call, entry),
            Event::Applied { entry, reply, batched, .. } => {
                if batched.is_some() && entry.ticket.is_some() {
                    self.engine.counts.count_incident(Incident::Batch);
                }
                return self.on_applied(node, &entry, reply.as_ref());
            }
            Event::Answered { ticket, failure, .. } => self.count_answer(node, ticket, failure),
            Event::Unreadable(_) => self.engine.counts.count_incident(Incident::UnknownCommand),
            Event::Stopped(_) => return self.check_stop(node),
            Event::Compared(_, Verdict::Agrees) => {
                self.engine.counts.count_incident(Incident::Digest)
            }
            Event::Compared(index, Verdict::Disputed(fields) | Verdict::Diverged(fields)) => {
                let remark = self.host(node).snapshot_remark();
                let what = format!(
                    "at {index}, the state of {node}{remark} differs from that of a peer in {fields:?}"
                );
                self.divergence.get_or_insert_with(|| self.engine.failure(Flaw::Divergence, what));
            }
            Event::Resigned(_) => {
                self.engine.counts.count(Fault::Retirement);
                return self.crash(node, CrashKind::Process);
            }
            Event::Started(_)
            | Event::Ignored(_)
            | Event::UnknownRecipient(_)
            | Event::Rerouted
            | Event::ReleasesChanged
            | Event::CaughtUp(_)
            | Event::CallFails
            | Event::VoterTime(_)
            | Event::TimeAdvanced
            | Event::WriteDiscarded(_)
            | Event::WriteRefused(_)
            | Event::Confirmed
            | Event::Transactions(_)
            | Event::Evidence(_)
            | Event::SnapshotDeclined => {}
        }
        Ok(())
    }

    fn record_identities(&mut self, node: NodeId, call: CallId, entry: Bytes) {
        let identity =
            Envelope::of_entry(entry).ok().and_then(|envelope| Identity::of(&envelope.body));
        let (Some(identity), Some(host)) = (identity, self.hosts.get(&node)) else { return };
        for (place, caller) in host.server.callers(call).enumerate() {
            if let Caller::Operation(operation) = caller {
                let key = self.engine.operations.get(*operation).key.clone();
                self.engine
                    .operations
                    .identify(*operation, key.map_or_else(|| identity.at(place), Identity::Key));
            }
        }
    }

    fn count_answer(&mut self, node: NodeId, ticket: Ticket, failure: Option<client::Failure>) {
        if let Some(client::Failure::Refused(SubmitError::TooManyKeys { .. })) = failure {
            self.engine.counts.count_incident(Incident::KeyLimit);
        }
        let host = self.host(node);
        let level = host.read_levels.remove(&ticket);
        if failure.is_some() {
            return;
        }
        match level {
            Some(ReadLevel::Linearizable) if !host.leads() => self.reads.count(Served::Follower),
            Some(ReadLevel::Lease) => self.reads.count(Served::Lease),
            Some(ReadLevel::Stale { .. }) => self.reads.count(Served::Stale),
            Some(ReadLevel::After { .. }) => self.reads.count(Served::After),
            Some(ReadLevel::Linearizable) | None => {}
        }
    }

    fn on_applied(
        &mut self,
        node: NodeId,
        decided: &Decided,
        reply: Option<&Reply>,
    ) -> Result<(), Failure> {
        self.last_progress = self.engine.now;
        let Index(index) = decided.index;
        let digest = decided.command.as_deref().map_or(0, twox_hash::XxHash3_64::oneshot);
        self.engine.note(Some(node), [14, index, digest], || What::Apply {
            index,
            text: describe_entry(decided),
        });
        if self.host(node).is_checked() {
            self.check_agreement(node, decided, reply)
        } else {
            Ok(())
        }
    }

    /// Checks that all replicas apply the same command at an index, and return the same reply.
    fn check_agreement(
        &mut self,
        node: NodeId,
        decided: &Decided,
        reply: Option<&Reply>,
    ) -> Result<(), Failure> {
        let place = self.place_in_log(node, decided);
        if place == self.decided.len() {
            self.check_raise(decided)?;
            self.check_entry_time(decided)?;
            let command = decided.command.clone();
            let reply = reply.cloned();
            self.decided.push(Entry { command, reply });
            return Ok(());
        }
        let known = self.decided.get(place);
        if known.map(|entry| &entry.command) != Some(&decided.command) {
            let what =
                format!("{node} applies another command at {} than the others", decided.index);
            return Err(self.engine.failure(Flaw::Invariant, what));
        }
        if known.and_then(|entry| entry.reply.as_ref()) != reply {
            let index = decided.index;
            let snapshot_remark = self.host(node).snapshot_remark();
            let known = self.decided.get(place);
            let what = format!(
                "{node}{snapshot_remark} answers the command at {index} differently from the others"
            );
            let mut failure = self.engine.failure(Flaw::Divergence, what);
            let known = known.and_then(|entry| entry.reply.as_ref());
            failure.evidence = self.describe_replies(decided, &node.to_string(), [reply, known]);
            return Err(failure);
        }
        Ok(())
    }

    /// Describes a command, and the replies of `who` and of the other replicas.
    fn describe_replies(
        &self,
        decided: &Decided,
        who: &str,
        replies: [Option<&Reply>; 2],
    ) -> Vec<String> {
        let envelope = decided.command.clone().map(Envelope::of_entry);
        let Some(Ok(Envelope { body, .. })) = envelope else { return Vec::new() };
        let identity = Identity::of(&body);
        let (Stamped::InSession { command, .. } | Stamped::Keyed { command, .. }) = body else {
            return Vec::new();
        };
        let (place, command, replies) = first_difference(command, replies);
        let operation =
            identity.and_then(|identity| self.engine.operations.identified(&identity.at(place)));
        let body = Body::Command(command);
        let line = |(who, reply): (&str, Option<Reply>)| {
            let text = reply.map(|reply| log_checker::describe_reply(self.workload, &body, &reply));
            format!("{who}: {}", text.unwrap_or_else(|| "no reply".to_owned()))
        };
        let told = operation.map(|operation| self.describe_operation(operation));
        told.into_iter().chain([who, "others"].into_iter().zip(replies).map(line)).collect()
    }
}

/// Returns the first command of a batch whose replies differ, with its place and these replies.
/// Any other command is returned as it is.
fn first_difference(
    command: Bytes,
    replies: [Option<&Reply>; 2],
) -> (usize, Bytes, [Option<Reply>; 2]) {
    for (place, single) in Batch::in_command(&command).into_iter().flatten().enumerate() {
        let [one, other] = replies.map(|reply| {
            Some(BatchReplies::new(reply?.as_ref().ok()?).nth(place)?.map(Bytes::copy_from_slice))
        });
        if one != other {
            return (place, command.slice_ref(single), [one, other]);
        }
    }
    (0, command, replies.map(Option::<&Reply>::cloned))
}

fn describe_entry(decided: &Decided) -> String {
    let Some(command) = &decided.command else { return "an entry of the protocol".to_owned() };
    let Ok(envelope) = Envelope::of_entry(command.clone()) else {
        return format!("{} bytes", command.len());
    };
    match Identity::of(&envelope.body) {
        None => "opens a session".to_owned(),
        Some(Identity::Request(session, request, _)) => {
            format!("request {} of session {}", request.0, session.0)
        }
        Some(Identity::Key(key)) => format!("key {}", String::from_utf8_lossy(&key)),
    }
}

/// Formats a time in milliseconds with a fraction, for people.
pub(crate) fn milliseconds(at: Time) -> String {
    let microseconds = nanoseconds(at) / 1_000;
    format!("{}.{:03} ms", microseconds / 1_000, microseconds % 1_000)
}
