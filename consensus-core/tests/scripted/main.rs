//! Golden scripts, exhaustive searches and random runs, for any protocol that replicates a log.

mod cluster;
mod epaxos;
mod random;
mod script;
mod search;
mod zab;
