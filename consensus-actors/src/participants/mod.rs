//! Databases as participants of transactions.

#[cfg(feature = "postgres")]
pub mod postgres;
