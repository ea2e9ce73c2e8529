//! The tests of the public interface. They are one program, because each program links the whole
//! framework.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "this is no node")]

mod access;
mod busy_node;
mod check;
mod client;
mod decisions;
mod effects;
mod eventual;
mod families;
mod features;
mod indexes;
mod integer_keys;
mod leadership;
mod macros;
mod manual;
mod memory;
mod modelling;
mod nodes;
mod once;
mod partitions;
mod ports;
#[cfg(feature = "postgres")]
mod postgres;
mod random_numbers;
mod records;
mod releases;
mod remote;
mod sagas;
mod service;
mod sim;
mod simulate;
mod surroundings;
mod transactions;
mod ui;
mod unstorable_values;
mod wide_numbers;
