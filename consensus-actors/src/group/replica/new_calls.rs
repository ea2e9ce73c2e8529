//! Passes the calls of this node through the group's gate to its server.

use std::{mem, time::Duration};

use consensus_core::{
    Outcome, Time,
    client::{Ask, CallError, Sender},
    operation_name,
    server::{Effect, Event, Input},
    sorted,
};

use super::{ReplicaContext, ReplicaHost};
use crate::{
    base::error::{Code, Error, Result},
    group::calls::{
        call::Answer, call_gate::Released, encoding::operation, pending_call::PendingCall,
        source::Source,
    },
};

impl ReplicaHost {
    pub(super) fn start_calls(&mut self, now: Time) {
        self.gate.sync_time_ms = self.context.reports.sync_time_ms().into();
        let mut calls = mem::take(&mut self.new_calls);
        if let Some(open_calls) = &self.open_calls {
            open_calls.add(now, self.server.config().deadline, &mut calls);
        }
        // Only commands of one sender share a batch. Those of the framework keep no order.
        let is_of_program = |call: &PendingCall| call.source != Source::Framework;
        if !calls.is_sorted_by_key(is_of_program) {
            sorted::sort_by_key(&mut calls, is_of_program);
        }
        for mut call in calls.drain(..) {
            let ReplicaContext { group, name, peer_table, .. } = &self.context;
            // Other refused nodes find no leader, but this one is its own.
            if let Some(reason) = peer_table.alone_by_mistake() {
                call.refuse(Error::new(Code::NoPart, format!("call another node: {reason}")));
                continue;
            }
            if let Err(error) = call.eventual.apply_to_log(&mut call.ask, call.after, *group, name)
            {
                call.refuse(error);
                continue;
            }
            let mut timeout = call.deadline.unwrap_or_else(|| self.server.config().deadline);
            if matches!(call.ask, Ask::Keyed { .. }) {
                // Another call may use the key meanwhile, and this one must still find it.
                timeout = timeout.min(self.server.rules().key_lifetime());
            }
            if let Some(fence) = call.fence.take() {
                fence.add_token(&mut call, self.context.group, self.server.rules().versions());
            }
            let is_for_run = self.context.kind.is_workflow() && call.may_change_lane();
            if is_for_run {
                call.source = self.source_for_run(&call);
            }
            let may_be_locked = self.server.may_be_locked(operation(&call.ask));
            match self.gate.try_admit(now, &mut call, timeout, may_be_locked) {
                Ok(()) => self.start_call(now, call),
                Err(demand) if is_for_run => self.gate.hold_for_run(now, call, demand),
                Err(demand) => self.gate.hold(now, call, demand),
            }
        }
        self.new_calls = calls;
    }

    /// Chooses the lane of a command for a run. A signal or an order must not wait behind a flood of
    /// new runs, but no command may overtake an earlier one for the same run.
    fn source_for_run(&self, call: &PendingCall) -> Source {
        let starts = self.context.kind.state.effects.commands;
        let name = operation_name(operation(&call.ask));
        let steers_run = name.is_some_and(|name| !starts.contains(&name));
        self.gate.source_ahead_of(call).unwrap_or(if steers_run {
            Source::Step
        } else {
            call.source
        })
    }

    #[inline(always)]
    fn start_call(&mut self, now: Time, call: PendingCall) {
        let PendingCall {
            ask, may_batch, source, age_ms, deadline, answer: caller, parent, ..
        } = call;
        // A backlog of runs admits the starts of some tenants, but only whole batches.
        let may_batch = may_batch && !parent.is_traced() && !self.replica().has_backlog_of_runs();
        let sender = match source {
            Source::Caller | Source::Step => Sender::Caller,
            Source::Sink => Sender::Sink,
            Source::Framework => Sender::Framework,
        };
        let parent = parent.named_after(&ask);
        if let Some(disk) = &self.on_disk {
            disk.prefetch_for_call(&ask);
        }
        self.step(now, Input::Call { ask, caller, deadline, may_batch, sender });
        if may_batch {
            return;
        }
        let Some(Effect::Note(Event::Started(call))) = self.effects.last() else { return };
        if age_ms > 0 {
            self.server.backdate(*call, Duration::from_millis(age_ms.into()));
        }
        if parent.is_traced() {
            self.spans.on_call(*call, parent);
        }
    }

    /// Starts and refuses the calls whose wait at the gate is over.
    #[cold]
    pub(super) fn release_calls(&mut self, now: Time) {
        loop {
            let Released { admitted, refused, expired } = self.gate.release(now);
            for call in refused.into_iter().chain(expired) {
                let answer = self.explain_refusal(&call.ask);
                call.answer.send(answer);
            }
            if admitted.is_empty() {
                return;
            }
            for call in admitted {
                self.start_call(now, call);
            }
            // Some calls end at once, and so make room again.
            self.step(now, Input::Flush);
            self.carry_out(now);
        }
    }

    /// Calls also pile up at the gate if the group has no leader, or if their key stays locked.
    fn explain_refusal(&self, ask: &Ask) -> Result<Answer> {
        let name = &self.context.name;
        if self.server.leader().is_none() {
            self.explain_failure(Err(CallError::Deadline {
                leader: None,
                outcome: Outcome::NotApplied,
            }))
        } else if self.server.may_be_locked(operation(ask)) {
            Err(Error::overloaded(format_args!("calls to this locked state of {name:?}")))
        } else {
            Err(Error::overloaded(format_args!("calls to {name:?}")))
        }
    }
}
