//! Keeps a restored cluster apart from the old one, which has the same name and node ids.

use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};

/// The restore or recovery with which a cluster has begun. Its founders read this from their seed,
/// and tell the nodes that join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Restore {
    /// When the seed was written, in microseconds since 1970.
    pub(crate) at: u64,
    /// The other names that the cluster had before this restore or an earlier one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) former_names: Vec<String>,
}

/// Stores what a node that joins learns about the seed of its cluster.
pub(crate) trait SeedStore: Send + Sync {
    /// Stores the id, if the node has never been a member. Returns whether it did.
    fn adopt_seed(&self, id: u64) -> bool;

    /// Stores the restore. If that fails, the node's next process learns it again.
    fn store_restore(&self, restore: &Restore);
}

/// The id of the seed from which the cluster was founded, if there was one.
#[derive(Clone, Default)]
pub(crate) struct SeedId {
    id: Arc<OnceLock<u64>>,
    restore: Arc<OnceLock<Restore>>,
    store: Option<Arc<dyn SeedStore>>,
}

impl SeedId {
    pub(crate) fn new(
        id: Option<u64>,
        restore: Option<Restore>,
        store: Arc<dyn SeedStore>,
    ) -> Self {
        let id = Arc::new(id.map_or_else(OnceLock::new, OnceLock::from));
        let restore = Arc::new(restore.map_or_else(OnceLock::new, OnceLock::from));
        Self { id, restore, store: Some(store) }
    }

    pub(super) fn restore(&self) -> Option<&Restore> {
        self.restore.get()
    }

    pub(crate) fn restored_at(&self) -> Option<u64> {
        self.restore().map(|restore| restore.at)
    }

    /// Returns the other names that the cluster had before it was restored.
    pub(crate) fn former_names(&self) -> &[String] {
        self.restore().map_or(&[], |restore| &restore.former_names)
    }

    /// Takes what a node with the same seed reports about the restore, unless that is known.
    pub(super) fn learn(&self, reported: Option<Restore>) {
        if let Some((reported, store)) = reported.zip(self.store.as_ref())
            && self.get().is_some()
            && self.restore().is_none()
        {
            store.store_restore(self.restore.get_or_init(|| reported));
        }
    }

    /// Returns whether this node knows that its cluster is older than a restore at this time.
    pub(super) fn precedes(&self, restored_at: u64) -> bool {
        let was_never_restored = self.get().is_none();
        was_never_restored || self.restored_at().is_some_and(|own| own < restored_at)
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
            && self.store.as_ref().is_some_and(|store| store.adopt_seed(id))
            && self.id.set(id).is_ok()
    }
}

const SEPARATOR: &str = ", restored as ";

/// Returns the name in a greeting without the id.
pub(super) fn unqualified(cluster: &str) -> &str {
    cluster.rsplit_once(SEPARATOR).map_or(cluster, |(name, _)| name)
}
