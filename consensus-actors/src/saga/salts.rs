//! The ids of the sagas that `start_once` starts.
//!
//! An id is a hash of the caller's key and a salt. The salt makes it differ from the ids of other
//! groups and clusters, because one service may serve several of them.

use std::sync::Arc;

use consensus_core::saga::SagaId;
use twox_hash::{XxHash3_64, XxHash3_128};

use crate::{net::transport::SeedId, node::Shared};

/// The salts of one group of sagas.
#[derive(Clone)]
pub(super) struct Salts {
    /// The salt for new sagas.
    pub(super) own: u64,
    group: Arc<str>,
    seed_id: SeedId,
}

impl Salts {
    pub(super) fn new(node: &Shared, group: &Arc<str>) -> Self {
        let seed_id = node.identity.seed_id.clone();
        Self { own: salt(&node.cluster, group), group: Arc::clone(group), seed_id }
    }

    /// Returns whether the cluster has begun with a restore, and so may have had other names.
    pub(super) fn is_restored(&self) -> bool {
        self.seed_id.get().is_some()
    }

    /// Returns the id of a new saga with this definition and key.
    pub(super) fn id(&self, definition: &str, key: &str) -> SagaId {
        id_of_key(self.own, definition, key)
    }

    /// Returns the ids that such a saga has if it was started under a former name of the cluster.
    pub(super) fn former_ids(&self, definition: &str, key: &str) -> Vec<SagaId> {
        let salts = self.seed_id.former_names().iter().map(|name| salt(name, &self.group));
        salts.map(|salt| id_of_key(salt, definition, key)).collect()
    }
}

fn salt(cluster: &str, group: &str) -> u64 {
    XxHash3_64::oneshot(format!("{cluster:?}{group:?}").as_bytes())
}

fn id_of_key(salt: u64, definition: &str, key: &str) -> SagaId {
    SagaId(XxHash3_128::oneshot(format!("{salt}{definition:?}{key}").as_bytes()))
}
