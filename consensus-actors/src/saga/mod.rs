//! Sagas: transactions across services and replicated actors that always end, either completed or
//! undone.
//!
//! A saga is a type with steps. The value of the type is the input of the saga. Each step can be
//! undone, or is the pivot, which decides that the saga will complete, or comes after the pivot.
//! [`#[saga]`](macro@crate::saga) generates a [`SagaDefinition`] from an impl block. It can also be
//! written by hand.
//!
//! ```no_run
//! use consensus_actors::{
//!     prelude::*,
//!     saga::{Saga, SagaCx, StepOutcome, Undo},
//! };
//!
//! # struct Hotels;
//! # impl Hotels {
//! #     async fn book(&self, _: String, _: u32) -> Result<u64, HotelError> { Ok(17) }
//! #     async fn cancel(&self, _: String) -> Result<(), HotelError> { Ok(()) }
//! #     async fn confirm(&self, booking: u64) -> Result<u64, HotelError> { Ok(booking) }
//! # }
//! /// The errors of `Hotels`, which is your client of an external service.
//! enum HotelError {
//!     Refused(String),
//!     Network(std::io::Error),
//! }
//!
//! fn outcome<T>(result: Result<T, HotelError>) -> StepOutcome<T> {
//!     match result {
//!         Ok(value) => StepOutcome::Done(value),
//!         Err(HotelError::Refused(reason)) => StepOutcome::Rejected(reason),
//!         // The service may have carried out the request, so the saga must retry it.
//!         Err(HotelError::Network(error)) => StepOutcome::unknown(error),
//!     }
//! }
//!
//! #[derive(Clone, Serialize, Deserialize)]
//! struct Travel {
//!     nights: u32,
//! }
//!
//! #[saga(version = 1, deadline = "2m")]
//! impl Travel {
//!     #[step(undo = cancel)]
//!     async fn book(&self, cx: &SagaCx) -> StepOutcome<u64> {
//!         outcome(cx.get::<Hotels>().book(cx.key().to_string(), self.nights).await)
//!     }
//!
//!     async fn cancel(&self, cx: &SagaCx) -> Undo {
//!         Undo::from(outcome(cx.get::<Hotels>().cancel(cx.action().to_string()).await))
//!     }
//!
//!     #[step(pivot)]
//!     async fn confirm(&self, cx: &SagaCx, book: &u64) -> StepOutcome<u64> {
//!         outcome(cx.get::<Hotels>().confirm(*book).await)
//!     }
//! }
//!
//! # fn main() {}
//! # async fn example(node: Node) -> consensus_actors::Result {
//! let sagas = node.sagas("travels").with(Hotels).register::<Travel>().await?;
//! let run = sagas.start(Travel { nights: 3 }).await?;
//! if let Saga::Completed(booking) = run.wait().await? {
//!     println!("booked: {booking}");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Return `Rejected` only if the service has refused the request, because a rejected step is not
//! undone. After any other error, such as a timeout, return [`StepOutcome::unknown`].
//!
//! `node.sagas("orders").register::<PlaceOrder>().await?` hosts a group that replicates the logs of
//! all sagas, under any protocol except `eventual`. The leader of the group carries out the sagas.
//! When it fails or another node becomes the leader, the next leader continues from the logs.
//! [`Sagas::start`] works on any node, and the saga is durable when it returns.
//!
//! A definition, with its participants, is tested by [`SagaDefinition::test`].
//!
//! # What holds
//!
//! * The guarantees of [`consensus_core::saga`] about the log, outcomes and compensations.
//! * Every executor has claimed an epoch in the replicated log. After an executor was replaced, the
//!   log refuses its writes. Its requests are refused by every [`Guard`] that has received a
//!   request of a later epoch.
//! * A saga that cannot be continued, because its definition is not registered or its log is
//!   inconsistent, is stuck and does not affect others. A node logs the definitions that it lacks.
//!   A node that lacks none takes the lead from a node that lacks one.
//!
//! # What does not
//!
//! Sagas are not isolated: others see the changes of a step before they are undone. At a service
//! without a [`Guard`], a step has its effect only once if the service checks the key of the
//! effect.

mod attempt;
mod coordinator;
mod cx;
mod definition;
mod definition_check;
mod early_write;
mod executor;
pub(crate) mod guard;
pub(crate) mod guard_scope;
mod handle;
pub(crate) mod hosting;
pub mod http;
pub(crate) mod json;
mod listed;
mod lock;
mod lock_keys;
#[doc(hidden)]
pub mod macro_support;
mod nested;
mod notes;
pub(crate) mod outcome;
mod salts;
mod step_limits;
mod store;
mod testing;
#[cfg(test)]
mod tests;
mod tree;
pub(crate) mod unknown;
mod waiters;

pub use bytes::Bytes;
pub use consensus_core::saga::{
    Age, Class, CoordinatorId, EffectKey, Entry, Epoch, Graph, GraphError, Op, Order, Place,
    Reason, Record, Request, Retry, SagaId, Seq, Step, StepId,
};
pub use cx::SagaCx;
pub use definition::{BoxFuture, SagaDefinition};
pub use guard::{Guard, Guarded};
pub use handle::{Run, Sagas};
pub use hosting::HostingSagas;
pub use http::FromSaga;
pub use listed::{Listed, Saga};
pub use lock_keys::LockKeys;
pub use outcome::{NeverRejects, PAYLOAD_BYTES_MAX, StepOutcome, Undo};
pub use testing::{Broken, RUNS_MAX, Report, SagaTest, Trial};
pub use tree::{Now, Shown, ShownStep, Stands};

#[cfg(feature = "postgres")]
pub use crate::postgres::barrier as postgres;
