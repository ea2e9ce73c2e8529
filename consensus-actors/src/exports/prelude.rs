//! The items that a file with a replicated struct needs: `use consensus_actors::prelude::*;`.

pub use consensus_core::Rng as _;
pub use serde::{Deserialize, Serialize};

#[cfg(feature = "simulation")]
pub use crate::simulation::ServiceSim;
pub use crate::{
    Call, Client, Code, Cx, Deterministic, Error, Node, Outcome, Replica, Replicated, Sim,
    StateMachine, WallTime, command,
    effects::{Delete as _, HasEvents as _},
    query, replicated, saga,
    saga::SagaDefinition as _,
    simulate, step,
};
