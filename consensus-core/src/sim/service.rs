//! The parts between callers and the protocol: clients, requests between nodes, and replicas.

use std::time::Duration;

use bytes::Bytes;

use super::{
    Failure, Flaw,
    event::Event,
    host::{ProtocolOutput, Requester},
    log_checker,
    operations::Identity,
    served::Served,
    trace::{What, nanoseconds},
    workload::Body,
    world::{Entry, World},
};
use crate::{
    client::{
        Admin, Answered, Attempt, CallId, ClientEffect, Failure as Refusal, Request, Response,
    },
    codec::{Decode, Encode},
    log::{Decided, Index},
    log_protocol::LogProtocol,
    members::NodeId,
    process::{Input, Submission, Ticket},
    read::{Read, ReadLevel},
    replica::{Body as Stamped, Envelope, Reply},
    state_machine::StateMachine,
    time::Time,
};

impl<P: LogProtocol, S: StateMachine> World<'_, P, S> {
    // Clients.

    /// Runs the timer of a node's client, and sends the requests that are ready.
    pub(super) fn run_client(&mut self, node: NodeId) {
        let now = self.engine.now;
        let host = self.host(node);
        let (local, wall) = (host.machine.clock.now(now), host.machine.clock.wall(now));
        let mut out = Vec::new();
        host.client.tick(local, &mut out);
        host.client.flush(local, wall, &mut out);
        self.carry_out_client_effects(node, out);
    }

    fn carry_out_client_effects(&mut self, node: NodeId, effects: Vec<ClientEffect>) {
        for effect in effects {
            match effect {
                // The client sends the entry again later, when another node may lead.
                ClientEffect::Request { to, request: Request::Propose(entry), .. }
                    if !self.may_send(node, to, &entry) => {}
                ClientEffect::Request { to, attempt, call, request } => {
                    self.record_identity(node, call, &request);
                    let bytes = Bytes::from(request.encoded());
                    self.send_event(node, to, Event::Request { from: node, to, attempt, bytes });
                }
                ClientEffect::Finish { call, result, .. } => {
                    let host = self.host(node);
                    if let Some(operation) = host.calls.remove(&call) {
                        self.end(operation, result);
                    } else if let Some(admin) = host.requests.remove(&call) {
                        self.on_admin_result(&admin, &result);
                    }
                }
            }
        }
    }

    fn record_identity(&mut self, node: NodeId, call: CallId, request: &Request) {
        let Request::Propose(envelope) = request else { return };
        let Some(operation) = self.host(node).calls.get(&call).copied() else { return };
        let envelope = Envelope::decode_all(envelope.clone()).ok();
        if let Some(identity) = envelope.and_then(|envelope| Identity::of(&envelope.body)) {
            self.engine.operations.identify(operation, identity);
        }
    }

    /// Sends a request or a response to another node. It may be lost or late, but is never
    /// duplicated: connections do not repeat messages, and clients rely on that.
    fn send_event(&mut self, from: NodeId, to: NodeId, event: Event) {
        if let Some(at) = self.arrival(from, to) {
            self.engine.schedule(at, event);
        }
    }

    pub(super) fn on_request(
        &mut self,
        from: NodeId,
        to: NodeId,
        attempt: Attempt,
        bytes: Bytes,
    ) -> Result<(), Failure> {
        let now = self.engine.now;
        let host = self.host(to);
        if !host.machine.is_up() || host.adversary.is_some() {
            return Ok(());
        }
        let ticket = host.next_ticket();
        let request = Request::decode_all(bytes).map_err(|error| {
            let what = format!("{to} cannot read a request of {from}: {error}");
            self.engine.failure(Flaw::Invariant, what)
        })?;
        let query = match request {
            Request::Propose(command) => {
                let command = self.host(to).stamped(command, from, now);
                if let Some(refusal) = self.refusal_reason(to, &command) {
                    self.host(to)
                        .requesters
                        .insert(ticket, Requester { node: from, attempt, query: None });
                    self.respond(to, ticket, Err(refusal), None);
                    return Ok(());
                }
                self.host(to).submissions.push(Submission { ticket, command });
                None
            }
            Request::Query { query, level } => {
                self.host(to).reads.push(Read { ticket, level });
                Some((query, level))
            }
            Request::Admin(admin) => {
                self.host(to).admins.push((ticket, admin));
                None
            }
        };
        let host = self.host(to);
        host.requesters.insert(ticket, Requester { node: from, attempt, query });
        if !host.is_batching {
            // Requests that arrive within a short time are passed to the process together.
            host.is_batching = true;
            let (generation, longest) = (host.machine.generation, Duration::from_micros(200));
            let pause = host.machine.random.between(Duration::ZERO, longest);
            self.engine.schedule_in(pause, Event::FlushCalls(to, generation));
        }
        Ok(())
    }

    pub(super) fn on_flush_calls(&mut self, node: NodeId, generation: u64) -> Result<(), Failure> {
        let host = self.host(node);
        if !host.machine.is_running(generation) {
            return Ok(());
        }
        host.is_batching = false;
        let (submissions, reads) =
            (std::mem::take(&mut host.submissions), std::mem::take(&mut host.reads));
        let admins = std::mem::take(&mut host.admins);
        if !submissions.is_empty() {
            self.step(node, Input::Submit(submissions))?;
        }
        if !reads.is_empty() && self.host(node).machine.generation == generation {
            self.step(node, P::read(reads))?;
        }
        for (ticket, admin) in admins {
            if self.host(node).machine.generation == generation {
                self.step(node, P::admin(ticket, admin))?;
            }
        }
        Ok(())
    }

    pub(super) fn on_response(
        &mut self,
        to: NodeId,
        bytes: Bytes,
        seen: Option<Index>,
    ) -> Result<(), Failure> {
        if !self.host(to).machine.is_up() {
            return Ok(());
        }
        let response = Response::decode_all(bytes).map_err(|error| {
            let what = format!("{to} cannot read a response: {error}");
            self.engine.failure(Flaw::Invariant, what)
        })?;
        self.on_answer(to, response, seen);
        self.run_client(to);
        Ok(())
    }

    fn on_answer(&mut self, node: NodeId, response: Response, seen: Option<Index>) {
        let now = self.engine.now;
        let host = self.host(node);
        let local = host.machine.clock.now(now);
        let mut out = Vec::new();
        host.client.answered(local, response.attempt, response.result, &mut out);
        for effect in &out {
            if let ClientEffect::Finish { call, .. } = effect
                && let Some(operation) = self.host(node).calls.get(call).copied()
            {
                self.engine.operations.record_seen(operation, seen);
            }
        }
        self.carry_out_client_effects(node, out);
    }

    /// Sends the answer to the client that waits for it.
    pub(super) fn respond(
        &mut self,
        node: NodeId,
        ticket: Ticket,
        result: Result<Answered, Refusal>,
        seen: Option<Index>,
    ) {
        let Some(requester) = self.host(node).requesters.remove(&ticket) else { return };
        let response = Response { attempt: requester.attempt, result };
        if requester.node == node {
            self.on_answer(node, response, seen);
            return;
        }
        let bytes = Bytes::from(response.encoded());
        let to = requester.node;
        self.send_event(node, to, Event::Response { from: node, to, bytes, seen });
    }

    // Replicas.

    pub(super) fn on_apply(&mut self, node: NodeId, generation: u64) -> Result<(), Failure> {
        let host = self.host(node);
        if !host.machine.is_running(generation) {
            return Ok(());
        }
        host.is_applying = false;
        let mut outputs = std::mem::take(&mut host.inbox);
        while let Some(output) = outputs.pop_front() {
            match output {
                ProtocolOutput::Apply(_) | ProtocolOutput::Take(_)
                    if self.host(node).is_stopped() =>
                {
                    let held = self.hold(node, output);
                    held.into_iter().rev().for_each(|output| outputs.push_front(output));
                }
                ProtocolOutput::Apply(decided) => self.apply(node, &decided)?,
                ProtocolOutput::ReadReady(ticket, at) => {
                    self.host(node).waiting.insert((at, ticket));
                    if self.host(node).is_stopped() {
                        self.refuse_reads(node);
                    }
                }
                ProtocolOutput::Answer(ticket, _) | ProtocolOutput::Done(ticket)
                    if self.finish_shutdown(node, ticket)? =>
                {
                    return Ok(());
                }
                ProtocolOutput::Answer(ticket, error) => {
                    self.respond(node, ticket, Err(Refusal::Refused(error)), None);
                }
                ProtocolOutput::Done(ticket) => {
                    let leader = self.host(node).client.leader();
                    self.respond(node, ticket, Ok(Admin::reply(leader).into()), None);
                }
                ProtocolOutput::Route(leader) => self.host(node).client.route(leader),
                ProtocolOutput::Take(cut) => self.take_snapshot(node, cut),
                ProtocolOutput::Restore(snapshot) => {
                    self.restore(node, snapshot)?;
                    if !self.host(node).machine.is_running(generation) {
                        return Ok(());
                    }
                }
            }
            self.answer_reads(node);
        }
        self.run_client(node);
        Ok(())
    }

    fn apply(&mut self, node: NodeId, decided: &Decided) -> Result<(), Failure> {
        let reply = self.host(node).replica.apply(decided);
        if self.host(node).is_stopped() {
            return self.on_stopped(node, decided);
        }
        self.last_progress = self.engine.now;
        let index = decided.index;
        let digest = decided.command.as_deref().map_or(0, twox_hash::XxHash3_64::oneshot);
        self.engine.note(Some(node), [14, index.0, digest], || What::Apply {
            index: index.0,
            text: describe_entry(decided),
        });
        if self.host(node).is_checked() {
            self.check_agreement(node, decided, reply.as_ref())?;
        }
        if let (Some(ticket), Some(reply)) = (decided.ticket, reply) {
            let index = Some(decided.index);
            let answered = reply.map(|reply| Answered { reply, index });
            self.respond(node, ticket, answered.map_err(Refusal::Rejected), None);
        }
        Ok(())
    }

    /// Checks that all replicas apply the same command at an index, and return the same reply.
    fn check_agreement(
        &mut self,
        node: NodeId,
        decided: &Decided,
        reply: Option<&Reply>,
    ) -> Result<(), Failure> {
        let place = (decided.index.0 as usize).saturating_sub(1);
        if place == self.decided.len() {
            self.check_raise(decided)?;
            self.check_entry_time(decided)?;
            let (command, reply) = (decided.command.clone(), reply.cloned());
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
            let (index, snapshot_remark) = (decided.index, self.host(node).snapshot_remark());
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
        let envelope = decided.command.clone().map(Envelope::decode_all);
        let Some(Ok(Envelope { body, .. })) = envelope else { return Vec::new() };
        let operation =
            Identity::of(&body).and_then(|identity| self.engine.operations.identified(&identity));
        let (Stamped::InSession { command, .. } | Stamped::Keyed { command, .. }) = body else {
            return Vec::new();
        };
        let body = Body::Command(command);
        let line = |(who, reply): (&str, Option<&Reply>)| {
            let text = reply.map(|reply| log_checker::describe_reply(self.workload, &body, reply));
            format!("{who}: {}", text.unwrap_or_else(|| "no reply".to_owned()))
        };
        let told = operation.map(|operation| self.describe_operation(operation));
        told.into_iter().chain([who, "others"].into_iter().zip(replies).map(line)).collect()
    }

    fn answer_reads(&mut self, node: NodeId) {
        loop {
            let host = self.host(node);
            let applied = host.replica.applied();
            let Some((at, ticket)) = host.waiting.first().copied() else { return };
            if at > applied {
                return;
            }
            host.waiting.remove(&(at, ticket));
            let query = host.requesters.get(&ticket).and_then(|requester| requester.query.clone());
            let Some((query, level)) = query else { continue };
            let leads = host.leads();
            let answer = host.replica.query(&query);
            match level {
                ReadLevel::Linearizable if leads => {}
                ReadLevel::Linearizable => self.reads.count(Served::Follower),
                ReadLevel::Lease => self.reads.count(Served::Lease),
                ReadLevel::Stale { .. } => self.reads.count(Served::Stale),
                ReadLevel::After { .. } => self.reads.count(Served::After),
            }
            let answered = answer.map(|reply| Answered { reply, index: Some(applied) });
            self.respond(node, ticket, answered.map_err(Refusal::Rejected), Some(applied));
        }
    }
}

fn describe_entry(decided: &Decided) -> String {
    let Some(command) = &decided.command else { return "an entry of the protocol".to_owned() };
    let Ok(envelope) = Envelope::decode_all(command.clone()) else {
        return format!("{} bytes", command.len());
    };
    match Identity::of(&envelope.body) {
        None => "opens a session".to_owned(),
        Some(Identity::Request(session, request)) => {
            format!("request {} of session {}", request.0, session.0)
        }
        Some(Identity::Key(key)) => format!("key {}", String::from_utf8_lossy(&key)),
    }
}

/// Formats a time in milliseconds with a fraction, for people.
pub(super) fn milliseconds(at: Time) -> String {
    let microseconds = nanoseconds(at) / 1_000;
    format!("{}.{:03} ms", microseconds / 1_000, microseconds % 1_000)
}
