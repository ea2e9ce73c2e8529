//! Adds up the totals of a family's regions, at one moment.

use std::{sync::Arc, time::Duration};

use consensus_core::{
    Outcome,
    effects::EffectQuery,
    index::{Definition, Order, Refusal, Total, TotalPage, TotalQuery, TotalRow},
    internal::stored_key,
    scan::PAGE_KEYS_MAX,
};

use crate::{
    base::{
        error::{Code, Error, Result},
        runtime::try_join_all,
    },
    group::calls::{node_request::NodeRequest, pending_call::CallSink, router::Part},
    node::{
        Shared,
        operations::moments::{
            Terms,
            handle::{Moment, family_name, node_of},
        },
    },
    replicated::{
        lookup::plan::{Pending, cursor_of, error_of_refusal, parts_with_prefix, rest_of_cursor},
        scan::{GROUPS_AT_ONCE, Page, check_limit, query_of},
    },
};

/// How often a total begins again after its own moment has ended.
const RESTARTS_MAX: usize = 3;

/// A remote client waits for so long, in which its node can open a moment and read it.
const REMOTE_TIME: Duration = Duration::from_secs(30);

/// A query of any total.
pub(crate) struct TotalPlan {
    /// The groups with which the family was founded, or their pins in a moment.
    roots: Vec<Arc<dyn CallSink>>,
    pub(crate) query: TotalQuery,
    pub(crate) limit: usize,
    /// The `next` of the previous page.
    pub(crate) cursor: Option<String>,
    pub(crate) age_max: Duration,
    /// The time for opening a moment.
    pub(crate) deadline: Option<Duration>,
}

impl TotalPlan {
    pub(crate) fn new(roots: Vec<Arc<dyn CallSink>>, total: Definition) -> Self {
        let query = TotalQuery {
            name: total.name.to_owned(),
            version: total.version,
            ..Default::default()
        };
        Self {
            roots,
            query,
            limit: PAGE_KEYS_MAX,
            cursor: None,
            age_max: Duration::ZERO,
            deadline: None,
        }
    }

    #[inline(never)]
    pub(crate) fn all(self) -> Pending<Total> {
        Box::pin(async move { Ok(self.run().await?.all) })
    }

    #[inline(never)]
    pub(crate) fn by_value(mut self) -> Pending<Page<TotalRow>> {
        Box::pin(async move {
            let limit = self.limit;
            check_limit(limit)?;
            self.query.limit = Some(limit);
            let cursor_head = self.cursor_head();
            let rows = self.run().await?.rows;
            let last = rows.keys().last().filter(|_| rows.len() == limit);
            let next = last.map(|value| cursor_of(&cursor_head, value));
            Ok(Page { items: rows.into_values().collect(), next })
        })
    }

    /// Returns what a cursor has before its value. In another total, that would mean something else.
    fn cursor_head(&self) -> String {
        format!("{}:{}:", self.query.version, self.query.name)
    }

    fn skip_earlier_pages(&mut self) -> Result {
        let Some(cursor) = &self.cursor else { return Ok(()) };
        let message = "the cursor is not the `next` of this version of the total; begin again without `after`";
        let value = rest_of_cursor(cursor, &self.cursor_head());
        let value = value.ok_or_else(|| Error::new(Code::ForeignToken, message))?;
        self.query.wanted.keep_after(&value, Order::Ascending);
        Ok(())
    }

    async fn run(mut self) -> Result<TotalPage> {
        self.skip_earlier_pages()?;
        let Self { roots, mut query, age_max, deadline, .. } = self;
        let first = &roots[0];
        if let Some(table) = first.table() {
            query.name = format!("{table}.{}", query.name);
            query.key_prefix = stored_key(table, &query.key_prefix);
        }
        if first.is_eventual() {
            let message = "an eventual family has no moments, and so no totals; scan it instead";
            return Err(Error::new(Code::WrongProtocol, message));
        }
        if first.remote().is_some() {
            let request = NodeRequest::Total { query: Box::new(query), age_max };
            return request.call(Arc::clone(first)).deadline(REMOTE_TIME).await;
        }
        let is_in_moment = first.group().is_none();
        if is_in_moment {
            return add_up(&roots, &query).await;
        }
        let node = node_of(&**first).ok_or_else(|| Error::stopping(Outcome::NotApplied))?;
        add_up_in_own_moment(&node, &family_name(&**first), &query, age_max, deadline).await
    }
}

/// Opens a moment of a family or a keyspace, and answers a query with stored names and keys.
pub(in crate::node) async fn add_up_in_own_moment(
    node: &Arc<Shared>,
    family: &str,
    query: &TotalQuery,
    age_max: Duration,
    time_limit: Option<Duration>,
) -> Result<TotalPage> {
    let roots = node.catalog.roots(family)?;
    let mut terms = Terms { caller: None, time_limit, age_max, kept_for: age_max };
    let mut restarts = 0;
    loop {
        let moment = Moment::on(node, &[family.to_owned()], terms.clone()).await?;
        let pins = Vec::from_iter(roots.iter().map(|root| moment.reader().sink_for(&*root.sink())));
        match add_up(&pins, query).await {
            Err(error) if error.code() == Code::MomentEnded && restarts < RESTARTS_MAX => {
                restarts += 1
            }
            result => return result,
        }
        // The cut that has ended must not be shared again.
        terms.age_max = Duration::ZERO;
    }
}

async fn add_up(pins: &[Arc<dyn CallSink>], query: &TotalQuery) -> Result<TotalPage> {
    let parts = parts_with_prefix(pins, &query.key_prefix).await?;
    let mut sum = TotalPage::default();
    for some_parts in parts.chunks(GROUPS_AT_ONCE) {
        let reads = Vec::from_iter(some_parts.iter().map(|part| add_up_part(part, query.clone())));
        for of_part in try_join_all(reads).await? {
            sum.join(of_part, query.limit);
        }
    }
    Ok(sum)
}

/// Reads one part in portions, so that the group's other callers need not wait.
async fn add_up_part(part: &Part, mut query: TotalQuery) -> Result<TotalPage> {
    let mut sum = TotalPage::default();
    loop {
        let request = EffectQuery::Total(Box::new(query.clone()));
        let answer = query_of::<Result<TotalPage, Refusal>>(part, request, None).await?;
        let mut portion =
            answer.map_err(|refusal| error_of_refusal("total", &query.name, &refusal))?;
        query.from = portion.next.take();
        sum.join(portion, query.limit);
        if query.from.is_none() {
            return Ok(sum);
        }
    }
}
