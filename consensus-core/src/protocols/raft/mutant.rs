//! Known bugs of Raft, for tests: those that the papers warn of, and those that implementations
//! have had.
//!
//! Each bug switches off the check that prevents it.

crate::base::bug_switch::mutants! {
    // These need a combination of events that random runs seldom produce.
    pinned by script, "the golden script", seldom CommitCountingOldTerms;
    /// A vote is sent before it is durable. After a crash the replica votes again in the same term.
    VoteReplyNotDurable = "vote-reply-not-durable", "election_vote_survives_restart.txt",
        "a vote is durable before the reply is sent (RAFT-P02; 5.2, figure 2)";
    /// The longer log wins, even if it ends in an earlier term.
    UpToDateByLength = "up-to-date-by-length", "election_log_later_term.txt",
        "logs are compared by their last term first, then by length (RAFT-P08; 5.4.1)";
    /// The first candidate that asks gets the vote, even if its log lacks entries.
    VoteWithoutUpToDateCheck = "vote-without-up-to-date-check", "election_log_longer.txt",
        "a replica votes only for candidates whose log is up to date (RAFT-P09, T11; 5.4.1)";
    /// A voter gives its vote to every candidate that asks.
    VotesTwice = "votes-twice", "election_repeated_request.txt",
        "a replica votes for at most one candidate in a term (5.2)";
    /// Entries are appended after an entry whose term differs from the leader's entry.
    ConflictingPrevAccepted = "conflicting-prev-accepted", "append_conflicting_tail.txt",
        "a follower accepts entries only if the term of the previous entry matches (5.3)";
    /// An Append replaces all entries after its `prev_index`.
    TruncateOnOlderAppend = "truncate-on-older-append", "append_reordered.txt",
        "an Append deletes only entries that conflict with its own (RAFT-P07, T16; 5.3)";
    /// Entries are acknowledged before they are durable.
    AckNotDurable = "ack-not-durable", "append_ack_after_disk.txt",
        "entries are durable before they are acknowledged (S3; 5.3)";
    /// Entries after the snapshot's index stay, even if the log had another entry at that index.
    ConflictingTailKept = "conflicting-tail-kept", "snapshot_replaces_log.txt",
        "a snapshot replaces the whole log if the entry at its index differs (RAFT-P21; 7)";
    /// An entry of an earlier term is committed because a majority holds it.
    CommitCountingOldTerms = "commit-counting-old-terms", "commit_old_term.txt",
        "counting copies commits only entries of the current term (RAFT-P01, T13; 5.4.2, figure 8)";
    /// The set of voters changes in one step, without a joint configuration.
    JointSkipped = "joint-skipped", "member_joint.txt",
        "voters change through a joint configuration (RAFT-P13, R1, S12; dissertation 4.3)";
    /// A deposed leader reports commands as refused, although a later leader may commit them.
    LostLeadDeniesCommands = "lost-lead-denies-commands", "leader_deposed_committed.txt",
        "a deposed leader reports the outcome of its pending commands as unknown (5.3)";
    /// A new leader answers reads before it knows what is committed.
    ReadBeforeFirstCommit = "read-before-first-commit", "read_before_noop.txt",
        "a new leader answers no reads before its first commit (RAFT-P16, L1; 8)";
    /// A leader answers reads at once, although another leader may have replaced it.
    ReadUnconfirmed = "read-unconfirmed", "read_stale_leader.txt",
        "a leader confirms that it still leads before it answers a read (T21; 8)";
    /// A read that allows some lag is answered from any state that was ever confirmed.
    StaleLagIgnored = "stale-lag-ignored", "read_stale.txt",
        "a read is refused if the state is older than the read allows";
    /// A read after a token is answered from the current state.
    TokenIgnored = "token-ignored", "read_after.txt",
        "a read with a token sees the command that returned the token";
    /// A leader answers reads from its lease during a transfer.
    LeaseThroughTransfer = "lease-through-transfer", "lease_transfer.txt",
        "no lease is valid during a leadership transfer (L4)";
    /// During a change of members, a leader and a follower confirm a read although they are a
    /// majority only of the new voters.
    ReadPairOfNewVoters = "read-pair-of-new-voters", "read_follower_joint.txt",
        "a leader and a follower confirm a read only as a majority of the old and the new voters";
}

impl super::State {
    /// Tells whether this known bug is switched on.
    pub(super) fn has_bug(&self, mutant: Mutant) -> bool {
        self.config.has_bug(mutant)
    }
}
