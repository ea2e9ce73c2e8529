//! Known bugs of Raft, for tests: those that the papers warn of, and those that implementations
//! have had.
//!
//! Each bug switches off the check that prevents it.

use super::{Message, State};

crate::base::bug_switch::mutants! {
    // These need a combination of events that random runs seldom produce.
    pinned by script, "the golden script",
        seldom CommitCountingOldTerms
            | LearnerAhead
            | LeaseIgnoresDrift
            | LeaseRequestMixed
            | SnapshotAheadOfTerm
            | StaleReplyCounts;

    // Votes and terms (5.1, 5.2, 5.4.1).

    /// A vote is sent before it is durable. After a crash the replica votes again in the same term.
    VoteReplyNotDurable = "vote-reply-not-durable", "election_vote_survives_restart.txt",
        "a vote is durable before the reply is sent (RAFT-P02; 5.2, figure 2)";
    /// A candidate requests votes for entries that are not durable yet.
    CampaignNotDurable = "campaign-not-durable", "election_candidate_tail.txt",
        "a vote request is sent once the log that it describes is durable (RAFT-P04; 5.4.1)";
    /// The longer log wins, even if it ends in an earlier term.
    UpToDateByLength = "up-to-date-by-length", "election_log_later_term.txt",
        "logs are compared by their last term first, then by length (RAFT-P08; 5.4.1)";
    /// The first candidate that asks gets the vote, even if its log lacks entries.
    VoteWithoutUpToDateCheck = "vote-without-up-to-date-check", "election_log_longer.txt",
        "a replica votes only for candidates whose log is up to date (RAFT-P09, T11; 5.4.1)";
    /// One vote less than a majority is enough to win an election.
    VoteQuorumOffByOne = "vote-quorum-off-by-one", "election_majority_of_four.txt",
        "a candidate needs the votes of a majority of all voters (QS-P03, T15; 5.2)";
    /// A voter gives its vote to every candidate that asks.
    VotesTwice = "votes-twice", "election_repeated_request.txt",
        "a replica votes for at most one candidate in a term (5.2)";
    /// A candidate also votes for another candidate in the term in which it voted for itself.
    CandidateVotesForAnother = "candidate-votes-for-another", "election_split_vote.txt",
        "a candidate votes only for itself in its term (5.2)";
    /// A restart restores the term, but not the vote in it.
    VoteForgottenOnRestart = "vote-forgotten-on-restart", "election_vote_survives_restart.txt",
        "a restart restores the vote together with the term (RAFT-P02; figure 2)";
    /// A replica forgets its vote when it receives a message of the term's leader.
    VoteForgottenUnderLeader = "vote-forgotten-under-leader", "election_vote_under_leader.txt",
        "a replica remembers its vote until the term ends (T12; 5.2)";
    /// Votes of an earlier term count in the next one.
    TallyKeptAcrossTerms = "tally-kept-across-terms", "election_counts_anew.txt",
        "votes of one campaign do not count in the next one (5.2)";
    /// Each message with a vote counts, even if the same voter sends two.
    DuplicateVotesCount = "duplicate-votes-count", "election_duplicate_votes.txt",
        "repeated votes of one voter count once (QS-P01; 5.2)";
    /// A vote of an earlier term counts in the current one.
    StaleVoteCounts = "stale-vote-counts", "stale_vote.txt",
        "a vote counts only in the term in which it was given (5.1, 5.2)";
    /// A replica adopts a later term without making it durable.
    TermNotDurable = "term-not-durable", "restart_term_before_entries.txt",
        "a new term is durable before entries of that term (RAFT-P03; figure 2)";
    /// The leader of a term campaigns in the same term again after a restart.
    TermLedTwice = "term-led-twice", "election_after_lead.txt",
        "each campaign uses a new term, even after a restart (5.2)";

    // What followers append and acknowledge (5.3).

    /// Entries of a deposed leader are appended.
    StaleAppendTaken = "stale-append-taken", "stale_append.txt",
        "a follower rejects entries from a leader of an earlier term (5.1)";
    /// Entries that would leave a gap after the log's end are appended at its end.
    GapAccepted = "gap-accepted", "append_gap_refused.txt",
        "a follower rejects entries that would leave a gap in its log (RAFT-P14; 5.3)";
    /// Entries are appended after an entry whose term differs from the leader's entry.
    ConflictingPrevAccepted = "conflicting-prev-accepted", "append_conflicting_tail.txt",
        "a follower accepts entries only if the term of the previous entry matches (5.3)";
    /// A follower keeps its entry at an index even if the leader has another one there.
    EntriesComparedByIndex = "entries-compared-by-index", "append_conflicting_tail.txt",
        "two entries are the same only if both index and term match (5.3)";
    /// An Append replaces all entries after its `prev_index`.
    TruncateOnOlderAppend = "truncate-on-older-append", "append_reordered.txt",
        "an Append deletes only entries that conflict with its own (RAFT-P07, T16; 5.3)";
    /// One record deletes the old entries, including matching ones, and the next record writes the
    /// new ones.
    DeleteThenAppend = "delete-then-append", "append_replaced_at_once.txt",
        "one record deletes conflicting entries and appends the new ones (RAFT-P05, R4; 5.3)";
    /// Entries are acknowledged before they are durable.
    AckNotDurable = "ack-not-durable", "append_ack_after_disk.txt",
        "entries are durable before they are acknowledged (S3; 5.3)";
    /// A follower whose disk is full acknowledges entries that it did not take.
    FullDiskAcknowledges = "full-disk-acknowledges", "disk_full.txt",
        "a follower with a full disk does not acknowledge entries that it rejects (5.3)";

    // What is durable, and what a restart restores.

    /// A record that becomes durable counts for entries that were rewritten since.
    UnsyncedNotClamped = "unsynced-not-clamped", "append_persisted_overwritten.txt",
        "a record makes only its own entries durable, not their replacements (RAFT-P27, R11)";
    /// Entries that replaced durable ones count as durable.
    StableNotClamped = "stable-not-clamped", "append_conflicting_tail.txt",
        "entries that replace durable ones are not durable until they are written (R10)";
    /// A restart restores entries that others had replaced.
    OverwrittenTailReturns = "overwritten-tail-returns", "restart_overwritten.txt",
        "a restart does not restore overwritten entries (RAFT-P21; figure 2)";
    /// The records of the log are deleted together with those of older votes.
    CompactsLogWithVote = "compacts-log-with-vote", "restart_compacted.txt",
        "records of entries are kept while the log needs them (figure 2)";
    /// Records are deleted before the records that replace them are durable.
    CompactsBeforeDurable = "compacts-before-durable", "restart_compacted_late.txt",
        "records are deleted only once their replacements are durable (figure 2)";

    // Snapshots (7).

    /// The log is compacted up to a snapshot that has not been taken yet.
    CompactsBeforeSnapshot = "compacts-before-snapshot", "snapshot_taken.txt",
        "the log is compacted only once the snapshot is durable (7)";
    /// A snapshot is acknowledged when its first part arrives.
    SnapshotAcknowledgedEarly = "snapshot-acknowledged-early", "snapshot_installed.txt",
        "a snapshot is acknowledged once it and its record are durable (7)";
    /// Entries after the snapshot's index stay, even if the log had another entry at that index.
    ConflictingTailKept = "conflicting-tail-kept", "snapshot_replaces_log.txt",
        "a snapshot replaces the whole log if the entry at its index differs (RAFT-P21; 7)";
    /// Entries after the snapshot's index are deleted, even if the log had the same entry at that
    /// index.
    MatchingSuffixWiped = "matching-suffix-wiped", "snapshot_keeps_suffix.txt",
        "a snapshot keeps the entries after its index if the entry there matches (7)";
    /// After a snapshot, the log continues as if the snapshot's last entry were of the current
    /// term.
    SnapshotOfPresentTerm = "snapshot-of-present-term", "snapshot_resumed.txt",
        "the log after a snapshot continues from the term of the snapshot's last entry (7)";
    /// A replica that installs a snapshot keeps its former configuration.
    MembershipNotRestored = "membership-not-restored", "snapshot_membership.txt",
        "a snapshot restores the configuration at its index (S8; dissertation 4.1, 5)";
    /// No record states that a snapshot replaced the log.
    InstallNotRecorded = "install-not-recorded", "snapshot_install_recorded.txt",
        "a record states that a snapshot replaced the log (RAFT-P21, S11; 7)";
    /// A snapshot is removed when a newer one exists, although the log on disk still needs it.
    PrunedWhileNeeded = "pruned-while-needed", "snapshot_pruned.txt",
        "a snapshot is kept as long as the durable log starts from it (S11; 7)";
    /// A replica uses a snapshot of a later term than its own without adopting the term.
    SnapshotAheadOfTerm = "snapshot-ahead-of-term", "snapshot_ahead_of_term.txt",
        "a replica adopts the term of a snapshot before it uses the snapshot (5.1, 7)";
    /// A joining replica takes a snapshot before it knows the membership.
    SnapshotOfUnknownMembership = "snapshot-of-unknown-membership", "snapshot_of_joiner.txt",
        "a snapshot contains the configuration at its index (S8; dissertation 5)";
    /// If a follower refuses an Append whose previous entry the leader has compacted, the leader
    /// sends entries from the start of its own log instead of a snapshot.
    PurgedLeaderProbesOn = "purged-leader-probes-on", "snapshot_for_empty_follower.txt",
        "a follower that needs compacted entries gets a snapshot (S9; 7)";

    // What leaders count as committed (5.3, 5.4.2).

    /// An entry of an earlier term is committed because a majority holds it.
    CommitCountingOldTerms = "commit-counting-old-terms", "commit_old_term.txt",
        "counting copies commits only entries of the current term (RAFT-P01, T13; 5.4.2, figure 8)";
    /// One replica less than a majority is enough to commit.
    CommitQuorumOffByOne = "commit-quorum-off-by-one", "election_majority_of_four.txt",
        "an entry is committed once a majority of all voters has it (QS-P03, T14; 5.3)";
    /// A leader counts its own copy before it is durable.
    LeaderCountsUnsynced = "leader-counts-unsynced", "append.txt",
        "a leader counts its own copy once it is durable (RAFT-P12, S3; dissertation 10.2.1)";
    /// A new leader assumes that its followers hold its whole log.
    FollowersAssumedEqual = "followers-assumed-equal", "heartbeat_commit_bounded.txt",
        "a new leader assumes nothing about its followers' logs (figure 2)";
    /// Entries count as received once they are sent.
    SentCountsAsMatched = "sent-counts-as-matched", "append.txt",
        "an entry counts only for followers that have acknowledged it (5.3)";
    /// An acknowledgement of an earlier term counts in the current one.
    StaleReplyCounts = "stale-reply-counts", "stale_reply.txt",
        "an acknowledgement counts only in its own term (RAFT-P28; 5.1)";
    /// The hint in a refusal, where the logs may agree, counts as agreement.
    RejectionAdvancesMatch = "rejection-advances-match", "append_refused.txt",
        "a refused Append acknowledges no entries (RAFT-P28; 5.3)";
    /// An answer to a heartbeat acknowledges all entries that were sent before.
    HeartbeatReplyAdvancesMatch = "heartbeat-reply-advances-match", "append_conflicting_tail.txt",
        "an answer to a heartbeat acknowledges no entries (T19)";
    /// A heartbeat makes followers commit entries that they may not have.
    HeartbeatCommitUnbounded = "heartbeat-commit-unbounded", "heartbeat_commit_bounded.txt",
        "a heartbeat commits only entries that the follower is known to have (T17)";
    /// The set of voters changes in one step, without a joint configuration.
    JointSkipped = "joint-skipped", "member_joint.txt",
        "voters change through a joint configuration (RAFT-P13, R1, S12; dissertation 4.3)";
    /// Only the new half of a joint configuration must agree.
    JointHalfDecides = "joint-half-decides", "member_joint.txt",
        "joint consensus needs majorities of the old and the new voters (R7; dissertation 4.3)";
    /// Copies and votes of learners count.
    LearnersCount = "learners-count", "member_learner.txt",
        "learners do not count towards a majority (QS-P02, RAFT-P23; dissertation 4.2.1)";
    /// Learners are sent uncommitted entries.
    LearnerAhead = "learner-ahead", "member_learner_committed.txt",
        "learners receive only committed entries (RAFT-P24; dissertation 4.2.1)";
    /// A configuration takes effect only when it is committed.
    ConfiguredOnCommit = "configured-on-commit", "member_joint.txt",
        "a configuration takes effect when it is appended, not when committed (dissertation 4.1)";
    /// A configuration stays in effect after its entry was deleted from the log.
    ConfigurationNotRolledBack = "configuration-not-rolled-back", "member_rolled_back.txt",
        "a configuration loses effect when its entry is deleted (dissertation 4.1)";
    /// A restart forgets the configurations in the log.
    ConfigurationForgotten = "configuration-forgotten", "member_restart.txt",
        "a restart restores the configurations in the log (RAFT-P23)";
    /// A witness campaigns, and leads without having the commands.
    WitnessLeads = "witness-leads", "witness_never_leads.txt",
        "a witness never campaigns, since it stores no commands (dissertation 11.7.2)";
    /// A witness compacts entries that are not committed.
    WitnessLetsGoEarly = "witness-lets-go-early", "witness_compacts.txt",
        "a witness compacts only committed entries (7; dissertation 11.7.2)";
    /// A witness compacts entries before its role as a witness is committed.
    PointNotMarked = "point-not-marked", "witness_joins_late.txt",
        "a witness compacts its log only once its role is committed (dissertation 11.7.2)";
    /// A replica that stores commands is sent, and accepts, a snapshot without a body.
    BodyWithheld = "body-withheld", "snapshot_installed.txt",
        "only witnesses receive snapshots without a body (7; dissertation 11.7.2)";
    /// A removed leader counts its own copy.
    RemovedLeaderCounts = "removed-leader-counts", "member_remove_leader.txt",
        "a leader that is not a voter does not count itself (RAFT-P33, R19; dissertation 4.2.2)";
    /// A removed replica no longer campaigns, even if no other replica has the entry that removes
    /// it.
    RemovedNeverCampaigns = "removed-never-campaigns", "member_removed_campaigns.txt",
        "a voter may campaign until its removal is committed (dissertation 4.2.2, figure 4.6)";
    /// A change starts while another one is running.
    ChangesOverlap = "changes-overlap", "member_one_at_a_time.txt",
        "only one membership change runs at a time (RAFT-P31; dissertation 4.3)";
    /// The final configuration follows before the joint configuration is committed.
    JointLeftEarly = "joint-left-early", "member_joint_commit.txt",
        "a joint configuration is committed before the final one is proposed (dissertation 4.3)";
    /// A leader that promotes a learner stays in the joint configuration, unless a request waits.
    PromotionUnfinished = "promotion-unfinished", "member_promoted_by_successor.txt",
        "a leader completes a change that was requested from an earlier leader (RAFT-P31)";
    /// A deposed leader reports commands as refused, although a later leader may commit them.
    LostLeadDeniesCommands = "lost-lead-denies-commands", "leader_deposed_committed.txt",
        "a deposed leader reports the outcome of its pending commands as unknown (5.3)";

    // Leadership transfer (dissertation 3.10).

    /// A candidate that the leader told to campaign gets every vote, even if its log lacks entries.
    TransferVoteUnchecked = "transfer-vote-unchecked", "transfer_late_behind.txt",
        "a candidate in a transfer needs an up-to-date log, too (5.4.1, dissertation 3.10)";
    /// Commands that a leader refuses during a transfer are appended to its log anyway.
    TransferTakesRefused = "transfer-takes-refused", "transfer.txt",
        "commands that are refused during a transfer are not appended (dissertation 3.10)";

    // Reads (8; dissertation 6.4).

    /// A new leader answers reads before it knows what is committed.
    ReadBeforeFirstCommit = "read-before-first-commit", "read_before_noop.txt",
        "a new leader answers no reads before its first commit (RAFT-P16, L1; 8)";
    /// A leader answers reads at once, although another leader may have replaced it.
    ReadUnconfirmed = "read-unconfirmed", "read_stale_leader.txt",
        "a leader confirms that it still leads before it answers a read (T21; 8)";
    /// One replica less than a majority is enough to confirm a read.
    ReadQuorumOffByOne = "read-quorum-off-by-one", "read_stale_leader.txt",
        "a majority of all voters confirms a read (RAFT-P11, R6; 8)";
    /// A running round confirms a read that arrived after the round started.
    ReadJoinsRunningRound = "read-joins-running-round", "read.txt",
        "a round confirms only reads that arrived before it (RAFT-P17, L2; dissertation 6.4)";
    /// A later read uses the number of a round that was already answered.
    ReadRoundReused = "read-round-reused", "read_old_round.txt",
        "a leader never reuses a round number within its term (RAFT-P17, L2)";
    /// A leader counts an answer of a later term instead of stepping down.
    LaterReplyCounts = "later-reply-counts", "read_later_term.txt",
        "a leader steps down when it receives an answer of a later term (5.1)";
    /// If a follower's log ends before the index that the leader named, the follower reads at the
    /// end of its log.
    FollowerReadsAtLogEnd = "follower-reads-at-log-end", "read_follower.txt",
        "a follower answers a read once it has applied the leader's read index (dissertation 6.4)";
    /// A leader sends a follower a read index without checking that it still leads.
    ReadIndexUnconfirmed = "read-index-unconfirmed", "read_follower_stale_leader.txt",
        "a leader sends a read index only after a majority confirmed it (T21; dissertation 6.4)";
    /// A new leader sends a follower a read index before an entry of its term is committed.
    ReadIndexBeforeFirstCommit = "read-index-before-first-commit", "read_follower_before_noop.txt",
        "a new leader sends no read index before its first commit (RAFT-P16, L1; 8)";
    /// A repeated request for a read index also covers reads that arrived after it was first sent.
    ReadJoinsRepeatedRequest = "read-joins-repeated-request", "read_follower_batch.txt",
        "a repeated request covers only reads from before it was first sent (L2; dissertation 6.4)";
    /// All requests of a follower for a read index have the same id.
    ReadIdReused = "read-id-reused", "read_follower_old_reply.txt",
        "each request for a read index has its own id (RAFT-P17, L2)";
    /// After a restart, a follower uses the ids of its requests again.
    ReadIdsRestart = "read-ids-restart", "read_follower_restart.txt",
        "a restarted follower uses new ids for its read requests (RAFT-P17)";
    /// A confirmed index counts as fresh from the arrival of the answer, however late the answer
    /// was.
    StaleTimedAtReply = "stale-timed-at-reply", "read_stale_since_asking.txt",
        "the age of a state counts from the request that confirmed it, not from the answer (L2)";
    /// A read that allows some lag is answered from any state that was ever confirmed.
    StaleLagIgnored = "stale-lag-ignored", "read_stale.txt",
        "a read is refused if the state is older than the read allows";
    /// A read that allows some lag is answered before the confirmed index is applied.
    StaleReadNotApplied = "stale-read-not-applied", "read_stale_applied.txt",
        "a stale read waits until the confirmed index is applied";
    /// A read after a token is answered from the current state.
    TokenIgnored = "token-ignored", "read_after.txt",
        "a read with a token sees the command that returned the token";
    /// A deposed leader answers reads that were not confirmed.
    DeposedLeaderAnswersReads = "deposed-leader-answers-reads", "leader_deposed_overwritten.txt",
        "a deposed leader refuses reads that were not confirmed (8)";

    // Leases (dissertation 6.4.1).

    /// A lease starts when the answer to a heartbeat arrives, not when the heartbeat was sent.
    LeaseTimedAtAnswer = "lease-timed-at-answer", "lease_late_answer.txt",
        "a lease starts when the heartbeat is sent, not when it is answered (dissertation 6.4.1)";
    /// A leader checks its lease at the time of its last check, not at the time of the read.
    LeaseCheckedByTimer = "lease-checked-by-timer", "lease_pause.txt",
        "a lease is checked for each read, after the read has arrived (RAFT-P18, L3)";
    /// A leader answers reads from its lease during a transfer.
    LeaseThroughTransfer = "lease-through-transfer", "lease_transfer.txt",
        "no lease is valid during a leadership transfer (L4)";
    /// A leader uses its lease again right after it cancelled a transfer.
    LeaseAfterAbortedTransfer = "lease-after-aborted-transfer", "lease_transfer_late.txt",
        "a cancelled transfer blocks the lease until a late order has no effect (RAFT-P19)";
    /// A voter forgets its promise to the leader when it restarts.
    PromiseForgottenOnRestart = "promise-forgotten-on-restart", "lease_voter_restarts.txt",
        "a restarted voter keeps its promise to the leader (RAFT-P20)";
    /// A voter that adopts a later term forgets its promise to the former leader.
    LoyaltyForgotten = "loyalty-forgotten", "lease_later_term.txt",
        "a voter keeps its promise to a leader even in later terms (dissertation 4.2.3)";
    /// A voter votes for itself before its promise to the leader has expired.
    OwnVoteUnbound = "own-vote-unbound", "lease_own_vote.txt",
        "a voter does not vote for itself before its promise has expired (dissertation 6.4.1)";
    /// A new leader answers reads from a lease before it knows what is committed.
    LeaseBeforeFirstCommit = "lease-before-first-commit", "lease_before_noop.txt",
        "a new leader has no lease before its first commit (RAFT-P16, L1)";
    /// One replica less than a majority is enough for a lease.
    LeaseQuorumOffByOne = "lease-quorum-off-by-one", "lease_minority.txt",
        "a lease needs the promises of a majority of all voters (dissertation 6.4.1)";
    /// Voters that promise nothing count for the lease.
    LeaseCountsUnpromised = "lease-counts-unpromised", "lease_unpromised.txt",
        "only voters that made a promise count for a lease";
    /// A lease lasts as long as the promises, with no margin for clock drift.
    LeaseIgnoresDrift = "lease-ignores-drift", "lease_drift.txt",
        "a lease is shorter than the promises, to allow for clock drift";
    /// A leader answers linearizable reads from its lease.
    LeaseServesLinearizable = "lease-serves-linearizable", "lease_levels.txt",
        "linearizable reads do not depend on leases (dissertation 6.4)";
    /// A lease may confirm a follower's whole request if one of its reads allows that.
    LeaseRequestMixed = "lease-request-mixed", "lease_follower_mixed.txt",
        "a lease confirms a request only if all of its reads allow that";
}

impl State {
    /// Tells whether this known bug is switched on.
    pub(super) fn has_bug(&self, mutant: Mutant) -> bool {
        self.config.has_bug(mutant)
    }

    /// Tells whether a replica could have sent this message. With the bug `TermLedTwice`, a replica
    /// campaigns in a term that it has led, which a correct one never does.
    pub(super) fn could_have_been_sent(&self, message: &Message) -> bool {
        message.is_plausible() || self.has_bug(Mutant::TermLedTwice)
    }

    /// Tells whether a bug ignores that a message is of another term.
    pub(super) fn ignores_wrong_term(&self, message: &Message) -> bool {
        let later = message.term() > self.term();
        match message {
            Message::VoteReply { .. } => !later && self.has_bug(Mutant::StaleVoteCounts),
            Message::Append { .. } => !later && self.has_bug(Mutant::StaleAppendTaken),
            Message::AppendReply { .. } => !later && self.has_bug(Mutant::StaleReplyCounts),
            Message::HeartbeatReply { .. } if later => {
                self.leader() == Some(self.id()) && self.has_bug(Mutant::LaterReplyCounts)
            }
            Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::Vote { .. }
            | Message::Heartbeat { .. }
            | Message::HeartbeatReply { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. }
            | Message::TimeoutNow { .. }
            | Message::Rest { .. }
            | Message::RestReply { .. }
            | Message::InstallSnapshot { .. }
            | Message::SnapshotReply { .. } => false,
        }
    }

    /// Tells whether a bug sends an answer before everything that it promises is durable.
    pub(super) fn skips_durability(&self, answer: &Message) -> bool {
        match answer {
            Message::VoteReply { .. } => self.has_bug(Mutant::VoteReplyNotDurable),
            Message::AppendReply { .. } => self.has_bug(Mutant::AckNotDurable),
            Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::Vote { .. }
            | Message::Append { .. }
            | Message::Heartbeat { .. }
            | Message::HeartbeatReply { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. }
            | Message::TimeoutNow { .. }
            | Message::Rest { .. }
            | Message::RestReply { .. }
            | Message::InstallSnapshot { .. }
            | Message::SnapshotReply { .. } => false,
        }
    }
}
