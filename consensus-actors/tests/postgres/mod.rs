//! A real PostgreSQL database as a participant of sagas and of transactions. Each effect happens
//! once, whichever process fails.
//!
//! The tests use the server in `POSTGRES_URL`, or start their own. Without PostgreSQL they print
//! that they were skipped. A server of yours must allow 300 connections and 300 prepared
//! transactions. The tests leave schemas named `saga_test_..` and databases named
//! `transaction_test_..` there.

mod bank;
mod branches;
mod database;
mod duplicates;
mod executors;
mod failover;
mod failures;
mod like_psql;
mod owners;
mod plain_sql;
mod proxy;
mod recovery;
mod sagas;
mod server;
mod sessions;
mod tables;
mod transfers;
