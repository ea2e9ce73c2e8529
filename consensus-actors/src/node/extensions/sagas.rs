//! The sagas that a node hosts, and their last errors. Only the node that carries out the sagas
//! knows these errors, so other nodes ask it.

use std::{
    any::Any,
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_core::{saga::SagaId, sorted::SortedMap};
use tokio::sync::oneshot;

use crate::{
    base::sync::lock,
    node::{Shared, peer_questions::Question},
};

const PEER_TIMEOUT: Duration = Duration::from_millis(700);

/// The sagas of a group. Their type belongs to `saga`, which this module cannot import.
pub(crate) trait HostedSagas: Any + Send {
    /// Asks for the last error of each of these sagas. The answer is empty unless this node carries
    /// them out.
    fn last_errors(&self, sagas: Vec<SagaId>) -> oneshot::Receiver<Vec<Option<String>>>;
}

/// The hosted sagas, by the names of the groups that keep their logs.
#[derive(Default)]
pub(crate) struct SagaRegistry(Mutex<SortedMap<String, Box<dyn HostedSagas>>>);

impl SagaRegistry {
    pub(crate) fn add(&self, group: &str, sagas: Box<dyn HostedSagas>) {
        lock(&self.0).insert(group.to_owned(), sagas);
    }

    /// Returns the sagas of a group as the type with which they were added.
    pub(crate) fn find<S: HostedSagas + Clone>(&self, group: &str) -> Option<S> {
        let by_group = lock(&self.0);
        let hosted: &dyn Any = &**by_group.get(group)?;
        hosted.downcast_ref().cloned()
    }

    /// Returns the last error of each of these sagas, if this node carries them out.
    pub(in crate::node) async fn last_errors(
        &self,
        group: &str,
        sagas: Vec<SagaId>,
    ) -> Vec<Option<String>> {
        let asked = lock(&self.0).get(group).map(|hosted| hosted.last_errors(sagas));
        match asked {
            Some(answer) => answer.await.unwrap_or_default(),
            None => Vec::new(),
        }
    }
}

/// Returns the last error of each of these sagas, or nothing if their leader does not answer.
pub(crate) async fn last_saga_errors(
    node: &Arc<Shared>,
    group: &str,
    sagas: Vec<SagaId>,
) -> Vec<Option<String>> {
    let leader = node.catalog.group(group).ok().and_then(|group| group.status().leader);
    let Some(peer) = leader.filter(|leader| *leader != node.id) else {
        return node.sagas.last_errors(group, sagas).await;
    };
    let question = Question::SagaErrors { group: group.to_owned(), sagas };
    node.questions.ask_within(peer, &question, PEER_TIMEOUT).await.unwrap_or_default()
}
