//! How a host runs its process: it passes inputs to it, carries out its effects, and restarts it.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;

use super::journal_disk::CrashKind;
use crate::{
    base::{
        codec::{Decode, Encode},
        sorted::SortedMap,
    },
    contract::{
        membership::voters::NodeId,
        process::{Effect, Effects, Input, Token},
    },
    protocols::{
        log_protocol::{LogConfig, LogProtocol},
        sim_hooks::{
            fault::{Fault, Faults},
            log::Judge,
        },
    },
    server::ProtocolOutput,
    sim::{
        Failure, Flaw,
        common::{
            group::Group,
            machine::{CrashPoint, ProcessState},
            trace::What,
        },
        log::{
            event::{Event, PeerReport},
            world::World,
        },
    },
};

impl<P: LogProtocol> World<'_, P> {
    /// Returns the configuration of a node's process.
    fn log_config(&self, node: NodeId) -> LogConfig {
        let environment = &self.script.environment;
        let generation = self.hosts.get(&node).map_or(0, |host| host.machine.generation);
        let mut config = LogConfig::new(node, self.group, self.first_membership(node));
        config.seed = self.plan.seed() << 8 | node.number();
        config.reads_from = generation << 32;
        config.election_timeout = environment.election_timeout;
        config.heartbeat = environment.heartbeat;
        config.pre_vote = environment.pre_vote;
        config.check_quorum = environment.checks_quorum(node.number());
        config.lease = environment.leases.are_kept_by(node.number());
        config.clock_drift = environment.leases.clock_drift();
        config.rests = environment.may_quiesce;
        config.priority = environment.priority(node.number());
        config.phase1 = environment.quorums.map(|(phase1, _)| phase1);
        config.phase2 = environment.quorums.map(|(_, phase2)| phase2);
        config.append_bytes_max = environment.append_bytes_max;
        config.append_window = environment.append_window;
        config.append_window_bytes = environment.append_window_bytes;
        config.catch_up_slack = environment.catch_up_slack;
        config.snapshot_entries = environment.snapshots.entries;
        config.snapshot_bytes = environment.snapshots.bytes;
        config.snapshot_window = environment.snapshots.window;
        config.tail_entries = environment.snapshots.tail_entries;
        config.tail_bytes = environment.snapshots.tail_bytes;
        config.fed_bytes = environment.snapshots.fed_bytes;
        config.byzantine = self
            .script
            .byzantine
            .as_ref()
            .map(|byzantine| byzantine.config(self.workload.state_type(), node));
        #[cfg(feature = "mutants")]
        {
            config.bug = self.plan.bug();
        }
        config
    }

    /// Starts a node's process from what its disk holds.
    pub(crate) fn start(&mut self, node: NodeId) -> Result<(), Failure> {
        let now = self.engine.now;
        self.prepare_release(node);
        self.host(node).prepare_start(now);
        let config = self.log_config(node);
        self.schedule_first_tick(node);
        if self.host(node).adversary.is_some() {
            return Ok(());
        }

        let mut opened = self.host(node).journal_disk.open();
        if opened.is_ok() && !self.check_disk_identity(node)? {
            opened = self.host(node).journal_disk.open();
        }
        let durable = self.host(node).durable;
        let records = match opened {
            Ok(records) => records,
            Err(error) => return self.mark_lost(node, error.to_string()),
        };
        let upto = records.last().map(|(token, _)| *token).unwrap_or_default();
        // Its peers know of a longer journal, and refuse the node as they refuse one with an older
        // disk.
        if upto < durable && self.host(node).is_overwritten {
            let why = format!("its journal ends at record {}, and a later one is lost", upto.0);
            return self.mark_lost(node, why);
        }
        if upto < durable {
            let what = format!(
                "record {} of {node} was durable, but its journal now ends at {}",
                durable.0, upto.0
            );
            return Err(self.engine.failure(Flaw::Durability, what));
        }
        let decoded = self.decode_records(node, records)?;
        let local = self.host(node).machine.clock.now(now);
        let config = P::configure(&config).expect("the simulator draws valid settings");
        if let Some(script) =
            self.script.byzantine.as_ref().filter(|byzantine| byzantine.faulty.contains(&node))
        {
            self.host(node).liar = P::faulty_replica(&config, &script.faulty, script.lies);
        }
        let process = P::recover(config, local, decoded);
        let process = process.map_err(|error| {
            self.engine.failure(Flaw::Durability, format!("{node} cannot start: {error}"))
        })?;
        if self.host(node).is_checked() {
            let verdict = self.judge.recovered(&process);
            self.check_verdict(verdict)?;
        }
        let status = process.status();
        self.engine.note(Some(node), [2, status.term, status.last.0], || What::Up {
            text: format!("term {}, log up to {}", status.term, status.last),
        });
        let host = self.host(node);
        host.membership = status.membership;
        host.covered = status.snapshot;
        host.process = Some(process);
        host.durable = upto;
        self.note_role(node);
        self.start_server(node)?;
        self.find_snapshots(node)?;
        // Answers to requests of an earlier run of the process arrive now.
        self.deliver_late_copies(node);
        Ok(())
    }

    fn schedule_first_tick(&mut self, node: NodeId) {
        let host = self.host(node);
        let generation = host.machine.generation;
        let mut offset = host.machine.random.between(Duration::ZERO, Duration::from_millis(5));
        // Without faults, the timer of one node starts before all others, so that there is only one
        // candidate.
        let calm = self.plan.faults() == Faults::NONE
            && node.number() != self.script.environment.first_candidate
            && !P::BYZANTINE;
        offset += self.script.environment.election_timeout * if calm { 3 } else { 0 };
        self.engine.schedule_in(offset, Event::Tick(node, generation));
    }

    fn decode_records(
        &self,
        node: NodeId,
        records: Vec<(Token, Bytes)>,
    ) -> Result<Vec<(Token, P::Record)>, Failure> {
        let decoded: Result<Vec<_>, _> = records
            .into_iter()
            .map(|(token, bytes)| P::Record::decode_all(bytes).map(|record| (token, record)))
            .collect();
        decoded.map_err(|error| {
            let what = format!("{node} cannot read its records: {error}");
            self.engine.failure(Flaw::Durability, what)
        })
    }

    /// Records that a node cannot start any more. This is a failure if no fault has damaged its
    /// disk, or if a majority is lost.
    fn mark_lost(&mut self, node: NodeId, why: String) -> Result<(), Failure> {
        let host = self.host(node);
        host.machine.state = ProcessState::Lost(why.clone());
        let is_disk_damaged = host.is_disk_damaged;
        self.engine.note(Some(node), [3, 0, 0], || What::Down {
            text: format!("it cannot start again: {why}"),
        });
        if !is_disk_damaged {
            let what = format!("{node} cannot start, but no fault has damaged its disk: {why}");
            return Err(self.engine.failure(Flaw::Durability, what));
        }
        if !self.keeps_majority(None, self.judge.membership()) {
            let what = format!("{node} cannot start, and no majority of voters is left: {why}");
            return Err(self.engine.failure(Flaw::Durability, what));
        }
        Ok(())
    }

    fn note_role(&mut self, node: NodeId) {
        let host = self.host(node);
        let Some(status) = host.process.as_ref().map(LogProtocol::status) else { return };
        self.note_witness_truncation(node, &status);
        let host = self.host(node);
        let role = (status.role, status.term);
        if host.role == role {
            return;
        }
        host.role = role;
        if status.leader == Some(node) {
            self.deliver_late_copies(node);
        }
        self.engine.terms.insert(status.term);
        let digest = twox_hash::XxHash3_64::oneshot(status.role.as_bytes());
        self.engine.note(Some(node), [4, status.term, digest], || What::Role {
            role: status.role.to_owned(),
            term: status.term,
        });
    }

    /// Passes an input to a node's process, and carries out the effects.
    pub(crate) fn step(&mut self, node: NodeId, input: Input<P>) -> Result<(), Failure> {
        let now = self.engine.now;
        let mut out = Effects::default();
        let host = self.host(node);
        let local = host.machine.clock.now(now);
        let is_checked = host.is_checked();
        let planned_crash = host.machine.planned_crash;
        let Some(process) = host.process.as_mut() else { return Ok(()) };
        process.step(local, input, &mut out);
        if let Some((liar, signer)) = host.liar.as_mut().zip(process.signer()) {
            liar.sign_with(signer);
        }
        if is_checked {
            let process = self.hosts.get(&node).and_then(|host| host.process.as_ref());
            let verdict = match process {
                Some(process) => self.judge.stepped(process, out.as_slice()),
                None => Ok(()),
            };
            self.check_verdict(verdict)?;
            self.check_lease(node)?;
        }
        self.note_role(node);
        self.note_quiescence(node);
        if out.is_empty() {
            return Ok(());
        }

        let mut planned_crash =
            planned_crash.or_else(|| self.crash_leader_on_write(node, out.as_slice()));
        let is_reconfigured = self.host(node).update_membership();
        if is_reconfigured && planned_crash.is_none() {
            planned_crash = self.split_on_reconfigure(node, out.as_slice().len());
        }
        if planned_crash == Some(CrashPoint::Before) {
            self.engine.counts.count(Fault::CrashBefore);
            return self.crash(node, CrashKind::Power);
        }
        let last = match planned_crash {
            Some(CrashPoint::Between(effects)) if effects < out.as_slice().len() as u64 => effects,
            Some(_) | None => u64::MAX,
        };
        for (place, effect) in out.drain().enumerate() {
            if place as u64 >= last {
                self.engine.counts.count(Fault::CrashBetween);
                return self.crash(node, CrashKind::Power);
            }
            self.carry_out(node, effect)?;
        }
        Ok(())
    }

    /// In some runs, a leader may crash while it writes. Then its entries have reached some nodes
    /// and not others.
    fn crash_leader_on_write(&mut self, node: NodeId, effects: &[Effect<P>]) -> Option<CrashPoint> {
        let odds = self.script.environment.leader_crash_odds;
        let writes = effects.iter().any(|effect| matches!(effect, Effect::Persist { .. }));
        if odds == 0 || self.engine.mended || !writes || !self.host(node).leads() {
            return None;
        }
        let host = self.host(node);
        if !host.is_checked() || !host.machine.random.happens(odds) {
            return None;
        }
        Some(CrashPoint::Between(host.machine.random.below(effects.len() as u64)))
    }

    fn carry_out(&mut self, node: NodeId, effect: Effect<P>) -> Result<(), Failure> {
        match effect {
            Effect::Persist { token, record } => {
                let bytes = record.encoded();
                let digest = twox_hash::XxHash3_64::oneshot(&bytes);
                self.engine.note(Some(node), [5, token.0, digest], || What::Persist {
                    token: token.0,
                    text: P::describe_record(&record),
                });
                self.host(node).journal_disk.push(token, bytes);
                self.begin_commit(node);
            }
            Effect::Send { to, message, after } => {
                let host = self.host(node);
                match after.filter(|token| *token > host.durable) {
                    Some(token) => host.held.push_back((token, to.node, message)),
                    None => self.send_message(node, to.node, &message)?,
                }
            }
            Effect::Apply(decided) => {
                self.queue_output(node, ProtocolOutput::Apply(decided.into_iter()));
            }
            Effect::ReadReady { ticket, at } => {
                self.queue_output(node, ProtocolOutput::ReadReady { ticket, at });
            }
            Effect::Answer { ticket, error } => {
                self.queue_output(node, ProtocolOutput::Answer { ticket, error })
            }
            Effect::Done { ticket } => self.queue_output(node, ProtocolOutput::Done { ticket }),
            Effect::Route { leader } => self.queue_output(node, ProtocolOutput::Route { leader }),
            Effect::Snapshot(order) => self.order(node, order),
            Effect::Compact { before } => {
                let released = self.host(node).journal_disk.release(before);
                if let Err(error) = released {
                    return self.fail_disk(node, &error.to_string());
                }
            }
        }
        Ok(())
    }

    pub(crate) fn queue_output(&mut self, node: NodeId, output: ProtocolOutput) {
        self.host(node).outputs.push(output);
        self.schedule_apply(node);
    }

    pub(crate) fn schedule_apply(&mut self, node: NodeId) {
        let (shortest, longest) = self.script.environment.apply;
        let host = self.host(node);
        if host.is_applying {
            return;
        }
        host.is_applying = true;
        let generation = host.machine.generation;
        let pause = host.machine.random.between(shortest, longest);
        self.engine.schedule_in(pause, Event::Apply(node, generation));
    }

    // Inputs.

    pub(crate) fn on_tick(&mut self, node: NodeId, generation: u64) -> Result<(), Failure> {
        let period = (self.script.environment.heartbeat / 4).max(Duration::from_millis(5));
        let now = self.engine.now;
        let host = self.host(node);
        let local = host.machine.clock.now(now);
        self.engine.schedule_in(period, Event::Tick(node, generation));
        self.update_presence(node)?;
        if let Some(adversary) = &mut self.host(node).adversary {
            let mut out = Vec::new();
            adversary.tick(local, &mut out);
            return out
                .into_iter()
                .try_for_each(|(to, message)| self.send_message(node, to, &message));
        }
        let before = self.host(node).transfer_target();
        let tick = P::tick(|| self.host(node).machine.clock.wall(now));
        self.step(node, tick)?;
        self.count_own_transfer(node, before);
        self.report_backlog(node)?;
        self.tick_server(node)
    }

    pub(crate) fn on_message(
        &mut self,
        from: NodeId,
        to: NodeId,
        number: u64,
        report: PeerReport,
        bytes: Bytes,
    ) -> Result<(), Failure> {
        let now = self.engine.now;
        if !self.host(to).machine.is_up() {
            return Ok(());
        }
        self.host(to).record_peer_clock(from, report.clocks, now);
        self.host(to).record_peer_journal(from, report.journal);
        self.engine.note(Some(to), [6, from.number(), number], || What::Receive {
            from: from.number(),
            message: number,
        });
        let message = P::Message::decode_all(bytes).map_err(|error| {
            self.engine
                .failure(Flaw::Invariant, format!("{to} cannot read a message of {from}: {error}"))
        })?;
        let local = self.host(to).machine.clock.now(now);
        if let Some(adversary) = &mut self.host(to).adversary {
            let mut out = Vec::new();
            adversary.receive(local, from, message, &mut out);
            return out
                .into_iter()
                .try_for_each(|(peer, reply)| self.send_message(to, peer, &reply));
        }
        if let Some(liar) = &mut self.host(to).liar {
            liar.observe(&message);
        }
        self.note_contact(to, from, None)?;
        self.step(to, Input::Receive { from, message })
    }

    // Ends and beginnings.

    /// Ends a process, and schedules its restart.
    pub(crate) fn crash(&mut self, node: NodeId, kind: CrashKind) -> Result<(), Failure> {
        let timeout = self.script.environment.election_timeout;
        let host = self.host(node);
        if !host.machine.is_up() {
            return Ok(());
        }
        let calls = host.clear_process();
        let generation = host.machine.generation;
        let happened = host.journal_disk.stop(kind);
        if let Some(disks) = host.peer_disks.as_mut()
            && kind == CrashKind::Power
        {
            disks.clear_memory();
        }
        let ended = self.check_lease(node);
        let host = self.host(node);
        host.snapshot_disk.stop(kind == CrashKind::Power);
        // Short pauses are as frequent as long ones.
        let longest = [timeout / 100, timeout / 4, timeout * 2, timeout * 10];
        let longest = host.machine.random.pick(&longest).copied().unwrap_or(timeout);
        let pause = host.machine.random.between(Duration::from_micros(10), longest);
        for fault in happened.iter() {
            self.engine.counts.count(fault);
        }
        let text = match kind {
            CrashKind::Process => "its process ends",
            CrashKind::Power => "its machine loses power",
        };
        self.engine.note(Some(node), [9, generation, 0], || What::Down { text: text.to_owned() });
        self.engine.schedule_in(pause, Event::Restart(node, generation));
        for operation in calls {
            self.interrupt(operation);
        }
        ended
    }

    pub(crate) fn on_restart(&mut self, node: NodeId, generation: u64) -> Result<(), Failure> {
        let host = self.host(node);
        if host.machine.generation != generation || host.machine.state != ProcessState::Down {
            return Ok(());
        }
        self.start(node)
    }

    pub(crate) fn on_resume(&mut self, node: NodeId, generation: u64) {
        let host = self.host(node);
        if host.machine.generation != generation {
            return;
        }
        // The process reads its connections in any order, and the messages of each connection in
        // order.
        let mut sources: SortedMap<Option<NodeId>, VecDeque<Event>> = SortedMap::new();
        for event in host.machine.paused_events.take().into_iter().flatten() {
            sources.entry(event.source()).or_default().push_back(event);
        }
        while !sources.is_empty() {
            let names: Vec<Option<NodeId>> = sources.keys().copied().collect();
            let Some(name) = self.host(node).machine.random.pick(&names).copied() else { return };
            let Some(waiting) = sources.get_mut(&name) else { return };
            match waiting.pop_front() {
                Some(event) => self.engine.schedule_in(Duration::ZERO, event),
                None => {
                    sources.remove(&name);
                }
            }
        }
    }
}
