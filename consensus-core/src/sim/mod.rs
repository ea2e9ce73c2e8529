//! The simulator: a whole group of nodes under virtual time, with faults drawn from a seed.
//!
//! [`run`] simulates any [`LogProtocol`](crate::LogProtocol) with the real server, replica and
//! journal. It uses no thread and no clock: the same seed gives the same trace, byte for byte.
//! Networks lose, delay, repeat, reorder and split messages. Processes crash between any two
//! effects and within any write. Disks tear writes, flip bits, fill up and fail. Clocks drift and
//! jump. Each fault is [counted](Counts).
//!
//! After every step the protocol's invariants are checked. At the end all faults are repaired. Then
//! every node must serve within a bounded time, all replicas must have the same state, and what
//! callers were told must be true and linearizable. A failing run is [shrunk](shrink).
//!
//! [`linearizability`] checks histories that were recorded elsewhere, without a log. Reads may be
//! held to a weaker level ([`levels`]), and a history may be checked key by key ([`partition`]).
//!
//! # Folders
//!
//! For every simulation:
//! * `common/`: the plan; virtual time, the network and the machines; the trace and the report; how
//!   a failing run is made small.
//! * `workloads/`: which operations callers send; the state machine of runs without a user's own;
//!   splits and merges of a family of the user's states.
//! * `protocols/sim_hooks/`: random numbers, the kinds of fault, and what a protocol gives the
//!   simulator: its [`Judge`], and the hook for an [`Adversary`].
//!
//! For protocols that replicate a log:
//! * `log/`: what a seed makes of a plan; the group, its events and its callers; one run.
//! * `node/`: a node with its process, its server, its journal and its snapshots.
//! * `faults/`: what each fault does; changes of members, releases and keys; replicas that lie.
//! * `checks/`: whether what callers and subscribers were told agrees with the log.
//!
//! `decision/` simulates protocols that decide one value, and `eventual/` eventual groups.
//! `histories/` checks recorded histories. Sagas and transactions across groups run in the search
//! over whole nodes, in `consensus-actors`.
//!
//! # How a run is drawn
//!
//! Parts of a run draw from random streams of their own (`random.rs`). So a run changes little when
//! a fault is left out, and shrinking works. Each run has some kinds of fault and lacks others.
//! Most faults have a time and a target; the target is the leader half of the time. Loss,
//! repetition and reordering have odds. In some runs a leader may crash whenever it writes. Some
//! messages have copies that arrive when their receiver leads again.
//!
//! # What is checked
//!
//! * **After every step**: the protocol's invariants, for example `raft/invariants.rs`. The
//!   observer copies each replica's state from the records that the replica hands over, and checks
//!   only what changed. So its cost does not grow with the log. It knows which records are durable:
//!   it finds a message that promises more as the message leaves, and a restart that recovers less
//!   than was written.
//! * **At the end**: all faults are repaired. Each node must serve, all operations must end, and
//!   all replicas must reach the same state. Then `log_checker.rs` replays the log on three copies
//!   of the state machine, one of which is read back from a snapshot. Each command is applied once.
//!   Replies must match, no acknowledged command may be missing, and an operation that ended before
//!   another began must come first. This takes linear time.
//!
//! # What is simulated
//!
//! **Serving.** Each node runs the server of production. Commands share entries, the table of
//! idempotency keys fills up, backups pause writes, workers borrow the state, and replicas compare
//! their digests.
//!
//! **Membership.** Operators add, promote, demote, remove and replace members, the leader among
//! them. At that moment the leader may crash, or be cut off together with some other nodes. A node
//! whose disk is emptied or corrupt has lost its promises. Its peers refuse it, and a node with a
//! new id takes its place. Operators are careful: a majority of voters that store commands is
//! always left, whatever becomes of changes that are under way.
//!
//! **Leases.** In some runs all members keep leases, in some a few do not. Clocks differ as much as
//! declared; in some runs they differ by more, and then reads under a lease may be old, but no
//! other reads. While a leader holds a lease, in true time, no other node may lead a later term
//! (`raft/invariants.rs`). `lease_faults.rs` tests this rule: voters restart while a node campaigns
//! that the leader does not reach, a request to campaign arrives late, and connections are lost as
//! a group becomes quiescent.
//!
//! **Decisions.** A run of a protocol that decides one value has many decisions, each by a group of
//! its own. The operations and the time are divided among them. A decision lasts a few hundred
//! milliseconds, which are full of faults. Each role has a disk of its own, which keeps the synced
//! records and some of the others. The invariants are in `single_decree/common/observer.rs`: one
//! value a ballot; no proposal while another value may be chosen in an earlier ballot; no second
//! chosen value; promises only grow, and are durable before a message carries them. At the end
//! every node that kept its disk must answer. Callers must have been told one value that a caller
//! had proposed, and no read may miss it that began after a caller was told.
//!
//! **Releases.** In two runs of five, nodes begin with an earlier release of the program, of
//! version 1, which lacks two commands and a field. Nodes restart with the later release in any
//! order, while other faults go on. Some return to the earlier release before the group's version
//! is raised. Some return after it: their replicas stop until they are updated. In some runs,
//! the later release has more commands under the old version. Hosts follow the rules in
//! `releases/duties.rs`. A replica may stop only where a node has returned to the earlier release,
//! or where the version was not raised.
//! `log_checker.rs` replays each command by the version at its index. At the end all
//! nodes run the later release, and the group's version must be raised.
//!
//! **Lies.** Under PBFT, up to a third of the nodes send their messages through a
//! [`FaultyReplica`], until the end of the run. They serve no callers, and are not checked. All
//! signatures are real. One that a node of the run has made is recognised and not verified again.
//!
//! **Old disks.** In some runs a node's disk is copied, and later replaced by the copy. Nodes
//! remember how long each other's journals were (`identity`). One of them must refuse the node
//! before the node sends anything; then the node counts as lost, like one with an empty disk. A
//! node that kept its disk must never be refused.
//!
//! **Wall clocks that run ahead.** In some runs the wall clocks of a minority of the voters run
//! ahead by 25 to 224 hours, also where callers use idempotency keys. No entry may be stamped an
//! hour later than true time. So no key and no session expires early.
//!
//! # What is not simulated
//!
//! * The loss of a majority at once.
//! * Under PBFT: remote clients, several releases, old disks, and clocks that are off by days.
//! * A majority of wall clocks that is wrong by days, where callers use idempotency keys. A clock
//!   counts as wrong for the rest of a run, since other nodes may have used its reading.
//! * An old disk while no node runs that knows of the newer one: then the newer disk is put back.
//!
//! # Speed
//!
//! With five nodes and all checks on, a quarter of the time goes into copying and allocating
//! messages and records, a tenth into the queue of events, and a twentieth into the invariants
//! (`perf`). The rest is the code under test.
//!
//! # Build time
//!
//! Generic and inline functions are compiled only where they are called. So the worlds are generic,
//! and other functions that need much code are inline, as are their callers. With the feature
//! `mutants` they are not: our own tests use the optimized copies in this crate (`compiled.rs`).

mod checks;
mod common;
#[cfg(all(feature = "mutants", not(test)))]
#[doc(hidden)]
pub mod compiled;
mod decision;
mod eventual;
mod faults;
mod histories;
mod log;
mod node;
mod workloads;

pub use checks::order::in_true_time;
pub use common::{
    failure::{Failure, Flaw},
    operations::{Asked, Ended},
    plan::{Builder, NODES_MAX, Plan, PlanError},
    report::Report,
    served::{Reads, Served},
    shrinking::{Shrunk, shrink},
    trace::{Line, What},
};
pub use decision::{
    script::DECISION_FAULTS,
    world::{decide, shrink_decisions},
};
pub use eventual::{Subject, eventual, eventual_faults, shrink_eventual};
pub use histories::{
    history, levels, linearizability, models, partition, search::REMEMBERED_MAX, window::Window,
};
pub use log::{
    runner::{Run, run},
    sites::Sites,
};
#[doc(hidden)]
pub use workloads::moves::move_keys;
pub use workloads::{
    store::{Change, Look, Store, StoreFamily, StoreWorkload},
    workload::{Body, Made, Operation, Workload},
};

pub use crate::protocols::sim_hooks::{
    decision::{Deciding, DecisionConfig, DecisionJudge},
    fault::{Counts, Fault, Faults, Profile},
    incident::Incident,
    log::{Adversary, Broken, FaultyReplica, Judge, Snapshots},
    random::Random,
};
