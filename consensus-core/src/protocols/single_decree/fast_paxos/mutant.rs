//! Known bugs of Fast Paxos, for tests: those that its paper warns of, and those that come from
//! confusing similar rules.
//!
//! Each bug switches off the check that prevents it.

crate::base::bug_switch::mutants! {
    pinned by script, "the golden script";

    // What is proposed (2.2.2, 3.1).
    /// A coordinator proposes its caller's value, even if another one may be chosen.
    OwnValueFirst = "fast-own-value-first", "pick_bound.txt",
        "a coordinator proposes its own value only if no other may be chosen (2.2.2)";
    /// A single vote of a fast round fixes the value, as in a classic round.
    FastVoteBinds = "fast-vote-binds", "pick_counts.txt",
        "a fast round fixes a value only if enough acceptors voted for it (3.1)";
    /// A fast round is opened although a value may be chosen already.
    AnyThoughChoosable = "fast-any-though-choosable", "pick_no_any.txt",
        "a fast round is opened only if no earlier value may be chosen (FPX-P07; 3.1)";
    /// An acceptor votes for every value that it receives in a fast round.
    VotesAgain = "fast-votes-again", "vote_once.txt",
        "an acceptor votes only once in a fast round (3.1)";
    /// In a fast round, a learner needs only as many votes as in a classic one.
    FastQuorumLikeClassic = "fast-quorum-like-classic", "learn_fast.txt",
        "in a fast round, a learner needs the votes of a fast quorum (FPX-P02; 3.1)";
}
