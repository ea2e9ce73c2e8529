//! Writing records to a node's disk, and the messages that wait until records are durable.

use std::time::Duration;

use super::journal_disk::{Committed, CrashKind};
use crate::{
    contract::{
        membership::voters::NodeId,
        process::{Input, Token},
    },
    protocols::{
        log_protocol::LogProtocol,
        sim_hooks::{fault::Fault, log::Judge},
    },
    sim::{
        Failure, Flaw,
        common::{group::Group, machine::CrashPoint, trace::What},
        log::{event::Event, world::World},
    },
};

impl<P: LogProtocol> World<'_, P> {
    /// Starts to write the records that were handed over, unless a write is in progress.
    pub(crate) fn begin_commit(&mut self, node: NodeId) {
        let (shortest, longest) = self.script.environment.sync;
        let now = self.engine.now;
        let host = self.host(node);
        if host.is_committing {
            return;
        }
        host.is_committing = true;
        let mut pause = host.machine.random.between(shortest, longest);
        let is_slow = host.machine.is_slow(now);
        if is_slow {
            let rest = host.machine.slow_until.since(now);
            pause = if host.is_disk_stalled { rest } else { pause * 50 };
        }
        let generation = host.machine.generation;
        self.engine.schedule_in(pause, Event::Commit(node, generation));
    }

    pub(crate) fn on_commit(&mut self, node: NodeId) -> Result<(), Failure> {
        let now = self.engine.now;
        let host = self.host(node);
        host.is_committing = false;
        let planned_crash = host.machine.planned_crash;
        // A commit takes a write and a sync, and more changes if it begins a segment.
        let stop = match planned_crash {
            Some(CrashPoint::Between(pick)) => Some(if pick < 4 { 1 } else { pick - 4 }),
            // While the disk is slow, a longer write may still come.
            Some(CrashPoint::Torn) if host.journal_disk.can_tear(host.machine.is_slow(now)) => {
                Some(1)
            }
            Some(CrashPoint::Torn | CrashPoint::Before | CrashPoint::After) | None => None,
        };
        if let Some(changes) = stop {
            self.engine.counts.count(Fault::CrashBetween);
            self.host(node).journal_disk.disk().stop_after(changes);
        }
        let committed = self.host(node).journal_disk.commit();
        if self.host(node).journal_disk.take_misdirected() {
            self.engine.counts.count(Fault::MisdirectedWrite);
            self.host(node).is_disk_damaged = true;
        }
        let is_torn = stop.is_some() || matches!(committed, Committed::Failed(_));
        let host = self.host(node);
        host.is_overwritten |= is_torn && host.is_disk_damaged;
        if stop.is_some() {
            return self.crash(node, CrashKind::Power);
        }
        match committed {
            Committed::Durable(upto) => self.on_durable(node, upto, planned_crash),
            Committed::Full => {
                let host = self.host(node);
                let told = std::mem::replace(&mut host.is_full, true);
                if !told {
                    self.engine.counts.count(Fault::DiskFull);
                }
                let host = self.host(node);
                host.is_committing = true;
                let generation = host.machine.generation;
                let pause = self.script.environment.election_timeout / 4;
                self.engine.schedule_in(pause, Event::Commit(node, generation));
                if told { Ok(()) } else { self.step(node, P::storage_full(true)) }
            }
            Committed::Failed(reason) => {
                if let Some(fault) = self.host(node).planned_disk_fault.take() {
                    self.engine.counts.count(fault);
                }
                self.fail_disk(node, &reason)
            }
            Committed::Refused(reason) => {
                let what = format!("{node} cannot write a record: {reason}");
                Err(self.engine.failure(Flaw::Durability, what))
            }
        }
    }

    fn on_durable(
        &mut self,
        node: NodeId,
        upto: Token,
        planned_crash: Option<CrashPoint>,
    ) -> Result<(), Failure> {
        self.engine.note(Some(node), [7, upto.0, 0], || What::Durable { upto: upto.0 });
        if planned_crash == Some(CrashPoint::After) {
            self.engine.counts.count(Fault::CrashAfter);
            return self.crash(node, CrashKind::Power);
        }
        let timeout = self.script.environment.election_timeout;
        let now = self.engine.now;
        let host = self.host(node);
        let is_late = host.machine.is_late(now);
        let longest = if is_late { timeout } else { Duration::from_micros(200) };
        let pause = host.machine.random.between(Duration::ZERO, longest);
        let generation = host.machine.generation;
        let was_full = std::mem::take(&mut host.is_full);
        if is_late {
            self.engine.counts.count(Fault::LateCompletion);
        }
        self.engine.schedule_in(pause, Event::Persisted(node, generation, upto));
        if self.host(node).journal_disk.is_busy() {
            self.begin_commit(node);
        }
        if was_full { self.step(node, P::storage_full(false)) } else { Ok(()) }
    }

    /// Ends a process whose disk has failed, since the contents of the disk are uncertain.
    pub(crate) fn fail_disk(&mut self, node: NodeId, reason: &str) -> Result<(), Failure> {
        let power = self.host(node).machine.random.below(2) == 0;
        self.engine.note(Some(node), [8, u64::from(power), 0], || What::Down {
            text: format!("its disk failed: {reason}"),
        });
        self.crash(node, if power { CrashKind::Power } else { CrashKind::Process })
    }

    pub(crate) fn on_persisted(&mut self, node: NodeId, upto: Token) -> Result<(), Failure> {
        let host = self.host(node);
        host.durable = host.durable.max(upto);
        let durable = host.durable;
        // Each message is checked against the records that were durable when its own record was.
        // Later records may have replaced that one.
        while let Some((token, to, message)) =
            self.host(node).held.pop_front_if(|(token, ..)| *token <= durable)
        {
            self.check_durable(node, token)?;
            self.send_message(node, to, &message)?;
        }
        self.check_durable(node, durable)?;
        self.step(node, Input::Persisted { upto })
    }

    fn check_durable(&mut self, node: NodeId, upto: Token) -> Result<(), Failure> {
        if !self.host(node).is_checked() {
            return Ok(());
        }
        let verdict = self.judge.durable(node, upto);
        self.check_verdict(verdict)
    }
}
