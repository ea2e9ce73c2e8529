//! Types and traits that appear in signatures, and that programs seldom need to name.
//!
//! You need them to write a function that accepts any call of one kind, such as any query:
//!
//! ```no_run
//! use consensus_actors::{Call, support::Reads};
//!
//! fn for_dashboard<R>(query: Call<R, Reads>) -> Call<R, Reads> {
//!     query.stale("5s").deadline("250ms")
//! }
//! ```
//!
//! # Operations to await
//!
//! These do nothing until they are awaited. Most have methods that set options before that.
//!
//! | type | comes from |
//! | --- | --- |
//! | [`Hosting`] | [`Node::host`](crate::Node::host) |
//! | [`OpeningMoment`], [`Families`] | [`Node::moment`](crate::Node::moment) |
//! | [`HostingFamily`] | [`Node::family`](crate::Node::family), [`Node::keyspace`](crate::Node::keyspace) |
//! | [`Deciding`] | [`Node::decide`](crate::Node::decide) |
//! | [`Connecting`] | `connect` of a typed client |
//! | [`WithToken`] | [`Call::token`](crate::Call::token) |
//! | [`Calling`] | a [`Call`](crate::Call) that is turned into a future |
//!
//! # Kinds of calls
//!
//! The second type parameter of a [`Call`](crate::Call) is a marker. It determines which options
//! the call has, and whether it can be part of a transaction.
//!
//! | marker | the called method is |
//! | --- | --- |
//! | [`Reads`] | a `#[query]` |
//! | [`Writes`] | a `#[command]` |
//! | [`Transacts`] | a `#[command(tx)]` |
//! | [`MayRefuse`] | a `#[command(tx)]` that returns a `Result` |
//! | [`Procedure`] | a `#[procedure]` |
//!
//! In generic code, the bound [`Changes`] accepts the markers of commands, and [`InTransaction`]
//! those of calls that can be part of a transaction.
//!
//! # Bounds on arguments
//!
//! [`IntoDuration`] accepts a `Duration`, or text such as `"250ms"`. [`Whole`] accepts the integers
//! that [`Generator::in_range`](crate::Generator::in_range) can draw.

pub use crate::{
    base::duration::IntoDuration,
    group::calls::call::{
        Calling, Changes, InTransaction, MayRefuse, Procedure, Reads, Transacts, WithToken, Writes,
    },
    node::{
        decisions::calls::Deciding,
        families::HostingFamily,
        hosting::group::Hosting,
        operations::moments::handle::{Families, OpeningMoment},
    },
    replicated::{client::remote::Connecting, simulate::Whole},
};
