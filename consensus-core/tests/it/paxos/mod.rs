//! Golden scripts for Paxos. Each file in `tests/scripts/paxos` shows one property.
//!
//! They have the format of Raft's scripts. In traces `p1`, `a1` and `l1` are the proposer, acceptor
//! and learner of node 1, `3.2` is the ballot of round 3 that belongs to node 2, `3.2:x` is a
//! proposal, `#4` is a record, and `t1` is a caller. `->` marks a message that is put on a link,
//! `-x` one that is lost, `..` one that waits for a record to be durable, and `<-` one that
//! arrives.

pub(crate) mod cluster;
mod hostile;
mod orders;
pub(crate) mod script;
mod sim;
pub(crate) mod trace;
mod validation;
mod verbs;

use consensus_core::paxos::Role;
use test_each_file::test_each_path;

test_each_path! { in "./consensus-core/tests/scripts/paxos" as scripts => script::run::<Role> }
