//! Eventual groups: scripted clusters for the known pitfalls, and simulated ones for the rest.

mod absences;
mod cluster;
mod field_types;
mod large_states;
mod pitfalls;
mod rounds;
mod sessions;
mod simulated;
mod watches;
