//! Simulation of the protocols that decide one value.

pub(super) mod checker;
pub(super) mod effects;
pub(super) mod faults;
pub(super) mod host;
pub(super) mod script;
pub(super) mod world;
