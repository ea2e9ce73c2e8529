//! Why one node refuses to exchange messages with another.

use std::io;

use serde::{Deserialize, Serialize};

/// Why a node is refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cause {
    /// It speaks another protocol, is of another cluster, or wanted another node.
    #[default]
    Mistaken,
    /// Its id is not known.
    Unknown,
    /// Its id is known under another incarnation.
    Wiped,
    /// Its id was removed.
    Removed,
    /// Its disk is an older copy.
    OldDisk,
    /// Another process of the same node is running.
    Copy,
    /// It has begun with other nodes, and both could find a majority. This cause is only sent to
    /// nodes that name their founders.
    RivalFounders,
    /// It starts with a cluster that a restore or recovery has replaced. This cause is never sent:
    /// the refused node concludes it from the answer.
    #[serde(skip)]
    Superseded,
}

impl Cause {
    /// Returns whether the refused node's data directory is not the one that its cluster uses.
    pub(super) fn is_wrong_directory(self) -> bool {
        matches!(self, Self::Wiped | Self::RivalFounders | Self::Superseded)
    }
}

/// A refusal, with what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct PeerRejection {
    pub(crate) cause: Cause,
    pub(crate) reason: String,
    /// Whether the other node refuses this one. Otherwise this node refuses the other.
    pub(super) is_by_peer: bool,
}

impl PeerRejection {
    pub(super) fn new(cause: Cause, reason: impl Into<String>) -> Self {
        Self { cause, reason: reason.into(), is_by_peer: false }
    }

    /// Creates the refusal that another node has sent to this one.
    pub(super) fn by_peer(cause: Cause, reason: String) -> Self {
        Self { is_by_peer: true, ..Self::new(cause, reason) }
    }

    /// Returns whether the settings of the two nodes do not fit together.
    pub(crate) fn is_mistaken(&self) -> bool {
        self.cause == Cause::Mistaken
    }

    /// Wraps the refusal in the error type of sockets.
    pub(super) fn into_io(self) -> io::Error {
        io::Error::new(io::ErrorKind::ConnectionRefused, self)
    }

    /// Returns the refusal within an error, if there is one.
    pub(crate) fn find(error: &io::Error) -> Option<&Self> {
        error.get_ref().and_then(|inner| inner.downcast_ref())
    }
}
