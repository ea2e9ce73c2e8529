//! What an operator does to the whole cluster. Each operation is driven by the node that was asked.

// The loop in which they wait.
mod polling;

// Lists and changes the members.
pub(crate) mod membership;

// Saves, restores and recovers a cluster.
pub(crate) mod backup;

// Lets readers see several families as they were at one instant.
pub(crate) mod moments;

// Adds up the states of a family at one moment.
pub(crate) mod totals;

// Compares the replicas of a group, and repairs those that differ.
pub(crate) mod repair;

// Removes deleted values from the files of all nodes.
pub(crate) mod erasure;

// Drops all messages of a group.
pub(crate) mod outbox;

// Lists and clears the calls that have ended or blocked nodes.
pub(crate) mod quarantine;
