//! The log on the disk of a single node, and the first records of a restored group.

use super::{ACCEPTOR, LEARNER, message::Value, record::Record};
use crate::{
    contract::{colocated_roles::Entry, record_mux::FIRST},
    protocols::log_protocol::StoredLog,
    storage::snapshot::Cut,
};

pub(super) fn first_records(cut: &Cut) -> Vec<Entry<Record>> {
    let forgotten = Record::Forgotten { upto: cut.index, promised: None, chosen: Vec::new() };
    let records = [(LEARNER, Record::Snapshot(cut.clone())), (ACCEPTOR, forgotten)];
    records.map(|(seat, record)| Entry { seat, token: FIRST, record }).into()
}

/// Returns the acceptor's latest votes after the snapshot, up to the first slot without one.
pub(super) fn read(records: impl Iterator<Item = Record>) -> StoredLog {
    let mut log = StoredLog::default();
    for record in records {
        match record {
            Record::Snapshot(cut) => {
                log.after = cut.index;
                log.snapshot_term = cut.term;
            }
            Record::Accepted { ballot, first, values, .. } => {
                for (slot, value) in (first.0..).zip(values.iter()) {
                    let command = match value {
                        Value::Command(command) => Some(command.clone()),
                        Value::NoOp | Value::Membership(_) => None,
                    };
                    let rank = [ballot.era.0, ballot.round.0, ballot.node.number()];
                    if log.votes.get(&slot).is_none_or(|(known, _)| *known <= rank) {
                        log.votes.insert(slot, (rank, command));
                    }
                }
            }
            Record::Round(_) | Record::Promised(_) | Record::Forgotten { .. } => {}
        }
    }
    StoredLog::combine(&mut [&mut log]);
    log
}
