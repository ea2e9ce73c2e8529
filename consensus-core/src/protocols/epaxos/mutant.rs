//! Known bugs of EPaxos, for tests: those of the first paper and its implementations, and one for
//! each rule that this implementation adds.

crate::base::bug_switch::mutants! {
    pinned by script, "the golden script", seldom FastQuorumIsMajority;
    /// Replies with more dependencies count for the fast path.
    FastWithNewDependencies = "epaxos-fast-with-new-dependencies", "changed_dependencies.txt",
        "the fast path has the dependencies that the owner has proposed (EPX-P12)";
    /// A majority is enough for the fast path.
    FastQuorumIsMajority = "epaxos-fast-quorum-is-majority", "seven_nodes.txt",
        "the fast quorum of seven nodes is five (EPX-P08)";
    /// A replica has one ballot for promises and votes, and nothing is validated.
    RecoveryOf2013 = "epaxos-recovery-of-2013", "counter_example.txt",
        "a recovery learns the ballot in which a value was accepted (EPX-P01, EPX-P02)";
    /// A recovery keeps a pre-accepted value unchecked.
    ValidationSkipped = "epaxos-validation-skipped", "invalid_value.txt",
        "a pre-accepted value is validated before it is kept (EPX-P04)";
    /// An instance is executed although a covered one is unknown.
    UnknownInstanceSkipped = "epaxos-unknown-instance-skipped", "gap.txt",
        "dependencies cover all instances up to their counters (EPX-P15)";
}
