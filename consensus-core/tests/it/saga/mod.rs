//! Tests of sagas, as numbered scenarios.

mod crashes;
mod harness;
mod nested_sagas;
mod operators;
mod outcomes;
mod participants;
mod random_graphs;
