//! The code that the manual shows and that no example or test has. It is compiled, and never run.
//!
//! `examples/tests/it/snippets.rs` checks that the pages quote it exactly.
#![allow(dead_code, unused_variables, clippy::print_stdout)]

mod decisions;
mod effects;
mod families;
mod indexes;
mod moments;
mod monitoring;
pub(crate) mod partitions;
mod protocols;
mod records;
mod releases;
mod sagas;
mod sessions;
mod storage;
mod tls;
mod transactions;
