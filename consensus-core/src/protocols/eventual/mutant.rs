//! The known bugs of eventual groups.

crate::base::bug_switch::mutants! {
    pinned by test, "the test";
    /// ABD-P04.
    StoreAnsweredBeforeDurable = "eventual-store-answered-before-durable", "soak_finds_bugs",
        "a replica confirms a write only when it is durable";
    /// Two quorums would not have to overlap.
    ReadQuorumTooSmall = "eventual-read-quorum-too-small", "soak_finds_bugs",
        "a read merges as many replicas as its level says";
    /// EVC-P04.
    MarkDroppedEarly = "eventual-mark-dropped-early", "soak_finds_bugs",
        "the mark of a delete stays until it is stable";
    /// A repeat at a node that was cut off would count again.
    RepeatFoldedEarly = "eventual-repeat-folded-early", "soak_finds_bugs",
        "an addition keeps its idempotency key until all replicas have it";
    /// Callers would not read their own writes.
    TokenIgnored = "eventual-token-ignored", "soak_finds_bugs",
        "a call waits for the changes that its session token names";
    /// EVC-P01.
    NoAntiEntropy = "eventual-no-anti-entropy", "soak_finds_bugs",
        "replicas compare hash trees, and pull what differs";
}
