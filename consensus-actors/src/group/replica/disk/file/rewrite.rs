//! Copies the rows of a file into a new one while the replica serves. That gives free pages back to
//! the file system, and converts the file to the present format.
//!
//! The checkpoint is copied in short steps between the replica's commits. Each commit goes to both
//! files, so the part that was copied never becomes outdated.

use consensus_core::rows::Order;

use super::{Changes, RowError, RowView, budget::row_bytes, engine::RowFile};

/// No table has the number 255.
const END_OF_KEYS: &[u8] = &[u8::MAX];

pub(super) struct Rewrite {
    pub(super) target: RowFile,
    first_uncopied: Vec<u8>,
}

/// The result of one step.
pub(crate) enum Rewritten {
    Partly,
    /// The new file has replaced the old one, and has these rows.
    Wholly(RowView),
    /// The old file stays, for example because the disk has no room for two.
    Abandoned,
}

impl Rewrite {
    /// The source must have no spilled changes yet, because only later ones reach the target.
    pub(super) fn begin(target: RowFile) -> Self {
        Self { target, first_uncopied: Vec::new() }
    }

    /// Copies rows that take about so much memory. Returns whether they were the last.
    pub(super) fn copy(&mut self, source: RowView, bytes_max: usize) -> Result<bool, RowError> {
        let source = source.of_checkpoint();
        let first = std::mem::take(&mut self.first_uncopied);
        let mut rows = Changes::new();
        let mut bytes = 0;
        let mut is_last = true;
        for (key, value) in
            source.ranges(&first..END_OF_KEYS, Order::Ascending).into_iter().flatten()
        {
            if bytes >= bytes_max {
                self.first_uncopied = key.to_vec();
                is_last = false;
                break;
            }
            bytes += row_bytes(&key, value.as_ref());
            rows.insert(key, value);
        }
        // A failed read looks like the end of the rows.
        source.check()?;
        self.target.add_to_checkpoint(&rows)?;
        Ok(is_last)
    }
}
