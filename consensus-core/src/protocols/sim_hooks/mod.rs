//! What a protocol gives the simulator: its faults, its invariants and its lies.

pub(crate) mod decision;
pub(crate) mod fault;
pub(crate) mod incident;
pub(crate) mod log;
pub(crate) mod random;
