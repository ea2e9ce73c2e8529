//! The service of `docs/modelling.md`: prepaid accounts with a history and a monthly fee.

mod accounts;
mod calendar;
mod service;
mod tests;
