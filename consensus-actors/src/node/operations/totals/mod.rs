//! Totals: exact sums and counts over the states of a family.
//!
//! This file has the typed interface. `plan.rs` reads the regions at one moment, and
//! `consensus_core::index` keeps the sums.

pub(crate) mod plan;

use std::{
    marker::PhantomData,
    ops::{Bound, RangeBounds},
};

use consensus_core::index::{Definition, Total};
use serde::de::DeserializeOwned;

use self::plan::TotalPlan;
use crate::{
    base::{duration::IntoDuration, error::Result},
    group::calls::encoding::decode,
    replicated::{
        KeyedState,
        family::Family,
        lookup::{
            AsValue, PrefixOf,
            conditions::{keep_beginning, keep_between},
        },
        scan::Page,
    },
};

/// A query of a total that has not been sent: `accounts.total_money().equal(euros).get().await?`.
///
/// `V` is the type of the values by which the amounts are grouped, or `()`. The result is what a scan
/// of one [moment](crate::Moment) would add up.
#[must_use = "a total does nothing without `get` or `by_value`"]
pub struct TotalOf<S, V> {
    /// The error is that of the first invalid condition.
    plan: Result<TotalPlan>,
    types: PhantomData<fn() -> (S, V)>,
}

impl<S: KeyedState, V> TotalOf<S, V> {
    /// Begins a query. The methods that `#[total]` generates call this.
    #[doc(hidden)]
    pub fn new(family: &Family<S>, total: Definition) -> Self {
        Self { plan: Ok(TotalPlan::new(family.sinks(), total)), types: PhantomData }
    }

    /// Counts only the amounts with this value.
    pub fn equal(self, value: impl AsValue<V>) -> Self {
        let bound = Bound::Included(&value);
        self.change(|plan| keep_between(&mut plan.query.wanted, bound, bound))
    }

    /// Counts only the amounts whose values are in a range.
    pub fn range<B: AsValue<V>>(self, range: impl RangeBounds<B>) -> Self {
        self.change(|plan| {
            keep_between(&mut plan.query.wanted, range.start_bound(), range.end_bound())
        })
    }

    /// Counts only the amounts whose values have this [beginning](crate::index::Lookup::prefix).
    pub fn prefix(self, prefix: impl PrefixOf<V>) -> Self {
        self.change(|plan| keep_beginning(&mut plan.query.wanted, &prefix))
    }

    /// Counts only the states whose keys begin with this text. Each of these states is read.
    pub fn key_prefix(self, prefix: impl Into<String>) -> Self {
        self.set(|plan| plan.query.key_prefix = prefix.into())
    }

    /// Accepts a moment of up to this age, such as `"5s"`. More than a minute counts as a minute.
    /// Frequent queries then share a moment, and pause no writes.
    pub fn stale(self, age: impl IntoDuration) -> Self {
        self.change(|plan| age.into_duration().map(|age| plan.age_max = age))
    }

    /// Continues [`by_value`](Self::by_value) after the [`next`](Page::next) of a page.
    pub fn after(self, cursor: impl Into<String>) -> Self {
        self.resume(Some(cursor.into()))
    }

    /// Continues [`after`](Self::after) the [`next`](Page::next) of a page, or lists the first page.
    pub fn resume(self, cursor: Option<String>) -> Self {
        self.set(|plan| plan.cursor = cursor)
    }

    /// Sets the largest number of values in a page, 1 to 1,000. Default: 1,000.
    pub fn limit(self, values: usize) -> Self {
        self.set(|plan| plan.limit = values)
    }

    /// Returns the number of the amounts, and their sum.
    ///
    /// # Errors
    /// Those of [opening a moment](crate::Node::moment), and those of a
    /// [lookup](crate::index::Lookup::keys).
    pub async fn get(self) -> Result<Total> {
        self.plan?.all().await
    }

    /// Returns a page of the values in their order, each with its total.
    ///
    /// # Errors
    /// Those of [`get`](Self::get).
    pub async fn by_value(self) -> Result<Page<(V, Total)>>
    where
        V: DeserializeOwned,
    {
        let Page { items, next } = self.plan?.by_value().await?;
        let decoded = items.into_iter().map(|row| Ok((decode(&row.value)?, row.total)));
        Ok(Page { items: decoded.collect::<Result<_>>()?, next })
    }

    fn set(self, set: impl FnOnce(&mut TotalPlan)) -> Self {
        self.change(|plan| {
            set(plan);
            Ok(())
        })
    }

    fn change(self, change: impl FnOnce(&mut TotalPlan) -> Result) -> Self {
        Self { plan: self.plan.and_then(|mut plan| change(&mut plan).map(|()| plan)), ..self }
    }
}
