//! Transactions across replicated states and services: either all calls take effect, or none does.
//!
//! ```no_run
//! use consensus_actors::{Family, prelude::*};
//!
//! #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
//! #[replica(keyed = String)]
//! struct Account {
//!     cents: u64,
//! }
//!
//! #[replicated]
//! impl Account {
//!     /// An `Err` aborts the whole transaction.
//!     #[command(tx)]
//!     fn add(&mut self, cents: i64) -> Result<(), String> {
//!         self.cents = self.cents.checked_add_signed(cents).ok_or("balance out of range")?;
//!         Ok(())
//!     }
//! }
//!
//! async fn pay(bank: &Family<Account>) -> consensus_actors::Result {
//!     bank.transaction()
//!         .call(bank.at("alice").add(-30))
//!         .call(bank.at("bob").add(30))
//!         .key("payment-17")
//!         .commit()
//!         .await?;
//!     Ok(())
//! }
//! # fn main() {}
//! ```
//!
//! [`Transaction`] has the options. To let an external service take part, implement
//! [`Participant`]. The module `postgres`, behind the Cargo feature of that name, does so for
//! PostgreSQL.
//!
//! The node on which a transaction begins coordinates it. If that node fails, the leaders of the
//! participating groups finish the transaction. `docs/transactions.md` has the guarantees and the
//! limits, and [`consensus_core::transaction`] describes the protocol.

#[cfg(feature = "postgres")]
pub use crate::postgres::branches as postgres;
pub use crate::transactions::{
    Append, BranchInfo, Bytes, CommitProtocol, Each, One, Part, Participant, ParticipantFuture,
    Parts, RemoteParticipant, Service, ServiceBranch, Transaction, TransactionId, Vote,
    decode_request,
};
