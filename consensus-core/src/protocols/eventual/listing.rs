//! Queries that read many keys: scans, and lookups in an index.

use std::{cell::RefCell, ops::Bound};

use bytes::Bytes;

use super::{
    call::{Action, Failure},
    execution::Call,
    replica::Replica,
    store::{STATE, key_of},
};
use crate::{
    base::codec::to_compact,
    contract::process::Token,
    state::{dot::Context, effects::EffectQuery, rows::Order, scan::KeyRange},
};

/// What a query has read.
#[derive(Debug, Default)]
pub(super) struct Basis {
    /// The changes that the reply depends on.
    pub(super) context: Context,
    /// The journal record at which they are durable.
    pub(super) durable_at: Token,
}

impl Call {
    pub(super) fn reads_many_keys(&self) -> bool {
        let Action::Query(query) = &self.request.action else { return false };
        EffectQuery::in_request(query).is_some_and(|query| query.lists_keys())
    }
}

impl Replica {
    /// Lists the keys for which this replica has data.
    pub(super) fn scan(&self, range: &KeyRange, order: Order) -> (Result<Bytes, Failure>, Basis) {
        let basis = RefCell::new(Basis::default());
        let answer = |name: &str| {
            let key = key_of(STATE, name.as_bytes());
            let (record, durable_at) = self.store.record_with_token(&key);
            let is_deleted = !record.is_live();
            // Leaving out a deleted key reveals its delete.
            let basis = &mut *basis.borrow_mut();
            basis.context.merge(&record.context);
            basis.durable_at = basis.durable_at.max(durable_at);
            if is_deleted {
                return None;
            }
            Some(match &range.query {
                Some(query) => self.config.machine.answer(&record, query),
                None => Ok(Bytes::new()),
            })
        };
        let first = Bound::Included(key_of(STATE, range.first().as_bytes()));
        let end = range.upper_end().map(|end| key_of(STATE, end.as_bytes()));
        let mut stored =
            self.store.states.range((first, end.map_or(Bound::Unbounded, Bound::Excluded)));
        let keys = std::iter::from_fn(|| match order {
            Order::Ascending => stored.next(),
            Order::Descending => stored.next_back(),
        });
        // The first byte of a stored key is its kind.
        let mut names = keys.filter_map(|key| str::from_utf8(key.get(1..)?).ok());
        let page = range.page(order, &mut names, &answer, &|| false);
        (page.map(|page| to_compact(&page)), basis.into_inner())
    }

    /// Returns the basis of a lookup. That is all records, because any change may have taken its
    /// key out of the result.
    pub(super) fn basis_of_lookup(&self) -> Basis {
        let context = Context { vector: self.seen.clone(), folded: self.folded_max };
        Basis { context, durable_at: self.journal.latest() }
    }
}
