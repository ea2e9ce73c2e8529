//! Timers, events, messages, singletons, and the deletion of keys.
//!
//! A command that takes a [`Cx<Self>`](crate::Cx) causes these effects. They are stored together
//! with its changes to the state. `docs/effects.md` explains them.

pub use consensus_core::effects::{Emits, KeyTarget, Recipient, Sink, Target};

pub use super::eventual::Delete;
// The former paths of these types.
#[doc(no_inline)]
pub use super::scan::{Page, Scan};
pub use crate::{
    group::streams::cursor::Cursor,
    node::extensions::{singletons::FencingToken, sinks::Message},
    replicated::{
        Deletable, TypedClient,
        streams::{Event, Events, HasEvents, Subscribing, Watch},
    },
};
