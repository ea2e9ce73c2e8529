//! Shared memory for encoded messages.

use bytes::{BufMut, Bytes, BytesMut};
use consensus_core::codec::Encode;

/// Pieces of memory, each for as many messages as it has room for.
///
/// If the network is within the process, the log of PBFT keeps the memory of received messages. An
/// entry keeps its whole piece in memory, which has 64 KiB at most.
#[derive(Debug, Default)]
pub(crate) struct Arena {
    piece: BytesMut,
    /// The length of the latest piece. It grows with use, so that a group that sends little keeps
    /// little memory.
    length: usize,
    /// The message that is being encoded.
    scratch: Vec<u8>,
}

const PIECE_MIN: usize = 1 << 10;
const PIECE_MAX: usize = 64 << 10;

/// From this length on, a message has an allocation of its own. So it does not keep other messages
/// in memory, nor do they keep it.
const OWN_ALLOCATION_MIN: usize = 4 << 10;

impl Arena {
    /// Encodes a message.
    pub(crate) fn encode(&mut self, message: &impl Encode) -> Bytes {
        self.scratch.clear();
        self.scratch.reserve(message.size_hint());
        message.encode(&mut self.scratch);
        if self.scratch.len() >= OWN_ALLOCATION_MIN {
            return std::mem::take(&mut self.scratch).into();
        }
        if self.piece.capacity() < self.scratch.len() {
            self.length = (self.length * 2).clamp(PIECE_MIN.max(self.scratch.len()), PIECE_MAX);
            self.piece = BytesMut::with_capacity(self.length);
        }
        self.piece.put_slice(&self.scratch);
        self.piece.split().freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Text(Vec<u8>);

    impl Encode for Text {
        fn encode(&self, out: &mut Vec<u8>) {
            out.extend_from_slice(&self.0);
        }
    }

    // Goal: each message has the bytes that were encoded, whatever its length. Short messages share
    // memory, and long ones have their own.
    #[test]
    fn messages_are_what_was_encoded() {
        let long = [OWN_ALLOCATION_MIN - 1, OWN_ALLOCATION_MIN, 3 * PIECE_MAX, 1];
        let lengths = (0..200).map(|n| n * 7).chain(long);
        let texts: Vec<Text> = lengths.map(|length| Text(vec![length as u8; length])).collect();
        let mut arena = Arena::default();
        let encoded: Vec<Bytes> = texts.iter().map(|text| arena.encode(text)).collect();
        for (text, bytes) in texts.iter().zip(&encoded) {
            assert_eq!(*bytes, text.0);
        }
        assert!(encoded[200 + 1].is_unique() && encoded[200 + 2].is_unique());
        assert!(!encoded[8].is_unique() && !encoded[9].is_unique());
    }
}
