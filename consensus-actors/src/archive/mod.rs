//! Continuous backups: an archive, the archiver that fills it, and the restore from it.
//!
//! A *base* is the state of one group at some index. A *point* names an index for each group, such
//! that all groups were there at one moment. A *generation* has a base of each group, the entries
//! after them, and many points. It needs nothing outside its folder:
//!
//! ```text
//! archive                                 an empty file, only in a directory
//! NUMBER-RANDOM/points/NUMBER-TIME-HASH   a point in JSON, compressed
//! NUMBER-RANDOM/data/HASH                 some parts of a backup, compressed and perhaps encrypted
//! ```
//!
//! Each name ends with the SHA-256 and the length of the stored bytes, so no object ever changes.
//! `docs/internals/archives.md` has the safety rules.

// Where objects are kept.
pub(crate) mod s3;
pub(crate) mod store;
// What they contain.
pub(crate) mod objects;
pub(crate) mod points;
// Who reads, deletes and writes them.
pub(crate) mod archiver;
pub(crate) mod choice;
mod generation;
pub(crate) mod restore;
pub(crate) mod retention;
