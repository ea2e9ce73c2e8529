//! Known bugs of the checks of a node's identity.

crate::base::bug_switch::mutants! {
    // Simulated runs never have two processes of one node, and never shorten a journal.
    pinned by test, "the test in `identity.rs`",
        seldom CopyAccepted | ShortSegmentUsed;

    /// A node takes part with an older copy of its disk.
    OldDiskAccepted = "old-disk-accepted", "old_disk_is_refused",
        "a node takes part only with all records that it has acknowledged";
    /// Two processes take part with copies of one disk.
    CopyAccepted = "copy-accepted", "second_process_is_refused_while_the_first_is_live",
        "a node has one process at a time";
    /// A journal is used although the end of its newest segment is missing.
    ShortSegmentUsed = "short-segment-used", "newest_segment_has_its_length",
        "a segment has its length before the first batch is written to it";
}
