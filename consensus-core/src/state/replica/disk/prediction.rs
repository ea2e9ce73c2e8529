//! Predicts which rows a call will read, so that the host can fetch them early.
//!
//! It names the rows of the called states. A wrong or missing prediction costs only time.

use bytes::Bytes;

use crate::{
    base::codec::Decode,
    state::{
        replica::{Batch, EnvelopeRef, GroupCommand, with_key_of},
        rows::TableId,
        transaction::Call,
    },
};

/// Returns the keys of the rows for an entry of the log.
pub fn rows_of_entry(entry: &Bytes) -> Vec<Vec<u8>> {
    EnvelopeRef::command(entry).map(|command| rows_of_call(&command)).unwrap_or_default()
}

/// Returns the keys of the rows for an encoded command or query.
pub fn rows_of_call(call: &Bytes) -> Vec<Vec<u8>> {
    if let Some(batch) = Batch::in_command(call) {
        return batch.filter_map(row_of_state).collect();
    }
    if let Ok(GroupCommand::Transaction(step) | GroupCommand::ScopedTransaction(step, _)) =
        GroupCommand::decode_all(call.clone())
    {
        let operations = step.calls().iter().map(|call| match call {
            Call::Command(operation) | Call::Query(operation) => &**operation,
        });
        return operations.filter_map(row_of_state).collect();
    }
    Vec::from_iter(row_of_state(call))
}

fn row_of_state(operation: &[u8]) -> Option<Vec<u8>> {
    with_key_of(operation, |key| [&[TableId::States as u8], key].concat())
}
