//! Lets a procedure or a query of a partition read the states of a keyspace from their rows.

use std::{
    io::Read,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use super::{
    StoredStates,
    encoding::split_row,
    pieces::{RowSize, read_pieces},
};
use crate::state::{
    any_state::AnyState,
    keyed::read_map_length,
    keyspace::{ReadState, StoredRows},
    rows::{Order, ReadFailure, RowLimits, RowTable, key_text},
    state_machine::{StateError, read_state},
};

struct RowReader {
    table: RowTable,
    pieces: RowTable,
    limits: RowLimits,
}

impl StoredStates {
    pub(in crate::state::replica) fn reader(&self) -> Arc<dyn StoredRows> {
        assert!(self.changing.is_none(), "a procedure runs between commands");
        Arc::new(RowReader {
            table: self.table.share(),
            pieces: self.pieces.share(),
            limits: self.limits,
        })
    }

    /// Copies the states that cannot be encoded, if there are any. A keyspace writes all other rows at
    /// once.
    pub(in crate::state::replica) fn copy_unencoded(&self) -> Option<Box<dyn AnyState>> {
        let copies = self.unencoded.values().map(|state| state.family.copy(None));
        copies.reduce(|mut all, mut next| {
            all.take_states(&mut *next);
            all
        })
    }
}

impl RowReader {
    fn decode(&self, key: &str, row: &[u8], read: ReadState<'_>) -> Result<(), StateError> {
        let (form, mut state) = split_row(row);
        let size = RowSize::of(row);
        if size.pieces == 0 {
            return read(form, &mut state);
        }
        // The pieces are a family with one key.
        let mut family = read_pieces(&self.pieces, self.limits, key, size);
        read_map_length(&mut family)?;
        read_state::<String>(&mut family)?;
        read(form, &mut family as &mut dyn Read)
    }
}

impl StoredRows for RowReader {
    fn read(&self, key: &str, read: ReadState<'_>) {
        let Some(row) = self.table.get(key.as_bytes()) else { return };
        let reason = match catch_unwind(AssertUnwindSafe(|| self.decode(key, &row, read))) {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "reading it panics".to_owned(),
        };
        self.table.rows().fail(ReadFailure::OtherState { key: key.to_owned(), reason });
    }

    fn contains(&self, key: &str) -> bool {
        self.table.get(key.as_bytes()).is_some()
    }

    fn keys(&self, start: &str, end: &str, order: Order) -> Box<dyn Iterator<Item = String>> {
        let rows = self.table.range(start.as_bytes(), Some(end.as_bytes()), order);
        Box::new(rows.map(|(key, _)| key_text(&key)))
    }
}
