//! Finds the states of a family by values other than their keys, and adds them up.
//!
//! Mark a method `#[index]`, and the [`Family`](crate::Family) gets a method `by_<name>` that
//! returns a [`Lookup`]. `docs/families.md` has the guarantees and the limits. In the same way,
//! `#[total]` gives it a method `total_<name>` that returns a [`TotalOf`]: see `docs/moments.md`.
//!
//! ```
//! use consensus_actors::{Family, Result, prelude::*};
//!
//! #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
//! #[replica(keyed = String)]
//! struct Account {
//!     cents: i64,
//! }
//!
//! #[replicated]
//! impl Account {
//!     #[command]
//!     fn add(&mut self, cents: i64) {
//!         self.cents += cents;
//!     }
//!
//!     #[index]
//!     fn balance(&self) -> i64 {
//!         self.cents
//!     }
//! }
//!
//! async fn count_debtors(accounts: &Family<Account>) -> Result<u64> {
//!     accounts.by_balance().range(..0).count().await
//! }
//! # fn main() {}
//! ```

pub use consensus_core::index::{Amount, Total};

pub use crate::{
    node::operations::totals::TotalOf,
    replicated::lookup::{AsValue, Indexed, Lookup, PrefixOf},
};
