//! Transactions across replicated actors, on clusters in memory.

mod bank;
mod families;
mod idempotency;
mod isolation;
mod outcomes;
mod participants;
mod time;
