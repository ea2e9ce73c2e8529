//! The configuration of a node's roles, and their limits.

use std::time::Duration;

use super::{Kind, Number, Quorums, Round, mutant::Mutant, rules::ConfigError};
use crate::{
    base::bug_switch::Bugs,
    contract::{
        membership::voters::{Members, NodeId},
        process::GroupId,
    },
    protocols::single_decree::{paxos, paxos::Ballot},
};

/// The round of the first ballot. No coordinator starts another ballot with it.
pub(super) const FIRST: paxos::Round = paxos::Round(1);

/// The configuration of one node's roles, the same for all three. Every `Config` is valid, since
/// the builder checks it.
///
/// It consists of the configuration of classic rounds and the quorums of fast ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    classic: paxos::Config,
    quorums: Quorums,
    bugs: Bugs<Mutant>,
}

impl Config {
    /// Starts the configuration of the roles of node `id` in `group`.
    ///
    /// `acceptors` never change, and are the same on all nodes, since the chosen value depends on
    /// what they store. An acceptor that has lost its disk must not come back under its id.
    pub fn builder(id: NodeId, group: GroupId, acceptors: Members) -> Builder {
        Builder {
            quorums: Quorums::usual(&acceptors),
            acceptors: acceptors.clone(),
            classic: paxos::Config::builder(id, group, acceptors),
            bugs: Bugs::default(),
        }
    }

    /// Returns the node that the roles run on.
    pub fn id(&self) -> NodeId {
        self.classic.id()
    }

    /// Returns the group.
    pub fn group(&self) -> GroupId {
        self.classic.group()
    }

    /// Returns the acceptors.
    pub fn acceptors(&self) -> &Members {
        self.classic.acceptors()
    }

    /// Returns the learners.
    pub fn learners(&self) -> &Members {
        self.classic.learners()
    }

    /// Returns the sizes of the quorums.
    pub fn quorums(&self) -> Quorums {
        self.quorums
    }

    /// Returns the time after which an unanswered message is sent again or a fast round is given
    /// up. It is also the shortest pause before another ballot.
    pub fn retry(&self) -> Duration {
        self.classic.retry()
    }

    /// Returns the longest pause before another ballot, or before a learner asks again.
    pub fn pause_max(&self) -> Duration {
        self.classic.pause_max()
    }

    /// Returns how many requests may wait at a proposer.
    pub fn waiting_max(&self) -> usize {
        self.classic.waiting_max()
    }

    /// Returns the seed of the random pauses.
    pub fn seed(&self) -> u64 {
        self.classic.seed()
    }

    /// Tells whether `node` has a role.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.classic.is_member(node)
    }

    /// Returns the first ballot, whose fast round is open from the start. All nodes know it: it
    /// belongs to the acceptor with the lowest id.
    pub fn first(&self) -> Ballot {
        let node = self.acceptors().voters().min().expect("there is an acceptor");
        Ballot { round: FIRST, node }
    }

    /// Tells whether this known bug is switched on.
    pub(super) fn has_bug(&self, mutant: Mutant) -> bool {
        self.bugs.has(mutant)
    }

    /// Returns the round in which acceptors may vote for any value from the start.
    pub(super) fn open_from_the_start(&self) -> Option<Number> {
        Some(Round::fast(self.first()))
    }
}

/// Builds a [`Config`].
#[derive(Clone, Debug)]
pub struct Builder {
    acceptors: Members,
    quorums: Quorums,
    classic: paxos::Builder,
    bugs: Bugs<Mutant>,
}

impl Builder {
    /// Sets the learners. Learners and acceptors also propose. Default: the acceptors.
    #[must_use]
    pub fn learners(mut self, learners: Members) -> Self {
        self.classic = self.classic.learners(learners);
        self
    }

    /// Sets the sizes of the quorums, the same on all nodes. Default: majorities for classic
    /// rounds, and the smallest valid quorum for fast ones.
    #[must_use]
    pub fn quorums(mut self, quorums: Quorums) -> Self {
        self.quorums = quorums;
        self
    }

    /// Sets the time after which an unanswered message is sent again or a fast round is given up.
    /// It is also the shortest pause before another ballot. Default 200 ms.
    #[must_use]
    pub fn retry(mut self, retry: Duration) -> Self {
        self.classic = self.classic.retry(retry);
        self
    }

    /// Sets the longest pause before another ballot, or before a learner asks again. Default 5 s.
    #[must_use]
    pub fn pause_max(mut self, pause_max: Duration) -> Self {
        self.classic = self.classic.pause_max(pause_max);
        self
    }

    /// Sets how many requests may wait at a proposer. Default 16,384.
    #[must_use]
    pub fn waiting_max(mut self, waiting_max: usize) -> Self {
        self.classic = self.classic.waiting_max(waiting_max);
        self
    }

    /// Sets the seed of the random pauses, which must differ between nodes. Default: derived from
    /// node and group.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.classic = self.classic.seed(seed);
        self
    }

    /// Switches a known bug on, for tests that must find it.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn mutant(mut self, mutant: Mutant) -> Self {
        self.bugs = Bugs::only(mutant);
        self
    }

    /// Builds the configuration.
    ///
    /// # Errors
    /// [`ConfigError`] with the rule that the values break.
    pub fn build(self) -> Result<Config, ConfigError> {
        let Self { acceptors, quorums, classic, bugs } = self;
        let classic = classic.quorums(quorums.classic()).build()?;
        let quorums = Quorums::new(&acceptors, quorums.classic(), quorums.accept(Kind::Fast))?;
        Ok(Config { classic, quorums, bugs })
    }
}
