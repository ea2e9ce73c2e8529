//! Answers the [questions](Question) of peers, each with the service that it concerns.

use std::sync::{Arc, Weak};

use consensus_core::{NodeId, codec::DecodeError};
use serde::Serialize;
use tokio::sync::Semaphore;

use crate::{
    base::runtime,
    net::transport::{GroupReceiver, Item, ReplyTo},
    node::{
        Shared, directory_upkeep,
        health::{diagnosis, open_transactions::transactions_for_peer, overview::own_overview},
        hosting::quorums,
        operations::{
            backup::{
                copies::{mark_here, serve_copies},
                entries, last_backup,
            },
            erasure,
            membership::{approvals::has_approved, survey},
            moments, repair,
        },
        peer_questions::Question,
    },
};

/// How many questions a node works on at once. It drops further ones.
const QUESTIONS_MAX: usize = 1_024;

async fn answer_question(node: Arc<Shared>, question: Question, reply_to: ReplyTo) {
    match question {
        Question::Origins(groups) => reply_to.send(&directory_upkeep::origins(&node, &groups)),
        Question::Decide { name, value } => {
            reply_to.send(&node.acceptors.decide_for_peer(name, value).await);
        }
        Question::Copies(attempt, request) => {
            reply_to.send(&serve_copies(node, attempt, request).await)
        }
        Question::Transactions(only) => {
            reply_to.send(&transactions_for_peer(&node, only.as_deref()).await)
        }
        Question::Directory => {
            if let Some((index, state)) = node.directory.as_ref().and_then(|own| own.newest()) {
                reply_to.send(&(index, &*state));
            }
        }
        Question::SagaErrors { group, sagas } => {
            reply_to.send(&node.sagas.last_errors(&group, sagas).await);
        }
        Question::HasApproved(digest) => reply_to.send(&has_approved(&node, digest)),
        Question::Phase1(groups) => reply_to.send(&quorums::own_reports(&node, groups)),
        Question::Repair { group, request } => {
            reply_to.send(&repair::serve(&node, &group, request).await);
        }
        Question::Survey { leaving } => reply_to.send(&survey::own_answer(&node, leaving).await),
        Question::ProbeDisk => {
            survey::probe_own_disk(&node).await;
            reply_to.send(&());
        }
        Question::Entries(wanted) => reply_to.send(&entries::supply(&node, wanted, 1).await.ok()),
        Question::Marks(wanted) => reply_to.send(&mark_here(&node, &wanted).await),
        Question::BackupStored(stored) => {
            last_backup::record(&node, stored).await;
            reply_to.send(&());
        }
        Question::Moment(request) => moments::serve(&node, request, reply_to).await,
        Question::Erase(step) => reply_to.send(&erasure::serve(&node, step)),
        Question::AnnouncedChanges => reply_to.send(&node.announced_changes.list()),
        Question::NotRunning(ids) => reply_to.send(&node.transactions.running.exclude_from(ids)),
        Question::Diagnosis => send_json(reply_to, &diagnosis::of_node(&node).await),
        Question::Overview(group) => send_json(reply_to, &own_overview(&node, &group)),
    }
}

fn send_json(reply_to: ReplyTo, answer: &impl Serialize) {
    reply_to.send(&crate::answers::to_json(answer).to_string());
}

/// Receives the questions and answers of peers.
pub(in crate::node) struct QuestionInput {
    /// The reference is weak, because the node holds its receivers.
    node: Weak<Shared>,
    permits: Arc<Semaphore>,
}

impl QuestionInput {
    pub(in crate::node) fn new(node: &Arc<Shared>) -> Self {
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
                let answer = answer_question(Arc::clone(&node), question, reply_to);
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
