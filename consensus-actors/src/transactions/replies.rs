//! The replies to the calls of a transaction.

use bytes::Bytes;
use consensus_core::{Outcome, msgpack::read_value};

use crate::base::error::{Code, Error, Result};

/// The replies, in the order of the calls.
pub(super) struct Replies(Vec<Option<Bytes>>);

impl Replies {
    /// Creates the replies to `calls` calls. None of them is there yet.
    pub(super) fn new(calls: usize) -> Self {
        Self(vec![None; calls])
    }

    /// Stores the replies of a participant.
    pub(super) fn set(&mut self, positions: &[usize], replies: Vec<Bytes>) {
        for (position, reply) in positions.iter().zip(replies) {
            if let Some(place) = self.0.get_mut(*position) {
                *place = Some(reply);
            }
        }
    }

    /// Returns all replies.
    pub(super) fn take(&mut self) -> Result<Vec<Bytes>> {
        let replies: Option<Vec<Bytes>> = std::mem::take(&mut self.0).into_iter().collect();
        replies.ok_or_else(missing)
    }

    /// Returns the replies that are there, for the home to store them.
    pub(super) fn encoded(&self) -> Bytes {
        let replies: Vec<Option<&[u8]>> = self.0.iter().map(Option::as_deref).collect();
        rmp_serde::to_vec(&replies).unwrap_or_default().into()
    }

    /// Returns the first `count` replies as a list in MessagePack.
    pub(super) fn as_list(&self, count: usize) -> Bytes {
        let mut list = Vec::new();
        rmp::encode::write_array_len(&mut list, count as u32).expect("a list takes any bytes");
        for reply in &self.0[..count] {
            list.extend_from_slice(reply.as_ref().expect("all earlier calls have voted"));
        }
        list.into()
    }

    /// Returns the replies of an earlier transaction with the same calls: those of the home, and
    /// the [encoded](Self::encoded) others.
    pub(super) fn repeated(&self, home: Vec<Bytes>, others: &[u8]) -> Result<Vec<Bytes>> {
        let others: Vec<Option<Vec<u8>>> = match others {
            [] => vec![None; self.0.len()],
            others => read_value(others).map_err(|_| missing())?,
        };
        let mut replies = Self(others.into_iter().map(|reply| reply.map(Bytes::from)).collect());
        // The home may have other keys by now, so its calls are known only by their missing replies.
        let gaps = replies.0.iter_mut().filter(|reply| reply.is_none());
        for (gap, reply) in gaps.zip(home) {
            *gap = Some(reply);
        }
        replies.take()
    }
}

pub(super) fn missing() -> Error {
    let message = "the transaction is committed, but its replies are not stored; read the state";
    Error::new(Code::AlreadyAnswered, message).having(Outcome::Applied)
}
