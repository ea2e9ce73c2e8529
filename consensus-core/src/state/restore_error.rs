//! Why a snapshot cannot be restored. The replica and its tables share this error.

use std::io;

use rmp_serde::decode::Error;

use crate::{base::codec::DecodeError, state::stopped::StopReason};

/// The reason why a replica cannot be restored from a snapshot.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The snapshot cannot be read, or its chunks do not match their checksums.
    #[error("the snapshot cannot be read: {0}")]
    Unreadable(#[from] io::Error),
    /// The tables before the state are invalid.
    #[error("the snapshot is invalid: {0}")]
    Malformed(#[from] DecodeError),
    /// The snapshot belongs to another group.
    #[error("the snapshot belongs to another group")]
    OtherGroup,
    /// The state does not match this state machine: its type has changed.
    #[error(
        "the state was saved with another type than this program has: {0}; add `#[serde(default)]` \
         to a new field, or convert the former struct: `#[replica(version = 2, upcast = ..)]`"
    )]
    OtherState(#[from] Error),
    /// The group of the snapshot uses later versions than this program supports.
    #[error(transparent)]
    OtherVersion(StopReason),
}
