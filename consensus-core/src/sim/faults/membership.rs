//! Changes of membership that operators request, and the nodes that must serve.
//!
//! Operators are careful, since no service could be expected otherwise. Mostly, they request one
//! change at a time. They request no change that could leave the group without a majority of
//! reliable voters that store commands. Nodes are lost for good under the same condition, whatever
//! changes are in progress.

use crate::{
    base::time::Time,
    client::Admin,
    contract::{
        log::Index,
        membership::{
            Membership,
            change::Change,
            voters::{Members, NodeId},
        },
    },
    protocols::{log_protocol::LogProtocol, sim_hooks::log::Judge},
    sim::{
        Failure,
        common::machine::CrashPoint,
        log::{event::Event, script::FaultEvent, world::World},
        node::host::Host,
    },
};

/// How many nodes may join a run.
const NEWCOMERS_MAX: u64 = 6;

/// A change that operators have requested, and whose outcome is unknown.
#[derive(Clone, Debug)]
pub(crate) struct RequestedChange {
    pub(crate) change: Change,
    /// The latest time at which the change can still have an effect.
    until: Time,
}

impl<P: LogProtocol> World<'_, P> {
    /// Returns the membership that a node starts with. It is empty for a node that joins later.
    pub(crate) fn first_membership(&self, node: NodeId) -> Membership {
        let is_first = self.membership.is_member(node);
        if is_first { self.membership.clone() } else { Membership::default() }
    }

    /// Tells whether a node must serve after all faults are repaired, which every member must. A
    /// witness stores no commands, so the leader serves its callers.
    pub(crate) fn must_serve(&self, node: NodeId) -> bool {
        let takes_part = self.judge.membership().is_member(node);
        takes_part && self.hosts.get(&node).is_some_and(Host::is_healthy)
    }

    /// Tells whether a node must have the state at the end.
    pub(crate) fn must_have_state(&self, node: NodeId) -> bool {
        self.must_serve(node) && !self.judge.membership().is_witness(node)
    }

    /// Returns the nodes that must serve.
    pub(crate) fn serving_nodes(&self) -> Vec<NodeId> {
        self.hosts.keys().copied().filter(|node| self.must_serve(*node)).collect()
    }

    /// Tells whether every node that must serve has done so.
    pub(crate) fn serves_everywhere(&self) -> bool {
        self.engine.operations.probes_are_answered(|node| self.must_serve(node))
    }

    /// Tells whether the run is complete: all replicas have the same state, and all operations and
    /// membership changes have ended.
    pub(crate) fn is_complete(&self) -> bool {
        let goal = Index(self.decided.len() as u64);
        let mut replicas = self.hosts.iter().filter(|(node, _)| self.must_have_state(**node));
        let is_same = replicas
            .all(|(_, host)| host.server.replica().applied() == goal && !host.server.is_lent());
        is_same
            && self.engine.operations.all_ended()
            && self.serves_everywhere()
            && !self.is_changing_members()
            && self.is_raised()
            && self.observed.is_settled
    }

    /// Tells whether the configuration is joint, or a healthy learner waits for its vote.
    pub(crate) fn is_changing_members(&self) -> bool {
        let membership = self.judge.membership();
        // Multi-Paxos needs snapshots for a change. A release that converts the state takes none
        // until the group is raised. A new group is not raised before all members have reported.
        let can_save = |(node, host): (&NodeId, &Host<P>)| {
            !self.must_have_state(*node) || host.server.replica().is_saveable()
        };
        membership.is_joint()
            || membership.joining().any(|(node, _)| self.must_serve(node))
                && (self.versions.is_raised() || self.hosts.iter().all(can_save))
    }

    /// Tells whether each half of a membership has a majority of reliable voters that store
    /// commands, if `lost` is lost too.
    ///
    /// Witnesses do not count. An entry that was committed with the help of a witness may be on one
    /// other node only. While that node is lost, no leader can be elected, by design.
    pub(crate) fn keeps_majority(&self, lost: Option<NodeId>, membership: &Membership) -> bool {
        let counts = |node: &NodeId| {
            let host = self.hosts.get(node);
            let is_sound = host.is_none_or(|host| host.is_healthy() && !host.may_lose_disk);
            is_sound && lost != Some(*node) && !membership.is_witness(*node)
        };
        let keeps = |half: &Members| {
            half.is_empty() || half.voters().filter(counts).count() >= half.majority()
        };
        keeps(membership.voters()) && keeps(membership.outgoing())
    }

    /// Returns every membership that may come into force: the committed one, those in a log, and
    /// the results of the changes that operators have requested.
    pub(crate) fn possible_memberships(&self) -> Vec<Membership> {
        let mut possible = self.judge.pending();
        possible.push(self.judge.membership().clone());
        for requested in &self.requested_changes {
            let changed =
                possible.iter().filter_map(|membership| requested.change.apply(membership).ok());
            let changed: Vec<_> = changed.collect();
            possible.extend(changed);
        }
        possible.iter().flat_map(Membership::automatic_successors).collect()
    }

    /// Tells whether a node may be lost for good. The group must continue without it and the nodes
    /// that are lost already, whatever the outcome of the changes in progress.
    pub(crate) fn can_lose(&self, node: NodeId) -> bool {
        let is_lost = |member: &NodeId| {
            self.hosts.get(member).is_some_and(|host| !host.is_healthy() || host.may_lose_disk)
        };
        // Where replicas lie, a slow replica may still need those of any earlier epoch.
        let lost = if P::BYZANTINE {
            self.hosts.keys().copied().filter(is_lost).count()
        } else {
            self.judge.membership().members().filter(is_lost).count()
        };
        lost < self.script.environment.losses_max
            && self
                .possible_memberships()
                .iter()
                .all(|membership| self.keeps_majority(Some(node), membership))
    }

    /// Asks a node to change the membership. The change is counted when it succeeds.
    pub(crate) fn ask_for_change(
        &mut self,
        fault_event: FaultEvent,
        node: NodeId,
    ) -> Result<(), Failure> {
        if P::BYZANTINE {
            return self.ask_for_key_change(fault_event, node);
        }
        let now = self.engine.now;
        self.requested_changes.retain(|requested| now < requested.until);
        // Sometimes another change is requested while one is in progress.
        if self.requested_changes.len() > usize::from(fault_event.pick >> 5 & 3 == 0) {
            return Ok(());
        }
        let Some(change) = self.draw_change(fault_event) else { return Ok(()) };
        // A change that no possible membership allows has no targets. It is requested all the same,
        // and refused.
        let targets: Vec<Membership> = self
            .possible_memberships()
            .iter()
            .filter_map(|membership| change.apply(membership).ok())
            .collect();
        let is_sound = |target: &Membership| {
            target.automatic_successors().iter().all(|grown| {
                self.keeps_majority(None, grown) && self.keeps_correct_clocks(None, grown)
            })
        };
        if !targets.iter().all(is_sound) {
            return Ok(());
        }
        self.start_new_members(&change)?;
        let text = format!("it is asked to change the membership: {change:?}");
        self.engine.note_fault(fault_event, node, text);
        let time_limit = fault_event.lasts + self.script.environment.election_timeout * 4;
        // The request may arrive long after its sender has given it up.
        let until = time_limit + self.script.environment.election_timeout * 15;
        let until = self.engine.now + self.script.environment.by_slowest_clock(until);
        self.requested_changes.push(RequestedChange { change: change.clone(), until });
        self.send_admin_request(node, Admin::Change(change), time_limit);
        Ok(())
    }

    /// When a leader changes the membership, it sometimes crashes, or is cut off together with some
    /// other nodes. So some nodes receive the change and others do not.
    pub(crate) fn split_on_reconfigure(
        &mut self,
        node: NodeId,
        effects: usize,
    ) -> Option<CrashPoint> {
        let host = self.host(node);
        if !host.leads() || !host.is_checked() || self.engine.mended {
            return None;
        }
        let host = self.host(node);
        match host.machine.random.below(4) {
            0 => Some(CrashPoint::Between(host.machine.random.below(effects as u64))),
            1 | 2 => {
                let sides = host.machine.random.any();
                let inside = |other: NodeId| other == node || sides >> other.number() & 1 == 0;
                let links = self.engine.network.cut(|from, to| inside(from) != inside(to));
                let timeouts = 2 + (sides >> 32) as u32 % 8;
                self.splits.push(links);
                let pause = self.script.environment.election_timeout * timeouts;
                self.engine.schedule_in(pause, Event::SplitsMended);
                None
            }
            _ => None,
        }
    }

    /// Repairs the links of the oldest split.
    pub(crate) fn on_splits_mended(&mut self) {
        if !self.splits.is_empty() {
            let links = self.splits.remove(0);
            self.engine.network.mend(&links);
        }
    }

    /// Starts the nodes that a change adds. Their disks are empty, and they know no other node.
    fn start_new_members(&mut self, change: &Change) -> Result<(), Failure> {
        let steps = match change {
            Change::All(steps) => steps.as_slice(),
            single => std::slice::from_ref(single),
        };
        for step in steps {
            let (Change::AddLearner { node, .. }
            | Change::AddVoter { node, .. }
            | Change::Replace { new: node, .. }) = step
            else {
                continue;
            };
            self.start_new_member(*node)?;
        }
        Ok(())
    }

    /// Starts a node, unless it has run before.
    pub(crate) fn start_new_member(&mut self, node: NodeId) -> Result<(), Failure> {
        if self.hosts.contains_key(&node) {
            return Ok(());
        }
        self.engine.network.connect(node, self.hosts.keys().copied());
        self.add_host(node, None);
        self.start(node)
    }

    fn draw_change(&self, fault_event: FaultEvent) -> Option<Change> {
        let membership = self.judge.membership();
        let pick = |shift: u32, from: &[NodeId]| {
            from.get((fault_event.pick >> shift) as usize % from.len().max(1)).copied()
        };
        let members: Vec<NodeId> = membership.members().collect();
        let learners: Vec<NodeId> = membership.learners().collect();
        let is_lost = |node: &NodeId| self.hosts.get(node).is_some_and(|host| !host.is_healthy());
        let lost: Vec<NodeId> = members.iter().copied().filter(is_lost).collect();
        let newcomer = self.newcomer();
        let contact = || String::from("somewhere");
        // In half of the cases the leader is chosen, since that has more consequences.
        let prefers_leader = fault_event.pick >> 8 & 1 == 0;
        let leader = if prefers_leader { self.leader() } else { None };
        let member = leader.or_else(|| pick(16, &members))?;
        let crowded = members.len() as u64 > self.plan.nodes();
        let remove = Change::Remove { node: member };
        let witness = fault_event.pick >> 12 & 7 == 0;
        Some(match (fault_event.pick % 10, newcomer, pick(20, &lost)) {
            // A lost node is replaced before any other change.
            (0..=6, Some(new), Some(old)) => Change::Replace { old, new, contact: contact() },
            (_, _, Some(old)) => Change::Remove { node: old },
            (0 | 1, Some(node), None) if !crowded && witness => Change::All(vec![
                Change::AddVoter { node, contact: contact() },
                Change::Witness { node },
            ]),
            (0 | 1, Some(node), None) if !crowded => Change::AddVoter { node, contact: contact() },
            (2, Some(node), None) if !crowded => Change::AddLearner { node, contact: contact() },
            (0..=3, Some(new), None) => Change::Replace { old: member, new, contact: contact() },
            (4, Some(node), None) => {
                Change::All(vec![Change::AddVoter { node, contact: contact() }, remove])
            }
            (5, ..) => Change::Demote { node: member },
            (6 | 7, ..) => Change::Promote { node: pick(24, &learners)? },
            _ if members.len() > 1 => remove,
            _ => return None,
        })
    }

    /// Returns the id of a new node, if the run may have another.
    pub(crate) fn newcomer(&self) -> Option<NodeId> {
        let last = self.hosts.keys().next_back().map_or(0, |node| node.number());
        let has_room = last < self.plan.nodes() + NEWCOMERS_MAX;
        if has_room { NodeId::new(last + 1) } else { None }
    }
}

impl<P: LogProtocol> Host<P> {
    /// Copies the membership of the process for the server. Returns whether it has changed.
    pub(crate) fn update_membership(&mut self) -> bool {
        let Some(process) = &self.process else { return false };
        std::mem::replace(&mut self.membership, process.status().membership) != self.membership
    }
}
