//! The configuration of a node's roles.

use std::time::Duration;

use super::mutant::Mutant;
use crate::{
    base::bug_switch::Bugs,
    contract::membership::voters::{Members, NodeId},
    protocols::atomic_commit::timing::{ConfigError, Timing},
};

/// The configuration of one node's roles, the same for all transactions. Every `Config` is valid,
/// since the builder checks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    id: NodeId,
    acceptors: Members,
    leaders: Members,
    timing: Timing,
    bugs: Bugs<Mutant>,
}

impl Config {
    /// Starts the configuration of the roles of node `id`.
    ///
    /// The acceptors are the same on all nodes and for the whole transaction. With `2F + 1`
    /// acceptors, transactions end as long as `F + 1` of them are up. With one acceptor, on the
    /// node of the coordinator, this is two-phase commit. An acceptor that has lost its disk must
    /// not come back under its id.
    pub fn builder(id: NodeId, acceptors: Members) -> Builder {
        let leaders = acceptors.clone();
        let timing = Timing::default();
        Builder { config: Self { id, acceptors, leaders, timing, bugs: Bugs::default() } }
    }

    /// Returns the node that the roles run on.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the acceptors.
    pub fn acceptors(&self) -> &Members {
        &self.acceptors
    }

    /// Returns the nodes whose leaders take over if the coordinator of a transaction fails.
    pub fn leaders(&self) -> &Members {
        &self.leaders
    }

    /// Returns the time after which an unanswered message is sent again.
    pub fn retry(&self) -> Duration {
        self.timing.retry
    }

    /// Returns the time after which a leader starts a ballot of its own.
    pub fn timeout(&self) -> Duration {
        self.timing.timeout
    }

    /// Returns whether this known bug was put back.
    pub(super) fn has_bug(&self, mutant: Mutant) -> bool {
        self.bugs.has(mutant)
    }

    /// Returns whether so many acceptors are a majority.
    pub(super) fn is_majority(&self, acceptors: usize) -> bool {
        acceptors >= self.acceptors.majority()
    }
}

/// Sets the optional values of a [`Config`].
#[derive(Clone, Debug)]
pub struct Builder {
    config: Config,
}

impl Builder {
    /// Sets the nodes whose leaders take over if the coordinator of a transaction fails. Default:
    /// the acceptors.
    #[must_use]
    pub fn leaders(mut self, leaders: Members) -> Self {
        self.config.leaders = leaders;
        self
    }

    /// Sets the time after which an unanswered message is sent again. Default 200 ms.
    #[must_use]
    pub fn retry(mut self, retry: Duration) -> Self {
        self.config.timing.retry = retry;
        self
    }

    /// Sets the time after which a leader starts a ballot of its own, which aborts the transaction
    /// if a vote is missing. Default 2 s.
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
        let config = self.config;
        config.timing.check()?;
        if config.acceptors.is_empty() {
            return Err(ConfigError::NoAcceptors);
        }
        if config.leaders.is_empty() {
            return Err(ConfigError::NoLeaders);
        }
        Ok(config)
    }
}
