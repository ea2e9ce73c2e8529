//! Gives a problem document to requests that the HTTP library refuses before any handler sees them,
//! such as those with a very long URL. The library has no hook for this, so the connection replaces
//! its empty answer.

use actix_web::http::StatusCode;
use bytes::Bytes;

use super::problem;
use crate::base::error::{Code, Error};

/// The longest URL and the longest head of a request that the library reads.
const URL_BYTES_MAX: usize = 65_534;
const HEAD_BYTES_MAX: usize = 128 << 10;

/// Returns what to send instead of an answer that the library has made itself. `request_bytes` is how
/// much the client has sent since the previous answer.
pub(super) fn explain(answer: &[u8], request_bytes: usize) -> Option<Bytes> {
    // The version's last digit is skipped.
    let status = match answer.strip_prefix(b"HTTP/1.")?.get(1..5)? {
        b" 400" if request_bytes > URL_BYTES_MAX => StatusCode::URI_TOO_LONG,
        b" 400" => StatusCode::BAD_REQUEST,
        b" 431" => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
        _ => return None,
    };
    let error = if status == StatusCode::BAD_REQUEST {
        let message =
            "the request is not valid HTTP/1.1; write the special characters of a URL as %XX";
        Error::invalid(message)
    } else {
        let message = format!(
            "a URL may have {URL_BYTES_MAX} bytes, and a request 96 headers and {HEAD_BYTES_MAX} \
             bytes before its body; send the parameters of a scan or of events as a form with \
             POST, and the arguments of a command as JSON"
        );
        Error::new(Code::TooLarge, message)
    };
    let body = problem::document(&error, status);
    let head = format!(
        "HTTP/1.1 {status}\r\ncontent-type: application/problem+json\r\ncontent-length: {}\r\n\
         connection: close\r\n\r\n",
        body.len()
    );
    Some((head + &body).into())
}
