//! Changes of the members and their keys, in a run whose protocol tolerates lies.
//!
//! The owners agree on one next keyring at a time. Some of them may never give it to their nodes.
//! No keyring has more faulty and lost replicas than it tolerates.

use std::collections::BTreeMap;

use super::byzantine::ByzantineScript;
use crate::{
    client::Admin,
    contract::membership::{change::Change, voters::NodeId},
    protocols::{log_protocol::LogProtocol, pbft::Keyring},
    sim::{
        Failure,
        log::{script::FaultEvent, world::World},
    },
};

/// A difference between two keyrings.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KeyChange {
    Add(NodeId),
    Remove(NodeId),
    Replace { old: NodeId, new: NodeId },
    Rotate(NodeId),
}

impl KeyChange {
    /// Returns the node that gets a new key.
    fn new_key(self) -> Option<NodeId> {
        match self {
            Self::Add(node) | Self::Replace { new: node, .. } | Self::Rotate(node) => Some(node),
            Self::Remove(_) => None,
        }
    }

    /// Returns what the operator requests. A rotation needs no request.
    fn request(self) -> Option<Change> {
        let contact = String::from("somewhere");
        match self {
            Self::Add(node) => Some(Change::AddVoter { node, contact }),
            Self::Remove(node) => Some(Change::Remove { node }),
            Self::Replace { old, new } => Some(Change::Replace { old, new, contact }),
            Self::Rotate(_) => None,
        }
    }

    fn apply(self, present: &Keyring) -> Keyring {
        let epoch = present.epoch() + 1;
        let with_key = |node| Some((node, *present.replica(node)?));
        let mut replicas: BTreeMap<_, _> = present.replicas().filter_map(with_key).collect();
        if let Self::Remove(old) | Self::Replace { old, .. } = self {
            replicas.remove(&old);
        }
        if let Some(node) = self.new_key() {
            replicas.insert(node, super::byzantine::key(node, epoch).public());
        }
        Keyring::new(epoch, replicas, &[]).expect("a run has few nodes, each with its own key")
    }
}

impl<P: LogProtocol> World<'_, P> {
    fn byzantine(&mut self) -> &mut ByzantineScript {
        self.script.byzantine.as_mut().expect("only runs with keys change them")
    }

    /// Begins a change, or repeats the one that is not in force yet.
    pub(crate) fn ask_for_key_change(
        &mut self,
        fault_event: FaultEvent,
        node: NodeId,
    ) -> Result<(), Failure> {
        let latest_epoch = self.byzantine().latest().epoch();
        let correct = self.hosts.values().filter(|host| host.is_checked());
        let mut signers = correct.filter_map(|host| host.process.as_ref()?.signer());
        if signers.any(|signer| signer.verifier().keyring().epoch() == latest_epoch) {
            let has_room = self.byzantine().has_room_for_epoch();
            let change = if has_room { self.draw_key_change(fault_event) } else { None };
            let Some(change) = change else { return Ok(()) };
            self.publish_keyring(change, fault_event)?;
        }
        let Some(change) = self.byzantine().last_change else { return Ok(()) };
        self.engine.note_fault(fault_event, node, format!("the owners approve {change:?}"));
        self.hand_out_keys(change, fault_event)?;
        if let Some(request) = change.request() {
            let time_limit = fault_event.lasts + self.script.environment.election_timeout * 10;
            self.send_admin_request(node, Admin::Change(request), time_limit);
        }
        Ok(())
    }

    /// Adds the next keyring to the owners' list, and starts the node that it adds.
    fn publish_keyring(
        &mut self,
        change: KeyChange,
        fault_event: FaultEvent,
    ) -> Result<(), Failure> {
        let script = self.byzantine();
        let next = change.apply(script.latest());
        script.add_keyring(next, change);
        let Some(node) = change.new_key() else { return Ok(()) };
        script.give_keys_to(node);
        if let KeyChange::Replace { old, new } = change
            && script.faulty.contains(&old)
            && fault_event.pick >> 9 & 1 == 0
        {
            script.faulty.push(new);
        }
        self.start_new_member(node)
    }

    /// Gives the list of keyrings to the nodes. In half of the cases, one owner does not do that.
    fn hand_out_keys(&mut self, change: KeyChange, fault_event: FaultEvent) -> Result<(), Failure> {
        let nodes = Vec::from_iter(self.hosts.keys().copied());
        let left_out = nodes.get((fault_event.pick >> 28) as usize % (2 * nodes.len())).copied();
        for node in nodes {
            // A node that has stored nothing would begin the group anew with the latest keyring.
            let approves = Some(node) != left_out && self.host(node).durable.0 > 0;
            if approves || Some(node) == change.new_key() {
                self.byzantine().give_keys_to(node);
                let history = self.byzantine().history(node);
                self.step(node, P::keys(history))?;
            }
        }
        Ok(())
    }

    fn draw_key_change(&mut self, fault_event: FaultEvent) -> Option<KeyChange> {
        let members = Vec::from_iter(self.byzantine().latest().replicas());
        let pick = |shift: u32, from: &[NodeId]| {
            from.get((fault_event.pick >> shift) as usize % from.len().max(1)).copied()
        };
        let is_unsound =
            |node: &NodeId| self.hosts.get(node).is_some_and(|host| !host.is_healthy());
        let unsound = Vec::from_iter(members.iter().copied().filter(is_unsound));
        let member = pick(16, &members)?;
        // The group never has fewer nodes than at first, so it always tolerates its faults.
        let has_grown = members.len() as u64 > self.plan.nodes();
        let has_stored = self.hosts.get(&member).is_some_and(|host| host.durable.0 > 0);
        match (fault_event.pick % 8, self.newcomer(), pick(20, &unsound)) {
            (0..=2, Some(new), Some(old)) => Some(KeyChange::Replace { old, new }),
            (0..=4, Some(new), _) => Some(KeyChange::Replace { old: member, new }),
            (5 | 6, _, _) if has_grown => Some(KeyChange::Remove(member)),
            (5 | 6, Some(new), _) => Some(KeyChange::Add(new)),
            _ => has_stored.then_some(KeyChange::Rotate(member)),
        }
    }
}
