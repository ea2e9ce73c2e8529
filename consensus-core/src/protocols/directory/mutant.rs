//! Known bugs of the directory.

crate::base::bug_switch::mutants! {
    pinned by test, "the test in `tests/it/directory`";

    /// A node founds the directory although a peer lists other members.
    ViewsNotCompared = "views-not-compared", "groups_have_one_origin",
        "the directory is founded only when all members list the same members";
    /// A node copies the directory's first members from a removed node.
    CopiedFromRemoved = "copied-from-removed", "groups_have_one_origin",
        "only a member passes on the first members of the directory";
    /// A group gets first members while a founder may start it with the founders.
    GroupAddedEarly = "group-added-early", "groups_have_one_origin",
        "a group is added only after all nodes have enrolled";
    /// A repeated request gives a group other first members.
    OriginReplaced = "origin-replaced", "groups_have_one_origin",
        "the first members of a group never change";
    /// An acceptor votes after it has reported.
    VotesAfterSeal = "votes-after-seal", "values_outlive_their_acceptors",
        "a sealed acceptor never votes again";
    /// A set is replaced with one report too few.
    TooFewSealed = "too-few-sealed", "values_outlive_their_acceptors",
        "the sealed acceptors meet each majority";
    /// A set of Fast Paxos is replaced with as few reports as one of Basic Paxos.
    FastQuorumsIgnored = "fast-quorums-ignored", "fast_values_outlive_their_acceptors",
        "the sealed acceptors meet the overlap of any two fast quorums";
    /// A report about an earlier set counts for the present one.
    OldReportCounted = "old-report-counted", "values_outlive_their_acceptors",
        "a report counts only for its own set";
    /// Only the values that a reporting node knows to be chosen are kept.
    OpenVotesDropped = "open-votes-dropped", "values_outlive_their_acceptors",
        "each value that may be chosen is kept";
    /// A transaction is aborted unless a reporting node knows that it is committed.
    OpenCommitsAborted = "open-commits-aborted", "commits_outlive_their_acceptors",
        "each transaction that may be committed is committed";
    /// A participant without an accepted vote counts as prepared.
    MissingVoteCommits = "missing-vote-commits", "commits_outlive_their_acceptors",
        "a transaction is committed only if all participants are prepared";
}
