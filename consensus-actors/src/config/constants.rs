//! Limits and names that no setting changes.

use consensus_core::GroupId;

/// The fewest nodes among which one may lie.
pub const NODES_MIN: u64 = 4;

/// The environment variable with the path of a remote client's key.
pub(crate) const CLIENT_KEY: &str = "CONSENSUS_CLIENT_KEY";

/// The largest body of a frame. If the body is longer, the connection is closed without reading it.
pub(crate) const FRAME_BYTES_MAX: usize = crate::surroundings::FRAME_BYTES_MAX;

/// The name of the directory's group. No group of a program has a name with a slash.
pub(crate) const DIRECTORY: &str = "/directory";

/// Returns the id of the directory's group.
pub(crate) fn directory_id() -> GroupId {
    GroupId::named(DIRECTORY)
}

/// The maximum size of an encoded command or query, with the key of its state. It must fit into a
/// log entry, and the entry into a frame.
pub const COMMAND_BYTES_MAX: usize = consensus_core::server::COMMAND_BYTES_MAX;

/// The maximum number of commands in one request over HTTP.
pub(crate) const BATCH_CALLS_MAX: usize = 1_000;
