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
#![forbid(unsafe_code)]

// The macros refer to this crate by its name, also in the crate's own tests.
#[cfg(test)]
extern crate self as consensus_actors;

mod abort;
mod access;
mod archive;
mod arguments;
mod backup;
mod cli;
mod client;
mod clock;
mod config;
mod decisions;
mod descriptors;
mod deterministic;
mod durable_file;
mod duration;
mod error;
mod family;
mod group;
mod http;
mod journal;
mod json;
mod keys;
mod lock;
mod memory;
mod node;
#[cfg(test)]
mod paused;
#[cfg(feature = "postgres")]
mod postgres;
mod recorder;
mod replicated;
mod runtime;
mod simulation;
mod suggest;
mod sync;
mod tls;
#[cfg_attr(not(feature = "opentelemetry"), path = "trace/disabled.rs")]
mod trace;
mod transport;

pub mod eventual;
pub mod prelude;
pub mod saga;
pub mod transaction;

#[doc(hidden)]
pub mod __private;

pub use access::{Access, Role};
pub use client::{
    Client,
    call::{Call, Calling, Changes, InTransaction, MayRefuse, Reads, Transacts, WithToken, Writes},
    encoding::COMMAND_BYTES_MAX,
    remote::Connecting,
};
pub use consensus_core::{
    Argument, CommitToken, Cx, GroupId, Interface, InvalidCommitToken, Key, NodeId, Operation,
    Outcome, ReadLevel, StateError, StateMachine, WallTime, divergence::StateDigest, is_default,
    read_state,
};
pub use consensus_macros::{
    Deterministic, Replicated, command, main, query, replicated, saga, simulate, step,
};
pub use decisions::DecisionProtocol;
pub use deterministic::Deterministic;
pub use duration::IntoDuration;
pub use error::{Code, Error, Result};
pub use family::{Family, HostingFamily};
pub use group::{placement::Placement, protocols::Protocol, replica::Replica};
pub use keys::files::generate_keys;
pub use memory::MemoryCluster;
pub use metrics;
pub use node::{Decided, Deciding, Hosting, Node, NodeBuilder};
#[cfg(feature = "opentelemetry")]
pub use opentelemetry;
pub use recorder::install_metrics_recorder;
pub use replicated::{Answer, Apply, Command, Commands, KeyedState, Query, Replicated};
pub use simulation::{Checked, Generator, Sim, Whole};
pub use tls::TlsMode;
