//! The deliberately wrong code of the known bugs in archives.

pub(super) fn constant_hash() -> String {
    format!("{:064}-0", 0)
}
