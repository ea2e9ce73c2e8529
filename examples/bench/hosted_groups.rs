//! The groups that the members of a cluster host.

use clap::ValueEnum;
use consensus_actors::{Node, Result};

use crate::{
    cluster::host_maps,
    eventual,
    growth::{
        idle,
        recovery::{self, Log},
        snapshot::{self, Copied, Shared},
    },
    ledger,
    map::Map,
    sagas, transfers,
};

/// A set of groups to host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum HostedGroups {
    /// A hundred and one maps
    Maps,
    /// One map, which most modes measure
    MapWithoutHttp,
    /// One map, on nodes that serve HTTP
    Map,
    /// Nothing
    Nothing,
    /// Many idle groups
    Idle,
    /// A log without snapshots
    Log,
    /// A state of a gigabyte that a snapshot copies
    Copied,
    /// A state of a gigabyte that shares its data with a snapshot
    Shared,
    /// Sagas
    Sagas,
    /// A family with events and timers
    Effects,
    /// Accounts
    Bank,
    /// A keyspace with accounts and transfers
    Ledger,
    /// The entries of a map, in an eventual family
    Eventual,
}

impl HostedGroups {
    /// Hosts the groups on a node.
    pub(crate) async fn host(self, node: &Node) -> Result {
        match self {
            Self::Maps => host_maps(node).await.map(drop),
            Self::Map | Self::MapWithoutHttp => node.host::<Map>("map").await.map(drop),
            Self::Nothing => idle::host(node, 0).await,
            Self::Idle => idle::host(node, idle::GROUPS).await,
            Self::Log => recovery::serve(node.host::<Log>(recovery::NAME).await?).await,
            Self::Copied => node.host::<Copied>(snapshot::NAME).await.map(drop),
            Self::Shared => node.host::<Shared>(snapshot::NAME).await.map(drop),
            Self::Sagas => sagas::host(node).await.map(drop),
            Self::Eventual => eventual::host(node).await.map(drop),
            Self::Effects => crate::effects::host(node).await.map(drop),
            Self::Bank => transfers::host(node).await.map(drop),
            Self::Ledger => ledger::host(node).await.map(drop),
        }
    }

    /// Returns whether the nodes have an HTTP interface.
    pub(crate) fn has_http(self) -> bool {
        matches!(
            self,
            Self::Map | Self::Copied | Self::Shared | Self::Sagas | Self::Effects | Self::Eventual
        )
    }

    /// Returns the name on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Maps => "maps",
            Self::MapWithoutHttp => "map-without-http",
            Self::Map => "map",
            Self::Nothing => "nothing",
            Self::Idle => "idle",
            Self::Log => "log",
            Self::Copied => "copied",
            Self::Shared => "shared",
            Self::Sagas => "sagas",
            Self::Bank => "bank",
            Self::Ledger => "ledger",
            Self::Effects => "effects",
            Self::Eventual => "eventual",
        }
    }
}
