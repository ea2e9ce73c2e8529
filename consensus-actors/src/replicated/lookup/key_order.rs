//! Turns the scan of a family with integer keys into a lookup in the index of those keys.

use std::{
    ops::{Bound, RangeBounds},
    sync::Arc,
    time::Duration,
};

use consensus_core::{
    index::{KEY_ORDER, Order, exactly, place_of_key},
    scan::KeyRange,
};

use super::{conditions::keep_encoded, plan::LookupPlan};
use crate::{
    base::error::{Error, Result},
    group::calls::pending_call::CallSink,
};

/// A range of integer keys. Its bounds are their places in the index.
pub(crate) struct NumberRange(Bound<String>, Bound<String>);

impl NumberRange {
    /// The range without bounds. It also has the keys that are no numbers.
    pub(crate) const ALL: Self = Self(Bound::Unbounded, Bound::Unbounded);

    /// Reads the start and the end of a range as numbers.
    pub(crate) fn read(range: &KeyRange) -> Result<Self> {
        let lower = match read_bound(Some(&*range.start).filter(|start| !start.is_empty()))? {
            Some((place, true)) => Bound::Excluded(place),
            Some((place, false)) => Bound::Included(place),
            None => Bound::Unbounded,
        };
        let upper = match read_bound(range.end.as_deref())? {
            Some((place, true)) => Bound::Included(place),
            Some((place, false)) => Bound::Excluded(place),
            None => Bound::Unbounded,
        };
        Ok(Self(lower, upper))
    }

    pub(crate) fn contains(&self, key: &str) -> bool {
        RangeBounds::<String>::contains(&(self.0.as_ref(), self.1.as_ref()), &place_of_key(key))
    }
}

/// Plans a page of the keys in `range` that come after all `cursors`.
pub(in crate::replicated) fn by_key(
    roots: Vec<Arc<dyn CallSink>>,
    range: &KeyRange,
    order: Order,
    cursors: &[String],
    deadline: Option<Duration>,
) -> Result<LookupPlan> {
    let mut plan = LookupPlan::new(roots, KEY_ORDER);
    plan.limit = range.limit;
    plan.deadline = deadline;
    plan.request.order = order;
    plan.request.query.clone_from(&range.query);

    let NumberRange(lower, upper) = NumberRange::read(range)?;
    keep_encoded(&mut plan.request.wanted, &lower, &upper)?;
    for cursor in cursors {
        let after = Bound::Excluded(place_of_key(cursor));
        match order {
            Order::Ascending => keep_encoded(&mut plan.request.wanted, &after, &Bound::Unbounded)?,
            Order::Descending => keep_encoded(&mut plan.request.wanted, &Bound::Unbounded, &after)?,
        }
    }
    Ok(plan)
}

/// Returns the place of a bound, and whether it lies just after that number, as a successor does.
fn read_bound(bound: Option<&str>) -> Result<Option<(String, bool)>> {
    let Some(bound) = bound else { return Ok(None) };
    let number = bound.strip_suffix('\0').unwrap_or(bound);
    if exactly::<u128>(number).is_none() && exactly::<i128>(number).is_none() {
        let message = format!(
            "the keys of this family are integers, and {number:?} is none; write 7, not 007"
        );
        return Err(Error::invalid(message));
    }
    Ok(Some((place_of_key(number), number != bound)))
}
