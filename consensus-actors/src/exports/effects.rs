//! Timers, events, logs, messages, singletons, and the deletion of keys.
//!
//! A command that takes a [`Cx<Self>`](crate::Cx) causes these effects. They are stored together
//! with its changes to the state. `docs/effects.md` explains them.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use consensus_actors::prelude::*;
//!
//! #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
//! #[replica(events = u64)]
//! struct Alarm {
//!     rings: u64,
//! }
//!
//! #[replicated]
//! impl Alarm {
//!     #[command]
//!     fn set(&mut self, delay: Duration, cx: &mut Cx<Self>) {
//!         cx.schedule("ring", cx.time() + delay, alarm::Ring {});
//!     }
//!
//!     #[command(internal)]
//!     fn ring(&mut self, cx: &mut Cx<Self>) {
//!         self.rings += 1;
//!         cx.emit(self.rings);
//!     }
//! }
//!
//! async fn wait_for_ring(alarm: &AlarmClient) -> consensus_actors::Result {
//!     let mut rings = alarm.events().await?;
//!     alarm.set(Duration::from_secs(60)).await?;
//!     rings.try_next().await?;
//!     Ok(())
//! }
//! # fn main() {}
//! ```

pub use consensus_core::effects::{Appends, Emits, KeyTarget, Recipient, Sink, Target};

pub use super::eventual::Delete;
pub use crate::{
    group::calls::fence::FencingToken,
    group::streams::cursor::Cursor,
    node::extensions::sinks::Message,
    replicated::{
        Deletable, TypedClient,
        log::{HasLog, Log, LogItem},
        streams::{Event, Events, HasEvents, Subscribing, Watch},
    },
};
