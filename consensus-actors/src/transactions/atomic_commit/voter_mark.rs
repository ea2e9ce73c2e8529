//! Marks each branch with the node that votes for it.
//!
//! Several nodes may add the same service, such as one database, and then each of them sees all of
//! its prepared branches. Only the node that has prepared a branch knows whether it has voted for
//! it, so only that node may presume an abort. A service stores a branch's `home` durably, so the
//! mark is a part of that id.

use consensus_core::{GroupId, NodeId};

/// Returns the `home` that a service gets for a branch of `voter`.
pub(crate) fn with_voter(home: GroupId, voter: NodeId) -> GroupId {
    GroupId(home.0 ^ GroupId::named(&format!("/voter/{}", voter.number())).0)
}

/// Undoes [`with_voter`]. If `marked` has another mark or none, the result matches no home.
pub(crate) fn without_voter(marked: GroupId, voter: NodeId) -> GroupId {
    with_voter(marked, voter)
}
