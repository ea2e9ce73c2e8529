//! Keyspaces: several families, its *tables*, in the same groups.
//!
//! To the rest of a replica, a keyspace is one family. Its keys begin with the name of a table, as in
//! `stock/3/4711`. So locks, timers, hand-overs and backups need not know about tables. The states
//! whose keys have the same second segment are a *partition*, and always lie in one group.
//!
//! A *procedure* is a command for a key without a table, such as `/3`. That key has no state. The
//! procedure works on copies of the partition's states, which the replica takes over if it succeeds.
//! Its keys are known only afterwards, so `replica/procedures.rs` checks their locks then.
//!
//! * `keys.rs` has the form of the keys.
//! * `kind.rs` joins the types of the tables to one [`StateType`](super::any_state::StateType).
//! * `commands.rs` decodes each command for its table.
//! * `states.rs` holds the states in memory, and `encoding.rs` encodes them as one map.
//! * `table.rs` and `scan.rs` are what a procedure sees of a table, and `base.rs` reads its states.
//! * `run.rs` runs a procedure or a query of a partition.

mod base;
mod commands;
mod encoding;
pub(crate) mod keys;
mod kind;
mod run;
mod scan;
mod states;
mod table;

pub use keys::{
    check_key, is_of_partition, partition_of, split_table, stored_key, stored_range, users_key,
    users_partition,
};
pub use kind::{KeyspaceType, TableType, TableVisitor, Tables};
pub use run::PROCEDURE_KEYS_MAX;
pub(crate) use run::{Changes, ReadState, Run, Source, StoredRows, Usage};
pub use scan::TableScan;
pub use states::Keyspace;
pub use table::Table;
