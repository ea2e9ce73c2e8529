//! The features beyond version 3 of the protocol that two nodes both have.
//!
//! Each node names its features when it greets and when it answers. A node of the first release
//! names none, and is sent nothing new.

use std::sync::{Arc, Mutex};

use consensus_core::{NodeId, sorted::SortedMap};

use crate::base::sync::lock;

/// A feature, as it is written in a greeting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Feature {
    /// The node accepts [`Kind::Report`](super::Kind) items.
    Reports,
    /// The node accepts [`Kind::Release`](super::Kind) items.
    Releases,
    /// The node accepts requests to its participants in transactions.
    Participants,
    /// The node pauses for a backup, and lists what it has.
    Backups,
    /// The node accepts [`Kind::Digest`](super::Kind) items.
    Digests,
    /// The node accepts [`Kind::Trace`](super::Kind) items.
    Traces,
    /// The node accepts [`Kind::Fragment`](super::Kind) items for eventual groups.
    Fragments,
    /// The node runs the directory, and answers questions about the cluster.
    Directory,
    /// The node knows regions: their reports, their items, and their part of the directory. It also
    /// answers the question for its overview.
    Regions,
    /// The node accepts any item in fragments.
    LongItems,
    /// The node relays connections between two peers whose own link is cut.
    Detours,
    /// The node answers the question for the last errors of sagas.
    SagaErrors,
    /// The node can follow a change of the members under EPaxos and PBFT.
    Epochs,
    /// Under PBFT, the node skips the epochs that its owner has abandoned.
    SkippedEpochs,
    /// The node answers the question which transactions it runs.
    RunningTransactions,
    /// The node answers the question for the members of its groups.
    Surveys,
    /// The node answers the question for its `phase1`.
    Quorums,
    /// The node takes part in an erasure.
    Erasure,
    /// The node keeps entries for an archiver, and the time of the last backup.
    Archives,
    /// The node's replicas apply claims, and undo the commands that fail.
    Claims,
}

impl Feature {
    const ALL: [Self; 20] = [
        Self::Reports,
        Self::Releases,
        Self::Participants,
        Self::Backups,
        Self::Digests,
        Self::Traces,
        Self::Fragments,
        Self::Directory,
        Self::Regions,
        Self::LongItems,
        Self::Detours,
        Self::SagaErrors,
        Self::Epochs,
        Self::SkippedEpochs,
        Self::RunningTransactions,
        Self::Surveys,
        Self::Quorums,
        Self::Erasure,
        Self::Archives,
        Self::Claims,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Reports => "reports",
            Self::Releases => "releases",
            Self::Participants => "participants",
            Self::Backups => "backups",
            Self::Digests => "digests",
            Self::Traces => "traces",
            Self::Fragments => "fragments",
            Self::Directory => "directory",
            Self::Regions => "regions",
            Self::LongItems => "long-items",
            Self::Detours => "detours",
            Self::SagaErrors => "saga-errors",
            Self::Epochs => "epochs",
            Self::SkippedEpochs => "skipped-epochs",
            Self::RunningTransactions => "running-transactions",
            Self::Surveys => "surveys",
            Self::Quorums => "quorums",
            Self::Erasure => "erasure",
            Self::Archives => "archives",
            Self::Claims => "claims",
        }
    }

    /// Returns the version of the framework from which a node has this feature. It is 0 for
    /// those before version 6, which every simulated node has.
    pub(crate) fn since(self) -> u32 {
        match self {
            Self::Reports
            | Self::Releases
            | Self::Participants
            | Self::Backups
            | Self::Digests
            | Self::Traces
            | Self::Fragments
            | Self::Directory
            | Self::Regions => 0,
            Self::LongItems | Self::Detours | Self::SagaErrors | Self::Epochs => 6,
            Self::Quorums
            | Self::Surveys
            | Self::RunningTransactions
            | Self::SkippedEpochs
            | Self::Erasure
            | Self::Archives => 8,
            Self::Claims => 9,
        }
    }

    /// Returns the features that every node has which can follow a group of this version.
    pub(crate) fn required_by(framework_version: u32) -> impl Iterator<Item = Self> {
        let versions = 1..=framework_version;
        Self::ALL.into_iter().filter(move |feature| versions.contains(&feature.since()))
    }

    /// Returns the features of a node with this version of the framework. Only a simulated node has
    /// an earlier version than its build.
    pub(super) fn own(framework_version: u32) -> Vec<String> {
        let known = Self::ALL.into_iter().filter(|feature| framework_version >= feature.since());
        known.map(|feature| feature.name().to_owned()).collect()
    }
}

/// The features that each peer named last. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct Features(Arc<Mutex<SortedMap<NodeId, Vec<Feature>>>>);

impl Features {
    /// Returns the features of peers that are in this process, and so run this build.
    pub(crate) fn of_this_build(peers: impl Iterator<Item = NodeId>) -> Self {
        Self(Arc::new(Mutex::new(peers.map(|peer| (peer, Feature::ALL.to_vec())).collect())))
    }

    /// Records the features that a peer names, without those that are unknown here.
    pub(super) fn record_features(&self, peer: NodeId, named: &[String]) {
        let known = Feature::ALL
            .into_iter()
            .filter(|feature| named.iter().any(|name| name == feature.name()));
        lock(&self.0).insert(peer, known.collect());
    }

    /// Returns the peers that have completed a handshake.
    pub(crate) fn peers(&self) -> impl Iterator<Item = NodeId> + use<> {
        let peers: Vec<NodeId> = lock(&self.0).keys().copied().collect();
        peers.into_iter()
    }

    /// Tells whether a peer has named a feature. Returns `None` if it has not completed a
    /// handshake.
    pub(crate) fn has(&self, peer: NodeId, feature: Feature) -> Option<bool> {
        lock(&self.0).get(&peer).map(|named| named.contains(&feature))
    }
}
