//! Reads the log of a state.

use std::{
    marker::PhantomData,
    ops::{Bound, RangeBounds},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    StateMachine, WallTime,
    effects::{Appends, EffectQuery},
    index::Order,
    logs::{LogPage, LogPlace, LogQuery},
    scan::PAGE_KEYS_MAX,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    TypedClient,
    scan::{Page, blame_release, check_limit},
};
use crate::{
    base::error::{Code, Error, Result},
    group::{
        calls::{call::Call, encoding::decode, pending_call::CallSink},
        streams::cursor::Cursor,
    },
};

/// An item in the log of a state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogItem<T> {
    /// The time of the command that has appended it.
    pub time: WallTime,
    /// A number that rises with each item of this key. It has gaps.
    pub revision: u64,
    /// The item.
    pub value: T,
}

/// Gives the client of a state with a log the method `log`.
pub trait HasLog<S: Appends> {
    /// Begins a read of the state's log.
    fn log(&self) -> Log<S::Item>;
}

impl<S: Appends + StateMachine, C: TypedClient<S>> HasLog<S> for C {
    fn log(&self) -> Log<S::Item> {
        let sink = C::untyped(self).sink();
        let (key, group) = sink.state().unwrap_or(("", &sink));
        Log(LogPlan::new(Arc::clone(group), key.to_owned()), PhantomData)
    }
}

/// A read of a page of a state's log: `ada.log().descending().limit(50).await?`.
///
/// It sees each command and transaction that had returned before. The oldest item comes first.
#[must_use = "a log is read only when this is awaited"]
pub struct Log<T>(LogPlan, PhantomData<fn() -> T>);

impl<T> Log<T> {
    /// Lists only the items from a range of times, such as `march..april`.
    pub fn range(mut self, times: impl RangeBounds<WallTime>) -> Self {
        self.0.keep_times(times.start_bound().cloned(), times.end_bound().cloned());
        self
    }

    /// Leaves out the items that were appended after a query: `ada.balance().cursor().await?`.
    pub fn until(mut self, cursor: Cursor) -> Self {
        self.0.until = Some(cursor);
        self
    }

    /// Lists the newest items first.
    pub fn descending(mut self) -> Self {
        self.0.query.order = Order::Descending;
        self
    }

    /// Continues after a page. Pass its [`next`](Page::next), and repeat the other options.
    pub fn after(self, next: impl Into<String>) -> Self {
        self.resume(Some(next.into()))
    }

    /// Continues [`after`](Self::after) the [`next`](Page::next) of a page, or lists the first page.
    pub fn resume(mut self, next: Option<String>) -> Self {
        self.0.after = next;
        self
    }

    /// Sets the largest number of items in a page, 1 to 1,000. Default: 1,000.
    pub fn limit(mut self, items: usize) -> Self {
        self.0.query.limit = items;
        self
    }
}

impl<T: DeserializeOwned + 'static> IntoFuture for Log<T> {
    type Output = Result<Page<LogItem<T>>>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let page = self.0.run();
        Box::pin(async move {
            let Page { items, next } = page.await?;
            let items = items.into_iter().map(|(LogPlace { time, revision }, value)| {
                Ok(LogItem { time, revision, value: decode(&value)? })
            });
            Ok(Page { items: items.collect::<Result<_>>()?, next })
        })
    }
}

pub(crate) type EncodedItems = Page<(LogPlace, Bytes)>;

/// A read of any log.
pub(crate) struct LogPlan {
    group: Arc<dyn CallSink>,
    pub(crate) query: LogQuery,
    pub(crate) until: Option<Cursor>,
    /// The `next` of the previous page.
    pub(crate) after: Option<String>,
    pub(crate) deadline: Option<Duration>,
}

impl LogPlan {
    pub(crate) fn new(group: Arc<dyn CallSink>, stored_key: String) -> Self {
        let query = LogQuery { key: stored_key, limit: PAGE_KEYS_MAX, ..LogQuery::default() };
        Self { group, query, until: None, after: None, deadline: None }
    }

    pub(crate) fn keep_times(&mut self, start: Bound<WallTime>, end: Bound<WallTime>) {
        let after = |time: WallTime| LogPlace::at(WallTime(time.0.saturating_add(1)));
        match start {
            Bound::Included(time) => self.query.start = LogPlace::at(time),
            Bound::Excluded(time) => self.query.start = after(time),
            Bound::Unbounded => {}
        }
        match end {
            Bound::Included(time) => self.query.end = Some(after(time)),
            Bound::Excluded(time) => self.query.end = Some(LogPlace::at(time)),
            Bound::Unbounded => {}
        }
    }

    /// Reads a page. The future is boxed here, so that a program does not compile it again.
    #[inline(never)]
    pub(crate) fn run(self) -> Pin<Box<dyn Future<Output = Result<EncodedItems>> + Send>> {
        Box::pin(self.read_page())
    }

    async fn read_page(self) -> Result<EncodedItems> {
        let Self { group, mut query, until, after, deadline } = self;
        check_limit(query.limit)?;
        if let Some(after) = after {
            query.keep_after(read_place(&after)?);
        }
        if let Some(cursor) = &until {
            query.until = Some(cursor.revision_for(&group, &query.key).ok_or_else(foreign_until)?);
        }
        loop {
            let request = EffectQuery::Log(Box::new(query.clone()));
            let call = Call::<LogPage>::of_effect_query(Arc::clone(&group), &request);
            let page = call.with_deadline(deadline).await;
            let LogPage { origin, items, resume_after } =
                page.map_err(|error| blame_release(error, "a log"))?;
            if until.as_ref().is_some_and(|cursor| cursor.has_other_origin(origin)) {
                return Err(foreign_until());
            }
            match resume_after {
                // The group has stopped among items that are too new.
                Some(place) if items.is_empty() => query.keep_after(place),
                Some(_) | None => return Ok(Page { items, next: resume_after.map(place_to_text) }),
            }
        }
    }
}

fn place_to_text(LogPlace { time, revision }: LogPlace) -> String {
    format!("{}-{revision}", time.0)
}

fn read_place(text: &str) -> Result<LogPlace> {
    let read = |(time, revision): (&str, &str)| {
        Some(LogPlace { time: WallTime(time.parse().ok()?), revision: revision.parse().ok()? })
    };
    let message = "this is not the `next` of a page of a log; begin again without `after`";
    text.trim()
        .split_once('-')
        .and_then(read)
        .ok_or_else(|| Error::new(Code::ForeignToken, message))
}

fn foreign_until() -> Error {
    Error::new(Code::ForeignToken, "`until` takes the cursor of a query to the same state")
}
