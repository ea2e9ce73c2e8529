//! The seeds of a random test, which `make soak` chooses through the environment.

use std::ops::Range;

/// Returns the seeds that an environment variable names as `FIRST..END`, or else `default`.
#[expect(clippy::disallowed_methods, reason = "it only chooses the runs of a test")]
pub(crate) fn chosen_seeds(variable: &str, default: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var(variable) else { return default };
    let seeds = parse_range(&text).filter(|seeds| !seeds.is_empty());
    seeds.unwrap_or_else(|| panic!("{variable}={text} is not a range of seeds, such as 0..1000"))
}

fn parse_range(text: &str) -> Option<Range<u64>> {
    let (first, end) = text.split_once("..")?;
    Some(first.parse().ok()?..end.parse().ok()?)
}
