//! Known bugs of Paxos Commit, for tests that must find them.
//!
//! Each bug switches off the check that prevents it.

crate::base::bug_switch::mutants! {
    pinned by test, "the test";
    /// A participant votes before its record is durable. After a crash it cannot commit.
    VoteNotDurable = "pxc-vote-not-durable", "vote_survives_a_crash",
        "a participant's vote is durable before it is sent (TPC-P03)";
    /// An acceptor accepts votes of an earlier ballot than the one that it promised.
    PromiseIgnored = "pxc-promise-ignored", "late_vote_does_not_count",
        "an acceptor takes part in no ballot before its promise (PXC-P07)";
    /// A leader that takes over proposes `Aborted`, although acceptors have accepted `Prepared`.
    AcceptedIgnored = "pxc-accepted-ignored", "next_leader_finds_the_votes",
        "a leader that takes over proposes the votes that may be chosen (PXC-P01)";
}
