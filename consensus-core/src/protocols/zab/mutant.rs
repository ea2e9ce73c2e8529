//! Known bugs of Zab, for tests: those that its specifications warn of, and those that ZooKeeper has
//! had.

crate::base::bug_switch::mutants! {
    pinned by script, "the golden script or the test";
    /// Histories are compared by their last commands.
    CurrentEpochIgnored = "zab-current-epoch-ignored", "current_epoch.txt",
        "histories are compared by their current epochs first (ZAB-P09)";
    /// The current epoch rises before the history has arrived.
    EpochAheadOfHistory = "zab-epoch-ahead-of-history", "restart_during_diff.txt",
        "the current epoch is durable only with its history (ZAB-P02, ZOOKEEPER-4785)";
    /// NEWLEADER is acknowledged before the history is durable.
    HistoryNotDurable = "zab-history-not-durable", "phases.txt",
        "the history is durable before it is acknowledged (ZAB-P01)";
}
