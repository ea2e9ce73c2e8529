//! Known bugs of Fast Paxos, for tests: those that its paper warns of, and those that come from
//! confusing similar rules.
//!
//! Each bug switches off the check that prevents it.

crate::base::bug_switch::mutants! {
    // Random runs seldom show these. `PauseFixed`: in random networks, coordinators do not keep the
    // same pace for long. `CollisionNeedsAll`: if one coordinator waits too long, a classic round
    // of another one serves its caller. `ReadJoinsRunningBallot`: a later ballot seldom finishes
    // while promises of the earlier one are still in flight.
    pinned by script, "the golden script",
        seldom PauseFixed | CollisionNeedsAll | ReadJoinsRunningBallot;

    // Ballots.

    /// A Prepare is sent before its ballot is durable. After a crash the ballot is used again.
    RoundNotDurable = "fast-round-not-durable", "round_once.txt",
        "a coordinator's ballot is durable before it is sent (FPX-P06)";
    /// After a restart, a coordinator numbers its ballots from the start again.
    RoundForgottenOnRestart = "fast-round-forgotten-on-restart", "round_after_restart.txt",
        "a restarted coordinator uses only new ballots (FPX-P06)";

    // The first ballot (3.1).

    /// Coordinators count ballots from zero, so one of them starts the first ballot, which is
    /// already open.
    FirstBallotPrepared = "fast-first-ballot-prepared", "first_ballot.txt",
        "no coordinator starts the first ballot, which is already open (FPX-P09; 3.1)";
    /// After a restart, a coordinator does not know what it has proposed in the first ballot.
    FirstBallotNotRecorded = "fast-first-ballot-not-recorded", "first_ballot_once.txt",
        "a coordinator proposes once in the first ballot, restarts included (FPX-P09; 3.2)";
    /// After a restart, the first fast round is open to an acceptor, whatever it has promised.
    FirstRoundReopened = "fast-first-round-reopened", "first_round_once.txt",
        "a restart opens the first fast round only if nothing was promised (FPX-P09; 3.1)";

    // Phase 1 (2.2).

    /// A coordinator starts phase 2 of a ballot without phase 1.
    PhaseOneSkipped = "fast-phase-one-skipped", "takeover.txt",
        "a coordinator collects promises before it proposes (FPX-P08; 2.2)";
    /// A Promise is sent before it is durable. After a crash it is not kept.
    PromiseNotDurable = "fast-promise-not-durable", "promise_durable.txt",
        "an acceptor's promise is durable before it is sent (2.2)";
    /// A restart restores votes, but not promises.
    PromiseNotBroughtBack = "fast-promise-not-brought-back", "promise_after_restart.txt",
        "a restart restores an acceptor's promise, not only its vote (2.2)";
    /// An acceptor gives a promise to an earlier ballot than before.
    PromiseGoesBack = "fast-promise-goes-back", "promise_later_only.txt",
        "an acceptor never promises an earlier ballot than before (2.2)";
    /// An acceptor that gives a promise to a ballot still votes in the fast round of an earlier
    /// one.
    PromiseLeavesOpen = "fast-promise-leaves-open", "promise_closes.txt",
        "a promise ends the fast rounds of earlier ballots (3.1)";
    /// A refusal counts as the promise of an acceptor that has not voted.
    NackCountsAsPromise = "fast-nack-counts-as-promise", "nack_is_no_promise.txt",
        "a refusal does not count as a promise without a vote (2.2)";
    /// One promise less than a quorum is enough to start phase 2.
    PromiseQuorumOffByOne = "fast-promise-quorum-off-by-one", "promise_quorum.txt",
        "a coordinator proposes once a quorum has promised (QS-P03; 2.2)";
    /// Each promise counts, even if the same acceptor sends two.
    DuplicatePromiseCounts = "fast-duplicate-promise-counts", "promise_twice.txt",
        "a coordinator counts repeated promises of one acceptor once (QS-P01)";
    /// A promise of an earlier ballot counts in the current one.
    StalePromiseCounts = "fast-stale-promise-counts", "promise_of_earlier_ballot.txt",
        "a coordinator ignores promises of earlier ballots (2.2)";

    // What is proposed (2.2.2, 3.1).

    /// The votes of the earliest round decide the value, not those of the latest.
    LowestRoundPicked = "fast-lowest-round-picked", "pick_last_round.txt",
        "the votes of the latest reported round decide the value (2.2.2)";
    /// A coordinator proposes its caller's value, even if another one may be chosen.
    OwnValueFirst = "fast-own-value-first", "pick_bound.txt",
        "a coordinator proposes its own value only if no other may be chosen (2.2.2)";
    /// A single vote of a fast round fixes the value, as in a classic round.
    FastVoteBinds = "fast-vote-binds", "pick_counts.txt",
        "a fast round fixes a value only if enough acceptors voted for it (3.1)";
    /// A value counts as possibly chosen only with one vote more than needed.
    ChoosableOffByOne = "fast-choosable-off-by-one", "pick_threshold.txt",
        "a value may be chosen if the missing votes could complete its quorum (3.1)";
    /// The number of votes that fix a value does not grow with the number of acceptors that have
    /// answered.
    ThresholdOfQuorum = "fast-threshold-of-quorum", "pick_of_heard.txt",
        "the votes that fix a value depend on how many acceptors answered (FPX-P04; 3.1)";
    /// A fast round is opened although a value may be chosen already.
    AnyThoughChoosable = "fast-any-though-choosable", "pick_no_any.txt",
        "a fast round is opened only if no earlier value may be chosen (FPX-P07; 3.1)";
    /// A vote that arrives during the recovery from a collision changes the proposed value.
    LateVoteCounts = "fast-late-vote-counts", "recover_once.txt",
        "a late vote does not change the value of a classic round (3.2)";

    // Votes (2.2, 3.1).

    /// An acceptor votes in rounds of earlier ballots than the one that it promised.
    PromiseIgnored = "fast-promise-ignored", "vote_refused.txt",
        "an acceptor does not vote in ballots before its promise (2.2)";
    /// A vote is sent before it is durable. After a crash it is lost.
    VoteNotDurable = "fast-vote-not-durable", "vote_durable.txt",
        "a vote is durable before it is sent (FPX-P03; 2.2)";
    /// An acceptor votes for every value that it receives in a fast round.
    VotesAgain = "fast-votes-again", "vote_once.txt",
        "an acceptor votes only once in a fast round (3.1)";
    /// An acceptor that has voted in the classic round of a ballot also votes in the fast one.
    FastVoteGoesBack = "fast-vote-goes-back", "vote_later_only.txt",
        "an acceptor votes only in later rounds than before (3.1)";
    /// A coordinator takes a value as chosen with one vote less than a fast quorum.
    FastQuorumOffByOne = "fast-quorum-off-by-one", "fast_quorum.txt",
        "a value of a fast round is chosen once a fast quorum has voted for it (3.1)";
    /// A coordinator takes its proposal as chosen with one vote less than a quorum.
    AcceptQuorumOffByOne = "fast-accept-quorum-off-by-one", "classic_quorum.txt",
        "a coordinator's proposal is chosen once a quorum has voted for it (QS-P03; 2.2)";
    /// Each vote counts, even if the same acceptor sends two.
    DuplicateVoteCounts = "fast-duplicate-vote-counts", "vote_twice.txt",
        "a coordinator counts repeated votes of one acceptor once (QS-P01)";
    /// A vote of another round counts in the current one.
    StaleVoteCounts = "fast-stale-vote-counts", "vote_of_earlier_round.txt",
        "a vote counts only in its own round (2.2)";

    // Collisions (3.2).

    /// One vote less than a quorum is enough to recover from a collision.
    RecoveryQuorumOffByOne = "fast-recovery-quorum-off-by-one", "recover_by_quorum.txt",
        "after a collision, votes replace promises only if a quorum has voted (3.2)";
    /// A collision is detected only after all acceptors have voted.
    CollisionNeedsAll = "fast-collision-needs-all", "collision_of_some.txt",
        "a collision can be detected before all acceptors have voted (FPX-P05; 3.2)";

    // Learning (2.2, 3.1).

    /// In a fast round, a learner needs only as many votes as in a classic one.
    FastQuorumLikeClassic = "fast-quorum-like-classic", "learn_fast.txt",
        "in a fast round, a learner needs the votes of a fast quorum (FPX-P02; 3.1)";
    /// One vote less than a quorum is enough for a learner.
    LearnQuorumOffByOne = "fast-learn-quorum-off-by-one", "learn_by_quorum.txt",
        "a learner learns a value once a quorum has voted for it (QS-P03; 2.2)";
    /// A learner counts each vote, even if the same acceptor sends two.
    DuplicateVoteLearned = "fast-duplicate-vote-learned", "learn_vote_twice.txt",
        "a learner counts repeated votes of one acceptor once (QS-P01)";
    /// Votes for the same value count together, even if they are of different rounds.
    ValueAcrossRounds = "fast-value-across-rounds", "learn_one_round.txt",
        "a value is chosen by the votes of a single round (2.2)";

    // Reading.

    /// A proposer without a value answers a read with "nothing chosen", although acceptors have
    /// voted.
    ReadOverlooksVotes = "fast-read-overlooks-votes", "read_completes.txt",
        "a read completes any value that has votes, since it may be chosen";
    /// Promises that were given before a read arrived answer the read.
    ReadJoinsRunningBallot = "fast-read-joins-running-ballot", "read_of_running_ballot.txt",
        "a coordinator's ballot answers only reads that arrived before it started";

    // Progress (3.3).

    /// All coordinators pause for the same time after a refusal.
    PauseFixed = "fast-pause-fixed", "duel.txt",
        "coordinators pause for random times after a refusal (3.3)";
}

/// The names of these bugs in the files that both protocols share.
#[cfg(feature = "mutants")]
impl Mutant {
    pub(super) const LEARNED_TWICE: Self = Self::DuplicateVoteLearned;
    pub(super) const VALUE_ACROSS_NUMBERS: Self = Self::ValueAcrossRounds;
}
