//! The side of the step: the headers of a request, and the meaning of a response.

use serde::de::DeserializeOwned;

use super::{
    super::{Request, SagaCx, StepOutcome},
    IDEMPOTENCY_KEY, REJECTED, Rejected, SAGA_COORDINATOR, SAGA_EPOCH, SAGA_OLDEST, SAGA_PLACE,
    TRACEPARENT, read_answer,
};

impl SagaCx {
    /// Returns the headers that identify the effect and its saga to a service. A service that does
    /// not know sagas can use the idempotency key among them. A service with tracing sees the saga
    /// as the trace.
    pub fn headers(&self) -> [(&'static str, String); 6] {
        let Request { key, coordinator, epoch, age } = self.request();
        let attempt = format!("{key}-{}-{}", epoch.0, self.attempt());
        // A span id must not be zero.
        let span = twox_hash::XxHash3_64::oneshot(attempt.as_bytes()) | 1;
        [
            (IDEMPOTENCY_KEY, key.to_string()),
            (SAGA_COORDINATOR, format!("{:016x}", coordinator.0)),
            (SAGA_EPOCH, epoch.0.to_string()),
            (SAGA_PLACE, age.place.0.to_string()),
            (SAGA_OLDEST, age.oldest.0.to_string()),
            (TRACEPARENT, format!("00-{:032x}-{span:016x}-01", key.saga.0)),
        ]
    }
}

impl<T: DeserializeOwned> StepOutcome<T> {
    /// Converts the response of a service that follows [`http`](mod@crate::saga::http). The outcome
    /// is done with the body read as JSON, rejected with the given reason, or unknown.
    ///
    /// Any other response does not count as a refusal. It may come from a proxy, from a service
    /// that is starting or from an older service, after the effect has happened. The outcome is
    /// also unknown if the body is not a `T`. An external service has its own rules; convert its
    /// responses by those rules.
    ///
    /// The HTTP client must follow no redirects. Most clients repeat a redirected POST as a GET,
    /// whose 200 would count as done.
    pub fn from_response(status: u16, body: &[u8]) -> Self {
        Self::from_service("the service", status, body)
    }

    /// Converts a response like [`StepOutcome::from_response`], and names the service in the reason
    /// for an unknown outcome.
    pub fn from_service(service: &str, status: u16, body: &[u8]) -> Self {
        let judged = match status {
            200..=299 => read_answer(body).map(Self::Done),
            REJECTED => read_answer(body).map(|Rejected { rejected }| Self::Rejected(rejected)),
            _ => return Self::unknown(format_args!("{service} answered {status}{}", quote(body))),
        };
        judged.unwrap_or_else(|error| {
            let quoted = quote(body);
            Self::unknown(format_args!(
                "{service} answered {status} with an unreadable body: {error}{quoted}"
            ))
        })
    }
}

/// The maximum number of characters of a response that are quoted.
const QUOTE_MAX: usize = 200;

/// Returns the beginning of a response as text.
fn quote(body: &[u8]) -> String {
    // A character takes at most four bytes.
    let body = String::from_utf8_lossy(body.get(..4 * QUOTE_MAX).unwrap_or(body));
    let quoted: String = body.trim().chars().take(QUOTE_MAX).collect();
    if quoted.is_empty() { quoted } else { format!(": {quoted}") }
}
