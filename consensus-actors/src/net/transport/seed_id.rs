//! Keeps a restored cluster apart from the old one, which has the same name and node ids.

use std::sync::{Arc, OnceLock};

/// Stores the id, if the node has never been a member. Returns whether it did.
type Adopt = Arc<dyn Fn(u64) -> bool + Send + Sync>;

/// The id of the seed from which the cluster was founded, if there was one.
#[derive(Clone, Default)]
pub(crate) struct SeedId {
    id: Arc<OnceLock<u64>>,
    /// When the seed was written, in microseconds since 1970. Only founders know that.
    restored_at: Option<u64>,
    adopt: Option<Adopt>,
}

impl SeedId {
    pub(crate) fn new(id: Option<u64>, restored_at: Option<u64>, adopt: Adopt) -> Self {
        let id = Arc::new(id.map_or_else(OnceLock::new, OnceLock::from));
        Self { id, restored_at, adopt: Some(adopt) }
    }

    pub(super) fn restored_at(&self) -> Option<u64> {
        self.restored_at
    }

    /// Returns whether this node knows that its cluster is older than a restore at this time.
    pub(super) fn precedes(&self, restored_at: u64) -> bool {
        let was_never_restored = self.get().is_none();
        was_never_restored || self.restored_at.is_some_and(|own| own < restored_at)
    }

    pub(crate) fn get(&self) -> Option<u64> {
        self.id.get().copied()
    }

    /// Returns the cluster's name for greetings. With the id in it, nodes of earlier releases
    /// refuse this node, too.
    pub(super) fn qualify(&self, cluster: &str) -> String {
        self.get().map_or_else(|| cluster.to_owned(), |id| format!("{cluster}{SEPARATOR}{id:x}"))
    }

    /// Takes the id of the cluster that a new node asks to join. Returns whether it did.
    pub(super) fn offer(&self, id: u64) -> bool {
        self.get().is_none()
            && self.adopt.as_ref().is_some_and(|adopt| adopt(id))
            && self.id.set(id).is_ok()
    }
}

const SEPARATOR: &str = ", restored as ";

/// Returns the name in a greeting without the id.
pub(super) fn unqualified(cluster: &str) -> &str {
    cluster.rsplit_once(SEPARATOR).map_or(cluster, |(name, _)| name)
}
