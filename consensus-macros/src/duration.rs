//! Durations as text in attributes. The format is that of `IntoDuration`, which parses them at run
//! time.

/// The error message for a text that is not a duration.
pub(crate) const FORM: &str = "this is no duration; write it as \"250ms\", \"2s\" or \"1m\"";

/// Returns the duration in milliseconds, if `text` is one.
pub(crate) fn milliseconds(text: &str) -> Option<u64> {
    let digits = text.find(|c: char| !c.is_ascii_digit())?;
    let (number, unit) = text.split_at(digits);
    let unit = match unit {
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(unit)
}
