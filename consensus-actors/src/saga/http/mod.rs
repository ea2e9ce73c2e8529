//! Steps that call services over HTTP, and the services that they call.
//!
//! A step sends [`SagaCx::headers`](super::SagaCx::headers) with its request, by any HTTP client,
//! and converts the response with
//! [`StepOutcome::from_response`](super::StepOutcome::from_response). A service that uses this
//! framework takes [`FromSaga`] as an argument of its handler, passes it to the
//! [`Guard`](super::Guard) of a replicated state, and responds with the result.
//!
//! ```
//! use actix_web::web;
//! use consensus_actors::{
//!     prelude::*,
//!     saga::{FromSaga, Guard, Guarded, Request},
//! };
//!
//! #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
//! struct Stock {
//!     left: u32,
//!     guard: Guard,
//! }
//!
//! #[replicated]
//! impl Stock {
//!     #[command]
//!     fn take(&mut self, of: Request, count: u32) -> Guarded<u32> {
//!         self.guard.act(of, || {
//!             self.left = self.left.checked_sub(count).ok_or("not enough in stock")?;
//!             Ok::<_, &str>(count)
//!         })
//!     }
//! }
//!
//! async fn take(
//!     FromSaga(of): FromSaga,
//!     stock: web::Data<StockClient>,
//!     count: web::Json<u32>,
//! ) -> consensus_actors::Result<Guarded<u32>> {
//!     stock.take(of, *count).await
//! }
//! # fn main() { let _ = web::post().to(take); }
//! ```
//!
//! A service that keeps its state elsewhere runs its handlers behind [`Once`].
//!
//! | header | |
//! | --- | --- |
//! | `idempotency-key` | the [`EffectKey`](super::EffectKey) as text, the same for all attempts |
//! | `saga-coordinator` | the coordinator of the saga, 16 hexadecimal digits |
//! | `saga-epoch` | the epoch of the executor that sends the request |
//! | `saga-place` | the position of the saga in the order in which its coordinator began them |
//! | `saga-oldest` | all sagas before this position have ended; a service may forget them |
//! | `traceparent` | W3C Trace Context: the saga is the trace, an attempt the span |
//!
//! | status | outcome |
//! | --- | --- |
//! | 2xx, with the output of the step as JSON; no body, as with `204`, means `null` | done |
//! | 409, `{"rejected": "why"}` | rejected |
//! | anything else | unknown |

use serde::de::DeserializeOwned;

mod calling;
mod once;
mod once_service;
mod requests;
mod serving;
mod step_output;

pub use once::Once;
pub use once_service::OnceService;
pub use serving::FromSaga;
pub use step_output::StepOutput;

/// Parses the answer of a service. An answer without a body, as with 204, is read as `null`.
fn read_answer<T: DeserializeOwned>(body: &[u8]) -> serde_json::Result<T> {
    let body = &*crate::base::json::without_mark(body);
    let body = if body.trim_ascii().is_empty() { b"null" } else { body };
    serde_json::from_slice(body)
}

const IDEMPOTENCY_KEY: &str = "idempotency-key";
const SAGA_COORDINATOR: &str = "saga-coordinator";
const SAGA_EPOCH: &str = "saga-epoch";
const SAGA_PLACE: &str = "saga-place";
const SAGA_OLDEST: &str = "saga-oldest";
const TRACEPARENT: &str = "traceparent";

/// The status of a step that was rejected for good. The body gives the reason.
const REJECTED: u16 = 409;

/// The body of a response that rejects a step.
#[derive(serde::Serialize, serde::Deserialize)]
struct Rejected {
    rejected: String,
}
