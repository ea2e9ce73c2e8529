//! The features that a node names when it greets and when it answers. They show its release.

use consensus_core::{NodeId, replica::Versions};

use super::peer_rejection::{Cause, PeerRejection};

/// The features of release 0.1.4. A node of that release withholds reports, backups or the
/// directory from a peer that omits one of these names.
const OF_FLOOR: [&str; 19] = [
    "reports",
    "releases",
    "participants",
    "backups",
    "digests",
    "traces",
    "fragments",
    "directory",
    "regions",
    "long-items",
    "detours",
    "saga-errors",
    "epochs",
    "skipped-epochs",
    "running-transactions",
    "surveys",
    "quorums",
    "erasure",
    "archives",
];

/// The node's replicas apply claims, undo the commands that fail, and keep pins for moments.
const CLAIMS: &str = "claims";

/// Returns the features of a node that knows these versions. Only a simulated node knows fewer
/// than its build.
pub(super) fn of_node(known: Versions) -> impl Iterator<Item = String> {
    OF_FLOOR.into_iter().chain(known.has_claims().then_some(CLAIMS)).map(str::to_owned)
}

/// Returns whether a node that names these features can follow a group with these versions.
pub(super) fn suffice_for(named: &[String], versions: Versions) -> bool {
    of_node(versions).all(|feature| named.contains(&feature))
}

/// Returns whether a node that names these features can read the questions about moments.
pub(super) fn have_moments(named: &[String]) -> bool {
    named.iter().any(|feature| feature == CLAIMS)
}

/// Refuses a peer whose release is older than 0.1.4.
pub(super) fn check_floor(peer: NodeId, named: &[String]) -> Result<(), PeerRejection> {
    if suffice_for(named, Versions::FLOOR) {
        return Ok(());
    }
    let reason = format!(
        "{peer} runs a release of the framework before 0.1.4, which cannot work with this one; \
         update all nodes to 0.1.4 first"
    );
    Err(PeerRejection::new(Cause::Mistaken, reason))
}
