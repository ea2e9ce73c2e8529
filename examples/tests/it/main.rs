//! Tests of whole programs: real processes on loopback, called over HTTP and ended by signals.

mod bank;
mod cart;
mod cluster;
mod command_line;
mod configuration;
mod connections;
mod contract;
mod decisions;
mod dev;
mod ending;
mod failover;
mod http;
mod identity;
mod keys;
mod load;
mod machine_lock;
mod members;
mod membership;
mod node;
mod orders;
mod panics;
#[cfg(feature = "postgres")]
mod parcels;
mod pbft;
mod peer;
mod process;
mod quorum;
mod reads;
mod refusals;
mod releases;
mod remote;
mod rolling;
mod sagas;
// This is the same module as in the tests of sagas with a database.
#[cfg(feature = "postgres")]
#[path = "../../../consensus-actors/tests/postgres/server.rs"]
mod server;
mod snapshots;
mod snippets;
mod transfer;
mod transport;
mod witness;
