//! Whether a setting may differ between nodes, and whether it may change. Each entry of the table
//! must answer both.
//!
//! No answer leaves it to the operator to avoid harm. The texts are sentences for the reference,
//! which say what the nodes do about a difference or a change.

/// Whether the nodes of a cluster may have different values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Differ {
    /// The value concerns only its node, or the speed of the groups that it leads.
    Yes,
    /// A difference is tolerated, as a rolling restart needs it, but `doctor` reports it.
    Tolerated(&'static str),
    /// A guard keeps nodes with different values from working together.
    No(&'static str),
}

/// Whether a node with data may restart with another value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// Nothing relies on the earlier value.
    Yes,
    /// A guard makes the change safe, or refuses the changes that are not.
    Guarded(&'static str),
    /// A guard refuses or ignores the new value.
    No(&'static str),
}
