//! The user's state machine, and the replica that applies a log to it.
//!
//! Each module below imports from those above it; `.ci/check-imports` lists the exceptions, with
//! their reasons. A public module re-exports the items above it that users find under its path.

// Which fields a struct encodes.
pub(crate) mod fields;

// The identity of a change to an eventual state.
pub(crate) mod dot;

// The sorted map in which a family on disk keeps its data.
#[doc(hidden)]
pub mod rows;

// A sorted map that is in memory, or in those rows.
mod row_map;

// The known bugs of the replica, of its tables and of its server.
mod mutant;

// The versions of the framework and of the program.
mod versions;

// The bytes of a request, and its keys.
pub(crate) mod request;

// Replies, and the reasons why there is none.
pub(crate) mod reply;

// The identity of an executable.
mod build;

// Why a replica applies no further entries.
mod stopped;

// The identity of a transaction.
mod transaction_id;

// The parts of a state that a command uses.
pub(crate) mod parts;

// Timers, events and messages as values.
pub(crate) mod items;

// Lists the keys of a family.
pub mod scan;

// Finds the states of a family by their values.
#[doc(hidden)]
pub mod index;

// The seed of a group's random numbers.
pub(crate) mod secret;

// The trait that users implement, and the context of a command.
pub(crate) mod state_machine;

// Contains a call that ends its process, or never returns.
pub(crate) mod containment;

// Undoes a command that fails.
pub(crate) mod undo;

// A family: many states of one type in a group.
pub(crate) mod keyed;

// Compares the states of replicas.
pub mod divergence;

// Keeps a new release from changing the results of earlier commands.
pub(crate) mod history;

// Why a snapshot cannot be restored.
mod restore_error;

// A state machine behind a trait object.
pub(crate) mod any_state;

// Several families in the same groups, and procedures.
pub(crate) mod keyspace;

// Which keys a group owns, and how they move to another.
pub mod spans;

// The logs of states, and the feed of changes.
#[doc(hidden)]
pub mod logs;

// The tables of timers, events and messages.
pub mod effects;

// Transactions across groups.
pub mod transaction;

// Applies a log to a state, and to the tables of all of the above.
pub mod replica;

// Lets two releases of a program run in one group.
pub mod releases;
