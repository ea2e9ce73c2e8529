//! Sends a lookup to the groups of a family, and combines their answers.
//!
//! A state with a given value may be in any region, so all of them are asked. A page is made from a
//! single answer of each. If it were filled from later answers, a key whose value changes in between
//! could be in it twice, or not at all.
//!
//! A *part* is a span of keys, together with the group or region that owns it.

use std::{pin::Pin, sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use consensus_core::{
    Outcome,
    effects::EffectQuery,
    index::{Definition, EntryPage, Lookup, LookupAnswer, Refusal, key_of_entry},
    internal::{stored_key, users_key},
    scan::PAGE_KEYS_MAX,
    spans::{Layout, Span},
};

use crate::{
    base::{
        error::{Code, Error, Result},
        runtime::join_all,
    },
    group::calls::{pending_call::CallSink, router::Part},
    replicated::scan::{
        ALL_REGIONS, EncodedPage, GROUPS_AT_ONCE, PAGE_BYTES, Page, blame_release, check_limit,
        confirm_together, query_of, run_admitted, usual_share,
    },
};

/// A lookup in any family.
pub(crate) struct LookupPlan {
    /// The groups with which the family was founded. Each knows the regions that it was split into.
    pub(super) roots: Vec<Arc<dyn CallSink>>,
    pub(crate) request: Lookup,
    pub(crate) limit: usize,
    /// The `next` of the previous page.
    pub(crate) cursor: Option<String>,
    /// The deadline of each request to a group.
    pub(crate) deadline: Option<Duration>,
}

/// An error, with the part that has failed. That region can tell where its keys have moved.
type PartError<'a> = (&'a Part, Error);

/// The futures are boxed here, so that a program does not compile them again.
pub(crate) type Pending<T> = Pin<Box<dyn Future<Output = Result<T>> + Send>>;

impl LookupPlan {
    pub(crate) fn new(roots: Vec<Arc<dyn CallSink>>, index: Definition) -> Self {
        let request =
            Lookup { index: index.name.to_owned(), version: index.version, ..Lookup::default() };
        Self { roots, request, limit: PAGE_KEYS_MAX, cursor: None, deadline: None }
    }

    /// Reads one page of keys with their encoded answers. Only the last page can be empty.
    #[inline(never)]
    pub(crate) fn page(self) -> Pending<EncodedPage> {
        Box::pin(self.when_admitted(Self::read_page))
    }

    /// Counts the keys on all remaining pages.
    #[inline(never)]
    pub(crate) fn count(self) -> Pending<u64> {
        Box::pin(self.when_admitted(Self::read_count))
    }

    async fn when_admitted<T, F: Future<Output = Result<T>>>(
        mut self,
        read: fn(Self) -> F,
    ) -> Result<T> {
        if let Some(table) = self.roots[0].table() {
            self.request.index = format!("{table}.{}", self.request.index);
            self.request.key_prefix = stored_key(table, &self.request.key_prefix);
        }
        let first_root = Arc::clone(&self.roots[0]);
        let deadline = self.deadline;
        let read_within = move |deadline| read(Self { deadline, ..self });
        run_admitted(first_root, ALL_REGIONS, deadline, read_within).await
    }

    async fn read_page(mut self) -> Result<EncodedPage> {
        check_limit(self.limit)?;
        self.request.limit = Some(self.limit);
        self.skip_earlier_pages()?;
        let mut page = self.ask_all_regions().await?;
        // A group stops after so many entries, even if it has skipped all of them.
        while page.entries.is_empty()
            && let Some(resume_after) = &page.resume_after
        {
            self.request.unread.keep_after(resume_after, self.request.order);
            page = self.ask_all_regions().await?;
        }
        let next = page.resume_after.map(|entry| cursor_of(&self.cursor_head(), &entry));
        let entries = page.entries.into_iter();
        let is_table = self.roots[0].table().is_some();
        let key_of = |entry: &str| users_key(key_of_entry(entry), is_table).to_owned();
        let items = entries.map(|(entry, answer)| (key_of(&entry), answer));
        Ok(Page { items: items.collect(), next })
    }

    async fn read_count(mut self) -> Result<u64> {
        self.skip_earlier_pages()?;
        Ok(self.ask_all_regions().await?.count)
    }

    /// Returns what a cursor has before its entry. In another index, or in the other direction, the
    /// entry would mean something else.
    fn cursor_head(&self) -> String {
        let Lookup { index, version, order, .. } = &self.request;
        format!("{version}:{index}:{}:", *order as u8)
    }

    fn skip_earlier_pages(&mut self) -> Result {
        let Some(cursor) = &self.cursor else { return Ok(()) };
        let Some(entry) = rest_of_cursor(cursor, &self.cursor_head()) else {
            let message = format!(
                "the cursor is not the `next` of a lookup in this version of the index `{}`, in \
                 this direction; begin again without `after`",
                self.request.index
            );
            return Err(Error::new(Code::ForeignToken, message));
        };
        self.request.unread.keep_after(&entry, self.request.order);
        Ok(())
    }

    /// Returns the merged page or the total count. If a region no longer owns the keys that it is
    /// asked for, all regions are asked again by new routes. So each key is covered exactly once.
    async fn ask_all_regions(&self) -> Result<EntryPage> {
        let mut repeats = 0;
        loop {
            let mut parts = parts_with_prefix(&self.roots, &self.request.key_prefix).await?;
            confirm_together(&mut parts, self.deadline).await?;
            let result = match self.request.limit {
                Some(_) => self.fill_page(&parts).await,
                None => self.count_in(&parts).await,
            };
            match result {
                Ok(page) => return Ok(page),
                Err((part, error)) => part.recover(error, repeats).await?,
            }
            repeats += 1;
        }
    }

    /// Asks each part for its usual share of the page. If the first values turn out to be in a few
    /// parts, it begins again and asks each for a whole page.
    async fn fill_page<'a>(&self, parts: &'a [Part]) -> Result<EntryPage, PartError<'a>> {
        let share = usual_share(self.limit, parts.len());
        let mut page = self.merge_pages(parts, share).await?;
        let is_full = page.truncate(self.limit, PAGE_BYTES);
        if is_full || page.resume_after.is_none() || share == self.limit {
            return Ok(page);
        }
        self.merge_pages(parts, self.limit).await
    }

    /// Merges up to `share` entries of each part. It asks a few parts at a time and keeps only one
    /// page, so its memory does not depend on their number.
    async fn merge_pages<'a>(
        &self,
        parts: &'a [Part],
        share: usize,
    ) -> Result<EntryPage, PartError<'a>> {
        let mut request = Lookup { limit: Some(share), ..self.request.clone() };
        let mut merged = EntryPage::default();
        for some_parts in parts.chunks(GROUPS_AT_ONCE) {
            // Later entries can no longer get into the page, so these parts need not send them.
            if let Some(resume_after) = &merged.resume_after {
                request.unread.keep_through(resume_after, request.order);
            }
            let calls = Vec::from_iter(
                some_parts.iter().map(|part| ask(part, request.clone(), self.deadline)),
            );
            let mut pages = vec![merged];
            for page in join_all(calls.into_iter()).await {
                pages.push(page?);
            }
            merged = EntryPage::merge(pages, request.order);
            merged.truncate(self.limit, PAGE_BYTES);
        }
        Ok(merged)
    }

    async fn count_in<'a>(&self, parts: &'a [Part]) -> Result<EntryPage, PartError<'a>> {
        let mut total = EntryPage::default();
        for some_parts in parts.chunks(GROUPS_AT_ONCE) {
            let calls = Vec::from_iter(
                some_parts.iter().map(|part| count(part, self.request.clone(), self.deadline)),
            );
            for count in join_all(calls.into_iter()).await {
                total.count += count?;
            }
        }
        Ok(total)
    }
}

/// Counts the keys of one part. It answers in portions, so that its other callers need not wait.
async fn count(
    part: &Part,
    mut request: Lookup,
    deadline: Option<Duration>,
) -> Result<u64, PartError<'_>> {
    let mut count = 0;
    loop {
        let page = ask(part, request.clone(), deadline).await?;
        count += page.count;
        let Some(resume_after) = page.resume_after else { return Ok(count) };
        request.unread.keep_after(&resume_after, request.order);
        // The first portion has waited for all transactions that the count must include.
        request.awaited = Some(Vec::new());
    }
}

/// Reads one page from one part. That takes a second request if the part has prepared transactions.
async fn ask(
    part: &Part,
    mut request: Lookup,
    deadline: Option<Duration>,
) -> Result<EntryPage, PartError<'_>> {
    let refusal = loop {
        let query = EffectQuery::Lookup(Box::new(request.clone()));
        match query_of::<LookupAnswer>(part, query, deadline).await {
            Ok(LookupAnswer::Page(page)) => return Ok(page),
            Ok(LookupAnswer::Await(transactions)) => request.awaited = Some(transactions),
            Ok(LookupAnswer::Refused(refusal)) => break refusal,
            Err(error) => {
                let lookup = format!("the lookup in the index `{}`, or its query", request.index);
                return Err((part, blame_release(error, &lookup)));
            }
        }
    };
    Err((part, error_of_refusal("index", &request.index, &refusal)))
}

/// Explains why a replica cannot answer. `kind` is `index` or `total`.
pub(crate) fn error_of_refusal(kind: &str, name: &str, refusal: &Refusal) -> Error {
    let code = match refusal {
        Refusal::OtherRelease | Refusal::Building => Code::NotYet,
        Refusal::Failed { .. } | Refusal::Unstable(_) => Code::Panicked,
    };
    Error::new(code, format!("the {kind} `{name}` {refusal}")).having(Outcome::NotApplied)
}

/// Returns the parts of a family that may have keys with a prefix.
pub(crate) async fn parts_with_prefix(
    roots: &[Arc<dyn CallSink>],
    prefix: &str,
) -> Result<Vec<Part>> {
    let span_for = |layout| match layout {
        Layout::Hash | Layout::Partition => Span::default(),
        Layout::Range => Span::with_prefix(prefix),
    };
    let mut parts = Vec::new();
    for root in roots {
        parts.extend(Part::find(root, &span_for).await?);
    }
    Ok(parts)
}

/// Returns a cursor. `head` names the listing in which `rest` is a place.
pub(crate) fn cursor_of(head: &str, rest: &str) -> String {
    URL_SAFE_NO_PAD.encode([head, rest].concat())
}

/// Returns what a cursor has after its head; `None` if it is of another listing, or is no cursor.
pub(crate) fn rest_of_cursor(cursor: &str, head: &str) -> Option<String> {
    let text = String::from_utf8(URL_SAFE_NO_PAD.decode(cursor).ok()?).ok()?;
    text.strip_prefix(head).map(str::to_owned)
}
