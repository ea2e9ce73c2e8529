//! Positions in a replicated log, and the entries that the log passes to the replica.

use std::fmt;

use bytes::Bytes;

use crate::contract::process::Ticket;

/// A position in a replicated log, from 1. Zero is the position before the first entry.
#[derive(
    Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
pub struct Index(pub u64);

impl Index {
    /// The position before the first entry.
    pub const ZERO: Self = Self(0);

    /// Returns the position that follows.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Returns the position before this one, [`Index::ZERO`] at the start.
    #[must_use]
    pub fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Debug for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A committed entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decided {
    /// Its position.
    pub index: Index,
    /// The command; `None` for an entry of the protocol itself, which the replica skips.
    pub command: Option<Bytes>,
    /// The ticket of the command, if it was submitted to this replica since it last became the
    /// leader.
    pub ticket: Option<Ticket>,
}
