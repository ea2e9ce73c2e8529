//! Tests of the core: golden scripts, the paper's claims, seeded random runs.

mod admin;
mod attempts;
mod batches;
#[macro_use]
mod both;
mod bug;
mod client;
mod clocks;
mod colocated_roles;
mod commuting;
mod decisions;
#[cfg(feature = "mutants")]
mod directory;
mod driver;
mod effects;
mod elections;
mod encoding;
mod fast_paxos;
mod hostile;
mod identity;
mod keys;
mod kv;
mod kv_host;
mod leader_discovery;
mod levels;
mod limits;
mod linearizability;
mod lost_member;
mod multi_paxos;
#[cfg(feature = "mutants")]
mod mutants;
mod partition;
mod paxos;
mod pitfalls;
mod queries;
mod raft;
mod recovery;
mod released;
mod releases;
mod replica;
mod role;
#[path = "../runner/mod.rs"]
mod runner;
mod saga;
mod seeds;
mod server;
mod sim;
mod snapshot;
mod snapshot_schedule;
mod transactions;
mod window;
