//! Finds the states of a family by the values of an index.
//!
//! This file has the typed interface. `plan.rs` asks the groups, and `consensus_core::index` has the
//! indexes themselves.

pub(crate) mod conditions;
pub(crate) mod key_order;
pub(crate) mod plan;

use std::{
    marker::PhantomData,
    ops::{Bound, Deref, RangeBounds},
};

use consensus_core::index::{Definition, Order};
use serde::{Serialize, de::DeserializeOwned};

use self::{
    conditions::{keep_beginning, keep_between},
    plan::LookupPlan,
};
use super::{
    KeyedState,
    family::Family,
    scan::{Page, encode_query_of_each},
};
use crate::{
    base::error::Result,
    group::calls::call::{Call, Reads},
};

/// A lookup in an index that has not been sent: `auctions.by_bidders().equal("ada").keys().await?`.
///
/// `V` is the type of the index's values. Without a condition, a lookup finds all states that have a
/// value. With several conditions, a value must meet all of them. Keys come in the order of their
/// values, and those with equal values in their own order. A key with several matching values is
/// listed once.
#[must_use = "a lookup does nothing without `keys`, `query` or `count`"]
pub struct Lookup<S, V> {
    /// The error is that of the first invalid condition.
    plan: Result<LookupPlan>,
    types: PhantomData<fn() -> (S, V)>,
}

impl<S: KeyedState, V> Lookup<S, V> {
    /// Begins a lookup. The methods that `#[index]` generates call this.
    #[doc(hidden)]
    pub fn new(family: &Family<S>, index: Definition) -> Self {
        Self { plan: Ok(LookupPlan::new(family.sinks(), index)), types: PhantomData }
    }

    /// Finds the states that have this value.
    pub fn equal(self, value: impl AsValue<V>) -> Self {
        self.between(Bound::Included(&value), Bound::Included(&value))
    }

    /// Finds the states that have a value in a range, such as `now..` or `"a".."m"`.
    pub fn range<B: AsValue<V>>(self, range: impl RangeBounds<B>) -> Self {
        self.between(range.start_bound(), range.end_bound())
    }

    /// Finds the states that have a value with this beginning.
    ///
    /// For a text, `.prefix("ad")` finds `"ada"` and `"adam"`. For a tuple, pass its first parts:
    /// `.prefix(("books",))` finds all values whose first part is exactly `"books"`. If you pass all
    /// parts and the last one is a text, that text may go on.
    pub fn prefix<P: PrefixOf<V>>(self, prefix: P) -> Self {
        self.try_change(|plan| keep_beginning(&mut plan.request.wanted, &prefix))
    }

    /// Finds only states whose keys begin with this text.
    ///
    /// The index is not ordered by keys, so the lookup still reads past the entries of other keys.
    pub fn key_prefix(self, prefix: impl Into<String>) -> Self {
        self.change(|plan| plan.request.key_prefix = prefix.into())
    }

    /// Lists the highest values first.
    pub fn descending(self) -> Self {
        self.change(|plan| plan.request.order = Order::Descending)
    }

    /// Continues after a page. Pass its [`next`](Page::next), and repeat the conditions and the
    /// direction of its lookup.
    pub fn after(self, cursor: impl Into<String>) -> Self {
        self.change(|plan| plan.cursor = Some(cursor.into()))
    }

    /// Continues [`after`](Self::after) the [`next`](Page::next) of a page, or lists the first page.
    pub fn resume(self, cursor: Option<String>) -> Self {
        self.change(|plan| plan.cursor = cursor)
    }

    /// Sets the largest number of keys in a page, 1 to 1,000. Default: 1,000.
    pub fn limit(self, keys: usize) -> Self {
        self.change(|plan| plan.limit = keys)
    }

    /// Returns a page of keys.
    ///
    /// # Errors
    /// Those of a query. [`Code::NotYet`](crate::Code::NotYet) if a node lacks this version of the index, and
    /// [`Code::Panicked`](crate::Code::Panicked) if the index method fails for a state.
    pub async fn keys(self) -> Result<Page<String>> {
        Ok(self.plan?.page().await?.into_keys())
    }

    /// Returns a page of keys, each with its answer to a query: `.query(|auction| auction.view())`.
    ///
    /// # Errors
    /// Those of [`keys`](Self::keys), and those of the query.
    pub async fn query<R: DeserializeOwned>(
        self,
        query: impl FnOnce(&S::Client) -> Call<R, Reads>,
    ) -> Result<Page<(String, R)>> {
        let mut plan = self.plan?;
        plan.request.query = Some(encode_query_of_each::<S, R>(&plan.roots[0], query)?);
        plan.page().await?.decoded()
    }

    /// Returns the number of keys on all pages. The time for that grows with the result.
    ///
    /// # Errors
    /// Those of [`keys`](Self::keys).
    pub async fn count(self) -> Result<u64> {
        self.plan?.count().await
    }

    fn between<B: Serialize>(self, lower: Bound<&B>, upper: Bound<&B>) -> Self {
        self.try_change(|plan| keep_between(&mut plan.request.wanted, lower, upper))
    }

    fn change(mut self, change: impl FnOnce(&mut LookupPlan)) -> Self {
        if let Ok(plan) = &mut self.plan {
            change(plan);
        }
        self
    }

    fn try_change(mut self, change: impl FnOnce(&mut LookupPlan) -> Result) -> Self {
        if let Ok(plan) = &mut self.plan
            && let Err(error) = change(plan)
        {
            self.plan = Err(error);
        }
        self
    }
}

/// A type that can stand for a value `V` of an index: `V`, `&V`, or `&str` for a `String`.
#[diagnostic::on_unimplemented(message = "the values of this index are `{V}`, not `{Self}`")]
pub trait AsValue<V>: Serialize {}

impl<V: Serialize> AsValue<V> for V {}
impl<V: Serialize> AsValue<V> for &V {}
impl AsValue<String> for &str {}

/// The beginning of a value `V` of an index: a text, or the first parts of a tuple of up to four.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not the beginning of a `{V}`",
    note = "pass a text for an index of texts, and a tuple such as `(first,)` for an index of tuples"
)]
pub trait PrefixOf<V>: Serialize {
    /// Whether it has as many parts as `V`.
    #[doc(hidden)]
    const HAS_ALL_PARTS: bool;
}

impl<P: AsValue<String>> PrefixOf<String> for P {
    const HAS_ALL_PARTS: bool = true;
}

/// Each line has the given parts with the types that they stand for, and then the remaining types.
macro_rules! prefixes_of_tuples {
    ($([$($given:ident: $part:ident),+] [$($rest:ident),*];)+) => {
        $(impl<$($part, $given: AsValue<$part>,)+ $($rest),*> PrefixOf<($($part,)+ $($rest),*)>
            for ($($given,)+)
        {
            const HAS_ALL_PARTS: bool = stringify!($($rest)*).is_empty();
        })+
    };
}

prefixes_of_tuples! {
    [P: A] [B];
    [P: A] [B, C];
    [P: A] [B, C, D];
    [P: A, Q: B] [];
    [P: A, Q: B] [C];
    [P: A, Q: B] [C, D];
    [P: A, Q: B, R: C] [];
    [P: A, Q: B, R: C] [D];
    [P: A, Q: B, R: C, S: D] [];
}

/// A state with at least one `#[index]` or `#[total]`. Its [`Family`] has a method for each.
pub trait Indexed: KeyedState {
    /// The generated trait with these methods, as a trait object.
    type Indexes: ?Sized;

    /// Returns the family as that object.
    fn indexes_of(family: &Family<Self>) -> &Self::Indexes;
}

// A macro cannot add methods to a type of this crate. The methods of a trait object can be called
// without importing the trait, so this makes `family.by_name()` work in any module.
impl<S: Indexed> Deref for Family<S> {
    type Target = S::Indexes;

    fn deref(&self) -> &Self::Target {
        S::indexes_of(self)
    }
}
