//! Spans of keys, and the hand-over, which moves one from a group to another through their logs.
//!
//! The groups with which a family is founded are *roots*. A key belongs to one root for good, and
//! has a position in it. A root and the regions that were split from it each own a [`Span`] of these
//! positions. A split hands the upper part of a span to a new group. A merge hands a whole span to
//! the group below it.
//!
//! | entry | log of | effect |
//! | --- | --- | --- |
//! | `Begin` | source | admits one [`HandOver`] process, whose replica notes changed keys |
//! | `Expect` | target | checks or takes the versions |
//! | `Load` | target | stores a page of data, which it does not serve yet |
//! | `Freeze` | source | commands for the span wait; prepared transactions may end |
//! | `Load` | target | the last changes, once no key of the span is locked |
//! | `Release` | source | **the decision**: it answers `Moved` for the span |
//! | `Activate` | target | serves the span; it cannot refuse |
//! | `Drop` | source | frees the data |
//!
//! Before `Release`, the source may `Abort`, and the target then gets `Discard`. A new leader of the
//! source does not continue a copy: it aborts it, and the driver plans another.
//!
//! This module is for the framework's host. Programs do not use it.

mod hand_over;
pub(crate) mod invariants;
mod mutant;
mod ownership;
mod settlement;
mod span;
#[cfg(feature = "mutants")]
mod wrong;

pub use hand_over::{HandOver, Next, PAGE_BYTES, Plan};
#[cfg(not(feature = "mutants"))]
pub(crate) use mutant::Mutant;
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
pub use ownership::{Action, Counters, Given, Ownership, Phase, Progress, Rules, Step};
pub use settlement::{Settlement, settle};
pub use span::{Layout, Owner, Routes, Span, SpanMap};
