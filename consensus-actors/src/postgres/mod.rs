//! A PostgreSQL database that takes part in transactions and sagas.

// Connects as libpq does.
mod connection;
// What the statements of branches and of steps share.
mod statements;
// The branches of transactions. Users know it as `transaction::postgres`.
pub mod branches;
// The steps of sagas. Users know it as `saga::postgres`.
pub mod barrier;
