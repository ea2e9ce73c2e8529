//! Known bugs of the comparison of states.

crate::base::bug_switch::mutants! {
    pinned by test, "the test in `divergence/mod.rs`";

    /// A replica stops because a single other one differs.
    MinorityDecides = "minority-decides", "only_an_outvoted_replica_diverges",
        "only a majority that agrees stops a replica";
    /// The first node of a rolling update stops, because it encodes the state in another way.
    OtherSchemaCompared = "other-schema-compared", "only_an_outvoted_replica_diverges",
        "only states of the same version are compared";
}
