//! Tests of PBFT, with real keys.
//!
//! * `rules.rs` has a test for each rule, most with a single replica.
//! * `random.rs` runs clusters with random faults, in which some replicas lie. `PBFT_SEEDS=10000`
//!   sets the number of runs.
//! * `mutants.rs` puts known bugs back, and expects that the tests find them.

mod bug;
mod cluster;
mod group;
mod liar;
mod mutants;
mod random;
mod rules;
mod states;
mod wire;
