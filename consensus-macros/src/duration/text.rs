//! The parser of durations. `consensus-actors` has a link to this file, because a crate of macros
//! cannot export a function.

use std::time::Duration;

/// The limits for a sum such as `1m30s`. They keep it far below `Duration::MAX`, at which
/// `humantime` can panic.
const TERMS_MAX: usize = 10;
const TERM_DIGITS_MAX: usize = 10;

/// Returns the duration, if `text` is one.
pub(super) fn parse(text: &str) -> Option<Duration> {
    // `humantime` counts milliseconds only up to 584 years.
    if let Some(Ok(milliseconds)) = text.strip_suffix("ms").map(str::parse) {
        return Some(Duration::from_millis(milliseconds));
    }
    let numbers: Vec<&str> = text
        .split(char::is_alphabetic)
        .map(str::trim)
        .filter(|number| !number.is_empty())
        .collect();
    let is_short = |number: &&str| number.find('.').unwrap_or(number.len()) <= TERM_DIGITS_MAX;
    let is_bounded =
        numbers.len() == 1 || numbers.len() <= TERMS_MAX && numbers.iter().all(is_short);
    // `humantime` would read `5M` as five months, and `1 5s` as 15 seconds.
    let is_ambiguous =
        text.contains('M') || numbers.iter().any(|number| number.contains(char::is_whitespace));
    if is_ambiguous || !is_bounded {
        return None;
    }
    let zero = if text.starts_with('.') { "0" } else { "" };
    humantime::parse_duration(&format!("{zero}{text}")).ok()
}
