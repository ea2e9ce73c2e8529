//! Known bugs of Multi-Paxos: those that its papers warn of, and those of real implementations.
//!
//! Each bug is put back at the check that prevents it.

crate::base::bug_switch::mutants! {
    // Random runs rarely show these. `PartSkipped`: parts of a promise are requested one by one, so
    // they arrive in order unless a message is forged. `ForgetsBeforeSnapshotRests`: in simulations
    // the roles of a node share a journal, whose order is enough. The others need two leaders, or
    // an answer that is in flight during an election.
    pinned by script, "the golden script",
        seldom PartSkipped
            | ForgetsBeforeSnapshotRests
            | ForgetNotRepeated
            | TransferOfEarlierLeader
            | VoidConfigurationRevived
            | ReadJoinsRunningRound
            | PrepareBreaksLoyalty;

    // Ballots.

    /// A Prepare is sent before its round is durable. After a crash the round is used again.
    RoundNotDurable = "slots-round-not-durable", "ballot_once.txt",
        "a round is durable before a Prepare with it is sent (Paxos Made Simple, 2.5)";

    /// A proposer starts from the first round again after a restart.
    RoundForgottenOnRestart = "slots-round-forgotten-on-restart", "ballot_after_restart.txt",
        "a restarted leader uses only new ballots (Paxos Made Simple, 2.5)";

    // Contents of promises.

    /// Phase 2 begins with one promise less than a quorum.
    PromiseQuorumOffByOne = "slots-promise-quorum-off-by-one", "promise_quorum.txt",
        "a leader needs the promises of a phase 1 quorum (Flexible Paxos, 3)";
    /// A promise for an earlier ballot counts for the present one.
    StalePromiseCounts = "slots-stale-promise-counts", "promise_of_earlier_ballot.txt",
        "a promise counts only for its own ballot, in all slots (Paxos Made Simple, 2.2)";
    /// The first part of a promise is treated as the whole.
    FirstPartIsAll = "slots-first-part-is-all", "promise_in_parts.txt",
        "a promise counts once all of its parts have arrived";
    /// A part of a promise counts although an earlier part was lost.
    PartSkipped = "slots-part-skipped", "promise_part_lost.txt",
        "the parts of a promise count only in order";
    /// Votes from several promises are merged by their position in the message, not by slot.
    MergedByPosition = "slots-merged-by-position", "promise_by_slot.txt",
        "votes in promises are merged by slot, not by position (MPX-P08)";
    /// Slots that an acceptor has discarded are treated as slots without a value.
    ForgottenReadAsNothing = "slots-forgotten-read-as-nothing", "promise_of_forgotten.txt",
        "a discarded slot does not count as a slot without a value (MPX-P02)";
    /// If promises report several votes for a slot, the earliest ballot counts.
    EarliestVoteWins = "slots-earliest-vote-wins", "propose_latest.txt",
        "in each slot, the value of the latest ballot is proposed again (Paxos Made Simple, 2.2)";
    /// New commands are proposed from the first slot on for which no promise reports a vote.
    GapEndsRecovery = "slots-gap-ends-recovery", "commands_after_gaps.txt",
        "new commands get slots after all that may have a chosen value (MPX-P04)";

    // Promising and accepting.

    /// A Promise is sent before it is durable. After a crash it is not kept.
    PromiseNotDurable = "slots-promise-not-durable", "promise_durable.txt",
        "a promise for all slots is durable before it is sent (Paxos Made Simple, 2.5)";

    /// A restart restores accepted values, but no promises.
    PromiseNotBroughtBack = "slots-promise-not-brought-back", "promise_after_restart.txt",
        "a restart restores the promise for all slots (Paxos Made Simple, 2.5)";
    /// An acceptor promises an earlier ballot than the one it has promised before.
    PromiseGoesBack = "slots-promise-goes-back", "promise_later_only.txt",
        "an acceptor promises only later ballots than before (Paxos Made Simple, 2.2)";
    /// An acceptor accepts values in an earlier ballot than it has promised.
    PromiseIgnoredByAccept = "slots-promise-ignored-by-accept", "promise_kept.txt",
        "an acceptor rejects values of ballots before its promise (Paxos Made Simple, 2.2)";
    /// An acceptor confirms a leader's heartbeat although it has promised a later ballot.
    PromiseIgnoredByHeartbeat = "slots-promise-ignored-by-heartbeat", "promise_before_heartbeat.txt",
        "an acceptor rejects heartbeats of ballots before its promise (MPX-P09)";
    /// An acceptor that accepts in a later ballot than it has promised keeps its old promise.
    AcceptLeavesPromise = "slots-accept-leaves-promise", "accept_promises.txt",
        "accepting values also rejects earlier ballots in all slots (T04, PAX-P01)";
    /// An acceptor that has accepted slots in an earlier ballot reports that it has accepted them
    /// in a later one, although it has not.
    RepeatedInAnyBallot = "slots-repeated-in-any-ballot", "accept_later_ballot.txt",
        "values that were accepted in an earlier ballot are accepted again in a later one";
    /// An acceptor reports accepted values before they are durable.
    AcceptedNotDurable = "slots-accepted-not-durable", "accepted_durable.txt",
        "accepted values are durable before they are reported (Paxos Made Simple, 2.5)";
    /// An acceptor reports discarded slots as slots without a value.
    ForgottenNotSaid = "slots-forgotten-not-said", "promise_reports_discarded.txt",
        "a promise states which slots were discarded (MPX-P02)";
    /// An acceptor promises another ballot although it still owes loyalty to a leader.
    PrepareBreaksLoyalty = "slots-prepare-breaks-loyalty", "sticky_while_leased.txt",
        "an acceptor promises no other ballot while its leader may hold a lease (rule 9)";
    /// After a restart an acceptor has forgotten to which leader it owes loyalty.
    LoyaltyForgottenOnRestart = "slots-loyalty-forgotten-on-restart", "sticky_after_restart.txt",
        "a restarted acceptor keeps its promise to its leader (MPX-P06)";
    /// An acceptor answers a heartbeat without promising its ballot. After a crash it has forgotten
    /// that leader.
    HeartbeatLeavesPromise = "slots-heartbeat-leaves-promise", "sticky_to_unpromised.txt",
        "an acceptor promises a leader's ballot before it answers a heartbeat (rule 9, MPX-P06)";
    /// A request to take over from any leader, even an earlier one, overrides an acceptor's loyalty
    /// to the latest leader.
    TransferOfEarlierLeader = "slots-transfer-of-earlier-leader", "transfer_stale.txt",
        "a transfer by an earlier leader does not override the lease of a later one (rule 9)";
    /// An acceptor that discards slots also loses its promise.
    PromiseForgotten = "slots-promise-forgotten", "forget_keeps_promise.txt",
        "an acceptor keeps its promise when it discards slots (rule 11)";
    /// The acceptor releases records before the record that replaces them is durable.
    CompactsBeforeDurable = "slots-compacts-before-durable", "forget_durable.txt",
        "an acceptor releases records once their replacement is durable (rule 11)";
    /// The acceptor discards slots before the record of their snapshot is durable.
    ForgetsBeforeSnapshotRests = "slots-forgets-before-snapshot-rests", "forget_after_snapshot.txt",
        "slots are discarded once the record of their snapshot is durable (rule 11)";
    /// After a restart, the acceptor is not told of the snapshot again.
    ForgetNotRepeated = "slots-forget-not-repeated", "forget_after_restart.txt",
        "a restart completes the discarding of the slots in a snapshot";
    /// A leader treats a slot as chosen with one acceptor less than a quorum.
    AcceptQuorumOffByOne = "slots-accept-quorum-off-by-one", "accepted_by_quorum.txt",
        "a slot is chosen once a phase 2 quorum has accepted it (Flexible Paxos, 3)";
    /// Values that were accepted in an earlier ballot count for the present one.
    StaleAcceptedCounts = "slots-stale-accepted-counts", "accepted_of_earlier_ballot.txt",
        "accepted values count only in their own ballot (Paxos Made Simple, 2.2)";

    // Membership changes.

    /// A leader proposes more values after a configuration in the same ballot.
    ProposesBehindConfiguration = "slots-proposes-behind-configuration", "change_stops.txt",
        "a leader proposes nothing after a configuration until it is chosen (Stoppable Paxos, 3)";
    /// Values that were accepted after a configuration are proposed again under the previous
    /// configuration.
    VotesBehindConfigurationKept = "slots-votes-behind-configuration-kept", "change_votes_behind.txt",
        "values after a configuration are not repeated under the old one (Stoppable Paxos, 4)";
    /// A configuration is proposed again although a later ballot has proposed values after it.
    VoidConfigurationRevived = "slots-void-configuration-revived", "change_void.txt",
        "a configuration is void once a later ballot proposed values after it (Stoppable Paxos, 4)";
    /// A leader proposes under a new configuration without promises of its acceptors.
    NewAcceptorsNotAsked = "slots-new-acceptors-not-asked", "change_asks_new.txt",
        "a leader needs the promises of new acceptors before it proposes to them";
    /// The voters of the previous configuration decide slots after a new one.
    FormerMembersDecide = "slots-former-members-decide", "change_remove.txt",
        "the latest configuration before a slot decides that slot (Reconfiguring, 3)";
    /// A restarted node uses the initial membership of its group.
    ConfigurationForgotten = "slots-configuration-forgotten", "change_restart.txt",
        "a restart restores the latest configuration (rule 10)";
    /// A learner that installs a snapshot keeps its previous configuration.
    ConfigurationNotInSnapshot = "slots-configuration-not-in-snapshot", "change_in_snapshot.txt",
        "a snapshot contains the latest configuration (rule 10)";

    // Learning.

    /// When a leader reports up to where all slots are chosen, a learner also applies values that
    /// were accepted in another ballot.
    ChosenInAnyBallot = "chosen-in-any-ballot", "chosen_in_another_ballot.txt",
        "a report of chosen slots applies only to values of the same ballot (MPX-P01)";

    // Reads.

    /// The leader answers reads without a check that it still leads.
    ReadUnconfirmed = "slots-read-unconfirmed", "read_confirmed.txt",
        "acceptors confirm that a leader still leads before it answers a read (MPX-P09)";
    /// A read is confirmed by a round of heartbeats that was sent before the read arrived.
    ReadJoinsRunningRound = "slots-read-joins-running-round", "read_of_running_round.txt",
        "a round of heartbeats confirms only reads that arrived before it started";
    /// Reads are confirmed by one acceptor less than needed. Then a phase 1 quorum without any of
    /// them exists.
    ReadQuorumOffByOne = "slots-read-quorum-off-by-one", "read_by_quorum.txt",
        "the acceptors that confirm a read intersect every phase 1 quorum";
    /// A new leader answers reads before all values that earlier leaders may have chosen are
    /// chosen.
    ReadBeforeRecovery = "slots-read-before-recovery", "read_after_recovery.txt",
        "a new leader answers reads once all earlier values are chosen (rule 8)";

    // Leases.

    /// A lease starts when an acceptor's answer arrives.
    LeaseTimedAtAnswer = "slots-lease-timed-at-answer", "lease_timed_at_send.txt",
        "a lease starts when the heartbeat is sent (MPX-P07)";
    /// A lease lasts as long as the acceptor's promise, without a margin for clock drift.
    LeaseIgnoresDrift = "slots-lease-ignores-drift", "lease_drift.txt",
        "a lease is shorter than the acceptors' promises, to allow for clock drift";
    /// A lease is granted by one acceptor less than needed. Then a phase 1 quorum without any of
    /// them exists.
    LeaseQuorumOffByOne = "slots-lease-quorum-off-by-one", "lease_by_quorum.txt",
        "the acceptors that grant a lease intersect every phase 1 quorum (rule 9)";
    /// A leader still uses its lease after it has told another node to campaign.
    LeaseThroughTransfer = "slots-lease-through-transfer", "lease_transfer.txt",
        "a leader has no lease after it has told another node to campaign (rule 9)";
}
