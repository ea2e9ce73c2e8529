//! Known bugs of Paxos Commit, for tests that must find them.
//!
//! Each bug switches off the check that prevents it.

crate::base::bug_switch::mutants! {
    pinned by test, "the test",
        seldom AckNotDurable | AnswerNotDurable | RoundNotDurable | RepeatedReportCounts;

    // Participants.

    /// A participant votes before its record is durable. After a crash it cannot commit.
    VoteNotDurable = "pxc-vote-not-durable", "vote_survives_a_crash",
        "a participant's vote is durable before it is sent (TPC-P03)";
    /// A participant that has voted `Prepared` sends `Aborted` after a restart.
    VoteForgottenOnRestart = "pxc-vote-forgotten-on-restart",
        "restarted_participant_votes_the_same",
        "a participant proposes one value in ballot 0, restarts included (PXC-P03)";
    /// A participant acknowledges the decision before its record is durable. After a crash nobody
    /// can tell it the decision.
    AckNotDurable = "pxc-ack-not-durable", "acknowledged_decision_survives_a_crash",
        "a participant's decision is durable before it is acknowledged (TPC-P04)";

    // Acceptors.

    /// An acceptor answers before its record is durable.
    AnswerNotDurable = "pxc-answer-not-durable", "reported_votes_survive_a_crash",
        "an acceptor's state is durable before it is reported (PXC-P06)";
    /// An acceptor accepts votes of an earlier ballot than the one that it promised.
    PromiseIgnored = "pxc-promise-ignored", "late_vote_does_not_count",
        "an acceptor takes part in no ballot before its promise (PXC-P07)";

    // Leaders.

    /// A leader uses a ballot before its round is durable. After a crash it uses it again.
    RoundNotDurable = "pxc-round-not-durable", "restarted_leader_uses_a_new_ballot",
        "a leader's round is durable before it is sent (PXC-P08)";
    /// One acceptor less than a majority is enough for a decision.
    MinorityDecides = "pxc-minority-decides", "minority_of_acceptors_decides_nothing",
        "a leader decides when a majority has accepted the votes (PXC-P02)";
    /// An acceptor counts twice if its answer arrives twice.
    RepeatedReportCounts = "pxc-repeated-report-counts", "repeated_report_counts_once",
        "an acceptor counts once for a decision (PXC-P02, QS-P01)";
    /// One promise less than a majority is enough to propose votes.
    MinorityPromises = "pxc-minority-promises", "leader_asks_a_majority",
        "a leader proposes votes when a majority has promised (PXC-P01, QS-P03)";
    /// A leader that takes over proposes `Aborted`, although acceptors have accepted `Prepared`.
    AcceptedIgnored = "pxc-accepted-ignored", "next_leader_finds_the_votes",
        "a leader that takes over proposes the votes that may be chosen (PXC-P01)";
    /// A leader proposes the accepted vote with the lowest ballot.
    LowestBallotCounts = "pxc-lowest-ballot-counts", "vote_of_the_highest_ballot_counts",
        "a leader proposes the accepted vote with the highest ballot (PXC-P01, PAX-P02)";
    /// A leader proposes `Prepared` for a participant that has not voted.
    MissingIsPrepared = "pxc-missing-is-prepared", "missing_vote_aborts",
        "a leader never proposes `Prepared` on its own (PXC-P05)";
    /// The acceptors forget the votes as soon as the decision is known.
    ForgottenEarly = "pxc-forgotten-early", "votes_are_kept_until_all_know_the_decision",
        "acceptors keep the votes until all participants know the decision (PXC-P04)";
}
