//! Golden scripts, exhaustive searches and random runs, for any protocol that replicates a log.
//!
//! They compute much, so they are not part of `it`, which `make test` builds without optimization.

mod epaxos;
mod host;
mod random;
#[path = "../runner/mod.rs"]
mod runner;
mod search;
mod verbs;
mod zab;
