//! Puts the known bug that a thread's tests run with into the objects under test.

use consensus_core::{
    StateMachine,
    mutants::Bug,
    replica::{Replica, VoterClocks},
};

use crate::active_bug;

/// Puts the bug into a replica, if it is a bug of replicas.
pub(crate) fn replica<S: StateMachine>(replica: Replica<S>) -> Replica<S> {
    if let Some(Bug::Replica(mutant)) = active_bug::current() {
        return replica.with_mutant(mutant);
    }
    replica
}

/// Puts the bug into the clocks of voters, if it is a bug of replicas.
pub(crate) fn clocks(clocks: VoterClocks) -> VoterClocks {
    if let Some(Bug::Replica(mutant)) = active_bug::current() {
        return clocks.with_mutant(mutant);
    }
    clocks
}
