//! Services that take part in transactions besides replicated groups.

use std::{future::Future, pin::Pin};

use bytes::Bytes;
use consensus_core::{GroupId, WallTime, msgpack::read_value, transaction::TransactionId};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    base::error::{Error, Result},
    group::calls::encoding::encode_outcome,
};

/// A future without a borrowed type, as the methods of [`Participant`] return it.
pub type ParticipantFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// What a participant must remember of a branch to learn the decision later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BranchInfo {
    /// The transaction.
    pub id: TransactionId,
    /// The group that stores the decision. Without such a group, it is an opaque id. Store it unchanged.
    pub home: GroupId,
    /// The time after which the home does not commit the transaction any more.
    pub expires: WallTime,
}

/// The vote of a participant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Vote {
    /// The branch is prepared: it can be committed, whatever happens to this process. The value is
    /// returned to the caller of the transaction.
    Yes(Bytes),
    /// The participant refuses, for this reason. Nothing is left of the branch.
    No(String),
    /// Another transaction is in the way. Nothing is left of the branch, and it may be prepared
    /// again.
    Conflict,
}

impl Vote {
    /// Creates the vote for a prepared branch, with a reply to the caller of the transaction.
    ///
    /// # Errors
    /// If the reply cannot be encoded.
    pub fn yes(reply: &impl Serialize) -> Result<Self> {
        encode_outcome(reply).map(Self::Yes)
    }
}

/// Decodes the request of a branch.
///
/// # Errors
/// [`Code::InvalidArgument`](crate::Code::InvalidArgument) if the request has another type.
pub fn decode_request<T: DeserializeOwned>(request: &[u8]) -> Result<T> {
    read_value(request).map_err(|error| {
        let message = format!(
            "the request to the participant cannot be decoded: {error}; use the same type where \
             the transaction begins"
        );
        Error::invalid(message)
    })
}

/// A service that takes part in transactions: [`Node::participant`](crate::Node::participant) adds
/// it to a node, and [`Service::call`](super::Service::call) makes a branch.
///
/// Each method may be called again for the same transaction, and by several nodes at once.
///
/// ```
/// # use std::{collections::BTreeMap, sync::Mutex};
/// use consensus_actors::{
///     prelude::*,
///     transaction::{
///         BranchInfo, Bytes, Participant, ParticipantFuture, TransactionId, Vote, decode_request,
///     },
/// };
///
/// /// Seats that can be booked once. It keeps them in memory; yours must store them durably.
/// #[derive(Default)]
/// struct Seats(Mutex<BTreeMap<u32, (BranchInfo, bool)>>);
///
/// impl Participant for Seats {
///     fn prepare(
///         &self,
///         info: BranchInfo,
///         request: Bytes,
///     ) -> ParticipantFuture<'_, consensus_actors::Result<Vote>> {
///         Box::pin(async move {
///             let seat: u32 = decode_request(&request)?;
///             let mut seats = self.0.lock().unwrap();
///             match seats.get(&seat) {
///                 Some((holder, _)) if holder.id == info.id => {}
///                 Some((_, true)) => return Ok(Vote::No("the seat is taken".to_owned())),
///                 Some((_, false)) => return Ok(Vote::Conflict),
///                 None => drop(seats.insert(seat, (info, false))),
///             }
///             Vote::yes(&seat)
///         })
///     }
///
///     fn commit(&self, id: TransactionId) -> ParticipantFuture<'_, consensus_actors::Result> {
///         Box::pin(async move {
///             let mut seats = self.0.lock().unwrap();
///             seats.values_mut().filter(|it| it.0.id == id).for_each(|it| it.1 = true);
///             Ok(())
///         })
///     }
///
///     fn abort(&self, id: TransactionId) -> ParticipantFuture<'_, consensus_actors::Result> {
///         Box::pin(async move {
///             self.0.lock().unwrap().retain(|_, (info, is_booked)| *is_booked || info.id != id);
///             Ok(())
///         })
///     }
///
///     fn in_doubt(&self) -> ParticipantFuture<'_, consensus_actors::Result<Vec<BranchInfo>>> {
///         Box::pin(async move {
///             let seats = self.0.lock().unwrap();
///             Ok(seats.values().filter(|(_, is_booked)| !is_booked).map(|it| it.0).collect())
///         })
///     }
/// }
/// ```
pub trait Participant: Send + Sync + 'static {
    /// Prepares a branch and stores it durably, together with `info`. After it has returned
    /// [`Vote::Yes`], the participant must neither commit nor abort the branch by itself.
    ///
    /// # Errors
    /// If it is unknown whether the branch is prepared. The transaction is then aborted.
    fn prepare(&self, info: BranchInfo, request: Bytes) -> ParticipantFuture<'_, Result<Vote>>;

    /// Commits a branch durably. Does nothing if it was committed before.
    ///
    /// # Errors
    /// If the branch may not be committed. It is then requested again, until it succeeds.
    fn commit(&self, id: TransactionId) -> ParticipantFuture<'_, Result>;

    /// Aborts a branch. Does nothing if there is none.
    ///
    /// # Errors
    /// If the branch may still be there. It is aborted later, by [`in_doubt`](Self::in_doubt).
    fn abort(&self, id: TransactionId) -> ParticipantFuture<'_, Result>;

    /// Returns the prepared branches. The node asks their homes for the decisions.
    ///
    /// # Errors
    /// If they cannot be listed now.
    fn in_doubt(&self) -> ParticipantFuture<'_, Result<Vec<BranchInfo>>>;

    /// Returns what `doctor` is to report although the service works. It must not block.
    fn warning(&self) -> Option<String> {
        None
    }
}
