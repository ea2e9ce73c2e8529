//! Known bugs of the directory.

crate::base::bug_switch::mutants! {
    pinned by test, "the test in `tests/it/directory`";
    /// A node founds the directory although a peer lists other members.
    ViewsNotCompared = "views-not-compared", "soak_finds_bugs_of_origins",
        "the directory is founded only when all members list the same members";
    /// A group gets first members while a founder may start it with the founders.
    GroupAddedEarly = "group-added-early", "soak_finds_bugs_of_origins",
        "a group is added only after all nodes have enrolled";
    /// A set of Fast Paxos is replaced with as few reports as one of Basic Paxos.
    FastQuorumsIgnored = "fast-quorums-ignored", "soak_finds_bugs_of_fast_values",
        "the sealed acceptors meet the overlap of any two fast quorums";
    /// Only the values that a reporting node knows to be chosen are kept.
    OpenVotesDropped = "open-votes-dropped", "soak_finds_bugs_of_values",
        "each value that may be chosen is kept";
    /// A transaction is aborted unless a reporting node knows that it is committed.
    OpenCommitsAborted = "open-commits-aborted", "soak_finds_bugs_of_commits",
        "each transaction that may be committed is committed";
}
