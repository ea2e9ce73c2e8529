//! Tests of PBFT, with real keys.
//!
//! * `agreement.rs`, `views.rs`, `checkpoints.rs`, `clients.rs` and `epochs.rs` have a test for
//!   each rule.
//! * `random.rs` simulates clusters in which some replicas lie.
//! * `exhaustive.rs` visits every state of a small cluster.
//! * `mutants.rs` puts known bugs back, and expects that the tests find them.

#[path = "../it/active_bug.rs"]
mod active_bug;
mod agreement;
mod checkpoints;
mod clients;
mod epochs;
mod exhaustive;
mod group;
mod log_time;
mod mutants;
mod random;
mod replica;
mod views;
mod wire;
