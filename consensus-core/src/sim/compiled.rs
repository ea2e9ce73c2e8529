//! Simulations that are compiled in this crate.
//!
//! The compiler reuses generic code that another crate has compiled for the same types. So the
//! command line and the tests get the optimized code of this crate, and need not compile it again.
//! The module exists only with the feature `mutants`, which tests have and applications do not.

use super::{
    Plan, Report, Shrunk, Store, Subject, Workload, decide, eventual, run, shrink, shrink_decisions,
};
use crate::protocols::{
    log_protocol::LogProtocol,
    multi_paxos::MultiPaxos,
    pbft::Pbft,
    raft::Raft,
    sim_hooks::decision::Deciding,
    single_decree::{fast_paxos, paxos},
};

type Run = fn(&Plan, &dyn Workload<Store>) -> Result<Report, String>;
type Shrink = fn(&Plan, &dyn Workload<Store>) -> Result<Option<Shrunk>, String>;

const fn of_log<P: LogProtocol>() -> (Run, Shrink) {
    (run::<P, Store>, shrink::<P, Store>)
}

type Decide = fn(&Plan) -> Report;
type ShrinkDecisions = fn(&Plan) -> Option<Shrunk>;

const fn of_decisions<P: Deciding>() -> (Decide, ShrinkDecisions) {
    (decide::<P>, shrink_decisions::<P>)
}

/// The simulations of stores, by protocol.
pub static STORE_SIMULATIONS: &[(Run, Shrink)] = &[
    of_log::<Raft>(),
    of_log::<MultiPaxos>(),
    of_log::<Pbft>(),
    #[cfg(feature = "zab")]
    of_log::<crate::protocols::zab::Zab>(),
    #[cfg(feature = "epaxos")]
    of_log::<crate::protocols::epaxos::EPaxos>(),
];

/// The simulations of decisions, by protocol.
pub static DECISION_SIMULATIONS: [(Decide, ShrinkDecisions); 2] =
    [of_decisions::<paxos::Role>(), of_decisions::<fast_paxos::Role>()];

type RunEventual = fn(&Plan, Option<&dyn Subject>, usize) -> Report;

/// The simulation of eventual groups.
pub static EVENTUAL_SIMULATION: RunEventual = eventual::run::<true>;
