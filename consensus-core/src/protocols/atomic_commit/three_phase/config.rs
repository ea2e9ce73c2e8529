//! The configuration of a node's roles.

use std::time::Duration;

use super::mutant::Mutant;
use crate::{
    base::bug_switch::Bugs,
    contract::membership::voters::NodeId,
    protocols::atomic_commit::timing::{ConfigError, Timing},
};

/// What participants do when they hear nothing from the coordinator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Termination {
    /// They elect another coordinator, which needs a majority of the participants. Otherwise they
    /// wait. This is safe with any faults that the protocol knows.
    #[default]
    Quorum,
    /// Each decides alone, as in textbooks: a participant that has only voted aborts, and a
    /// pre-committed one commits. Two participants may decide differently, see the [module's
    /// documentation](super).
    TextbookUnsafe,
}

/// The configuration of one node's roles, the same for all transactions. Every `Config` is valid,
/// since the builder checks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    id: NodeId,
    termination: Termination,
    timing: Timing,
    bugs: Bugs<Mutant>,
}

impl Config {
    /// Starts the configuration of the roles of node `id`.
    pub fn builder(id: NodeId) -> Builder {
        let termination = Termination::default();
        let timing = Timing::default();
        Builder { config: Self { id, termination, timing, bugs: Bugs::default() } }
    }

    /// Returns the node that the roles run on.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Returns what participants do when they hear nothing from the coordinator.
    pub fn termination(&self) -> Termination {
        self.termination
    }

    /// Returns the time after which an unanswered message is sent again.
    pub fn retry(&self) -> Duration {
        self.timing.retry
    }

    /// Returns the time after which a role stops waiting for the coordinator or for a participant.
    pub fn timeout(&self) -> Duration {
        self.timing.timeout
    }

    /// Returns whether this known bug was put back.
    pub(super) fn has_bug(&self, mutant: Mutant) -> bool {
        self.bugs.has(mutant)
    }
}

/// Sets the optional values of a [`Config`].
#[derive(Clone, Debug)]
pub struct Builder {
    config: Config,
}

impl Builder {
    /// Sets what participants do when they hear nothing from the coordinator, the same on all
    /// nodes. Default: [`Termination::Quorum`].
    #[must_use]
    pub fn termination(mut self, termination: Termination) -> Self {
        self.config.termination = termination;
        self
    }

    /// Sets the time after which an unanswered message is sent again. Default 200 ms.
    #[must_use]
    pub fn retry(mut self, retry: Duration) -> Self {
        self.config.timing.retry = retry;
        self
    }

    /// Sets the time after which a role stops waiting for the coordinator or for a participant.
    /// Default 2 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.config.timing.timeout = timeout;
        self
    }

    /// Puts a known bug back, for tests that must find it.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn mutant(mut self, mutant: Mutant) -> Self {
        self.config.bugs = Bugs::only(mutant);
        self
    }

    /// Builds the configuration.
    ///
    /// # Errors
    /// [`ConfigError`] with the rule that the values break.
    pub fn build(self) -> Result<Config, ConfigError> {
        self.config.timing.check()?;
        Ok(self.config)
    }
}
