//! The deliberately wrong code of the known bugs in archives.

use crate::base::known_bugs::ArchiveBug;

/// Returns `None` unless the bug is put back.
pub(super) fn constant_hash() -> Option<String> {
    ArchiveBug::ObjectOverwritten.is_back().then(|| format!("{:064}-0", 0))
}
