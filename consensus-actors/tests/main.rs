//! The tests of the public interface. They are one program, because each program links the whole
//! framework.

mod check;
mod client;
mod decisions;
mod effects;
mod eventual;
mod leadership;
mod macros;
mod memory;
mod once;
mod ports;
#[cfg(feature = "postgres")]
mod postgres;
mod releases;
mod remote;
mod sagas;
mod sim;
mod simulate;
mod transactions;
mod ui;
mod unstorable_values;
