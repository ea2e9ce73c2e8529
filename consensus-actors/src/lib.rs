//! Replicated actors: one derive turns a struct into a durable, exactly-once, replicated actix
//! actor.
//!
//! ```no_run
//! use consensus_actors::prelude::*;
//!
//! #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
//! #[replica(protocol = raft)]
//! struct Counter {
//!     value: i64,
//! }
//!
//! #[replicated]
//! impl Counter {
//!     /// Adds `by` and returns the new total.
//!     #[command]
//!     fn add(&mut self, by: i64) -> i64 {
//!         self.value += by;
//!         self.value
//!     }
//!
//!     #[query]
//!     fn get(&self) -> i64 {
//!         self.value
//!     }
//! }
//!
//! #[consensus_actors::main]
//! async fn main(node: Node) -> consensus_actors::Result {
//!     node.host::<Counter>("hits").await?;
//!     node.run().await
//! }
//! ```
//!
//! Commands change the state, through the log and on every replica alike; queries read it,
//! linearizably. Both are methods of the generated client and messages of the generated module
//! `counter`: `hits.add(1).await?` and `addr.send(counter::Add { by: 1 }).await??` do the same.
//!
//! # Where to start
//!
//! * [`Node`] is a process of a cluster. [`#[main]`](macro@main) creates it from the command line,
//!   and [`NodeBuilder`] creates it from your own code.
//! * [`Node::host`] replicates one state. [`Node::family`] replicates a [`Family`], which has one
//!   state for each key.
//! * Each command or query of a client returns a [`Call`], on which you can set options such as a
//!   deadline. If it fails, the [`Outcome`] of its [`Error`] says whether it may have taken effect.
//! * [`MemoryCluster`] and [`#[simulate]`](macro@simulate) run your states in tests.
//!
//! The manual is in the repository's `docs` folder. Begin with `docs/guide.md`.
//!
//! # Modules by task
//!
//! | to | use |
//! | --- | --- |
//! | import what a replicated type needs | [`prelude`] |
//! | list the keys of a family | [`scan`] |
//! | find states by a value other than their key | [`index`](mod@index) |
//! | use timers, events, watches, messages or singletons | [`effects`] |
//! | change several states atomically | [`transaction`] |
//! | give each email address only one account | [`unique`] |
//! | run steps that are undone if one fails | [`saga`](mod@saga) |
//! | keep a copy of a family in another system | [`changes`] |
//! | call or implement an HTTP service in such a step | [`saga::http`] |
//! | run an async function that sleeps for days and waits for signals | `workflow` |
//! | accept writes on both sides of a network partition | [`eventual`] |
//! | serve your own HTTP routes | [`http`](mod@crate::http) |
//! | test a whole service under crashes and network faults | `simulation` |
//! | replace the file system or the transport of a node | [`disk`], [`network`] |
//! | name the types that appear in signatures | [`support`] |
//!
//! # Cargo features
//!
//! No feature is on by default. Raft, Multi-Paxos, PBFT, eventual consistency, TLS and metrics need
//! no feature. `docs/choosing.md#features-by-protocol` lists what each [`Protocol`] supports.
//!
//! | feature | what it adds |
//! | --- | --- |
//! | `postgres` | the modules `transaction::postgres` and `saga::postgres`, for PostgreSQL |
//! | `simulation` | the module `simulation`; enable it under `[dev-dependencies]` |
//! | `workflows` | the module `workflow` |
//! | `schedules` | that module, with `Schedule` and the rules of all time zones |
//! | `disk` | families on disk |
//! | `archive` | continuous backups; only the tool `consensus` needs it |
//! | `opentelemetry` | traces that follow a call across nodes |
//! | `zab` | the protocol Zab |
//! | `epaxos` | the protocol EPaxos |
//! | `mutants` | deliberate bugs that check the framework's own tests; not for your programs |
#![forbid(unsafe_code)]
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "only the modules of a node are checked"
)]

// The macros refer to this crate by its name.
extern crate self as consensus_actors;

// Each module imports only from those above it.

// Errors, clocks, tasks and parsers.
mod base;
// The network, disk, threads and random numbers of a node.
mod surroundings;
// Settings.
mod config;
// Metrics and traces.
mod telemetry;
// Journal and snapshots.
mod storage;
// Connections, TLS, keys and roles.
mod net;
// What a node answers over HTTP.
mod answers;
// What is known of a user's types.
mod schema;
// The actors of a group, and the registry of groups.
#[cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
mod group;
// What a replicated type gets: traits, clients, families, `#[simulate]`.
mod replicated;
// The coordinator of transactions, and their recovery.
#[cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
mod transactions;
// Starts and stops all of the above.
#[cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
mod node;
// Continuous backups, which a process of their own makes.
#[cfg(feature = "archive")]
mod archive;
// Sagas, whose logs are a replicated state.
pub mod saga;
// Workflows, whose runs are a family.
#[cfg(feature = "workflows")]
#[cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub mod workflow;
// A ready-made state for unique values.
pub mod unique;
// PostgreSQL in transactions and sagas.
#[cfg(feature = "postgres")]
mod postgres;
// The builder, HTTP and the command line.
mod api;
// Whole clusters in one process.
mod testing;

mod exports;
pub use exports::*;
