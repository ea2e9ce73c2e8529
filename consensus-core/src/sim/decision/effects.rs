//! How a node carries out the effects of its roles: records, messages, and answers to callers.

use std::{mem, time::Duration};

use bytes::Bytes;

use super::{
    script::PlannedCall,
    world::{DecisionWorld, Event},
};
use crate::{
    contract::{
        error::Outcome,
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects, Input, RoleId, Submission, Ticket, Token},
    },
    protocols::sim_hooks::{
        decision::{Deciding, DecisionJudge},
        fault::Fault,
    },
    sim::{
        Failure,
        common::{group::Group, machine::CrashPoint, operations::Ended, trace::What},
        workloads::workload::Body,
    },
};

/// By which factor a sync takes longer while the disk is slow.
const SLOW_TIMES: u32 = 30;

impl<P: Deciding> DecisionWorld<'_, P> {
    /// Carries out the effects of a step in order. The process may crash between any two.
    pub(crate) fn carry_out(
        &mut self,
        node: NodeId,
        seat: RoleId,
        mut out: Effects<P>,
    ) -> Result<(), Failure> {
        let mut left = match self.host(node).machine.planned_crash {
            Some(CrashPoint::Before) if !out.is_empty() => {
                self.engine.counts.count(Fault::CrashBefore);
                return self.crash(node);
            }
            Some(CrashPoint::Between(effects)) => effects,
            Some(CrashPoint::Before | CrashPoint::After | CrashPoint::Torn) | None => u64::MAX,
        };
        let generation = self.host(node).machine.generation;
        for effect in out.drain() {
            if left == 0 {
                self.engine.counts.count(Fault::CrashBetween);
                return self.crash(node);
            }
            left -= 1;
            self.carry_out_one(node, seat, effect)?;
            if !self.host(node).machine.is_running(generation) {
                return Ok(());
            }
        }
        Ok(())
    }

    fn carry_out_one(
        &mut self,
        node: NodeId,
        seat: RoleId,
        effect: Effect<P>,
    ) -> Result<(), Failure> {
        match effect {
            Effect::Persist { token, record } => {
                self.host(node).role(seat).push(token, &record);
                self.engine.note(Some(node), [5, u64::from(seat.0), token.0], || What::Persist {
                    token: token.0,
                    text: P::describe_record(&record),
                });
                self.begin_commit(node, seat);
            }
            Effect::Send { to, message, after } => {
                let role = self.host(node).role(seat);
                match after.filter(|token| *token > role.notified) {
                    Some(token) => role.held.push_back((token, to, message)),
                    None => self.send_message(node, to, &message)?,
                }
            }
            Effect::Apply(decided) => {
                for value in decided.into_iter().filter_map(|entry| entry.command) {
                    self.apply(node, value);
                }
            }
            Effect::ReadReady { ticket, at: Index::ZERO } => {
                self.answer(node, ticket, Ended::Ok(Bytes::new()));
            }
            Effect::ReadReady { ticket, .. } => {
                self.host(node).ready.push(ticket);
                self.answer_ready(node);
            }
            Effect::Answer { ticket, error } => {
                let ended = match error.outcome() {
                    Outcome::NotApplied => Ended::NotApplied(error.to_string()),
                    Outcome::Applied | Outcome::Unknown => Ended::Unknown(error.to_string()),
                };
                self.answer(node, ticket, ended);
            }
            Effect::Compact { before } => self.host(node).role(seat).compact(before),
            Effect::Done { .. } | Effect::Route { .. } | Effect::Snapshot(_) => {
                unreachable!("a protocol that decides one value has no leader and no log")
            }
        }
        Ok(())
    }

    fn apply(&mut self, node: NodeId, value: Bytes) {
        let digest = twox_hash::XxHash3_64::oneshot(&value);
        self.engine.note(Some(node), [6, 1, digest], || What::Apply {
            index: 1,
            text: super::checker::describe_answer(&value),
        });
        self.host(node).applied = Some(value);
        self.answer_ready(node);
    }

    fn answer_ready(&mut self, node: NodeId) {
        let host = self.host(node);
        let Some(value) = host.applied.clone() else { return };
        for ticket in mem::take(&mut host.ready) {
            self.answer(node, ticket, Ended::Ok(value.clone()));
        }
    }

    fn answer(&mut self, node: NodeId, ticket: Ticket, ended: Ended) {
        if let Some(operation) = self.host(node).open.remove(&ticket) {
            self.end(node, operation, ended);
        }
    }

    // Disks.

    /// Starts to write the records that a role handed over, unless a write is in progress.
    fn begin_commit(&mut self, node: NodeId, seat: RoleId) {
        let (shortest, longest) = self.script.environment.sync;
        let now = self.engine.now;
        let host = self.host(node);
        if mem::replace(&mut host.role(seat).is_committing, true) {
            return;
        }
        let pause = host.machine.random.between(shortest, longest);
        let times = if host.machine.is_slow(now) { SLOW_TIMES } else { 1 };
        let generation = host.machine.generation;
        self.engine.schedule_in(pause * times, Event::Commit(node, seat, generation));
    }

    pub(crate) fn on_commit(
        &mut self,
        node: NodeId,
        seat: RoleId,
        generation: u64,
    ) -> Result<(), Failure> {
        let now = self.engine.now;
        let timeout = self.script.environment.election_timeout;
        let host = self.host(node);
        // Some syncs cover only the older part of the records.
        let waiting = host.role(seat).waiting();
        let part = if host.machine.random.below(4) == 0 {
            1 + host.machine.random.place(waiting)
        } else {
            waiting
        };
        let role = host.role(seat);
        role.is_committing = false;
        let upto = role.write(part);
        let is_late = host.machine.is_late(now);
        self.engine
            .note(Some(node), [7, u64::from(seat.0), upto.0], || What::Durable { upto: upto.0 });
        if self.host(node).machine.planned_crash == Some(CrashPoint::After) {
            self.engine.counts.count(Fault::CrashAfter);
            return self.crash(node);
        }
        if is_late {
            self.engine.counts.count(Fault::LateCompletion);
        }
        let longest = if is_late { timeout } else { Duration::from_micros(100) };
        let pause = self.host(node).machine.random.between(Duration::ZERO, longest);
        self.engine.schedule_in(pause, Event::Persisted(node, seat, generation, upto));
        if self.host(node).role(seat).waiting() > 0 {
            self.begin_commit(node, seat);
        }
        Ok(())
    }

    pub(crate) fn on_persisted(
        &mut self,
        node: NodeId,
        seat: RoleId,
        upto: Token,
    ) -> Result<(), Failure> {
        let role = self.host(node).role(seat);
        role.notified = role.notified.max(upto);
        let verdict = self.judge.durable(node, seat, upto);
        self.check_verdict(verdict)?;
        while let Some((_, to, message)) = {
            let role = self.host(node).role(seat);
            let notified = role.notified;
            role.held.pop_front_if(|(token, ..)| *token <= notified)
        } {
            self.send_message(node, to, &message)?;
        }
        self.step(node, seat, Input::Persisted { upto })
    }

    // Callers.

    pub(crate) fn on_call(&mut self, number: usize) -> Result<(), Failure> {
        let Some(planned_call) = self.script.planned_calls.get(number).copied() else {
            return Ok(());
        };
        let nodes: Vec<NodeId> = self.hosts.keys().copied().collect();
        let node = nodes.get(planned_call.node as usize % nodes.len().max(1)).copied();
        self.call(node.expect("a plan has nodes"), planned_call)
    }

    /// Sends a caller's request to a node.
    pub(crate) fn call(&mut self, node: NodeId, planned_call: PlannedCall) -> Result<(), Failure> {
        let value = planned_call.proposes.map(|number| Bytes::from(format!("v{number}")));
        let body = match &value {
            Some(value) => Body::Command(value.clone()),
            None => Body::Query(Bytes::new()),
        };
        let now = self.engine.now;
        let text = super::checker::describe_operation(&body);
        let deadline = now + planned_call.time_limit;
        let operation = self.engine.operations.begin(now, body, None, deadline);
        let process = self.engine.operations.get(operation).process;
        let number = operation as u64;
        self.engine.note(Some(node), [11, number, process], || What::Call {
            operation: number,
            process,
            text,
        });
        let host = self.host(node);
        if !host.machine.is_up() || host.machine.paused_events.is_some() {
            self.end(node, operation, Ended::NotApplied("the node does not answer".to_owned()));
            return Ok(());
        }
        let ticket = Ticket(number);
        host.open.insert(ticket, operation);
        self.engine.schedule(deadline, Event::Deadline(operation));
        let input = match value {
            Some(command) => Input::Submit(vec![Submission { ticket, command }]),
            None => P::read(ticket),
        };
        self.step(node, P::ASKED, input)
    }

    /// Ends an operation that was not answered in time.
    pub(crate) fn on_deadline(&mut self, operation: usize) {
        let ticket = Ticket(operation as u64);
        let waits = |(node, host): (&NodeId, &super::host::MultiRoleHost<P>)| {
            host.open.contains_key(&ticket).then_some(*node)
        };
        if let Some(node) = self.hosts.iter().find_map(waits) {
            self.host(node).open.remove(&ticket);
            self.end(node, operation, Ended::Unknown("no answer before the deadline".to_owned()));
        }
    }
}
