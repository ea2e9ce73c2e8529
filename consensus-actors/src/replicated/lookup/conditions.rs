//! Narrows the values that a lookup or a total covers.

use std::ops::Bound;

use consensus_core::index::{Interval, Unordered, VALUE_BYTES_MAX, encode, without_text_end};
use serde::Serialize;

use super::PrefixOf;
use crate::base::error::{Code, Error, Result};

/// Keeps the values between two bounds.
pub(crate) fn keep_between<B: Serialize>(
    wanted: &mut Interval,
    lower: Bound<&B>,
    upper: Bound<&B>,
) -> Result {
    keep_encoded(wanted, &encode_bound(lower)?, &encode_bound(upper)?)
}

/// Keeps the values with a beginning.
pub(crate) fn keep_beginning<V, P: PrefixOf<V>>(wanted: &mut Interval, prefix: &P) -> Result {
    let encoded = encode(prefix).map_err(invalid_value)?;
    keep_encoded_prefix(
        wanted,
        if P::HAS_ALL_PARTS { without_text_end(&encoded) } else { &encoded },
    )
}

pub(crate) fn keep_encoded(
    wanted: &mut Interval,
    lower: &Bound<String>,
    upper: &Bound<String>,
) -> Result {
    let lower = lower.as_ref().map(String::as_str);
    let upper = upper.as_ref().map(String::as_str);
    for bound in [lower, upper] {
        if let Bound::Included(value) | Bound::Excluded(value) = bound {
            check_length(value)?;
        }
    }
    wanted.keep_values(lower, upper);
    Ok(())
}

pub(crate) fn keep_encoded_prefix(wanted: &mut Interval, prefix: &str) -> Result {
    check_length(prefix)?;
    wanted.keep_prefix(prefix);
    Ok(())
}

fn encode_bound(bound: Bound<&impl Serialize>) -> Result<Bound<String>> {
    Ok(match bound {
        Bound::Included(value) => Bound::Included(encode(value).map_err(invalid_value)?),
        Bound::Excluded(value) => Bound::Excluded(encode(value).map_err(invalid_value)?),
        Bound::Unbounded => Bound::Unbounded,
    })
}

fn invalid_value(reason: Unordered) -> Error {
    let message = format!("{reason}; index numbers, texts, times, enums, or tuples of these");
    Error::invalid(message)
}

/// Refuses a value that an index cannot compare exactly, since it keeps only the beginning.
fn check_length(encoded: &str) -> Result {
    if encoded.len() < VALUE_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "a value in a lookup must be shorter than {VALUE_BYTES_MAX} bytes when it is encoded; look \
         for a prefix of it, or index its hash"
    );
    Err(Error::new(Code::TooLarge, message))
}
