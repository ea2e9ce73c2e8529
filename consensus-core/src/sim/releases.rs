//! How hosts handle releases of the program. They report their releases to each other, and refuse
//! commands that a member does not know. As leaders, they raise the group's version. They keep the
//! entries that a stopped replica cannot apply.

use std::collections::VecDeque;

use bytes::Bytes;

use super::{
    Failure, Flaw,
    event::Event,
    host::{Host, ProtocolOutput},
    incident::{Incident, PlannedIncident},
    journal_disk::CrashKind,
    protocol::Judge,
    rollout::{Edition, Rollout},
    workload::Body,
    world::World,
};
use crate::{
    client::{Admin, Ask, Failure as Refusal},
    codec::{Decode, Encode},
    error::SubmitError,
    log::Decided,
    log_protocol::LogProtocol,
    members::NodeId,
    releases::{Duty, NotAdmitted, Release, Releases},
    replica::{GroupCommand, Program, Rejection, StopReason, Stopped, Versions},
    sorted::SortedMap,
    state_machine::{StateMachine, operation_name},
    time::Time,
};

/// What a node knows of releases, in runs that have several.
#[derive(Clone, Debug)]
pub(super) struct ReleaseState {
    pub(super) edition: Edition,
    pub(super) program: Program,
    releases: Releases,
    /// The last report of each other node: the run of its process, and the number of the report.
    last_reports: SortedMap<NodeId, (u64, u64)>,
    reports_sent: u64,
    /// The protocol's decisions since the replica stopped.
    held: VecDeque<ProtocolOutput>,
    /// Whether this release cannot read the snapshot at which the log begins.
    is_unreadable: bool,
    /// When the leader next checks whether an action is due.
    review_at: Time,
}

impl ReleaseState {
    fn new<S: StateMachine>(rollout: &Rollout, edition: Edition) -> Self {
        let program = rollout.program(edition);
        Self {
            edition,
            program,
            releases: Releases::new(Release::of::<S>(program), u32::MAX),
            last_reports: SortedMap::new(),
            reports_sent: 0,
            held: VecDeque::new(),
            is_unreadable: false,
            review_at: Time::ZERO,
        }
    }

    /// Records that the replica was replaced by one from a snapshot.
    pub(super) fn on_restored(&mut self) {
        (self.is_unreadable, self.held) = (false, VecDeque::new());
    }
}

impl<P: LogProtocol, S: StateMachine> Host<P, S> {
    /// Tells whether the replica has stopped applying entries.
    pub(super) fn is_stopped(&self) -> bool {
        self.replica.stopped().is_some()
            || self.release_state.as_ref().is_some_and(|state| state.is_unreadable)
    }
}

impl<P: LogProtocol, S: StateMachine> World<'_, P, S> {
    /// Prepares the release that a starting node runs.
    pub(super) fn prepare_release(&mut self, node: NodeId) {
        let Some(rollout) = self.script.rollout else { return };
        let host = self.host(node);
        let edition = host.edition;
        host.release_state = Some(Box::new(ReleaseState::new::<S>(&rollout, edition)));
        host.settings.program = rollout.program(edition);
    }

    /// Reports the release of a node that has started to the other nodes.
    ///
    /// A node of the first release reports nothing. The starting node learns which peers have that
    /// release, as it would from the greeting of a connection. It could not know otherwise.
    pub(super) fn announce(&mut self, node: NodeId) {
        let Some(rollout) = self.script.rollout else { return };
        let others: Vec<(NodeId, Edition)> =
            self.hosts.iter().map(|(peer, host)| (*peer, host.edition)).collect();
        let program = rollout.program(Edition::First);
        for (peer, edition) in others.into_iter().filter(|(peer, _)| *peer != node) {
            let state = self.host(node).release_state.as_mut();
            if let Some(state) = state.filter(|_| edition == Edition::First) {
                let unsaid = Release::unsaid::<S>(|command| program.knows(command));
                state.releases.hear(peer, unsaid);
            }
            self.announce_to(node, peer);
        }
    }

    pub(super) fn announce_to(&mut self, node: NodeId, to: NodeId) {
        let generation = self.host(node).machine.generation;
        let Some(state) = &mut self.host(node).release_state else { return };
        if state.edition == Edition::First {
            return;
        }
        state.reports_sent += 1;
        let (number, bytes) = (state.reports_sent, Bytes::from(state.releases.own().encoded()));
        if let Some(at) = self.arrival(node, to) {
            return self.engine.schedule(
                at,
                Event::Release { from: node, to, report_id: (generation, number), bytes },
            );
        }
        if !self.host(node).machine.is_excluded && !self.host(to).machine.is_excluded {
            // The connection is lost with the report. All is reported again when the connection is
            // back.
            let pause = self.script.environment.election_timeout;
            self.engine.schedule_in(pause, Event::Announce { node, to, generation });
        }
    }

    pub(super) fn on_announce(&mut self, node: NodeId, to: NodeId, generation: u64) {
        if self.host(node).machine.is_running(generation) {
            self.announce_to(node, to);
        }
    }

    pub(super) fn on_release(
        &mut self,
        from: NodeId,
        to: NodeId,
        report_id: (u64, u64),
        bytes: Bytes,
    ) -> Result<(), Failure> {
        let release = Release::decode_all(bytes).map_err(|error| {
            let what = format!("{to} cannot read the release of {from}: {error}");
            self.engine.failure(Flaw::Invariant, what)
        })?;
        let now = self.engine.now;
        let host = self.host(to);
        let is_up = host.machine.is_up();
        let Some(state) = host.release_state.as_mut().filter(|_| is_up) else { return Ok(()) };
        let last = state.last_reports.get(&from).copied().unwrap_or_default();
        // Connections keep messages in order, so an older report is ignored.
        if state.edition == Edition::First || report_id <= last {
            return Ok(());
        }
        state.last_reports.insert(from, report_id);
        let is_news = state.releases.of(from) != Some(&release);
        state.releases.hear(from, release);
        state.review_at = now;
        if is_news || report_id.0 > last.0 {
            // The peer may have started after this node's last report.
            self.announce_to(to, from);
        }
        Ok(())
    }

    /// Tells whether a node refuses a caller's command without sending it.
    pub(super) fn refuses(&mut self, node: NodeId, operation: usize) -> bool {
        let body = self.engine.operations.get(operation).map(|asked| &asked.body);
        let host = self.hosts.get(&node);
        let (Some(Body::Command(command)), Some(host)) = (body, host) else { return false };
        let Some(state) = &host.release_state else { return false };
        // A program has no method to send a command that it does not know.
        let is_known = operation_name(command).is_none_or(|name| state.program.knows(name));
        let accepts = is_known
            && (state.edition == Edition::First
                || state
                    .releases
                    .accept(&host.replica, || host.membership.clone(), command)
                    .is_ok());
        if !accepts {
            self.engine.counts.count_incident(Incident::UnknownCommand);
        }
        !accepts
    }

    /// Tells whether a node may send a command to the leader.
    pub(super) fn may_send(&mut self, node: NodeId, leader: NodeId, entry: &Bytes) -> bool {
        let state = self.host(node).release_state.as_ref();
        let state = state.filter(|state| state.edition != Edition::First);
        state.is_none_or(|state| state.releases.may_send(leader, entry))
    }

    /// Returns the reason why a leader does not put an entry into the log; `None` if it does.
    pub(super) fn refusal_reason(&mut self, node: NodeId, entry: &Bytes) -> Option<Refusal> {
        let host = self.host(node);
        let state = host.release_state.as_ref().filter(|it| it.edition != Edition::First)?;
        match state.releases.admit(&host.replica, (node, || host.membership.clone()), entry) {
            Ok(_) => None,
            Err(NotAdmitted::Stopped) => {
                Some(Refusal::Refused(SubmitError::NotLeader { leader: None }))
            }
            Err(NotAdmitted::Unreadable(_)) => {
                self.engine.counts.count_incident(Incident::UnknownCommand);
                Some(Refusal::Rejected(Rejection::Malformed))
            }
        }
    }

    /// Tells whether `to` can read the snapshots of `node`.
    pub(super) fn can_read_snapshots(&mut self, node: NodeId, to: NodeId) -> bool {
        let host = self.host(node);
        let versions = host.replica.versions();
        let Some(state) = &host.release_state else { return true };
        state.edition == Edition::First || state.releases.reads_snapshots(to, versions)
    }

    /// Carries out the action that is due for a leader: raising the group's version, or a transfer
    /// of the leadership.
    pub(super) fn review_releases(&mut self, node: NodeId) -> Result<(), Failure> {
        let (now, timeout) = (self.engine.now, self.script.environment.election_timeout);
        let host = self.host(node);
        let (local, wall, leads) =
            (host.machine.clock.now(now), host.machine.clock.wall(now), host.leads());
        let membership = host.membership.clone();
        let is_reached = |peer: NodeId| host.presence.is_reached(peer, now, timeout);
        let Some(state) = &host.release_state else { return Ok(()) };
        if !leads || state.edition == Edition::First || now < state.review_at {
            return Ok(());
        }
        let duty = state.releases.duty(&host.replica, (node, &membership), is_reached);
        let Some(duty) = duty else { return Ok(()) };
        if let Some(state) = &mut host.release_state {
            state.review_at = now + timeout * 2;
        }
        match duty {
            Duty::Raise(raise) => {
                let ask = Ask::Command(Bytes::from(raise.encoded()));
                // With too many calls in flight, the leader tries again later.
                host.client.call(ask, (), wall, local + timeout * 10).ok();
                self.run_client(node);
                Ok(())
            }
            Duty::HandOver(to) => {
                let ticket = host.next_ticket();
                self.step(node, P::admin(ticket, Admin::Transfer { to: Some(to) }))
            }
        }
    }

    /// Records whether a replica has stopped, and reports a change of that to the other nodes.
    pub(super) fn note_stopped(&mut self, node: NodeId) {
        let now = self.engine.now;
        let host = self.host(node);
        let is_stopped = host.is_stopped();
        let Some(state) = &mut host.release_state else { return };
        state.review_at = now;
        if state.releases.set_stopped(is_stopped) {
            let others: Vec<NodeId> = self.hosts.keys().copied().filter(|it| *it != node).collect();
            others.into_iter().for_each(|peer| self.announce_to(node, peer));
        }
    }

    /// Keeps a decision while the replica is stopped. The group may pass over the entry at which it
    /// stopped. Then the replica continues, and all decisions that were kept are returned.
    pub(super) fn hold(
        &mut self,
        node: NodeId,
        output: ProtocolOutput,
    ) -> VecDeque<ProtocolOutput> {
        let host = self.host(node);
        let mut goes_on = false;
        if let ProtocolOutput::Apply(decided) = &output {
            goes_on = host.replica.look_ahead(decided);
        }
        let Some(state) = &mut host.release_state else { return VecDeque::new() };
        state.held.push_back(output);
        if !goes_on || state.is_unreadable {
            return VecDeque::new();
        }
        let held = std::mem::take(&mut state.held);
        self.note_stopped(node);
        held
    }

    /// Refuses reads at an index that the stopped replica does not reach. Their clients ask another
    /// node.
    pub(super) fn refuse_reads(&mut self, node: NodeId) {
        let host = self.host(node);
        let applied = host.replica.applied();
        let leader = host.client.leader().filter(|leader| *leader != node);
        let tickets: Vec<_> =
            host.waiting.iter().copied().filter(|(at, _)| *at > applied).collect();
        for (at, ticket) in tickets {
            self.host(node).waiting.remove(&(at, ticket));
            let error = match leader {
                Some(_) => SubmitError::NoState { leader },
                None => SubmitError::NotLeader { leader },
            };
            self.respond(node, ticket, Err(Refusal::Refused(error)), None);
        }
    }

    /// Checks that a replica had a valid reason to stop, and keeps the entry that it could not
    /// apply.
    pub(super) fn on_stopped(&mut self, node: NodeId, decided: &Decided) -> Result<(), Failure> {
        let host = self.host(node);
        let Some(Stopped { index, reason }) = host.replica.stopped().cloned() else {
            return Ok(());
        };
        let (is_former, is_checked) = (host.edition != Edition::Later, host.is_checked());
        let rollout = self.script.rollout.filter(|_| is_former);
        let may_stop = rollout.is_some_and(|rollout| match &reason {
            StopReason::OlderProgram { .. } | StopReason::OlderFramework { .. } => true,
            StopReason::UnreadableCommand { .. } => rollout.is_version_forgotten,
            StopReason::UnreadableEntry(_) | StopReason::PassedOver { .. } => false,
        });
        if is_checked && !may_stop {
            let what = format!("{node} stops at entry {index} without a valid reason: {reason}");
            return Err(self.engine.failure(Flaw::Divergence, what));
        }
        self.note_stopped(node);
        self.hold(node, ProtocolOutput::Apply(decided.clone()));
        self.refuse_reads(node);
        Ok(())
    }

    /// Handles a snapshot at which a node's log begins and which its release cannot read. This is a
    /// failure if the release knows the group's versions.
    pub(super) fn on_unreadable(
        &mut self,
        node: NodeId,
        reason: &StopReason,
    ) -> Result<(), Failure> {
        let versions = self.versions;
        let host = self.host(node);
        let knows = versions.and(versions_of(host.settings.program)) == versions;
        if let Some(state) = host.release_state.as_mut().filter(|_| !knows) {
            state.is_unreadable = true;
            self.note_stopped(node);
            return Ok(());
        }
        let what = format!("{node} cannot read a snapshot that its release should know: {reason}");
        Err(self.engine.failure(Flaw::Divergence, what))
    }

    /// Checks an entry that raises the group's version, when it is applied for the first time.
    /// Every member with a state must have run a release that knows the new version.
    pub(super) fn check_raise(&mut self, decided: &Decided) -> Result<(), Failure> {
        let raise = decided.command.as_deref().and_then(GroupCommand::in_entry);
        let Some(GroupCommand::Raise { to, .. }) = raise else { return Ok(()) };
        let membership = self.judge.membership().clone();
        let lacks = |node: &NodeId| {
            let host = self.hosts.get(node).filter(|host| host.is_checked());
            host.is_some_and(|host| to.and(host.known_versions) != to)
                && !membership.is_witness(*node)
        };
        if let Some(node) = membership.members().find(lacks) {
            let what = format!(
                "entry {} raises the group to {to:?}, but {node} has never run a release that \
                 knows it",
                decided.index
            );
            return Err(self.engine.failure(Flaw::Invariant, what));
        }
        if to.program > self.versions.program {
            self.engine.counts.count_incident(Incident::Raise);
        }
        self.versions.framework = self.versions.framework.max(to.framework);
        self.versions.program = self.versions.program.max(to.program);
        Ok(())
    }

    /// Starts an incident.
    pub(super) fn on_incident(&mut self, number: usize) -> Result<(), Failure> {
        match self.script.planned_incidents.get(number).copied() {
            Some(planned) if !self.engine.mended => match planned.incident {
                Incident::ClockAhead => {
                    self.set_ahead(planned);
                    Ok(())
                }
                Incident::OldDisk => self.copy_disk(number, planned),
                Incident::Update
                | Incident::Rollback
                | Incident::LateRollback
                | Incident::Raise
                | Incident::UnknownCommand
                | Incident::FirstRelease => self.change_release(planned),
                // Lies are not planned: faulty replicas draw them.
                _ => Ok(()),
            },
            Some(_) | None => Ok(()),
        }
    }

    /// Restarts a node with another release.
    pub(super) fn change_release(&mut self, planned: PlannedIncident) -> Result<(), Failure> {
        let (Some(rollout), Some(node)) = (self.script.rollout, NodeId::new(planned.node)) else {
            return Ok(());
        };
        let is_raised = self.versions.program > rollout.program(Edition::Former).version();
        let host = self.host(node);
        let (edition, text) = match planned.incident {
            Incident::Update => (Edition::Later, "it restarts with the later release"),
            Incident::Rollback if !is_raised => {
                (Edition::Former, "it restarts with the earlier release")
            }
            Incident::LateRollback if is_raised => {
                (Edition::Former, "it restarts with the earlier release, which is too old")
            }
            // No other incident changes the release.
            _ => return Ok(()),
        };
        if host.edition == edition || !host.is_healthy() {
            return Ok(());
        }
        if edition == Edition::Former && host.edition != Edition::Later {
            return Ok(());
        }
        self.set_release(node, edition);
        self.engine.counts.count_incident(planned.incident);
        self.note_incident(planned.incident, node, text.to_owned());
        self.crash(node, CrashKind::Process)
    }

    /// Sets the release that a node runs from its next start on.
    pub(super) fn set_release(&mut self, node: NodeId, edition: Edition) {
        let Some(rollout) = self.script.rollout else { return };
        let host = self.host(node);
        host.edition = edition;
        host.known_versions = versions_of_edition(&rollout, edition).max(host.known_versions);
    }

    /// Returns the release that a new node begins with. A node that joins later has the latest
    /// release that any node has run.
    pub(super) fn initial_edition(&self, node: NodeId) -> Edition {
        let Some(rollout) = self.script.rollout else { return Edition::Former };
        if self.membership.is_member(node) {
            return rollout.edition(node.number());
        }
        let has_later = |host: &Host<P, S>| {
            host.known_versions.program > rollout.program(Edition::Former).version()
        };
        if self.hosts.values().any(has_later) { Edition::Later } else { Edition::Former }
    }

    /// Restarts all nodes that run an earlier release with the later one.
    pub(super) fn update_all(&mut self) -> Result<(), Failure> {
        if self.script.rollout.is_none() {
            return Ok(());
        }
        let nodes: Vec<NodeId> = self.hosts.keys().copied().collect();
        for node in nodes {
            let is_former = self.host(node).edition != Edition::Later;
            if is_former && self.host(node).is_healthy() {
                self.set_release(node, Edition::Later);
                self.crash(node, CrashKind::Process)?;
            }
        }
        Ok(())
    }

    /// Tells whether the group uses the version of the later release. Also returns true if a member
    /// is lost, since that can prevent the change.
    pub(super) fn is_raised(&self) -> bool {
        let Some(rollout) = self.script.rollout else { return true };
        let membership = self.judge.membership();
        let mut members = membership.members().filter(|node| !membership.is_witness(*node));
        let is_healthy = |node: NodeId| self.hosts.get(&node).is_some_and(Host::is_healthy);
        let goal = rollout.program(Edition::Later).version();
        !members.all(is_healthy) || self.versions.program >= goal
    }
}

fn versions_of(program: Program) -> Versions {
    Versions::known(program.version())
}

/// Returns the versions that a release knows.
fn versions_of_edition(rollout: &Rollout, edition: Edition) -> Versions {
    match edition {
        Edition::First => Versions::FIRST,
        Edition::Former | Edition::Later => Versions::known(rollout.program(edition).version()),
    }
}
