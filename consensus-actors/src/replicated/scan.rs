//! Lists the keys of a family.

use std::{
    marker::PhantomData,
    ops::{Bound, RangeBounds},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    Outcome, ReadLevel,
    client::Ask,
    effects::EffectQuery,
    index::{KEY_ORDER, Order},
    internal::{Demand, has_spent_read_budget, stored_range, users_key},
    scan::{KeyPage, KeyRange, PAGE_KEYS_MAX, end_at, next_after, start_at},
    spans::{Layout, Span},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use twox_hash::XxHash3_64;

use super::{
    Deletable, KeyedState,
    client::{Client, remote::config::DEFAULT_DEADLINE},
    family::Family,
    lookup::key_order as lookup,
};
use crate::{
    base::{
        error::{Code, Error, Result},
        runtime::{join_all, try_join_all},
    },
    group::calls::{
        call::{Call, Reads},
        encoding::{decode, operation, read_index_request},
        pending_call::{CallSink, HostedGroupInfo},
        router::Part,
        source::Source,
    },
};

/// A page ends early if its keys and answers are this long.
pub(super) const PAGE_BYTES: usize = 4 << 20;

/// A page also ends early after so many rounds in which a group on disk has read all that it may.
const COSTLY_ROUNDS_MAX: usize = 12;

/// A gate counts each scan as a call of this size.
const SCAN_WEIGHT_BYTES: usize = 384;

/// Stands for the range of a lookup or a feed at the gate, since each asks all regions.
pub(super) const ALL_REGIONS: u32 = 0;

/// How many groups a scan asks at a time. Each answers with up to 1 MiB, or with one reply.
pub(crate) const GROUPS_AT_ONCE: usize = 16;

/// How many states of a prefix are deleted at a time.
pub(crate) const DELETES_AT_ONCE: usize = 250;

/// A scan of a family that has not been sent: `bank.scan().prefix("eu/").keys().await?`.
///
/// Keys come in the order of their bytes, and integer keys in that of their values. Each group answers linearizably, at a moment of its own.
/// An eventual family lists what the called node has. In a [`Session`](crate::eventual::Session),
/// that node first gets the session's past.
#[must_use = "a scan does nothing without `keys` or `query`"]
pub struct Scan<S>(ScanPlan, PhantomData<fn() -> S>);

/// A page of a scan, or of a lookup in an index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Page<T> {
    /// The keys, or the keys with their answers.
    pub items: Vec<T>,
    /// What to pass to `after` for the next page; `None` after the last page. For a scan, this is
    /// a key.
    pub next: Option<String>,
}

impl<S: KeyedState> Family<S> {
    /// Begins a scan of the keys that have a state.
    pub fn scan(&self) -> Scan<S> {
        let mut plan = ScanPlan::new(self.sinks());
        if S::INDEX_DEFINITIONS.iter().any(|index| index.name == KEY_ORDER.name) {
            plan.compare_keys_by_value();
        }
        Scan(plan, PhantomData)
    }

    /// Deletes all states whose keys begin with `prefix`, and returns their number.
    ///
    /// This is a scan with an ordinary [delete](Client::delete) for each key. So it is not atomic,
    /// and a state that is created meanwhile may stay.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`] if the prefix is empty, and those of a scan or a delete. Some
    /// states may have been deleted, so call it again.
    pub async fn delete_prefix(&self, prefix: &str) -> Result<u64>
    where
        S: Deletable,
    {
        check_deleted_prefix(prefix)?;
        let mut cursor = None;
        let mut deleted = 0;
        loop {
            let scan = self.scan().prefix(prefix).limit(DELETES_AT_ONCE).resume(cursor);
            let page = scan.keys().await.map_err(partly_done)?;
            deleted += page.items.len() as u64;
            let mut deletes = Vec::new();
            for key in page.items {
                deletes.push(self.client_of(key).delete().into_future());
            }
            try_join_all(deletes).await.map_err(partly_done)?;
            cursor = page.next;
            if cursor.is_none() {
                return Ok(deleted);
            }
        }
    }
}

/// Returns the error of a prefix's deletion. Other keys may be deleted, unless the type allows none.
pub(crate) fn partly_done(error: Error) -> Error {
    if error.code() == Code::WrongProtocol { error } else { error.having(Outcome::Unknown) }
}

impl<S: KeyedState> Scan<S> {
    /// Lists only keys that begin with this text.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.0.range.prefix = prefix.into();
        self
    }

    /// Lists only keys in a range, such as `"a".."m"`.
    pub fn range<'a>(mut self, range: impl RangeBounds<&'a str>) -> Self {
        self.0.begin_at(range.start_bound().cloned());
        self.0.range.end = end_at(range.end_bound().cloned());
        self
    }

    /// Lists the highest keys first.
    pub fn descending(mut self) -> Self {
        self.0.order = Order::Descending;
        self
    }

    /// Lists only keys that come after this one in the order of the scan.
    pub fn after(self, key: impl AsRef<str>) -> Self {
        self.resume(Some(key.as_ref().to_owned()))
    }

    /// Continues [`after`](Self::after) the [`next`](Page::next) of a page, or lists the first page.
    pub fn resume(mut self, cursor: Option<String>) -> Self {
        self.0.cursors.extend(cursor);
        self
    }

    /// Sets the number of keys in a page, 1 to 1,000. Default: 1,000.
    pub fn limit(mut self, keys: usize) -> Self {
        self.0.range.limit = keys;
        self
    }

    /// Returns a page of keys.
    ///
    /// # Errors
    /// Those of a query.
    pub async fn keys(self) -> Result<Page<String>> {
        Ok(self.0.run().await?.into_keys())
    }

    /// Returns a page of keys, each with its answer to a query:
    /// `.query(|account| account.balance())`.
    ///
    /// # Errors
    /// Those of the query.
    pub async fn query<R: DeserializeOwned>(
        mut self,
        query: impl FnOnce(&S::Client) -> Call<R, Reads>,
    ) -> Result<Page<(String, R)>> {
        self.0.range.query = Some(encode_query_of_each::<S, R>(&self.0.groups[0], query)?);
        self.0.run().await?.decoded()
    }
}

/// Encodes the query that each listed state answers. The call that `query` makes is never sent, so
/// any group of the family will do.
pub(super) fn encode_query_of_each<S: KeyedState, R: DeserializeOwned>(
    group: &Arc<dyn CallSink>,
    query: impl FnOnce(&S::Client) -> Call<R, Reads>,
) -> Result<Bytes> {
    let client = Client::of_sink(Arc::clone(group));
    let (_, ask) = query(&client.into()).into_parts();
    Ok(Bytes::copy_from_slice(operation(&ask?)))
}

pub(crate) fn check_deleted_prefix(prefix: &str) -> Result {
    if prefix.is_empty() {
        let message =
            "an empty prefix would delete the whole family; give the beginning of the keys";
        return Err(Error::invalid(message));
    }
    Ok(())
}

pub(crate) fn check_limit(keys: usize) -> Result {
    if (1..=PAGE_KEYS_MAX).contains(&keys) {
        return Ok(());
    }
    let message = format!(
        "a page has 1 to {PAGE_KEYS_MAX} keys or items; ask for further pages with `after`"
    );
    Err(Error::invalid(message))
}

/// Returns how many keys to ask of each group for a page of `limit`. Hashing spreads keys evenly, so
/// twice the average is nearly always enough.
pub(super) fn usual_share(limit: usize, groups: usize) -> usize {
    limit.min(2 * limit / groups + 8)
}

/// Waits until the gate of a family admits a scan or a lookup, and then runs it with the rest of
/// its deadline.
pub(super) async fn run_admitted<T, F: Future<Output = Result<T>>>(
    first_group: Arc<dyn CallSink>,
    range_hash: u32,
    deadline: Option<Duration>,
    read: impl FnOnce(Option<Duration>) -> F,
) -> Result<T> {
    let hosted = first_group.group().map(|group| (&group.scan_gate, group.deadline));
    let remote = || Some((first_group.remote()?.scan_gate.as_ref()?, DEFAULT_DEADLINE));
    // An eventual family reads only this node's memory.
    let Some((gate, default_deadline)) = hosted.or_else(remote) else {
        return read(deadline).await;
    };
    let timeout = deadline.unwrap_or(default_deadline);
    let demand = Demand {
        lane: Source::current() as u32,
        key: range_hash,
        calls_service: false,
        has_busy_key: false,
        disk_time_ms: gate.sync_time_ms(),
        bytes: SCAN_WEIGHT_BYTES,
        timeout,
    };
    let overloaded = || Error::overloaded("scans and lookups of this family");
    let entrance = gate.enter(demand).ok_or_else(overloaded)?;
    let place = entrance.place().await.ok_or_else(overloaded)?;
    let result = read(place.time_left.or(deadline)).await;
    place.leave(result)
}

/// A scan of any family.
pub(crate) struct ScanPlan {
    pub(crate) groups: Vec<Arc<dyn CallSink>>,
    pub(crate) range: KeyRange,
    pub(crate) order: Order,
    /// The keys after which the scan begins. They narrow the range once the order is known.
    pub(crate) cursors: Vec<String>,
    /// Whether the range and the order are those of numbers. A scan with a prefix treats all keys as
    /// texts.
    has_integer_keys: bool,
    /// The deadline of each request to a group.
    pub(crate) deadline: Option<Duration>,
}

pub(crate) type EncodedPage = Page<(String, Bytes)>;

impl EncodedPage {
    pub(crate) fn into_keys(self) -> Page<String> {
        Page { items: self.items.into_iter().map(|(key, _)| key).collect(), next: self.next }
    }

    pub(super) fn decoded<R: DeserializeOwned>(self) -> Result<Page<(String, R)>> {
        let decoded = self.items.into_iter().map(|(key, answer)| Ok((key, decode(&answer)?)));
        Ok(Page { items: decoded.collect::<Result<_>>()?, next: self.next })
    }
}

impl ScanPlan {
    pub(crate) fn new(groups: Vec<Arc<dyn CallSink>>) -> Self {
        let range = KeyRange { limit: PAGE_KEYS_MAX, ..KeyRange::default() };
        Self {
            groups,
            range,
            order: Order::Ascending,
            cursors: Vec::new(),
            has_integer_keys: false,
            deadline: None,
        }
    }

    /// Compares the keys as integers, unless a peer still compares them as texts.
    pub(crate) fn compare_keys_by_value(&mut self) {
        let hosted = self.groups[0].group();
        self.has_integer_keys = !hosted.is_some_and(HostedGroupInfo::scans_keys_as_texts);
    }

    /// Moves the start of the range forward, and never back.
    pub(crate) fn begin_at(&mut self, start: Bound<&str>) {
        self.range.keep_from(start_at(start), Order::Ascending);
    }

    pub(crate) fn is_by_value(&self) -> bool {
        self.has_integer_keys && self.range.prefix.is_empty()
    }

    /// Returns the range without the earlier pages.
    pub(crate) fn unread_range(&self) -> KeyRange {
        let mut range = self.range.clone();
        for cursor in &self.cursors {
            range.keep_from(next_after(cursor, self.order), self.order);
        }
        range
    }

    /// Reads one page of keys with their encoded answers. It ends at the limit of keys, at
    /// `PAGE_BYTES`, after much was read from the disk, or at the end of the range. Only in the last
    /// case is its `next` `None`.
    ///
    /// The future is boxed here, so that a program does not compile it again.
    #[inline(never)]
    pub(crate) fn run(self) -> Pin<Box<dyn Future<Output = Result<EncodedPage>> + Send>> {
        if self.is_by_value() {
            return Box::pin(async move {
                let page = lookup::by_key(
                    self.groups,
                    &self.range,
                    self.order,
                    &self.cursors,
                    self.deadline,
                )?
                .page()
                .await?;
                Ok(if page.next.is_some() { with_next(page.items) } else { page })
            });
        }
        let mut range = self.unread_range();
        let Self { groups, order, deadline, .. } = self;
        let table = groups[0].table();
        if let Some(table) = table {
            range = stored_range(table, range);
        }
        let range_hash = XxHash3_64::oneshot(range.start.as_bytes()) as u32;
        let first_group = Arc::clone(&groups[0]);
        Box::pin(run_admitted(first_group, range_hash, deadline, move |deadline| async move {
            check_limit(range.limit)?;
            let mut items = Vec::new();
            let mut bytes = 0;
            let mut costly_rounds = 0;
            // One round of queries may not fill the page, for example at the end of a region.
            // `range` is what remains to be read.
            loop {
                let page = read_page(&groups, &range, order, deadline).await?;
                costly_rounds += usize::from(has_spent_read_budget(&page, order));
                for (key, answer) in page.entries {
                    if bytes >= PAGE_BYTES {
                        return Ok(with_next(items));
                    }
                    bytes += key.len() + answer.len();
                    range.limit -= 1;
                    items.push((into_users_key(key, table.is_some()), answer));
                }
                let Some(next) = page.next else { return Ok(Page { items, next: None }) };
                let is_full = range.limit == 0 || bytes >= PAGE_BYTES;
                if is_full || (costly_rounds >= COSTLY_ROUNDS_MAX && !items.is_empty()) {
                    return Ok(with_next(items));
                }
                range.keep_from(next, order);
            }
        }))
    }
}

/// Returns the first keys of a range, merged from all groups that may have them. If a region no
/// longer owns the keys that it is asked for, `recover` refreshes the routes and the read begins
/// again.
async fn read_page(
    roots: &[Arc<dyn CallSink>],
    range: &KeyRange,
    order: Order,
    deadline: Option<Duration>,
) -> Result<KeyPage> {
    let Some(span) = Span::of_range(range) else { return Ok(KeyPage::default()) };
    let mut repeats = 0;
    loop {
        let mut parts = Vec::new();
        for root in roots {
            parts.extend(first_parts(root, &span, order).await?);
        }
        confirm_together(&mut parts, deadline).await?;
        match read_parts(&parts, range, order, deadline).await {
            Ok(page) => return Ok(page),
            Err((part, error)) => part.recover(error, repeats).await?,
        }
        repeats += 1;
    }
}

/// Returns the parts in which a scan may find its first key. With hashing, that is all of them.
/// Ordered keys begin in one region, which is then read to its end or to that of `span`.
async fn first_parts(root: &Arc<dyn CallSink>, span: &Span, order: Order) -> Result<Vec<Part>> {
    let span_for = |layout| match (layout, order) {
        (Layout::Hash | Layout::Partition, _) => Span::default(),
        (Layout::Range, Order::Ascending) => Span::at(span.start.clone()),
        (Layout::Range, Order::Descending) => span.clone(),
    };
    let mut parts = Part::find(root, &span_for).await?;
    Ok(match parts.pop_if(|part| part.layout == Layout::Range) {
        Some(only) if order == Order::Ascending => vec![only.widened_within(span)],
        Some(highest) => vec![highest],
        None => parts,
    })
}

/// Explains the error with which an earlier release of the framework answers a new kind of query.
pub(super) fn blame_release(error: Error, kind_of_query: &str) -> Error {
    if !matches!(error.code(), Code::InvalidArgument | Code::WrongProtocol) {
        return error;
    }
    let message = format!(
        "a node cannot read {kind_of_query}; repeat it when the caller and all nodes run the same \
         release"
    );
    Error::new(Code::NotYet, message)
}

/// Has the leaders of many parts confirm this node's replicas, all at the same time. The parts are
/// then read a few at a time, but without a round trip for each few.
pub(super) async fn confirm_together(parts: &mut [Part], deadline: Option<Duration>) -> Result {
    if parts.len() <= GROUPS_AT_ONCE {
        return Ok(());
    }
    let mut confirmations = Vec::new();
    for part in parts {
        if !part.sink.is_eventual()
            && part.sink.group().is_some_and(|group| group.status.reads_tokens_alone())
        {
            confirmations.push(confirm(part, deadline));
        }
    }
    try_join_all(confirmations).await.map(drop)
}

async fn confirm(part: &mut Part, deadline: Option<Duration>) -> Result {
    let ask = read_index_request();
    let call = Call::<()>::new(Arc::clone(&part.sink), Ok(ask)).with_deadline(deadline);
    match call.encoded_answer().await {
        Ok(answer) => part.confirmed = answer.token,
        Err(error) if matches!(error.code(), Code::Deadline | Code::NoLeader) => return Err(error),
        // The region may be gone. The read itself finds out where its keys are.
        Err(_) => {}
    }
    Ok(())
}

/// Returns a linearizable query of a part's span.
pub(crate) fn query_of<R>(part: &Part, query: EffectQuery, deadline: Option<Duration>) -> Call<R> {
    let level = match part.confirmed {
        Some(token) => ReadLevel::After { index: token.index() },
        None => ReadLevel::Linearizable,
    };
    let ask = Ask::Query { query: query.within(&part.span).to_request(), level };
    Call::new(Arc::clone(&part.sink), Ok(ask)).with_deadline(deadline)
}

/// Merges the first keys of all parts into a page, whose `next` is the key at which the scan goes
/// on. It asks a few parts at a time and keeps only one page, so its memory does not depend on
/// their number. An error comes with the part that has failed, so that the caller can ask that
/// region where its keys have moved.
async fn read_parts<'a>(
    parts: &'a [Part],
    range: &KeyRange,
    order: Order,
    deadline: Option<Duration>,
) -> Result<KeyPage, (&'a Part, Error)> {
    // If the share is too small, the merged page ends early, and the scan reads on from there.
    let limit = usual_share(range.limit, parts.len());
    let mut merged = KeyPage::default();
    for some_parts in parts.chunks(GROUPS_AT_ONCE) {
        let mut wanted = KeyRange { limit, ..range.clone() };
        // Later keys can no longer get into the page, so the remaining parts need not send them.
        if let Some(next) = &merged.next {
            wanted.keep_until(next.clone(), order);
        }
        let query = match order {
            Order::Ascending => EffectQuery::Scan(wanted),
            Order::Descending => EffectQuery::ScanDown(wanted),
        };
        let calls = Vec::from_iter(
            some_parts
                .iter()
                .map(|part| query_of::<KeyPage>(part, query.clone(), deadline).into_future()),
        );
        let mut pages = vec![merged];
        for (page, part) in join_all(calls.into_iter()).await.into_iter().zip(some_parts) {
            let mut page = page.map_err(|error| match order {
                Order::Ascending => (part, error),
                Order::Descending => {
                    (part, blame_release(error, "a descending scan, or its query"))
                }
            })?;
            if page.next.is_none() && part.layout == Layout::Range {
                // The scan goes on in the next region.
                let Span { start, end } = part.span.clone();
                page.next = match order {
                    Order::Ascending => end.filter(|end| range.reaches(end)),
                    Order::Descending => (start.as_str() > range.first()).then_some(start),
                };
            }
            pages.push(page);
        }
        merged = KeyPage::merge_in(order, pages, range.limit);
        merged.cut_to_size(PAGE_BYTES, order);
    }
    Ok(merged)
}

/// Does what [`users_key`] does, without a copy.
pub(super) fn into_users_key(mut stored: String, is_in_keyspace: bool) -> String {
    stored.drain(..stored.len() - users_key(&stored, is_in_keyspace).len());
    stored
}

/// Returns a page that is not the last. The next one begins after its last key.
fn with_next(items: Vec<(String, Bytes)>) -> EncodedPage {
    Page { next: items.last().map(|(key, _)| key.clone()), items }
}
