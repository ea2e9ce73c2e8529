//! Explores every order in which the messages of a few ballots can arrive, for Basic Paxos and Fast
//! Paxos.
//!
//! Proposers, coordinators and acceptors are run as a host runs them, with disks that write at
//! once. A message that was sent may arrive at any time, repeatedly, or never. So messages are
//! never removed from the network (`states.rs`). The participants of each protocol are in
//! `basic.rs` and `fast.rs`.
//!
//! Limits: clients submit their values at the beginning, and the number of times that each proposer
//! may give up is fixed. Nodes do not crash, because the simulator tests crashes at every sync.
//! With `LONG_SEARCHES=1`, a release build searches everything in about a minute. Otherwise the
//! tests search less, as each of them says.
//!
//! Some parts are left out because they do not influence the acceptors. There are no learners:
//! votes stay in the network, so the chosen value is computed from the messages. There are no
//! refusals: instead, a proposer may give up at any time, or receive nothing more. Messages are not
//! sent again, since each may arrive repeatedly anyway. States are remembered by hashes of 64 bits.

mod basic;
mod fast;
mod search;
mod states;
