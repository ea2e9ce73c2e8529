//! Eventual consistency: every node that is up takes commands, and replicas merge their states.
//!
//! ```
//! use consensus_actors::{eventual::*, prelude::*};
//!
//! #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
//! #[replica(protocol = eventual, keyed = String)]
//! struct Cart {
//!     items: AddWinsSet<String>,
//!     visits: Counter,
//! }
//!
//! #[replicated]
//! impl Cart {
//!     #[command]
//!     fn put(&mut self, item: String, cx: &mut Cx) {
//!         self.items.insert(cx, item);
//!     }
//!
//!     #[query]
//!     fn items(&self) -> Vec<String> {
//!         self.items.iter().cloned().collect()
//!     }
//! }
//!
//! # fn main() {}
//! async fn shop(node: Node) -> consensus_actors::Result {
//!     let carts = node.family::<Cart>("carts").await?;
//!     carts.at("alice").put("pen").write(Level::Quorum).await?;
//!     let items = carts.at("alice").items().read(Level::Quorum).await?;
//!     assert!(items.contains(&"pen".to_owned()));
//!     carts.at("alice").delete().await
//! }
//! ```
//!
//! `docs/eventual.md` says what each level promises. A [`Session`] adds causal order.

pub use consensus_core::{
    clocks::{HybridClock, HybridTime, LamportClock, TooFarAhead, VectorClock},
    eventual::{
        AddWinsMap, AddWinsSet, Counter, InvalidSessionToken, LastWrite, Level, Merge, Mergeable,
        SessionToken, Siblings, VersionContext, Versions,
    },
};
pub use consensus_macros::Mergeable;

use crate::group::calls::call::Call;
pub use crate::{
    group::eventual::call::{LevelCall, WithSessionToken},
    replicated::session::Session,
};

/// Gives the typed client of a [deletable](crate::effects::Deletable) state the method `delete`.
pub trait Delete {
    /// Deletes the state with its timers. It waits for transactions that have locked the state.
    ///
    /// In an eventual group, it removes what the called node has seen of the state, counters
    /// included. A change that another node makes at the same time survives.
    fn delete(&self) -> Call<()>;
}
