//! Tests a whole service on simulated nodes, with crashes, late messages and lost replies.
//!
//! This module needs the Cargo feature `simulation`, which belongs under `[dev-dependencies]`.
//! `docs/testing.md` explains it, and `docs/simulation-reference.md` lists the macro's options.
//!
//! ```
//! use consensus_actors::{Result, prelude::*};
//! # #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
//! # struct Counter { value: u64 }
//! # #[replicated]
//! # impl Counter {
//! #     #[command]
//! #     fn add(&mut self, by: u64) -> u64 { self.value += by; self.value }
//! # }
//!
//! async fn start(node: &Node) -> Result<CounterClient> {
//!     node.host::<Counter>("hits").await
//! }
//!
//! #[simulate(service = start)]
//! async fn no_hit_is_lost(sim: ServiceSim<CounterClient>) -> Result {
//!     let calls = sim.callers(4, 100, async |hits, _| hits.add(1).await).await;
//!     sim.settle().await;
//!     assert!(sim.any().add(0).await? >= calls.succeeded.len() as u64);
//!     Ok(())
//! }
//! # fn main() {}
//! ```

pub use crate::testing::service::{Calls, Death, ServiceSim};
