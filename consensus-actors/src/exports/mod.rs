//! The public paths. They do not depend on the layout of the source.

#[doc(hidden)]
pub mod __private;
pub mod changes;
pub mod disk;
pub mod effects;
pub mod eventual;
pub mod http;
pub mod index;
pub mod network;
pub mod prelude;
pub mod scan;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod support;
pub mod transaction;

#[doc(hidden)]
pub use consensus_core::Capability;
pub use consensus_core::{
    Argument, CommitToken, Cx, GroupId, Interface, InvalidCommitToken, Key, NodeId, Operation,
    Outcome, PROCEDURE_KEYS_MAX, ReadLevel, StateError, StateMachine, Table, WallTime,
    divergence::StateDigest, index::Total, is_default, read_state,
};
pub use consensus_macros::{
    Deterministic, Partition, Replicated, command, main, procedure, query, replicated, saga,
    simulate, step,
};
pub use metrics;
#[cfg(feature = "opentelemetry")]
pub use opentelemetry;

// These items are also available at the root. As a glob, they take only one line of its page.
#[doc(no_inline)]
pub use self::support::*;
pub use crate::{
    api::builder::NodeBuilder,
    base::error::{Code, Error, Result},
    config::{
        choices::{DecisionProtocol, Storage, TlsMode},
        constants::COMMAND_BYTES_MAX,
        placement::Placement,
        protocols::Protocol,
        sharding::Sharding,
    },
    group::{calls::call::Call, replica::Replica},
    net::{
        access::{Access, Role, ScanRange},
        keys::files::generate_keys,
    },
    node::{Node, decisions::calls::Decided, operations::moments::handle::Moment},
    replicated::{
        Answer, Apply, Command, Commands, KeyedState, Query, Replicated,
        client::Client,
        family::Family,
        keyspace::{Keyspace, Partition},
        simulate::{Checked, Generator, Sim},
    },
    schema::deterministic::Deterministic,
    telemetry::recorder::install_metrics_recorder,
    testing::memory_cluster::MemoryCluster,
};
