//! Why a run failed.

use std::fmt;

use crate::base::{panics::panic_message, time::Time};

/// The kind of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Flaw {
    /// An invariant of the protocol.
    Invariant,
    /// Durable or acknowledged data is lost.
    Durability,
    /// Operations cannot have taken effect one at a time, each between its begin and its end.
    Linearizability,
    /// A query does not see the command that its token belongs to.
    Session,
    /// A command was executed twice, or answered with the reply of another execution.
    ExactlyOnce,
    /// A caller was given a false answer.
    Outcome,
    /// Replicas, or copies of the state, differ after the same commands.
    Divergence,
    /// The cluster does not serve, although all faults are repaired.
    Liveness,
    /// The code under test panicked.
    Panic,
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Invariant => "invariant",
            Self::Durability => "durability",
            Self::Linearizability => "linearizability",
            Self::Session => "session",
            Self::ExactlyOnce => "exactly once",
            Self::Outcome => "outcome",
            Self::Divergence => "divergence",
            Self::Liveness => "liveness",
            Self::Panic => "panic",
        })
    }
}

/// Why a run failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The kind of the failure.
    pub flaw: Flaw,
    /// A description, in a sentence.
    pub what: String,
    /// The operations, records or replicas that contradict each other, a line each.
    pub evidence: Vec<String>,
    /// When it was found, in virtual time.
    pub at: Time,
}

impl Failure {
    /// Returns the failure of a run in which the code under test panicked.
    pub(crate) fn of_panic(panic: &(dyn std::any::Any + Send), at: Time) -> Self {
        let what = panic_message(panic).to_owned();
        Self { flaw: Flaw::Panic, what, evidence: Vec::new(), at }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.flaw, self.what)
    }
}
