//! Tests of atomic commit: Paxos Commit and three-phase commit.
//!
//! * `paxos_commit.rs` and `three_phase.rs` have a test for each rule, most with a single role.
//! * `schedules.rs` runs the same schedule of faults with several protocols.
//! * `random.rs` runs clusters with random faults. `ATOMIC_COMMIT_SEEDS=0..10000` chooses the
//!   runs for each protocol.
//! * `orders.rs` visits all states that a small cluster can reach.
//! * `hosting.rs` uses the roles as other hosts do.
//! * `transactions.rs` runs many transactions at once, with the host of the core.
//! * `mutants.rs` puts known bugs back, and expects that the tests find them.

#[path = "../it/active_bug.rs"]
mod active_bug;
mod cluster;
mod host;
mod hosting;
mod mutants;
mod orders;
mod paxos_commit;
mod protocol;
mod random;
mod schedules;
mod search;
#[path = "../it/seeds.rs"]
mod seeds;
#[path = "../exhaustive_paxos/states.rs"]
mod states;
mod three_phase;
mod transactions;
