//! The protocols that `sim` can simulate: those that replicate groups, and those for decisions.

use std::sync::LazyLock;

use clap::{ValueEnum, builder::PossibleValue};
use consensus_actors::{__private::tools, Protocol, Result};
use consensus_core::{
    Capability, fast_paxos, paxos,
    sim::{DECISION_FAULTS, Faults, Plan, Report, Shrunk, Store, StoreFamily, StoreWorkload},
};

/// A protocol that can be simulated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Simulated {
    /// A protocol that replicates a log.
    Log(Protocol),
    /// Decisions of one value each, by Basic Paxos.
    Paxos,
    /// Decisions of one value each, by Fast Paxos.
    FastPaxos,
    /// Eventual consistency.
    Eventual,
}

static ALL: LazyLock<Vec<Simulated>> = LazyLock::new(|| {
    let others = [Simulated::Eventual, Simulated::Paxos, Simulated::FastPaxos];
    let logs =
        Protocol::SUPPORTED.iter().copied().filter(|protocol| *protocol != Protocol::Eventual);
    logs.map(Simulated::Log).chain(others).collect()
});

/// Without a leader, a family is ordered in another way than a single state. Odd seeds have one.
fn uses_family(protocol: Protocol, plan: &Plan) -> bool {
    !protocol.has(Capability::Leader) && plan.seed() % 2 == 1
}

impl ValueEnum for Simulated {
    fn value_variants<'a>() -> &'a [Self] {
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        let what = match self {
            Self::Log(protocol) => tools::description_of(*protocol).trim_end_matches('.'),
            Self::Eventual => tools::description_of(Protocol::Eventual).trim_end_matches('.'),
            Self::Paxos => "Basic Paxos: decisions of one value each, one after the other",
            Self::FastPaxos => {
                "Fast Paxos: decisions of one value each, sent directly to the acceptors"
            }
        };
        let value = PossibleValue::new(self.name()).help(what);
        Some(if self.name().contains('_') {
            value.alias(self.name().replace('_', "-"))
        } else {
            value
        })
    }
}

impl Simulated {
    /// Returns the name on the command line.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Log(protocol) => protocol.name(),
            Self::Eventual => Protocol::Eventual.name(),
            Self::Paxos => "paxos",
            Self::FastPaxos => "fast_paxos",
        }
    }

    /// Returns whether runs produce a history of commands, which `check` can read.
    pub(super) fn has_history(self) -> bool {
        matches!(self, Self::Log(_))
    }

    /// Returns whether runs have reads under a lease.
    pub(super) fn has_leases(self) -> bool {
        matches!(self, Self::Log(protocol) if protocol.has(Capability::Leases))
    }

    /// Returns whether the protocol tolerates replicas that lie.
    pub(super) fn is_byzantine(self) -> bool {
        matches!(self, Self::Log(protocol) if protocol.is_byzantine())
    }

    /// Returns the faults of a profile that can occur with this protocol.
    pub(super) fn faults(self, profile: &str) -> Faults {
        let all = tools::profile(profile).expect("the command line has checked it");
        match self {
            Self::Log(protocol) => all.within(tools::faults_of(protocol)),
            Self::Eventual => all.within(tools::faults_of(Protocol::Eventual)),
            Self::Paxos | Self::FastPaxos => all.within(DECISION_FAULTS.into_iter().collect()),
        }
    }

    /// Runs one seed of a plan.
    ///
    /// # Errors
    /// A message for the user if no operation can be generated.
    pub(super) fn run(self, plan: &Plan) -> Result<Report, String> {
        match self {
            Self::Log(protocol) if uses_family(protocol, plan) => {
                tools::run(protocol, plan, &StoreFamily)
            }
            Self::Log(protocol) => tools::run::<Store>(protocol, plan, &StoreWorkload),
            Self::Paxos => Ok(tools::decide::<paxos::Role>(plan)),
            Self::FastPaxos => Ok(tools::decide::<fast_paxos::Role>(plan)),
            Self::Eventual => tools::run_eventual(plan, None),
        }
    }

    /// Shrinks the run of a failing seed.
    ///
    /// # Errors
    /// As [`run`](Self::run).
    pub(super) fn shrink(self, plan: &Plan) -> Result<Option<Shrunk>, String> {
        match self {
            Self::Log(protocol) if uses_family(protocol, plan) => {
                tools::shrink(protocol, plan, &StoreFamily)
            }
            Self::Log(protocol) => tools::shrink::<Store>(protocol, plan, &StoreWorkload),
            Self::Paxos => Ok(tools::shrink_decisions::<paxos::Role>(plan)),
            Self::FastPaxos => Ok(tools::shrink_decisions::<fast_paxos::Role>(plan)),
            Self::Eventual => Ok(tools::shrink_eventual(plan, None)),
        }
    }

    /// Returns the known bugs that runs of this protocol can show.
    #[cfg(feature = "mutants")]
    pub(super) fn bugs(self) -> Vec<consensus_core::mutants::Bug> {
        use consensus_core::mutants::Bug;

        match self {
            Self::Log(protocol) => tools::bugs_of(protocol),
            Self::Paxos => Bug::of_paxos().collect(),
            Self::FastPaxos => Bug::of_fast_paxos().collect(),
            Self::Eventual => Bug::of_eventual().collect(),
        }
    }

    /// Returns the first protocol whose runs can show a known bug, if there is one.
    #[cfg(feature = "mutants")]
    pub(super) fn showing(bug: consensus_core::mutants::Bug) -> Option<Self> {
        ALL.iter().copied().find(|simulated| simulated.bugs().contains(&bug))
    }
}
