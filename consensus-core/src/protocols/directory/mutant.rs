//! Known bugs of the directory.

crate::base::bug_switch::mutants! {
    pinned by test, "the test in `tests/it/directory`";

    /// A node founds the directory although a peer lists other members.
    ViewsNotCompared = "views-not-compared", "soak_finds_bugs_of_origins",
        "the directory is founded only when all members list the same members";
    /// A node copies the directory's first members from a removed node.
    CopiedFromRemoved = "copied-from-removed", "soak_finds_bugs_of_origins",
        "only a member passes on the first members of the directory";
    /// A group gets first members while a founder may start it with the founders.
    GroupAddedEarly = "group-added-early", "soak_finds_bugs_of_origins",
        "a group is added only after all nodes have enrolled";
    /// A repeated request gives a group other first members.
    OriginReplaced = "origin-replaced", "soak_finds_bugs_of_origins",
        "the first members of a group never change";
    /// An acceptor votes after it has reported.
    VotesAfterSeal = "votes-after-seal", "soak_finds_bugs_of_values",
        "a sealed acceptor never votes again";
    /// A set is replaced with one report too few.
    TooFewSealed = "too-few-sealed", "soak_finds_bugs_of_values",
        "the sealed acceptors meet each majority";
    /// A set of Fast Paxos is replaced with as few reports as one of Basic Paxos.
    FastQuorumsIgnored = "fast-quorums-ignored", "soak_finds_bugs_of_fast_values",
        "the sealed acceptors meet the overlap of any two fast quorums";
    /// A report about an earlier set counts for the present one.
    OldReportCounted = "old-report-counted", "soak_finds_bugs_of_values",
        "a report counts only for its own set";
    /// Only the values that a reporting node knows to be chosen are kept.
    OpenVotesDropped = "open-votes-dropped", "soak_finds_bugs_of_values",
        "each value that may be chosen is kept";
    /// A transaction is aborted unless a reporting node knows that it is committed.
    OpenCommitsAborted = "open-commits-aborted", "soak_finds_bugs_of_commits",
        "each transaction that may be committed is committed";
    /// A participant without an accepted vote counts as prepared.
    MissingVoteCommits = "missing-vote-commits", "soak_finds_bugs_of_commits",
        "a transaction is committed only if all participants are prepared";
}
