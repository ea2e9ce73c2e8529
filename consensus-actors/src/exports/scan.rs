//! Lists the keys of a family in order, one page at a time.
//!
//! [`Family::scan`](crate::Family::scan) returns a [`Scan`], whose methods select the keys.
//! [`Scan::keys`] reads a [`Page`] of them, and [`Scan::query`] also runs a query on the state of
//! each. `docs/families.md` has examples.

pub use crate::replicated::scan::{Page, Scan};
