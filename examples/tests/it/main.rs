//! Tests of whole programs: real processes on loopback, called over HTTP and ended by signals.

mod bank;
// The modules named `*_example` run the tests inside the examples that also run as programs here.
#[path = "../../bank.rs"]
mod bank_example;
mod builds;
mod cart;
#[path = "../../cart.rs"]
mod cart_example;
mod cluster;
mod command_line;
mod configuration;
mod connections;
mod contract;
#[path = "../../counter.rs"]
mod counter_example;
mod data_directory;
mod decisions;
mod dev;
mod divergence;
mod ending;
mod failover;
mod http;
mod identity;
mod keys;
#[cfg(feature = "postgres")]
mod ledger;
mod load;
mod machine_lock;
mod members;
mod membership;
mod node;
mod orders;
#[expect(dead_code, reason = "`main` does not run here")]
#[path = "../../orders/main.rs"]
mod orders_example;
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
