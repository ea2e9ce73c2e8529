//! Refuses URLs that contain bytes which are not UTF-8.
//!
//! Such bytes would be replaced when they are decoded, so two different keys or names could become
//! equal.

use actix_web::HttpRequest;
use percent_encoding::percent_decode_str;

use crate::base::error::{Error, Result};

pub(super) fn refuse_invalid_utf8(request: &HttpRequest) -> Result {
    let uri = request.uri();
    if is_utf8(uri.path()) && is_utf8(uri.query().unwrap_or_default()) {
        return Ok(());
    }
    let message = "the URL has bytes that are not UTF-8; encode text as UTF-8, and each of its bytes \
                   as %XX";
    Err(Error::invalid(message))
}

/// Returns whether a part of a URL is valid UTF-8 after decoding.
pub(super) fn is_utf8(encoded: &str) -> bool {
    percent_decode_str(encoded).decode_utf8().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: text is accepted in whatever way it is encoded, and all other bytes are refused.
    #[test]
    fn only_valid_utf8_is_accepted() {
        for text in
            ["", "/v1/status", "key=a%20b", "key=%C3%A9", "key=é", "100%", "%zz", "%4", "%%41"]
        {
            assert!(is_utf8(text), "{text}");
        }
        for other in ["key=%FF", "%C3", "%c3%28", "a%80b", "/%fe/%ff"] {
            assert!(!is_utf8(other), "{other}");
        }
    }
}
