//! The last errors of sagas, for operators. Only the node that carries out the sagas knows them, so
//! other nodes ask it.

use std::{any::Any, sync::Arc, time::Duration};

use consensus_core::saga::SagaId;
use tokio::{sync::oneshot, time::timeout};

use crate::{
    base::sync::lock,
    net::transport::Feature,
    node::{Shared, peer_questions::Question},
};

const PEER_TIMEOUT: Duration = Duration::from_millis(700);

/// The sagas of a group. Their type is in a module above this one.
pub(crate) trait HostedSagas: Any + Send {
    /// Asks for the last error of each of these sagas. The answer is empty unless this node carries
    /// them out.
    fn last_errors(&self, sagas: Vec<SagaId>) -> oneshot::Receiver<Vec<Option<String>>>;
}

impl Shared {
    /// Returns the last error of each of these sagas, or nothing if their leader does not answer.
    pub(crate) async fn last_saga_errors(
        self: &Arc<Self>,
        group: &str,
        sagas: Vec<SagaId>,
    ) -> Vec<Option<String>> {
        let leader = self.group(group).ok().and_then(|group| group.status().1.leader);
        let knows_question =
            |peer: &_| self.identity.features.has(*peer, Feature::SagaErrors) == Some(true);
        let Some(peer) = leader.filter(|leader| *leader != self.id).filter(knows_question) else {
            return self.own_saga_errors(group, sagas).await;
        };
        let question = Question::SagaErrors { group: group.to_owned(), sagas };
        let answer = timeout(PEER_TIMEOUT, self.questions.ask(peer, &question)).await;
        answer.ok().flatten().unwrap_or_default()
    }

    pub(in crate::node) async fn own_saga_errors(
        &self,
        group: &str,
        sagas: Vec<SagaId>,
    ) -> Vec<Option<String>> {
        let asked = lock(&self.sagas).get(group).map(|hosted| hosted.last_errors(sagas));
        match asked {
            Some(answer) => answer.await.unwrap_or_default(),
            None => Vec::new(),
        }
    }
}
