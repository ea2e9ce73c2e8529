//! Known bugs of Zab, for tests: those that its specifications warn of, and those that ZooKeeper has
//! had.

crate::base::bug_switch::mutants! {
    pinned by script, "the golden script or the test",
        seldom CounterWraps | UpToDateNotSent | LaterHistoryCounted | TruncationUnchecked
            | SnapshotPreventsStart;

    /// A node in a later round follows only the winner of its own election.
    EstablishedLeaderIgnored = "zab-established-leader-ignored", "late_follower.txt",
        "a node joins an established leader, whatever it has voted (ZOOKEEPER-1818)";
    /// Histories are compared by their last commands.
    CurrentEpochIgnored = "zab-current-epoch-ignored", "current_epoch.txt",
        "histories are compared by their current epochs first (ZAB-P09)";
    /// Zxids are compared by 32 bits of their counters.
    CounterWraps = "zab-counter-wraps", "counters_do_not_wrap",
        "the counter of a zxid never wraps (ZAB-P11)";
    /// The current epoch rises before the history has arrived.
    EpochAheadOfHistory = "zab-epoch-ahead-of-history", "restart_during_diff.txt",
        "the current epoch is durable only with its history (ZAB-P02, ZOOKEEPER-4785)";
    /// An epoch is acknowledged before it is durable.
    EpochNotDurable = "zab-epoch-not-durable", "phases.txt",
        "the accepted epoch is durable before it is sent (ZAB-P12)";
    /// A follower counts for two leaders of one epoch.
    EpochAcknowledgedTwice = "zab-epoch-acknowledged-twice", "same_epoch.txt",
        "a node accepts an epoch from one leader (ZAB-P12)";
    /// A follower with a later history counts in discovery.
    LaterHistoryCounted = "zab-later-history-counted", "later_history.txt",
        "no history in the quorum of discovery is later than that of the leader";
    /// NEWLEADER is acknowledged before the history is durable.
    HistoryNotDurable = "zab-history-not-durable", "phases.txt",
        "the history is durable before it is acknowledged (ZAB-P01)";
    /// The answer to a ping acknowledges all that was sent before it.
    PingCountsAsAck = "zab-ping-counts-as-ack", "lost_proposal.txt",
        "each acknowledgement names its zxid (ZAB-P03)";
    /// A follower applies its own entries before it is synchronized.
    UncommittedApplied = "zab-uncommitted-applied", "truncation.txt",
        "only entries of the history of the leader are applied (ZAB-P04)";
    /// A proposal is appended although the one before it is missing.
    GapAccepted = "zab-gap-accepted", "lost_proposal.txt",
        "a history has no gaps (ZAB-P05)";
    /// A follower that returns after discovery gets no proposals.
    LateFollowerLeftOut = "zab-late-follower-left-out", "late_follower.txt",
        "each follower that has accepted the epoch gets all proposals (ZAB-P06)";
    /// A repeated proposal replaces the end of the history.
    RepeatTruncates = "zab-repeat-truncates", "repeated_proposal.txt",
        "a repeated proposal changes nothing (ZAB-P07)";
    /// Followers are not told that the history is committed.
    UpToDateNotSent = "zab-up-to-date-not-sent", "phases.txt",
        "synchronization ends with the commit index of the leader (ZAB-P08)";
    /// A follower truncates to a zxid that it does not have.
    TruncationUnchecked = "zab-truncation-unchecked", "truncation_across_epochs.txt",
        "a history is truncated only to a zxid that both nodes have (ZAB-P10)";
    /// A proposal of an earlier epoch is appended.
    FormerLeaderFollowed = "zab-former-leader-followed", "former_leader.txt",
        "messages of earlier epochs are ignored (ZAB-P13)";
    /// A leader takes commands right after discovery.
    ServesBeforeSynchronization = "zab-serves-before-synchronization", "phases.txt",
        "a leader serves only after a quorum has its history (primary integrity)";
    /// A follower gets a diff although the leader lacks its first entries.
    DiffAcrossGap = "zab-diff-across-gap", "snapshot.txt",
        "a gap before the retained log is closed by a snapshot (ZOOKEEPER-2418)";
    /// A received snapshot replaces the history in memory only.
    SnapshotNotRecorded = "zab-snapshot-not-recorded", "snapshot_then_diff.txt",
        "a received snapshot is durable before entries follow it (ZOOKEEPER-3642)";
    /// A snapshot that the journal does not know ends the process.
    SnapshotPreventsStart = "zab-snapshot-prevents-start", "crash_after_snapshot.txt",
        "a node starts from a snapshot that is ahead of its current epoch (ZOOKEEPER-2354)";
}

#[cfg(feature = "mutants")]
impl Mutant {
    /// Returns the bug that breaks the rule in the code that is shared with Raft.
    pub(super) fn in_shared_log(self) -> Option<crate::protocols::raft::Mutant> {
        use crate::protocols::raft::Mutant as Shared;
        let shared = [
            (Self::HistoryNotDurable, Shared::AckNotDurable),
            (Self::PingCountsAsAck, Shared::HeartbeatReplyAdvancesMatch),
            (Self::UncommittedApplied, Shared::HeartbeatCommitUnbounded),
            (Self::GapAccepted, Shared::GapAccepted),
            (Self::RepeatTruncates, Shared::TruncateOnOlderAppend),
            (Self::TruncationUnchecked, Shared::ConflictingPrevAccepted),
            (Self::FormerLeaderFollowed, Shared::StaleAppendTaken),
            (Self::DiffAcrossGap, Shared::PurgedLeaderProbesOn),
            (Self::SnapshotNotRecorded, Shared::InstallNotRecorded),
        ];
        shared.into_iter().find(|(zab_bug, _)| *zab_bug == self).map(|(_, raft_bug)| raft_bug)
    }
}
