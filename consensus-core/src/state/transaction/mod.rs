//! Transactions across replicated groups and services: either all of their changes take effect, or
//! none.
//!
//! * [`Coordinator`]: runs one transaction: two-phase commit with presumed abort.
//! * [`TransactionCommand`]: the entries that a transaction adds to the logs of groups. A replica
//!   keeps the prepared branches and the decisions in its snapshots, next to the state.
//! * [`LockQueue`]: the requests that wait, at a group's leader, for a transaction to end.
//! * [`BusyKeys`]: finds the group that should store the decision, because its keys are busy.
//! * [`Recovery`]: finishes transactions whose coordinator has failed.
//!
//! # How it works
//!
//! One of the groups is the **home** of a transaction. Its log has the decision, so the decision
//! survives the loss of any minority of nodes. A transfer between two groups takes these steps:
//!
//! ```text
//! coordinator -> first group    Prepare   tries the calls on a copy, locks what they use: yes
//! coordinator -> home           Commit    tries its own calls; commits, and stores the decision
//! coordinator -> caller         the replies
//! coordinator -> first group    Finish    carries out the calls, and unlocks
//! coordinator -> home           Forget    sent later, together with others
//! ```
//!
//! A transaction on one group is a single `Commit`.
//!
//! The last call may be a procedure. Its group is then the home, and it is never prepared: it runs
//! once, in the `Commit`, with the other replies. If it meets locks there, the transaction is
//! aborted. The next attempt prepares a branch that holds these keys, in the usual order of locks.
//!
//! # Guarantees
//!
//! * A transaction is committed when its `Commit` entry is applied, and never otherwise.
//! * After it has expired by the time in the home's log, it is never committed. So a participant in
//!   doubt gets a definite answer. Until then it keeps its branch and its locks. A group in
//!   doubt can bring that time forward (`cutoffs.rs`).
//! * Transactions are strictly serializable: what they use is locked from their first step to the
//!   decision. What they only read is checked when everything else is locked.
//! * Transactions wait for each other in a cycle only for a moment. Then one is repeated.
//! * Of all attempts with the same idempotency key, one is committed at the most. After an
//!   attempt has been refused, no earlier one can commit (`key.rs` and `scope.rs`).

mod answer;
mod branch;
mod busy_keys;
mod calls;
mod command;
mod coordinator;
mod cutoffs;
pub(crate) mod invariants;
pub(crate) mod key;
mod lock_queue;
mod locks;
mod recovery;
pub(crate) mod reservations;
pub(crate) mod scope;
mod table;

pub use answer::Answer;
pub(crate) use branch::{Position, Site};
pub use busy_keys::BusyKeys;
pub(crate) use calls::carry_out;
pub use command::{
    CALLS_MAX, Decision, FORGET_MAX, PARTICIPANTS_MAX, Participant, ProcedureInput, REGIONS_MAX,
    TransactionCommand, TransactionKey, TransactionQuery,
};
pub use coordinator::{Coordinator, Effect, Event, Role, Verdict, Vote};
pub use cutoffs::DEMAND_GRACE;
pub use key::KeyHome;
pub(crate) use key::KeyState;
pub use lock_queue::{Admission, LockQueue};
pub(crate) use locks::LockTable;
pub use recovery::{Action, Heuristic, Recovery, TIME_LIMIT};
pub(crate) use table::{Blocked, TransactionTable};
pub use table::{Unfinished, WaitsFor};

pub use super::{
    parts::Parts,
    request::Call,
    transaction_id::{InvalidTransactionId, TransactionId},
};
