//! The feed of a family's changes.
//!
//! This file has the typed interface. `plan.rs` asks the groups, `cursor.rs` has a consumer's place,
//! and `consensus_core::logs` has the feed itself. The cluster keeps nothing for a consumer.

mod cursor;
pub(crate) mod plan;

use std::marker::PhantomData;

use bytes::Bytes;
use consensus_core::{
    WallTime,
    effects::EffectQuery,
    internal::ExportedState,
    logs::{ChangeKind, FeedEntry},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use self::plan::ChangesPlan;
use super::{KeyedState, family::Family, scan::encode_query_of_each};
use crate::{
    base::{
        duration::IntoDuration,
        error::{Code, Error, Result},
    },
    group::calls::{
        call::{Call, Reads},
        encoding::decode,
    },
};

/// A state whose family has a feed: `#[replica(changes)]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no feed of changes",
    note = "add `changes` to its `#[replica(..)]`"
)]
pub trait HasChanges {
    /// The type of the items in its log, or [`NoItem`].
    type LogItem: DeserializeOwned;
}

/// Stands for the items of a state without a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoItem {}

/// What has happened to a key. Its changes come in the order of their revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant has the key, and the revision of the change")]
pub enum Change<R, I> {
    /// The state has changed, and `value` is its latest answer. Earlier changes may be skipped.
    State { key: String, revision: u64, value: R },
    /// A command has appended `value` to the log at this time.
    Item { key: String, revision: u64, time: WallTime, value: I },
    /// The state was deleted, with its log.
    Deleted { key: String, revision: u64 },
}

/// A page of a feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChangePage<T> {
    /// The changes.
    pub items: Vec<T>,
    /// The cursor after them. Store it in the same step as their effects, even if there are none.
    pub next: String,
    /// Whether further changes are there already.
    pub has_more: bool,
}

/// A read of a feed that has not been sent:
/// `accounts.changes().resume(cursor).wait("30s").query(|account| account.summary()).await?`.
///
/// Without a cursor, it begins with all existing states and items.
#[must_use = "a feed is read only by `query` or `states`"]
pub struct Changes<S> {
    plan: Result<ChangesPlan>,
    state: PhantomData<fn() -> S>,
}

impl<S: KeyedState + HasChanges> Family<S> {
    /// Begins a read of the family's feed.
    pub fn changes(&self) -> Changes<S> {
        Changes { plan: Ok(ChangesPlan::new(self.sinks())), state: PhantomData }
    }
}

impl<S: KeyedState + HasChanges> Changes<S> {
    /// Continues after the [`next`](ChangePage::next) of a page.
    pub fn after(self, cursor: impl Into<String>) -> Self {
        self.resume(Some(cursor.into()))
    }

    /// Continues [`after`](Self::after) a cursor, or begins without one.
    pub fn resume(self, cursor: Option<String>) -> Self {
        Self { plan: self.plan.map(|plan| ChangesPlan { cursor, ..plan }), ..self }
    }

    /// Waits for so long if there is no change: a `Duration`, or text such as `"30s"`.
    pub fn wait(self, time: impl IntoDuration) -> Self {
        let with_wait = |plan| Ok(ChangesPlan { wait: time.into_duration()?, ..plan });
        Self { plan: self.plan.and_then(with_wait), ..self }
    }

    /// Sets the number of changes in a page, 1 to 1,000. Default: 1,000.
    pub fn limit(self, changes: usize) -> Self {
        Self { plan: self.plan.map(|plan| ChangesPlan { limit: changes, ..plan }), ..self }
    }

    /// Returns a page in which each changed state answers a query.
    ///
    /// # Errors
    /// Those of the query. [`Code::CursorTooOld`] if the feed lacks changes after the cursor.
    pub async fn query<R: DeserializeOwned>(
        self,
        query: impl FnOnce(&S::Client) -> Call<R, Reads>,
    ) -> Result<ChangePage<Change<R, S::LogItem>>> {
        let plan = self.plan?;
        let query = encode_query_of_each::<S, R>(&plan.roots[0], query)?;
        plan.run(query).await?.decoded(|_, answer| decode(answer))
    }

    /// Returns a page with the changed states themselves. A remote client needs the role `operate`.
    ///
    /// # Errors
    /// Those of [`query`](Self::query).
    pub async fn states(self) -> Result<ChangePage<Change<S, S::LogItem>>> {
        let page = self.plan?.run(EffectQuery::Export.to_request()).await?;
        page.decoded(|key, exported| {
            let state = match decode(exported)? {
                ExportedState::Encoded { form, state } => {
                    S::restore(form, &mut &*state).map_err(|error| error.to_string())
                }
                ExportedState::Failed(reason) => Err(reason),
            };
            let unreadable = |reason| format!("the state of {key:?} cannot be read: {reason}");
            state.map_err(|reason| Error::new(Code::Undecodable, unreadable(reason)))
        })
    }
}

impl ChangePage<FeedEntry> {
    fn decoded<R, I: DeserializeOwned>(
        self,
        decode_answer: impl Fn(&str, &Bytes) -> Result<R>,
    ) -> Result<ChangePage<Change<R, I>>> {
        let items = self.items.into_iter().map(|FeedEntry { key, revision, kind, value }| {
            Ok(match kind {
                ChangeKind::State => {
                    Change::State { value: decode_answer(&key, &value)?, key, revision }
                }
                ChangeKind::Item(time) => {
                    Change::Item { key, revision, time, value: decode(&value)? }
                }
                ChangeKind::Deleted => Change::Deleted { key, revision },
            })
        });
        Ok(ChangePage {
            items: items.collect::<Result<_>>()?,
            next: self.next,
            has_more: self.has_more,
        })
    }
}
