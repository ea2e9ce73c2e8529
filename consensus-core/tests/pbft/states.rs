//! The saved states of a replica's host: the commands that were executed, in parts.

use std::collections::BTreeMap;

use bytes::Bytes;
use consensus_core::{
    NodeId,
    codec::{put_bytes, put_u32, take_bytes, take_u32},
    pbft::{Control, Digest},
    snapshot::{Cut, Report, Saved, SnapshotId},
};

/// The number of commands in a part.
const PART: usize = 8;

#[derive(Default)]
pub(crate) struct States {
    saved: BTreeMap<SnapshotId, (Cut, Vec<Bytes>)>,
    /// The states that others are sending, and their number of parts.
    received: BTreeMap<SnapshotId, (u32, Vec<Bytes>)>,
}

fn id(cut: &Cut) -> SnapshotId {
    SnapshotId { index: cut.index, term: cut.term, digest: 0 }
}

fn saved(cut: &Cut) -> Saved {
    Saved { id: id(cut), cut: cut.clone(), parts: 0, length: 0 }
}

fn digest(commands: &[Bytes]) -> Digest {
    let parts: Vec<&[u8]> = commands.iter().map(|command| &command[..]).collect();
    Digest::of("state", &parts)
}

impl States {
    /// Saves a state. Returns the input that tells it.
    pub(crate) fn save(&mut self, cut: &Cut, commands: Vec<Bytes>) -> Control {
        let told = Control::StateSaved { saved: saved(cut), digest: digest(&commands) };
        self.saved.insert(id(cut), (cut.clone(), commands));
        told
    }

    /// Returns the state at a position, and the input that tells it.
    pub(crate) fn at(&self, sequence: u64) -> Option<(Vec<Bytes>, Control)> {
        let (cut, commands) = self.saved.values().find(|(cut, _)| cut.term == sequence)?;
        let told = Control::StateSaved { saved: saved(cut), digest: digest(commands) };
        Some((commands.clone(), told))
    }

    pub(crate) fn restore(&self, snapshot: SnapshotId) -> Vec<Bytes> {
        self.saved[&snapshot].1.clone()
    }

    /// Removes the states before those that are used.
    pub(crate) fn prune(&mut self, used: &[SnapshotId]) {
        let first = used.iter().map(|id| id.term).min().unwrap_or_default();
        self.saved.retain(|id, _| id.term >= first);
    }

    /// Reads a part. The first one has the number of parts.
    pub(crate) fn fetch(&self, to: NodeId, snapshot: SnapshotId, part: u32) -> Report {
        let bytes = self.saved.get(&snapshot).map(|(_, commands)| {
            let mut out = Vec::new();
            match (part as usize).checked_sub(1) {
                None => put_u32(&mut out, commands.len().div_ceil(PART) as u32),
                Some(at) => commands
                    .iter()
                    .skip(at * PART)
                    .take(PART)
                    .for_each(|command| put_bytes(&mut out, command)),
            }
            out.into()
        });
        Report::Fetched { to, snapshot, part, bytes }
    }

    /// Stores a part. Returns the inputs that tell it; none if the bytes make no sense.
    pub(crate) fn store(
        &mut self,
        (from, cut): (NodeId, &Cut),
        (part, mut bytes): (u32, Bytes),
    ) -> (Option<Report>, Option<Control>) {
        let snapshot = id(cut);
        if part == 0 {
            let Ok(parts) = take_u32(&mut bytes) else { return (None, None) };
            self.received.insert(snapshot, (parts, Vec::new()));
        }
        let Some((parts, commands)) = self.received.get_mut(&snapshot) else { return (None, None) };
        while !bytes.is_empty() {
            let Ok(command) = take_bytes(&mut bytes) else { return (None, None) };
            commands.push(command);
        }
        if part < *parts {
            return (Some(Report::Stored { from, snapshot, next: part + 1, whole: None }), None);
        }
        let commands = std::mem::take(commands);
        (None, Some(self.save(cut, commands)))
    }
}
