//! The faults of a simulated eventual group.
//!
//! A disk is lost, or replaced by an image, only when the group has recovered from the last such
//! fault. No level promises anything if a majority forgets at once.

use std::time::Duration;

use super::world::{Checked, Event, Node, World};
use crate::{
    base::time::Time,
    contract::{membership::voters::NodeId, process::Token},
    protocols::{
        eventual::{Input, Members},
        sim_hooks::{
            fault::{Fault, Faults},
            incident::Incident,
        },
    },
    sim::common::{plan::Plan, trace::What},
};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

impl<const LAZY: bool> World<'_, LAZY> {
    pub(super) fn plan_faults(&mut self, plan: &Plan) {
        if self.faults == Faults::NONE {
            return;
        }
        // Runs with few faults have more rounds.
        let most = (2 * plan.duration().as_secs() * plan.pace().min(2)).max(4);
        for _ in 0..=self.random.below(most) {
            let at = self.random.between(Duration::ZERO, plan.duration());
            self.engine.schedule(Time::ZERO + at, Event::Fault);
        }
    }

    pub(super) fn on_fault(&mut self) -> Checked {
        let Some(id) = self.random.pick(&self.members()).copied() else { return Ok(()) };
        let longest = Duration::from_millis(100 << self.random.below(6));
        let lasts = self.random.between(Duration::ZERO, longest);
        let faults = self.faults;
        match self.random.below(16) {
            0..=2 if faults.has(Fault::Partition) => {
                let sides = self.random.any();
                let side = |node: NodeId| sides >> (node.number() % 64) & 1;
                self.cut_links(Fault::Partition, id, lasts, |a, b| side(a) != side(b));
            }
            3 if faults.has(Fault::OneWay) => {
                let cuts_outgoing = self.random.below(2) == 0;
                let is_cut = |from, to| id == if cuts_outgoing { from } else { to };
                self.cut_links(Fault::OneWay, id, lasts, is_cut);
            }
            4..=6 if faults.has(Fault::CrashBetween) => {
                self.note_fault(Fault::CrashBetween, id, lasts);
                self.crash(id);
                self.engine.schedule_in(lasts, Event::Restart(id));
            }
            7 if faults.has(Fault::DiskFull) => {
                self.note_fault(Fault::DiskFull, id, lasts);
                self.engine.schedule_in(lasts / 2, Event::DiskFreed(id));
                return self.set_disk_full(id, true);
            }
            8 if faults.has_incident(Incident::ClockAhead) => {
                // If a majority of the clocks is a day ahead, idempotency keys rightly expire.
                if let Some(node) = self.nodes.get_mut(self.wrong_clock.get_or_insert(id)) {
                    self.engine.counts.count_incident(Incident::ClockAhead);
                    node.clock_ahead = DAY - node.clock_ahead;
                }
            }
            9..=11 if faults.has_incident(Incident::OldDisk) => return self.use_images(id),
            12 | 13 if faults.has(Fault::WipedDisk) => self.plan_disk_loss(id, lasts),
            14 | 15 if faults.has(Fault::MembershipChange) => return self.change_members(id),
            _ => {}
        }
        Ok(())
    }

    fn note_fault(&mut self, fault: Fault, id: NodeId, lasts: Duration) {
        self.engine.counts.count(fault);
        self.note(fault.name(), id, lasts);
    }

    fn note(&mut self, fault: &'static str, id: NodeId, lasts: Duration) {
        let lasts = lasts.as_nanos() as u64;
        self.engine.note(Some(id), [10, lasts, 0], || What::Fault {
            fault,
            text: String::new(),
            lasts,
        });
    }

    fn cut_links(
        &mut self,
        fault: Fault,
        id: NodeId,
        lasts: Duration,
        is_cut: impl Fn(NodeId, NodeId) -> bool,
    ) {
        self.note_fault(fault, id, lasts);
        let ids = self.ids();
        let all = ids.iter().flat_map(|from| ids.iter().map(|to| (*from, *to)));
        let links: Vec<_> = all.filter(|(from, to)| from != to && is_cut(*from, *to)).collect();
        for link in &links {
            *self.cut.entry(*link).or_default() += 1;
        }
        self.engine.schedule_in(lasts, Event::Mend(links));
    }

    /// Ends a process. Its disk keeps some of the records that were not synced.
    fn crash(&mut self, id: NodeId) {
        let unsynced = self.node(id).unsynced.len();
        let kept = if self.faults.has(Fault::LostSuffix) {
            self.random.place(unsynced + 1)
        } else {
            unsynced
        };
        if kept < unsynced {
            self.engine.counts.count(Fault::LostSuffix);
        }
        self.engine.note(Some(id), [4, 0, 0], || What::Down { text: "crashes".to_owned() });
        // A replica with a full disk answers queries from records that are not durable.
        self.may_have_lost_writers |= self.node(id).is_disk_full;
        let node = self.node(id);
        let last = kept.checked_sub(1).and_then(|place| node.unsynced.get(place));
        node.sync(last.map_or(Token(0), |(token, _)| *token));
        (node.replica, node.unsynced, node.syncing) = Default::default();
        for call in self.calls.iter_mut().filter(|call| call.node == Some(id)) {
            call.is_over = true;
        }
    }

    pub(super) fn set_disk_full(&mut self, id: NodeId, is_full: bool) -> Checked {
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        node.is_disk_full = is_full;
        if let Some((last, _)) = node.unsynced.back() {
            let last = *last;
            self.schedule_sync(id, last);
        }
        self.step(id, Input::StorageFull(is_full))
    }

    /// Returns whether all members run, count if they vote, and have finished a round in the view.
    fn is_healthy(&self) -> bool {
        let (metadata, Members { voters, .. }) = self.latest();
        let view = metadata.view.as_ref().map_or(0, |view| view.number);
        let is_ready = |id: NodeId| {
            self.replica(id).is_some_and(|replica| {
                replica.view().number == view
                    && replica.view().voters.keys().eq(voters)
                    && replica.is_counted() == voters.contains(&id)
                    && replica.finished_rounds() > 0
            })
        };
        self.on_image.is_none() && self.members().into_iter().all(is_ready)
    }

    /// Takes an image of a node's disk, or puts an earlier one back.
    fn use_images(&mut self, id: NodeId) -> Checked {
        let members = self.members();
        let has_image = |id: &NodeId| self.nodes.get(id).is_some_and(|node| node.image.is_some());
        let may_restore = self.is_healthy() && members.len() >= 3;
        let imaged = if may_restore { members.iter().copied().find(has_image) } else { None };
        let Some(id) = imaged else {
            let node = self.node(id);
            node.image.get_or_insert_with(|| node.disk.clone());
            return Ok(());
        };
        self.engine.counts.count_incident(Incident::OldDisk);
        self.note(Incident::OldDisk.name(), id, Duration::ZERO);
        self.crash(id);
        let node = self.node(id);
        node.disk = node.image.take().unwrap_or_default();
        node.has_finished_round = false;
        self.node(id).durable = self.on_disk(id);
        self.on_image = Some(id);
        self.on_disk_loss();
        if self.random.below(2) == 0 {
            let lasts = self.random.between(Duration::ZERO, Duration::from_secs(1));
            self.cut_links(Fault::Partition, id, lasts, |from, to| from == id || to == id);
        }
        self.start(id)
    }

    /// Lets a node lose its disk soon. Often a minority of the others is cut off until then.
    fn plan_disk_loss(&mut self, id: NodeId, after: Duration) {
        let voters = &self.latest().1.voters;
        let mut behind: Vec<NodeId> = voters
            .iter()
            .copied()
            .filter(|node| *node != id)
            .take(voters.len().saturating_sub(1) / 2)
            .collect();
        if self.faults.has(Fault::Partition) && self.random.below(3) > 0 {
            self.cut_links(Fault::Partition, id, after, |a, b| {
                behind.contains(&a) != behind.contains(&b)
            });
        } else {
            behind.clear();
        }
        self.engine.schedule_in(after, Event::LoseDisk(id, behind));
    }

    /// Destroys a node with its disk, and replaces it by a new one.
    pub(super) fn lose_disk(&mut self, id: NodeId, behind: &[NodeId]) -> Checked {
        if self.engine.mended
            || !self.members().contains(&id)
            || !self.is_healthy()
            || self.latest().1.voters.len() < 3
        {
            return Ok(());
        }
        self.note_fault(Fault::WipedDisk, id, Duration::ZERO);
        self.crash(id);
        let new = self.add_node()?;
        self.nodes.remove(&id);
        self.commit(|_, Members { voters, learners }| {
            _ = voters.remove(&id) && voters.insert(new) || learners.remove(&id);
        })?;
        self.on_disk_loss();
        // At first, the new node reaches only the nodes that lack the last writes.
        if !behind.is_empty() {
            let lasts = self.random.between(Duration::ZERO, Duration::from_secs(2));
            let is_behind = |node| node == new || behind.contains(&node);
            self.cut_links(Fault::Partition, new, lasts, |a, b| is_behind(a) != is_behind(b));
        }
        Ok(())
    }

    fn add_node(&mut self) -> Result<NodeId, super::Failure> {
        let known = self
            .log
            .iter()
            .flat_map(|(_, membership)| membership.voters.union(&membership.learners));
        let highest =
            known.chain(self.nodes.keys()).map(|id| id.number()).max().unwrap_or_default();
        let id = NodeId::new(highest + 1).expect("it is above zero");
        self.nodes.insert(id, Node::default());
        self.start(id).map(|()| id)
    }

    /// Adds, replaces, removes, promotes or demotes a member. A removed node keeps running.
    fn change_members(&mut self, id: NodeId) -> Checked {
        let count = self.latest().1.voters.len();
        if self.on_image.is_some()
            || !self.reaches_log(id)
            || self.members().len() >= 7 && count < 4
        {
            return Ok(());
        }
        // Only a voter that leaves takes data with it.
        let may_leave = self.is_healthy() && count >= 3;
        let kind = self.random.below(if may_leave { 6 } else { 3 });
        let new = if kind < 2 || kind == 3 { Some(self.add_node()?) } else { None };
        self.note_fault(Fault::MembershipChange, id, Duration::ZERO);
        self.commit(|_, Members { voters, learners }| {
            match kind {
                0 | 3 => voters.extend(new),
                1 => learners.extend(new),
                2 => voters.extend(learners.pop_first()),
                _ => {}
            }
            if kind >= 3 && voters.remove(&id) && kind == 5 {
                learners.insert(id);
            }
        })?;
        self.on_disk_loss();
        // A removed node stops writing once a member tells it of its removal. So often none can.
        if !self.members().contains(&id) && self.faults.has(Fault::OneWay) {
            let lasts = self.random.between(Duration::ZERO, Duration::from_secs(2));
            self.cut_links(Fault::OneWay, id, lasts, |_, to| to == id);
        }
        Ok(())
    }

    /// Ends all faults, and the nodes that were removed.
    pub(super) fn mend(&mut self) -> Checked {
        self.engine.note(None, [14, 0, 0], || What::Mended);
        self.cut.clear();
        let members = self.members();
        for id in &members {
            self.start(*id)?;
        }
        for id in &members {
            self.set_disk_full(*id, false)?;
        }
        Ok(())
    }
}
