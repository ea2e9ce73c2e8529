//! The values of settings that choose between modes.

use std::str::FromStr;

use consensus_core::GroupId;

/// The protocol by which a cluster makes decisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DecisionProtocol {
    /// Basic Paxos: a majority decides, in two round trips.
    Paxos,
    /// Fast Paxos: about three quarters decide, in one round trip, if no other value is proposed at
    /// the same time. Otherwise a majority decides later.
    FastPaxos,
}

impl DecisionProtocol {
    /// All protocols.
    pub const ALL: [Self; 2] = [Self::Paxos, Self::FastPaxos];

    /// Returns the protocol's name as it is written in configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Paxos => "paxos",
            Self::FastPaxos => "fast_paxos",
        }
    }

    /// Returns the group id that messages and the journal use for decisions of this protocol. No
    /// group has a name with this id.
    pub(crate) fn group(self) -> GroupId {
        GroupId::named(match self {
            Self::Paxos => "/decisions",
            Self::FastPaxos => "/decisions/fast_paxos",
        })
    }

    /// Returns the other protocol.
    pub(crate) fn other(self) -> Self {
        match self {
            Self::Paxos => Self::FastPaxos,
            Self::FastPaxos => Self::Paxos,
        }
    }
}

impl FromStr for DecisionProtocol {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        Self::ALL.into_iter().find(|protocol| protocol.name() == name).ok_or(())
    }
}

/// Whether the peer port of a node uses TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TlsMode {
    /// Plain TCP, on loopback only.
    Off,
    /// TLS with peers that have it, and plain TCP with the others. On loopback only.
    Optional,
    /// TLS with all peers and clients.
    Required,
}

/// Which commands of a family need an order, under a protocol without a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interference {
    Key,
    All,
}

/// Where a node keeps the states of a family. See the setting `storage`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Storage {
    /// All states are in memory. The journal and snapshots make them durable.
    Memory,
    /// The states are in files, behind a cache. This needs the Cargo feature `disk`.
    Disk,
}
