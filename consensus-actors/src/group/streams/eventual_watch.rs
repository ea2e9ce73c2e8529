//! The watch of a query to an eventual group: one query after another, each of which the replica
//! holds until its reply differs from the last one.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consensus_core::{Index, ReadLevel, client::Ask, effects::EventPage, eventual::SessionToken};
use twox_hash::XxHash3_64;

use super::{
    feed::PROGRESS_EVERY,
    watches::{SPACING, answer_item},
};
use crate::{
    base::{error::Result, sync::lock},
    group::calls::{call::Call, pending_call::CallSink},
};

pub(super) struct EventualWatch {
    group: Arc<dyn CallSink>,
    query: Bytes,
    /// The token of the last answer. With it, a remote client that turns to another node gets no
    /// older answer there.
    session: Mutex<Option<Box<SessionToken>>>,
}

impl EventualWatch {
    pub(super) fn new(group: Arc<dyn CallSink>, query: Bytes) -> Arc<Self> {
        Arc::new(Self { group, query, session: Mutex::default() })
    }

    /// Waits for an answer whose hash differs from `last_answer`. If none has come when a notice
    /// of progress is due, the page is empty.
    pub(super) async fn next_page(self: Arc<Self>, last_answer: Option<u64>) -> Result<EventPage> {
        if last_answer.is_some() {
            tokio::time::sleep(SPACING).await;
        }
        // Without `has_read_level`, the group ignores this level, and reads at the level one.
        let ask = Ask::Query { query: self.query.clone(), level: ReadLevel::Linearizable };
        let call = Call::<()>::new(Arc::clone(&self.group), Ok(ask)).with_eventual(|options| {
            options.known_reply = last_answer;
            options.after.clone_from(&lock(&self.session));
        });
        // The replica holds a query for half of its deadline.
        let answer = call.deadline(2 * PROGRESS_EVERY).encoded_answer().await?;
        *lock(&self.session) = answer.session;
        let mut page = EventPage::default();
        if last_answer != Some(XxHash3_64::oneshot(&answer.reply)) {
            page.items.push(answer_item(Index::ZERO, &answer.reply));
        }
        Ok(page)
    }
}
