//! The messages and records of a change of the members.
//!
//! Programs may match on all variants of [`Message`] and [`Record`], so these enums cannot grow. In
//! memory, a [`Transition`] is therefore packed into a `Batch` at position 0, which no real batch
//! has. On the network and on disk it has tags of its own, so that older releases refuse it.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    epoch_proof::{Stop, Succession},
    keys::{KeyId, Signature},
    message::{Approval, Message, Sequence, Signed},
    record::Record,
    request::{Batch, ClientId, Request, RequestBody},
};
use crate::base::{
    codec::{Decode, Encode},
    time::WallTime,
};

/// The position of a batch that holds a [`Transition`].
pub(super) const PACKED: Sequence = Sequence(0);

/// A step from one epoch to the next. It converts into a [`Message`] or a [`Record`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Transition {
    /// A replica is ready for a change of the members. This is never a record.
    Approval(Signed<Approval>),
    /// A quorum is ready for the change, so the stop may be proposed.
    Stop(Stop),
    /// The proofs that lead to an epoch. As a record, it says that the replica has entered the epoch.
    Succession(Succession),
}

impl Transition {
    /// Returns the transition that a message holds, if any.
    pub fn in_message(message: &Message) -> Option<Self> {
        let Message::Batch(PACKED, batch) = message else { return None };
        Self::unpack(batch)
    }

    /// Returns the transition that a record holds, if any.
    pub fn in_record(record: &Record) -> Option<Self> {
        let Record::Batch(PACKED, batch) = record else { return None };
        Self::unpack(batch)
    }

    pub(super) fn pack(&self) -> Batch {
        pack_encoded(Bytes::from(self.encoded()))
    }

    pub(super) fn unpack(batch: &Batch) -> Option<Self> {
        Self::decode_all(encoded_in(batch)?.clone()).ok()
    }
}

/// Returns a batch whose only command is an encoded transition.
pub(super) fn pack_encoded(transition: Bytes) -> Batch {
    let no_client = ClientId { key: KeyId::NONE, instance: 0 };
    let mut body = RequestBody::new(no_client, 0, WallTime(0));
    body.commands.push(transition);
    let request = Request { body: Arc::new(body), signature: Signature::NONE };
    Batch { time: WallTime(0), requests: vec![request] }
}

/// Returns the encoded transition in a batch at the position [`PACKED`].
pub(super) fn encoded_in(batch: &Batch) -> Option<&Bytes> {
    batch.requests.first()?.body.commands.first()
}

/// Returns the proofs in a record that says that its replica has entered an epoch.
pub(super) fn succession_in(record: &Record) -> Option<Succession> {
    match Transition::in_record(record)? {
        Transition::Succession(succession) => Some(succession),
        Transition::Approval(_) | Transition::Stop(_) => None,
    }
}

impl From<Transition> for Message {
    fn from(transition: Transition) -> Self {
        Self::Batch(PACKED, transition.pack())
    }
}

impl From<Transition> for Record {
    fn from(transition: Transition) -> Self {
        Self::Batch(PACKED, transition.pack())
    }
}
