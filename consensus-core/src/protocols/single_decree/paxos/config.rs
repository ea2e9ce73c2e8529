//! The configuration of a node's roles, and their limits.

use std::time::Duration;

use super::{Number, Quorums, mutant::Mutant, rules::ConfigError};
use crate::{
    base::bug_switch::Bugs,
    contract::{
        membership::voters::{Members, NodeId},
        process::GroupId,
    },
};

/// The configuration of one node's roles, the same for all three. Every `Config` is valid, since
/// the builder checks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    id: NodeId,
    group: GroupId,
    acceptors: Members,
    learners: Members,
    quorums: Quorums,
    retry: Duration,
    pause_max: Duration,
    waiting_max: usize,
    seed: u64,
    bugs: Bugs<Mutant>,
}

impl Config {
    /// Starts the configuration of the roles of node `id` in `group`.
    ///
    /// `acceptors` never change, and are the same on all nodes, since the chosen value depends on
    /// what they store. An acceptor that has lost its disk must not come back under its id.
    pub fn builder(id: NodeId, group: GroupId, acceptors: Members) -> Builder {
        let quorums = Quorums::majorities(&acceptors);
        Builder {
            config: Self {
                id,
                group,
                learners: acceptors.clone(),
                acceptors,
                quorums,
                // Several round trips and disk syncs, on any working network.
                retry: Duration::from_millis(200),
                // A caller that waits longer than this has probably given up.
                pause_max: Duration::from_secs(5),
                waiting_max: 16_384,
                seed: id.number() ^ group.0,
                bugs: Bugs::default(),
            },
        }
    }

    /// Returns the node that the roles run on.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the group.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the acceptors.
    pub fn acceptors(&self) -> &Members {
        &self.acceptors
    }

    /// Returns the learners.
    pub fn learners(&self) -> &Members {
        &self.learners
    }

    /// Returns the sizes of the quorums.
    pub fn quorums(&self) -> Quorums {
        self.quorums
    }

    /// Returns the time after which an unanswered message is sent again. It is also the shortest
    /// pause before another ballot.
    pub fn retry(&self) -> Duration {
        self.retry
    }

    /// Returns the longest pause before another ballot, or before a learner asks again.
    pub fn pause_max(&self) -> Duration {
        self.pause_max
    }

    /// Returns how many requests may wait at a proposer.
    pub fn waiting_max(&self) -> usize {
        self.waiting_max
    }

    /// Returns the seed of the random pauses.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns the number under which acceptors may accept any value from the start. Basic Paxos
    /// has none.
    pub(super) fn open_from_the_start(&self) -> Option<Number> {
        None
    }

    /// Tells whether `node` has a role.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.acceptors.is_voter(node) || self.learners.is_voter(node)
    }

    /// Tells whether this known bug is switched on.
    pub(super) fn has_bug(&self, mutant: Mutant) -> bool {
        self.bugs.has(mutant)
    }
}

/// Builds a [`Config`].
#[derive(Clone, Debug)]
pub struct Builder {
    config: Config,
}

impl Builder {
    /// Sets the learners. Learners and acceptors also propose. Default: the acceptors.
    #[must_use]
    pub fn learners(mut self, learners: Members) -> Self {
        self.config.learners = learners;
        self
    }

    /// Sets the sizes of the quorums, the same on all nodes. Default: majorities.
    #[must_use]
    pub fn quorums(mut self, quorums: Quorums) -> Self {
        self.config.quorums = quorums;
        self
    }

    /// Sets the time after which an unanswered message is sent again. It is also the shortest pause
    /// before another ballot. Default 200 ms.
    #[must_use]
    pub fn retry(mut self, retry: Duration) -> Self {
        self.config.retry = retry;
        self
    }

    /// Sets the longest pause before another ballot, or before a learner asks again. Default 5 s.
    #[must_use]
    pub fn pause_max(mut self, pause_max: Duration) -> Self {
        self.config.pause_max = pause_max;
        self
    }

    /// Sets how many requests may wait at a proposer. Default 16,384.
    #[must_use]
    pub fn waiting_max(mut self, waiting_max: usize) -> Self {
        self.config.waiting_max = waiting_max;
        self
    }

    /// Sets the seed of the random pauses, which must differ between nodes. Default: derived from
    /// node and group.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.config.seed = seed;
        self
    }

    /// Switches a known bug on, for tests that must find it.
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
        if !config.is_member(config.id) {
            return Err(ConfigError::NotAMember { id: config.id });
        }
        let prepare = config.quorums.prepare();
        let accept = config.quorums.accept();
        if Quorums::new(&config.acceptors, prepare, accept).is_err() {
            let acceptors = config.acceptors.voters().len();
            return Err(ConfigError::QuorumsOfOthers { prepare, accept, acceptors });
        }
        let retry = config.retry;
        let pause_max = config.pause_max;
        if retry.is_zero() || retry > pause_max {
            return Err(ConfigError::Retry { retry, pause_max });
        }
        if config.waiting_max == 0 {
            return Err(ConfigError::ZeroBound);
        }
        Ok(config)
    }
}
