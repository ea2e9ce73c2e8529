//! Stable sorts for code that runs seldom.
//!
//! The compiler copies the standard library's sort for each type and each closure. These functions
//! share one copy, which sorts positions. They allocate, and compare through a trait object.

use std::cmp::Ordering;

/// Sorts `values` as [`slice::sort`] does.
pub fn sort<T: Ord>(values: &mut [T]) {
    sort_by(values, T::cmp);
}

/// Sorts `values` as [`slice::sort_by_key`] does.
pub fn sort_by_key<T, K: Ord>(values: &mut [T], key: impl Fn(&T) -> K) {
    sort_by(values, |left, right| key(left).cmp(&key(right)));
}

/// Sorts `values` as [`slice::sort_by`] does.
#[expect(clippy::indexing_slicing, reason = "all positions are below the length")]
pub fn sort_by<T>(values: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    let sources =
        sorted_positions(values.len(), &|left, right| compare(&values[left], &values[right]));
    rearrange(sources, &mut |left, right| values.swap(left, right));
}

fn sorted_positions(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut positions = Vec::from_iter(0..count);
    positions.sort_by(|left, right| compare(*left, *right));
    positions
}

/// Moves to each position the value from the position that `sources` has for it.
#[expect(clippy::indexing_slicing, reason = "all positions are below the length")]
fn rearrange(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        // The moves form cycles. A position that has got its value becomes its own source.
        let mut target = start;
        loop {
            let source = std::mem::replace(&mut sources[target], target);
            if source == start {
                break;
            }
            swap(target, source);
            target = source;
        }
    }
}
