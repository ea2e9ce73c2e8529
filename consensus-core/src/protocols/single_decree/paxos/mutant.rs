//! Known bugs of Paxos, for tests: those that its papers warn of, and those that implementations
//! have had.
//!
//! Each bug switches off the check that prevents it.

crate::base::bug_switch::mutants! {
    // In random networks, proposers do not keep the same pace for long, so random runs seldom show
    // this bug.
    pinned by script, "the golden script",
        seldom PauseFixed;

    // Ballots (2.2, 2.5).

    /// A Prepare is sent before its round is durable. After a crash the round is used again.
    RoundNotDurable = "round-not-durable", "ballot_once.txt",
        "a proposer's round is durable before it is sent (PAX-P06, T07; 2.5)";
    /// After a restart, a proposer numbers its rounds from the start again.
    RoundForgottenOnRestart = "round-forgotten-on-restart", "ballot_after_restart.txt",
        "a restarted proposer uses only new rounds (PAX-P06; 2.5)";
    /// Ballots of the same round count as the same ballot, whatever their nodes.
    RoundsAlone = "rounds-alone", "ballot_same_round.txt",
        "ballots of the same round differ by their nodes (T06; 2.2)";

    // Phase 1 (2.2).

    /// A Promise is sent before it is durable. After a crash it is not kept.
    PromiseNotDurable = "promise-not-durable", "promise_durable.txt",
        "a promise is durable before it is sent (PAX-P04, T05; 2.5)";
    /// A restart restores accepted proposals, but not promises.
    PromiseNotBroughtBack = "promise-not-brought-back", "promise_after_restart.txt",
        "a restart restores the acceptor's promise (PAX-P04; 2.5)";
    /// An acceptor gives a promise to an earlier ballot than before.
    PromiseGoesBack = "promise-goes-back", "promise_later_only.txt",
        "an acceptor promises only later ballots than before (2.2, P1a)";
    /// A refusal counts as the promise of an acceptor that has accepted nothing.
    NackCountsAsPromise = "nack-counts-as-promise", "nack_is_no_promise.txt",
        "a refusal does not count as a promise (T03; 2.2)";
    /// One promise less than a quorum is enough to start phase 2.
    PromiseQuorumOffByOne = "promise-quorum-off-by-one", "quorum_of_four.txt",
        "phase 2 starts once a quorum has promised (QS-P03, T15; 2.2)";
    /// Each promise counts, even if the same acceptor sends two.
    DuplicatePromiseCounts = "duplicate-promise-counts", "promise_twice.txt",
        "repeated promises of one acceptor count once (QS-P01; 2.2)";
    /// A promise of an earlier ballot counts in the current one.
    StalePromiseCounts = "stale-promise-counts", "promise_of_earlier_ballot.txt",
        "a promise counts only in its own ballot (2.2)";

    // What is proposed (2.2, P2c).

    /// The first value that a promise reports is proposed, not that of the highest ballot.
    FirstAcceptedProposed = "first-accepted-proposed", "propose_highest.txt",
        "the accepted value with the highest ballot is proposed again (PAX-P02, T02; P2c)";
    /// A proposer proposes its own value, if it has one, whatever acceptors have accepted.
    OwnValueFirst = "own-value-first", "propose_accepted.txt",
        "a proposer proposes its own value only if none was accepted (2.2, P2c)";
    /// A promise that arrives during phase 2 changes the proposed value.
    LatePromiseCounts = "late-promise-counts", "promise_late.txt",
        "a late promise does not change the value of a ballot (PAX-P07; 2.2)";

    // Phase 2 (2.2).

    /// An acceptor accepts a proposal of an earlier ballot than the one that it promised.
    PromiseIgnored = "promise-ignored", "accept_refused.txt",
        "an acceptor accepts no proposal of a ballot before its promise (2.2, P1a)";
    /// Accepting a proposal does not count as a promise.
    AcceptLeavesPromise = "accept-leaves-promise", "accept_promises.txt",
        "accepting a proposal also rejects earlier ballots (PAX-P01, T04)";
    /// An Accepted is sent before it is durable. After a crash it is lost.
    AcceptedNotDurable = "accepted-not-durable", "accepted_durable.txt",
        "an accepted proposal is durable before it is reported (PAX-P04, T05; 2.5)";
    /// A proposer takes its proposal as chosen with one acceptor less than a quorum.
    AcceptQuorumOffByOne = "accept-quorum-off-by-one", "accepted_by_quorum.txt",
        "a proposal is chosen once a quorum has accepted it (QS-P03, T15; 2.2)";
    /// Each Accepted counts, even if the same acceptor sends two.
    DuplicateAcceptedCounts = "duplicate-accepted-counts", "accepted_twice.txt",
        "an acceptor counts once for a proposal, however often it reports it (QS-P01; 2.2)";
    /// A proposal that was accepted in an earlier ballot counts in the current one.
    StaleAcceptedCounts = "stale-accepted-counts", "accepted_of_earlier_ballot.txt",
        "an accepted proposal counts only in its own ballot (2.2)";

    // Learning (2.3).

    /// Acceptors of the same value count together, even if they accepted it in different ballots.
    ValueAcrossBallots = "value-across-ballots", "learn_one_ballot.txt",
        "a value is chosen by a quorum within one ballot (PAX-P03, T08; 2.2)";
    /// One acceptor less than a quorum is enough for a learner.
    LearnQuorumOffByOne = "learn-quorum-off-by-one", "learn_by_quorum.txt",
        "a learner learns a value once a quorum has accepted it (QS-P03; 2.3)";

    // Reading.

    /// A proposer without a value answers a read with "nothing chosen", although acceptors have
    /// accepted a proposal.
    ReadOverlooksAccepted = "read-overlooks-accepted", "read_completes.txt",
        "a read completes any proposal that it finds, since it may be chosen (PAX-P09)";
    /// Promises that were given before a read arrived answer the read.
    ReadJoinsRunningBallot = "read-joins-running-ballot", "read_of_running_ballot.txt",
        "a ballot answers only reads that arrived before it started (PAX-P09)";

    // Progress (2.4).

    /// All proposers pause for the same time after a refusal.
    PauseFixed = "pause-fixed", "duel.txt",
        "proposers pause for random times after a refusal (PAX-P08; 2.4)";
}

/// The names of these bugs in the files that both protocols share.
#[cfg(feature = "mutants")]
impl Mutant {
    pub(super) const LEARNED_TWICE: Self = Self::DuplicateAcceptedCounts;
    pub(super) const VALUE_ACROSS_NUMBERS: Self = Self::ValueAcrossBallots;
}
