//! Durations as text in attributes. The format is that of `IntoDuration`, which parses them at run
//! time.

mod text;

/// The error message for a text that is not a duration.
pub(crate) const FORM: &str = "this is no duration; write it as \"250ms\", \"2s\" or \"1m\"";

/// Returns the duration in milliseconds, rounded up, if `text` is one.
pub(crate) fn milliseconds(text: &str) -> Option<u64> {
    text::parse(text)?.as_nanos().div_ceil(1_000_000).try_into().ok()
}
