//! The requests that an entry must follow, so that the commands of one client to one key keep their
//! order although requests are lost, refused and repeated. `client/order.rs` is the other half.
//!
//! ```text
//! count u8, then for each: request u64, the number of commands in it u8 (0 if it is no batch)
//! ```

use super::{Rejection, Reply, RequestId};
use crate::base::codec::{DecodeError, put_u64};

const PREDECESSOR_BYTES: usize = 9;

/// An earlier request of the same session, which had no answer when an entry was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Predecessor {
    pub(crate) request: RequestId,
    /// The number of its commands, or 0 if it is no batch.
    pub(crate) batch_length: u8,
}

impl Predecessor {
    /// Returns whether the request has ended for good with this reply. Otherwise its client sends
    /// some of its commands again, here or to another region.
    pub(super) fn has_ended_with(self, reply: &Reply) -> bool {
        match reply {
            // The reply to a batch begins with the number of executed commands.
            Ok(reply) => self.batch_length == 0 || reply.first() == Some(&self.batch_length),
            Err(rejection) => *rejection != Rejection::Moved,
        }
    }

    pub(crate) fn append_to(self, list: &mut Vec<u8>) {
        put_u64(list, self.request.0);
        list.push(self.batch_length);
    }
}

/// An encoded list of predecessors, without its count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Predecessors<'a>(pub(crate) &'a [u8]);

impl<'a> Predecessors<'a> {
    #[inline]
    pub(crate) fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub(super) fn iter(self) -> impl Iterator<Item = Predecessor> {
        let (encoded, _) = self.0.as_chunks::<PREDECESSOR_BYTES>();
        encoded.iter().map(|[request @ .., batch_length]| Predecessor {
            request: RequestId(u64::from_le_bytes(*request)),
            batch_length: *batch_length,
        })
    }

    pub(super) fn encoded_len(self) -> usize {
        if self.is_empty() { 0 } else { 1 + self.0.len() }
    }

    /// Appends the list, unless it is empty.
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        if self.is_empty() {
            return;
        }
        let count = u8::try_from(self.0.len() / PREDECESSOR_BYTES);
        out.push(count.expect("each command of a batch has at most one predecessor"));
        out.extend_from_slice(self.0);
    }

    /// Returns the list at the start of `input`, and the bytes after it.
    pub(super) fn read(input: &'a [u8]) -> Result<(Self, &'a [u8]), DecodeError> {
        let (count, rest) = input.split_first().ok_or(DecodeError::Truncated)?;
        let length = usize::from(*count) * PREDECESSOR_BYTES;
        let (list, rest) = rest.split_at_checked(length).ok_or(DecodeError::Truncated)?;
        Ok((Self(list), rest))
    }
}
