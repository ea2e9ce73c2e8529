//! What a node asks its peers about the cluster: the origins of groups, decisions, and diagnoses.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{GroupId, NodeId, codec::DecodeError, decisions::Name, saga::SagaId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{sync::Semaphore, time::timeout};

use crate::{
    base::runtime,
    net::transport::{Feature, GroupReceiver, Item, ReplyTo},
    node::{Shared, health::diagnosis},
};

/// How many questions a node works on at once. It drops further ones.
const QUESTIONS_MAX: usize = 1_024;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Question {
    /// Answered with the origins that the peer knows.
    Origins(Vec<GroupId>),
    /// Answered with [`Forwarded`](crate::node::decisions::calls::Forwarded).
    Decide { name: Name, value: Option<Bytes> },
    /// Answered with a text of JSON.
    Diagnosis,
    /// A request of a backup, with the number of its attempt. Only for nodes with regions.
    Copies(u64, super::backup::copies::CopyRequest),
    /// Answered with the unfinished transactions of the regions that the peer leads, or with one.
    Transactions(Option<String>),
    /// Answered with a text of JSON, which has the replicas of this group or family.
    Overview(String),
    /// Answered with the index and the newest state of the directory. Only for peers that report
    /// such an index.
    Directory,
    /// Answered with the last error of each saga. Only for peers with [`Feature::SagaErrors`].
    SagaErrors { group: String, sagas: Vec<SagaId> },
}

/// Returns the id under which the questions are sent. No group has this name.
pub(super) fn address() -> GroupId {
    GroupId::named("/questions")
}

impl Shared {
    /// Returns the peers that are up, and whose release knows these questions.
    pub(crate) fn answering_peers(&self) -> Vec<NodeId> {
        let features = &self.identity.features;
        let detector = &self.identity.failure_detector;
        let answers = |peer: &NodeId| {
            detector.is_present(*peer) && features.has(*peer, Feature::Directory) == Some(true)
        };
        features.peers().filter(answers).collect()
    }

    /// Asks all of these peers at once. Returns the answers that arrive within `limit`.
    pub(crate) async fn ask_peers<A: DeserializeOwned + 'static>(
        self: &Arc<Self>,
        question: &Question,
        limit: Duration,
    ) -> Vec<(NodeId, A)> {
        let ask = |peer| {
            let node = Arc::clone(self);
            let question = question.clone();
            async move { Some((peer, timeout(limit, node.questions.ask(peer, &question)).await.ok()??)) }
        };
        let knows = |peer: &NodeId| {
            !matches!(question, Question::Overview(_))
                || self.identity.features.has(*peer, Feature::Regions) == Some(true)
        };
        let answers =
            runtime::join_all(self.answering_peers().into_iter().filter(knows).map(ask)).await;
        answers.into_iter().flatten().collect()
    }

    async fn answer(self: Arc<Self>, question: Question, reply_to: ReplyTo) {
        match question {
            Question::Origins(groups) => reply_to.send(&self.origins(&groups)),
            Question::Decide { name, value } => {
                reply_to.send(&self.decide_for_peer(name, value).await);
            }
            Question::Copies(attempt, request) => {
                reply_to.send(&self.serve_copies(attempt, request).await)
            }
            Question::Transactions(only) => {
                reply_to.send(&self.transactions_for_peer(only.as_deref()).await)
            }
            Question::Directory => {
                if let Some((index, state)) = self.directory.as_ref().and_then(|own| own.newest()) {
                    reply_to.send(&(index, &*state));
                }
            }
            Question::SagaErrors { group, sagas } => {
                reply_to.send(&self.own_saga_errors(&group, sagas).await);
            }
            Question::Diagnosis => send_json(reply_to, &diagnosis::of_node(&self).await),
            Question::Overview(group) => send_json(reply_to, &self.own_overview(&group)),
        }
    }
}

fn send_json(reply_to: ReplyTo, answer: &impl Serialize) {
    reply_to.send(&crate::answers::to_json(answer).to_string());
}

/// Receives the questions and answers of peers.
pub(super) struct QuestionInput {
    /// The reference is weak, because the node holds its receivers.
    node: Weak<Shared>,
    permits: Arc<Semaphore>,
}

impl QuestionInput {
    pub(super) fn new(node: &Arc<Shared>) -> Self {
        Self { node: Arc::downgrade(node), permits: Arc::new(Semaphore::new(QUESTIONS_MAX)) }
    }
}

impl GroupReceiver for QuestionInput {
    fn deliver(&self, from: NodeId, items: Vec<Item>) -> Result<(), DecodeError> {
        let Some(node) = self.node.upgrade() else { return Ok(()) };
        for item in items {
            if let Some((question, reply_to)) = node.questions.receive(from, item)?
                && let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned()
            {
                let answer = Arc::clone(&node).answer(question, reply_to);
                runtime::spawn(async move {
                    answer.await;
                    drop(permit);
                });
            }
        }
        Ok(())
    }

    fn set_presence(&self, _: NodeId, _: bool) {}
}
