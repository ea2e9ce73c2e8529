//! Callers: what they ask nodes for, and how their operations end.

use super::{event::Event, script::RequestedLevel, world::World};
use crate::{
    base::time::Time,
    client::{Answered, Ask, CallError},
    contract::{error::Outcome, membership::voters::NodeId, read::ReadLevel},
    protocols::log_protocol::LogProtocol,
    sim::{
        common::{
            operations::{Asked, Ended, rejection},
            trace::What,
        },
        node::host::Caller,
        workloads::{transactional, workload::Body},
    },
    state::replica::Rejection,
};

impl<P: LogProtocol> World<'_, P> {
    pub(crate) fn on_call(&mut self, call: usize) {
        let Some(planned) = self.script.calls.get(call).cloned() else { return };
        let nodes = self.responsive_nodes();
        let Some(node) = nodes.get(planned.pick as usize % nodes.len().max(1)).copied() else {
            // No node can be called.
            let pause = self.script.environment.election_timeout / 4;
            self.engine.schedule_in(pause, Event::Call(call));
            return;
        };
        let deadline = self.engine.now + planned.time_limit;
        let (level, after) = self.level(planned.read_level);
        let operation =
            self.engine.operations.begin(self.engine.now, planned.body, planned.key, deadline);
        let asked = self.engine.operations.get_mut(operation);
        asked.level = level;
        asked.after = after;
        asked.clocks_betray = self.script.environment.leases.has_excess_drift;
        self.note_call(node, operation);
        self.send_operation(node, operation);
    }

    /// Returns the level at which a query reads, and the operation whose token it uses, if it uses
    /// one.
    fn level(&self, requested: RequestedLevel) -> (ReadLevel, Option<usize>) {
        match requested {
            RequestedLevel::Level(level) => (level, None),
            RequestedLevel::AfterCommand(pick) => match self.engine.operations.token(pick) {
                Some((operation, index)) => (ReadLevel::After { index }, Some(operation)),
                None => (ReadLevel::Linearizable, None),
            },
        }
    }

    fn responsive_nodes(&self) -> Vec<NodeId> {
        let nodes = self
            .hosts
            .iter()
            .filter(|(node, host)| host.machine.is_responsive() && self.must_serve(**node));
        nodes.map(|(node, _)| *node).collect()
    }

    /// Records a call in the trace.
    fn note_call(&mut self, node: NodeId, operation: usize) {
        let Asked { process, body, level, .. } = self.engine.operations.get(operation).clone();
        let workload = self.workload;
        self.engine.note(Some(node), [12, operation as u64, process], || What::Call {
            operation: operation as u64,
            process,
            text: transactional::describe(workload, &body) + &describe_level(&body, level),
        });
    }

    /// Sends an operation to a node.
    fn send_operation(&mut self, node: NodeId, operation: usize) {
        if self.lacks_command(node, operation) {
            return self.end(operation, Err(CallError::Rejected(Rejection::Malformed)));
        }
        let asked = self.engine.operations.get(operation);
        let now = self.engine.now;
        let mut time_limit = asked.deadline.since(now);
        let ask = match (&asked.body, &asked.key) {
            (Body::Query(query), _) => Ask::Query { query: query.clone(), level: asked.level },
            (Body::Command(command), None) => Ask::Command(command.clone()),
            (Body::Command(command), Some(key)) => {
                // With an idempotency key, the caller may retry at another node. So the first one
                // gets half of the time.
                time_limit = time_limit / 2 + self.script.environment.election_timeout / 8;
                Ask::Keyed { key: key.clone(), command: command.clone() }
            }
        };
        self.host(node).calls.insert(operation);
        self.queue_call(node, ask, Caller::Operation(operation), time_limit);
    }

    /// Ends an operation, or asks another node where its key allows that.
    pub(crate) fn end(&mut self, operation: usize, result: Result<Answered, CallError>) {
        let ended = match result {
            Ok(Answered { reply, index }) => {
                self.engine.operations.record_token(operation, index);
                Ended::Ok(reply)
            }
            Err(CallError::Rejected(Rejection::Undone)) => Ended::Undone,
            Err(error) => match error.outcome() {
                Outcome::Applied => Ended::Applied(rejection(&error)),
                Outcome::NotApplied if matches!(error, CallError::Unanswered(_)) => {
                    Ended::Unanswered(rejection(&error))
                }
                Outcome::NotApplied if self.engine.operations.get(operation).may_be_in_log => {
                    Ended::Unknown(error.to_string())
                }
                Outcome::NotApplied => Ended::NotApplied(error.to_string()),
                Outcome::Unknown => return self.on_unknown_outcome(operation, error.to_string()),
            },
        };
        self.finish(operation, ended);
    }

    fn finish(&mut self, operation: usize, ended: Ended) {
        let workload = self.workload;
        let asked = self.engine.operations.get(operation);
        let body = asked.body.clone();
        let deadline = asked.deadline;
        let (code, digest) = match &ended {
            Ended::Ok(reply) => (0, twox_hash::XxHash3_64::oneshot(reply)),
            Ended::Applied(_) | Ended::Undone | Ended::Unanswered(_) => (1, 0),
            Ended::NotApplied(_) => (2, 0),
            Ended::Unknown(_) => (3, 0),
        };
        self.engine.note(None, [13, operation as u64, code ^ digest], || What::Return {
            operation: operation as u64,
            text: match &ended {
                Ended::Ok(reply) => transactional::describe_reply(workload, &body, reply),
                Ended::Applied(why) => format!("applied, no reply: {why}"),
                Ended::Undone => "panicked and undone".to_owned(),
                Ended::Unanswered(why) => format!("no answer: {why}"),
                Ended::NotApplied(why) => format!("not applied: {why}"),
                Ended::Unknown(why) => format!("unknown: {why}"),
            },
        });
        let probed = self.engine.operations.take_probe(operation);
        let was_answered = !matches!(ended, Ended::NotApplied(_) | Ended::Unknown(_));
        self.engine.operations.end(operation, self.engine.now, ended);
        // The node's session may have expired, or too many calls may be waiting. A later attempt
        // succeeds.
        if let (Some(node), false) = (probed, was_answered) {
            self.engine.operations.add_probe_retry(node);
            let pause = self.script.environment.election_timeout / 4;
            self.engine.schedule_in(pause, Event::Probe(node, body, deadline));
        }
    }

    /// Handles the end of the node that was asked: the outcome of the operation is unknown.
    pub(crate) fn interrupt(&mut self, operation: usize) {
        let why = "the node that received the call has stopped";
        self.on_unknown_outcome(operation, why.to_owned());
    }

    fn on_unknown_outcome(&mut self, operation: usize, why: String) {
        let asked = self.engine.operations.get_mut(operation);
        asked.may_be_in_log = true;
        let again = asked.deadline > self.engine.now && asked.returned.is_none();
        let keyed = asked.key.is_some();
        let is_query = matches!(asked.body, Body::Query(_));
        let nodes = self.responsive_nodes();
        let next = nodes.get(operation % nodes.len().max(1)).copied();
        match next {
            Some(node) if again && (keyed || is_query) => self.send_operation(node, operation),
            Some(_) | None => self.finish(operation, Ended::Unknown(why)),
        }
    }

    /// Asks every node for each probe, after all faults are repaired.
    pub(crate) fn probe(&mut self) {
        let deadline = self.engine.now + self.service_within();
        for node in self.serving_nodes() {
            for body in self.script.probes.clone() {
                self.send_probe(node, body, deadline);
            }
        }
    }

    pub(crate) fn on_probe(&mut self, node: NodeId, body: Body, deadline: Time) {
        // The probe stays unanswered, and the run fails because of that.
        if deadline <= self.engine.now {
            return;
        }
        if !self.host(node).machine.is_up() && self.must_serve(node) {
            let pause = self.script.environment.election_timeout / 4;
            self.engine.schedule_in(pause, Event::Probe(node, body, deadline));
            return;
        }
        self.engine.operations.remove_probe_retry(node);
        // The node may have been removed meanwhile, or may have found that a fault has damaged its
        // disk.
        if self.must_serve(node) {
            self.send_probe(node, body, deadline);
        }
    }

    /// Asks a node for an operation that it must answer.
    fn send_probe(&mut self, node: NodeId, body: Body, deadline: Time) {
        let operation = self.engine.operations.begin(self.engine.now, body, None, deadline);
        self.note_call(node, operation);
        self.engine.operations.add_probe(node, operation);
        self.send_operation(node, operation);
    }
}

/// Describes the level of a query, if it is weaker than linearizable.
pub(crate) fn describe_level(body: &Body, level: ReadLevel) -> String {
    match level {
        _ if matches!(body, Body::Command(_)) => String::new(),
        ReadLevel::Linearizable => String::new(),
        ReadLevel::Lease => " (from a lease)".to_owned(),
        ReadLevel::Stale { max_lag } => format!(" (at most {max_lag:?} old)"),
        ReadLevel::After { index } => format!(" (after {index})"),
    }
}
