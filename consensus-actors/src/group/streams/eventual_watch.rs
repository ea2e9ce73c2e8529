//! The watch of a query to an eventual group: one query after another, each of which the replica
//! holds until its reply differs from the last one.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consensus_core::{Index, ReadLevel, client::Ask, effects::EventPage, eventual::SessionToken};
use tokio::time::{Instant, sleep_until};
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
    session: Mutex<Option<Arc<SessionToken>>>,
    /// The earliest time for the next query.
    next_query_at: Mutex<Instant>,
}

impl EventualWatch {
    pub(super) fn new(group: Arc<dyn CallSink>, query: Bytes) -> Arc<Self> {
        let next_query_at = Mutex::new(Instant::now());
        Arc::new(Self { group, query, session: Mutex::default(), next_query_at })
    }

    /// Waits for an answer whose hash differs from `last_answer`. If none has come when a notice
    /// of progress is due, the page is empty.
    pub(super) async fn next_page(self: Arc<Self>, last_answer: Option<u64>) -> Result<EventPage> {
        // After a query that was held, the next one follows at once. So the watch learns that its
        // node stops before that node has ended.
        let next_query_at = *lock(&self.next_query_at);
        if Instant::now() < next_query_at {
            sleep_until(next_query_at).await;
        }
        *lock(&self.next_query_at) = Instant::now() + SPACING;
        // Without `has_read_level`, the group ignores this level, and reads at the level one.
        let ask = Ask::Query { query: self.query.clone(), level: ReadLevel::Linearizable };
        let call = Call::<()>::new(Arc::clone(&self.group), Ok(ask)).with_eventual(|options| {
            options.known_reply = last_answer;
            options.after.clone_from(&lock(&self.session));
        });
        // The replica holds a query for half of its deadline. It does not hold the first one.
        let deadline = last_answer.map(|_| 2 * PROGRESS_EVERY);
        let answer = call.with_deadline(deadline).encoded_answer().await?;
        *lock(&self.session) = answer.session;
        let mut page = EventPage::default();
        if last_answer != Some(XxHash3_64::oneshot(&answer.reply)) {
            page.items.push(answer_item(Index::ZERO, &answer.reply));
        }
        Ok(page)
    }
}
