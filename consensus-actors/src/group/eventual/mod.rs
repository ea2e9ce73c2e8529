//! The actor of an eventual group, and the calls to it.

pub(crate) mod actor;
pub(crate) mod call;
mod containment;
pub(crate) mod inbox;
pub(crate) mod request;

use bytes::Bytes;
use consensus_core::{GroupId, eventual::MetadataCommand};

use crate::config::constants::COMMAND_BYTES_MAX;

/// Returns the id of the data of an eventual group, in the journal and in frames. The group's own
/// id is that of its log.
pub(crate) fn data_id(group: GroupId) -> GroupId {
    // No group has a name with a slash.
    GroupId::named(&format!("{:016x}/data", group.0))
}

/// Returns the commands that put records into the log's state, from which a restored cluster reads
/// them.
pub(crate) fn seed_commands(records: &[(Bytes, Bytes)]) -> Vec<Bytes> {
    let encode = |records: &[(Bytes, Bytes)]| {
        let command = rmp_serde::to_vec_named(&MetadataCommand::Seed(records.to_vec()));
        command.expect("plain data can be encoded").into()
    };
    let mut bytes = 0;
    let chunks = records.split_inclusive(|(key, record)| {
        bytes += key.len() + record.len();
        let is_full = bytes >= COMMAND_BYTES_MAX;
        bytes = if is_full { 0 } else { bytes };
        is_full
    });
    chunks.map(encode).collect()
}
