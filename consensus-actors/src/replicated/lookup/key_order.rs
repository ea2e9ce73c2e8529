//! Turns the scan of a family with integer keys into a lookup in the index of those keys.

use std::{ops::Bound, sync::Arc, time::Duration};

use consensus_core::{
    index::{KEY_ORDER, Order, exactly, place_of_key},
    scan::KeyRange,
};

use super::{conditions::keep_encoded, plan::LookupPlan};
use crate::{
    base::error::{Code, Error, Result},
    group::calls::pending_call::CallSink,
};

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
        return Err(Error::new(Code::InvalidArgument, message));
    }
    Ok(Some((place_of_key(number), number != bound)))
}
