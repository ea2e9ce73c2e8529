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
//!     let ((), token) = carts.at("alice").put("pen").write(Level::One).token().await?;
//!     let items = carts.at("alice").items().read(Level::One).after(token).await?;
//!     assert!(items.contains(&"pen".to_owned()));
//!     carts.at("alice").delete().await
//! }
//! ```
//!
//! `docs/protocols/eventual.md` says what each level promises.

pub(crate) mod actor;
mod call;
pub(crate) mod inbox;
pub(crate) mod request;

use bytes::Bytes;
pub use call::{LevelCall, WithSessionToken};
use consensus_core::{
    GroupId,
    eventual::{Metadata, MetadataCommand},
};
pub use consensus_core::{
    clocks::{HybridClock, HybridTime, LamportClock, TooFarAhead, VectorClock},
    eventual::{
        AddWinsMap, AddWinsSet, Counter, InvalidSessionToken, LastWrite, Level, Merge, Mergeable,
        SessionToken, Siblings, VersionContext, Versions,
    },
};
pub use consensus_macros::Mergeable;

use crate::{Call, Client, Replicated, client::encoding::COMMAND_BYTES_MAX};

/// Gives the typed client of a mergeable state the method `delete`.
pub trait Delete {
    /// Removes what the called node has seen of the state, counters included. A change that another
    /// node makes at the same time survives.
    fn delete(&self) -> Call<()>;
}

#[diagnostic::do_not_recommend]
impl Replicated for Metadata {
    type Client = Client<Self>;

    const NAME: &'static str = "eventual-metadata";
}

/// Returns the id of the data of an eventual group, in the journal and in frames. The group's own
/// id is that of its log.
pub(crate) fn data_id(group: GroupId) -> GroupId {
    // No group has a name with a slash.
    GroupId::named(&format!("{:016x}/data", group.0))
}

/// Returns the commands that put records into the log's state, from which a restored cluster reads
/// them.
pub(crate) fn seed_commands(records: &[(Bytes, Bytes)]) -> Vec<Bytes> {
    let encode = |records: &[(Bytes, Bytes)]| {
        let command = rmp_serde::to_vec_named(&MetadataCommand::Seed(records.to_vec()));
        command.expect("plain data can be encoded").into()
    };
    let mut bytes = 0;
    let chunks = records.split_inclusive(|(key, record)| {
        bytes += key.len() + record.len();
        let is_full = bytes >= COMMAND_BYTES_MAX;
        bytes = if is_full { 0 } else { bytes };
        is_full
    });
    chunks.map(encode).collect()
}
