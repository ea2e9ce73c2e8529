//! Known bugs of Multi-Paxos: those that its papers warn of, and those of real implementations.
//!
//! Each bug is put back at the check that prevents it.

crate::base::bug_switch::mutants! {
    pinned by script, "the golden script";
    /// If promises report several votes for a slot, the earliest ballot counts.
    EarliestVoteWins = "slots-earliest-vote-wins", "propose_latest.txt",
        "in each slot, the value of the latest ballot is proposed again (Paxos Made Simple, 2.2)";
    /// An acceptor accepts values in an earlier ballot than it has promised.
    PromiseIgnoredByAccept = "slots-promise-ignored-by-accept", "promise_kept.txt",
        "an acceptor rejects values of ballots before its promise (Paxos Made Simple, 2.2)";
    /// An acceptor reports accepted values before they are durable.
    AcceptedNotDurable = "slots-accepted-not-durable", "accepted_durable.txt",
        "accepted values are durable before they are reported (Paxos Made Simple, 2.5)";
    /// A leader proposes under a new configuration without promises of its acceptors.
    NewAcceptorsNotAsked = "slots-new-acceptors-not-asked", "change_asks_new.txt",
        "a leader needs the promises of new acceptors before it proposes to them";
    /// When a leader reports up to where all slots are chosen, a learner also applies values that
    /// were accepted in another ballot.
    ChosenInAnyBallot = "chosen-in-any-ballot", "chosen_in_another_ballot.txt",
        "a report of chosen slots applies only to values of the same ballot (MPX-P01)";
    /// The leader answers reads without a check that it still leads.
    ReadUnconfirmed = "slots-read-unconfirmed", "read_confirmed.txt",
        "acceptors confirm that a leader still leads before it answers a read (MPX-P09)";
}
