//! Answers the queries for totals. Only a pin gets them, so they meet no locks.

use std::{borrow::Cow, collections::BTreeSet};

use super::{AnyReplica, AnyState, Rejection, Replica};
use crate::state::{
    index::{Indexes, Refusal, TotalNext, TotalPage, TotalQuery},
    keyspace::split_table,
    spans::{Phase, Span},
};

/// So many states are added up for one query. The group's other callers wait meanwhile.
const STATES_AT_ONCE: usize = 2_048;

/// The totals of a replica at one index.
#[derive(Debug)]
pub struct Totals(pub(super) Indexes);

impl Totals {
    /// Compares them with a scan of the states at that index. An impure method would otherwise let
    /// a sum drift unnoticed.
    pub fn check(&self, states: &dyn AnyState) {
        let is_scan_valid = || states.as_stored().is_none_or(|rows| rows.check_reads().is_ok());
        if let Some(states) = states.as_indexed() {
            self.0.check_totals(states, &is_scan_valid);
        }
    }
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Copies the totals, without time for each of their values.
    pub fn totals(&self) -> Totals {
        let indexes = self.machine.as_indexed().map(|states| states.indexes().copy_of_totals());
        Totals(indexes.unwrap_or_default())
    }

    /// Returns whether a query covers exactly the states that this replica has of its family.
    fn covers_all_states(&self, query: &TotalQuery, span: &Span) -> bool {
        let prefix = &query.key_prefix;
        let has_all_keys = match self.state_type.keyspace {
            Some(_) => prefix.ends_with('/') && split_table(prefix).1.is_empty(),
            None => prefix.is_empty(),
        };
        let Some(own) = self.ownership() else { return has_all_keys && span.is_all() };
        let has_only_own = matches!(own.phase, Phase::Idle | Phase::Copying(_) | Phase::Frozen(_));
        has_all_keys && has_only_own && own.span.as_ref() == Some(span)
    }
}

impl AnyReplica {
    /// Answers with a portion of a total, for the keys in `span`.
    pub(super) fn add_up(
        &self,
        totals: &Totals,
        query: &TotalQuery,
        span: &Span,
    ) -> Result<Result<TotalPage, Refusal>, Rejection> {
        self.check_span(span, false)?;
        let stored = totals.0.read_total(query, self.covers_all_states(query, span)).transpose();
        Ok(stored.unwrap_or_else(|| self.add_up_states(query, span)))
    }

    fn add_up_states(&self, query: &TotalQuery, span: &Span) -> Result<TotalPage, Refusal> {
        let first = match &query.from {
            Some(TotalNext::AtKey(key)) => key.max(&query.key_prefix),
            Some(TotalNext::AfterValue(_)) | None => &query.key_prefix,
        };
        // A pin in memory has its keys in two places. The lowest of both are read.
        let mut keys = BTreeSet::<Cow<'_, str>>::new();
        for replica in [self].into_iter().chain(self.local.pins.saved_states()) {
            let covered =
                replica.state_keys(first).take_while(|key| key.starts_with(&query.key_prefix));
            keys.extend(covered.take(STATES_AT_ONCE + 1));
        }
        let is_budget_spent = self.read_budget();
        let mut page = TotalPage::default();
        for (examined, key) in keys.into_iter().enumerate() {
            if examined == STATES_AT_ONCE || (examined > 0 && is_budget_spent()) {
                page.next = Some(TotalNext::AtKey(key.into_owned()));
                break;
            }
            if let Some(states) = self.holder_of(&key).machine.as_indexed()
                && self.layout().is_in(key.as_bytes(), span)
            {
                page.add_state(query, &key, &|name, values| states.add_values(&key, name, values))?;
            }
        }
        Ok(page)
    }
}
