//! Lists the keys of a family in order, one page at a time.
//!
//! ```no_run
//! use consensus_actors::{Family, KeyedState, Result};
//!
//! async fn print_keys<S: KeyedState>(family: &Family<S>) -> Result {
//!     let scan = || family.scan().prefix("eu/").limit(100);
//!     let mut page = scan().keys().await?;
//!     loop {
//!         println!("{:?}", page.items);
//!         let Some(next) = page.next else { return Ok(()) };
//!         page = scan().after(next).keys().await?;
//!     }
//! }
//! ```
//!
//! [`Family::scan`](crate::Family::scan) returns a [`Scan`], whose methods select the keys.
//! [`Scan::keys`] reads a [`Page`] of them, and [`Scan::query`] also runs a query on the state of
//! each. `docs/families.md` has the guarantees and the limits.

pub use consensus_core::TableScan;

pub use crate::replicated::scan::{Page, Scan};
