//! A simulated group that replicates a log: its script, its events and its callers. A run begins in
//! `runner.rs`.

pub(super) mod callers;
pub(super) mod effects;
pub(super) mod event;
pub(super) mod runner;
pub(super) mod script;
pub(super) mod sites;
pub(super) mod world;
