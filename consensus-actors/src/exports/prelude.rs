//! The items that a file with a replicated struct needs.
//!
//! ```no_run
//! use consensus_actors::prelude::*;
//!
//! #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
//! struct Switch {
//!     is_on: bool,
//! }
//!
//! #[replicated]
//! impl Switch {
//!     #[command]
//!     fn toggle(&mut self) {
//!         self.is_on = !self.is_on;
//!     }
//! }
//! # fn main() {}
//! ```
//!
//! The prelude leaves out [`Result`](crate::Result), so that name still means the standard type.

pub use consensus_core::Rng as _;
pub use serde::{Deserialize, Serialize};

#[cfg(feature = "simulation")]
pub use crate::simulation::ServiceSim;
pub use crate::{
    Call, Client, Code, Cx, Deterministic, Error, Node, Outcome, Partition, Replica, Replicated,
    Sim, StateMachine, Table, WallTime, command,
    effects::{Delete as _, HasEvents as _, HasLog as _},
    procedure, query, replicated, saga,
    saga::SagaDefinition as _,
    simulate, step,
};
