//! What a group decides alone if a transaction stays in doubt.

use std::time::Duration;

use consensus_core::transaction::{Decision, Heuristic};

/// The value of the setting `heuristic_decision`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeuristicDecision {
    /// The group waits until the home answers, or an operator decides.
    Wait,
    /// The group commits its part.
    Commit,
    /// The group aborts its part.
    Abort,
}

impl HeuristicDecision {
    /// Returns what the group decides `after` this time; `None` if it waits.
    pub(crate) fn after(self, after: Duration) -> Option<Heuristic> {
        let decision = match self {
            Self::Wait => return None,
            Self::Commit => Decision::Commit,
            Self::Abort => Decision::Abort,
        };
        Some(Heuristic { decision, after })
    }
}
