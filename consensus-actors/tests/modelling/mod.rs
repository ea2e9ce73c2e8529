//! The service of `docs/modelling.md`: prepaid accounts with a ledger and a monthly fee. Its read
//! model is in `postgres/read_model.rs`.

pub(crate) mod accounts;
mod calendar;
pub(crate) mod ledger;
pub(crate) mod service;
pub(crate) mod tests;
