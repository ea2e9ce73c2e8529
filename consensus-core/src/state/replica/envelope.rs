//! The envelope of a command in the log: the time when the command was created, and the identity by
//! which it is applied only once.

use std::time::Duration;

use bytes::Bytes;

use super::{Predecessors, is_marked, marked};
use crate::{
    base::{
        codec::{Decode, DecodeError, Encode, put_bytes, put_u64},
        time::WallTime,
    },
    contract::log::Index,
};

/// The maximum age of a command when it is proposed. The leader replaces an earlier time with the
/// current one.
pub(crate) const STAMP_AGE_MAX: Duration = Duration::from_secs(1);

/// The bit in the first byte of an entry that commutes with the entries of other keys.
pub(super) const COMMUTES: u8 = 0x10;

/// The bit in the first byte of a request that a sink makes. No entry in a log has it.
pub(crate) const FROM_SINK: u8 = 0x20;

/// The bit in the first byte of an entry that has [`Predecessors`] after its time.
const HAS_PREDECESSORS: u8 = 0x40;

/// The first byte of a command that has both an idempotency key and a number in a session.
const KEYED_IN_SESSION: u8 = 4;

/// A client's session: the index of the entry that opened it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

impl From<Index> for SessionId {
    fn from(index: Index) -> Self {
        Self(index.0)
    }
}

/// A request within its session, from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// The number of a request in its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Numbered {
    pub(crate) session: SessionId,
    pub(crate) request: RequestId,
    /// The oldest request for which the client has no reply yet.
    pub(crate) low: RequestId,
}

impl Numbered {
    const BYTES: usize = 24;

    fn encode(self, out: &mut Vec<u8>) {
        put_u64(out, self.session.0);
        put_u64(out, self.request.0);
        put_u64(out, self.low.0);
    }

    #[inline]
    fn read(input: &[u8]) -> Result<(Self, &[u8]), DecodeError> {
        let (session, rest) = number(input)?;
        let (request, rest) = number(rest)?;
        let (low, rest) = number(rest)?;
        let numbered =
            Self { session: SessionId(session), request: RequestId(request), low: RequestId(low) };
        Ok((numbered, rest))
    }
}

/// A command as it is stored in the log. This type leaves out the entry's predecessors, and the
/// session of a keyed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The time when the command was created, by the clocks of the voters: see
    /// [`VoterClocks`](super::VoterClocks).
    pub at: WallTime,
    /// The identity and the command.
    pub body: Body,
}

/// A command with the identity by which it is applied only once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// Opens a session; the reply is its id in eight bytes, little-endian.
    Open,
    /// A command of a session.
    InSession {
        /// The session.
        session: SessionId,
        /// The request.
        request: RequestId,
        /// The oldest request for which the client has no reply yet. Replies to earlier requests
        /// may be dropped.
        low: RequestId,
        /// The command in named MessagePack.
        command: Bytes,
    },
    /// A command with an idempotency key.
    Keyed {
        /// The key, at most [`KEY_BYTES_MAX`](super::KEY_BYTES_MAX) bytes.
        key: Bytes,
        /// A hash of the command: the key is valid for this command only.
        digest: u128,
        /// The command in named MessagePack.
        command: Bytes,
    },
}

impl Envelope {
    /// Returns an encoded envelope whose time is no later than `latest`.
    pub fn no_later_than(encoded: Bytes, latest: WallTime) -> Bytes {
        Self::within(encoded, WallTime(0), latest)
    }

    /// Returns an encoded envelope whose time is `latest`, or up to [`STAMP_AGE_MAX`] earlier.
    ///
    /// The leader does this with every envelope that it proposes. So a client or node with a wrong
    /// clock can neither put a future time into the log nor keep the time in the log from
    /// advancing. Most envelopes are returned unchanged.
    #[inline]
    pub(crate) fn stamped(encoded: Bytes, latest: WallTime) -> Bytes {
        let earliest = latest.0.saturating_sub(STAMP_AGE_MAX.as_millis() as u64);
        Self::within(encoded, WallTime(earliest), latest)
    }

    #[inline]
    fn within(encoded: Bytes, earliest: WallTime, latest: WallTime) -> Bytes {
        const TIME: std::ops::Range<usize> = 1..9;
        let at = encoded.get(TIME).and_then(|bytes| bytes.try_into().ok()).map(u64::from_le_bytes);
        if at.is_none_or(|at| (earliest.0..=latest.0).contains(&at)) {
            return encoded;
        }
        let mut stamped = encoded.to_vec();
        if let Some(time) = stamped.get_mut(TIME) {
            time.copy_from_slice(&latest.0.to_le_bytes());
        }
        stamped.into()
    }
}

impl Envelope {
    /// Returns whether an encoded envelope has predecessors, or is a keyed command in a session.
    /// Release 0.1.4 can read neither.
    #[inline]
    pub(crate) fn is_ordered(encoded: &[u8]) -> bool {
        encoded.first().is_some_and(|tag| tag & (HAS_PREDECESSORS | KEYED_IN_SESSION) != 0)
    }

    /// Returns whether an encoded envelope has predecessors.
    #[inline]
    pub(crate) fn has_predecessors(encoded: &[u8]) -> bool {
        encoded.first().is_some_and(|tag| tag & HAS_PREDECESSORS != 0)
    }

    /// Returns an encoded envelope without its predecessors, and a keyed command without its session.
    #[inline]
    pub fn unordered(encoded: Bytes) -> Bytes {
        if !Self::is_ordered(&encoded) {
            return encoded;
        }
        match Self::of_entry(encoded.clone()) {
            Ok(envelope) => marked(envelope.encoded().into(), is_marked(&encoded)),
            Err(_) => encoded,
        }
    }

    fn borrowed(&self) -> EnvelopeRef<'_> {
        let body = match &self.body {
            Body::Open => BodyRef::Open,
            &Body::InSession { session, request, low, ref command } => {
                BodyRef::InSession { numbered: Numbered { session, request, low }, command }
            }
            Body::Keyed { key, digest, command } => {
                BodyRef::Keyed { numbered: None, key, digest: *digest, command }
            }
        };
        EnvelopeRef { at: self.at, predecessors: Predecessors::default(), body }
    }
}

impl Encode for Envelope {
    fn size_hint(&self) -> usize {
        self.borrowed().size_hint()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.borrowed().encode(out);
    }
}

impl Encode for EnvelopeRef<'_> {
    fn size_hint(&self) -> usize {
        let number_bytes = self.body.numbered().map_or(0, |_| Numbered::BYTES);
        let body_bytes = match self.body {
            BodyRef::Open => 0,
            BodyRef::InSession { command, .. } => command.len(),
            BodyRef::Keyed { key, command, .. } => 20 + key.len() + command.len(),
        };
        9 + self.predecessors.encoded_len() + number_bytes + body_bytes
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let tag = match self.body {
            BodyRef::Open => 1,
            BodyRef::InSession { .. } => 2,
            BodyRef::Keyed { numbered: None, .. } => 3,
            BodyRef::Keyed { numbered: Some(_), .. } => KEYED_IN_SESSION,
        };
        out.push(if self.predecessors.is_empty() { tag } else { tag | HAS_PREDECESSORS });
        put_u64(out, self.at.0);
        self.predecessors.encode(out);
        if let Some(numbered) = self.body.numbered() {
            numbered.encode(out);
        }
        if let BodyRef::Keyed { key, digest, .. } = self.body {
            put_bytes(out, key);
            out.extend_from_slice(&digest.to_le_bytes());
        }
        out.extend_from_slice(self.body.command().unwrap_or_default());
    }
}

/// An [`Envelope`] that borrows its bytes from the log or from a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EnvelopeRef<'a> {
    pub(crate) at: WallTime,
    /// They count only for a body that has a number in a session.
    pub(crate) predecessors: Predecessors<'a>,
    pub(crate) body: BodyRef<'a>,
}

/// A [`Body`] that borrows its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyRef<'a> {
    Open,
    InSession {
        numbered: Numbered,
        command: &'a [u8],
    },
    /// It needs a number only to have predecessors, or to be one.
    Keyed {
        numbered: Option<Numbered>,
        key: &'a [u8],
        digest: u128,
        command: &'a [u8],
    },
}

impl<'a> BodyRef<'a> {
    /// Returns the command, if there is one.
    pub(crate) fn command(&self) -> Option<&'a [u8]> {
        match self {
            Self::InSession { command, .. } | Self::Keyed { command, .. } => Some(command),
            Self::Open => None,
        }
    }

    #[inline]
    pub(crate) fn numbered(&self) -> Option<Numbered> {
        match self {
            Self::Open => None,
            Self::InSession { numbered, .. } => Some(*numbered),
            Self::Keyed { numbered, .. } => *numbered,
        }
    }
}

impl EnvelopeRef<'_> {
    /// Returns the command of an encoded envelope as a slice of it, if it has one.
    pub(crate) fn command(envelope: &Bytes) -> Option<Bytes> {
        let command = EnvelopeRef::read(envelope).ok()?.body.command()?;
        Some(envelope.slice_ref(command))
    }
}

impl<'a> EnvelopeRef<'a> {
    /// Reads an envelope that must fill `envelope` to its end.
    ///
    /// # Errors
    /// [`DecodeError`] when the bytes are not an envelope.
    #[inline]
    pub(crate) fn read(envelope: &'a [u8]) -> Result<Self, DecodeError> {
        let (tag, rest) = envelope.split_first().ok_or(DecodeError::Truncated)?;
        let (at, rest) = number(rest)?;
        let (predecessors, rest) = match tag & HAS_PREDECESSORS {
            0 => (Predecessors::default(), rest),
            _ => Predecessors::read(rest)?,
        };
        let body = match tag & !(COMMUTES | HAS_PREDECESSORS) {
            1 if rest.is_empty() => BodyRef::Open,
            1 => return Err(DecodeError::Trailing),
            2 => {
                let (numbered, command) = Numbered::read(rest)?;
                BodyRef::InSession { numbered, command }
            }
            3 => read_keyed(None, rest)?,
            KEYED_IN_SESSION => {
                let (numbered, rest) = Numbered::read(rest)?;
                read_keyed(Some(numbered), rest)?
            }
            _ => return Err(DecodeError::UnknownTag { what: "envelope", tag: *tag }),
        };
        Ok(Self { at: WallTime(at), predecessors, body })
    }
}

#[inline]
fn read_keyed(numbered: Option<Numbered>, input: &[u8]) -> Result<BodyRef<'_>, DecodeError> {
    let (length, rest) = chunk(input)?;
    let key = rest.split_at_checked(u32::from_le_bytes(length) as usize);
    let (key, rest) = key.ok_or(DecodeError::Truncated)?;
    let (digest, command) = chunk(rest)?;
    Ok(BodyRef::Keyed { numbered, key, digest: u128::from_le_bytes(digest), command })
}

#[inline]
fn number(input: &[u8]) -> Result<(u64, &[u8]), DecodeError> {
    chunk(input).map(|(number, rest)| (u64::from_le_bytes(number), rest))
}

fn chunk<const LENGTH: usize>(input: &[u8]) -> Result<([u8; LENGTH], &[u8]), DecodeError> {
    let (chunk, rest) = input.split_first_chunk().ok_or(DecodeError::Truncated)?;
    Ok((*chunk, rest))
}

impl Decode for Envelope {
    /// Reads an envelope that must fill `input` to its end, and is neither marked nor ordered.
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match input.first() {
            Some(&tag) if is_marked(input) || Self::is_ordered(input) => {
                Err(DecodeError::UnknownTag { what: "envelope", tag })
            }
            Some(_) | None => Self::of_entry(std::mem::take(input)),
        }
    }
}

impl Envelope {
    /// Reads the envelope in an entry of a log, which may be [marked](super::marked) or ordered.
    ///
    /// # Errors
    /// The entry is no envelope.
    pub fn of_entry(all: Bytes) -> Result<Self, DecodeError> {
        let EnvelopeRef { at, body, .. } = EnvelopeRef::read(&all)?;
        let body = match body {
            BodyRef::Open => Body::Open,
            BodyRef::InSession { numbered: Numbered { session, request, low }, command } => {
                Body::InSession { session, request, low, command: all.slice_ref(command) }
            }
            BodyRef::Keyed { key, digest, command, .. } => {
                Body::Keyed { key: all.slice_ref(key), digest, command: all.slice_ref(command) }
            }
        };
        Ok(Self { at, body })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::replica::Predecessor;

    // Goal: predecessors and the number of a keyed command are read as they were written, and a
    // peer of release 0.1.4 gets the envelope without them.
    #[test]
    fn order_is_kept_or_left_out() {
        let mut list = Vec::new();
        let named = [(5, 0), (u64::MAX, 64)].map(|(request, batch_length)| Predecessor {
            request: RequestId(request),
            batch_length,
        });
        named.iter().for_each(|predecessor| predecessor.append_to(&mut list));
        let numbered = Numbered { session: SessionId(7), request: RequestId(9), low: RequestId(5) };
        let keyed = |numbered| BodyRef::Keyed { numbered, key: b"key", digest: 3, command: b"add" };
        let plain = BodyRef::InSession { numbered, command: b"add" };
        for (body, former) in [(plain, plain), (keyed(Some(numbered)), keyed(None))] {
            let envelope = EnvelopeRef { at: WallTime(1), predecessors: Predecessors(&list), body };
            let encoded = envelope.encoded();
            assert_eq!(encoded.len(), envelope.size_hint());
            assert_eq!(EnvelopeRef::read(&encoded), Ok(envelope));
            assert_eq!(Vec::from_iter(envelope.predecessors.iter()), named);
            for length in 0..encoded.len() - b"add".len() {
                assert_eq!(EnvelopeRef::read(&encoded[..length]), Err(DecodeError::Truncated));
            }
            let former =
                EnvelopeRef { predecessors: Predecessors::default(), body: former, ..envelope };
            assert_eq!(Envelope::unordered(encoded.into()), former.encoded());
        }
    }

    // Goal: the leader replaces a time that is later than its own, or more than a second earlier.
    #[test]
    fn leader_corrects_wrong_times() {
        let stamped = |at| {
            let envelope = Envelope { at: WallTime(at), body: Body::Open }.encoded();
            let stamped = Envelope::stamped(envelope.into(), WallTime(9_000));
            Envelope::decode_all(stamped).map(|envelope| envelope.at.0)
        };
        assert_eq!([0, 7_999, 9_001, u64::MAX].map(stamped), [Ok(9_000); 4]);
        assert_eq!([8_000, 9_000].map(stamped), [Ok(8_000), Ok(9_000)]);
        assert_eq!(Envelope::stamped(Bytes::from_static(b"short"), WallTime(1)), "short");
    }

    // Goal: borrowed and decoded envelopes are equal, and a truncated envelope is refused.
    #[test]
    fn borrowed_and_decoded_envelopes_are_equal() {
        let session = SessionId(7);
        let request = RequestId(300);
        let low = RequestId(298);
        let key = Bytes::from_static(b"key");
        let command = Bytes::from_static(b"command");
        let digest = u128::MAX / 3;
        for body in [
            Body::Open,
            Body::InSession { session, request, low, command: command.clone() },
            Body::Keyed { key, digest, command },
        ] {
            let envelope = Envelope { at: WallTime(1_234), body };
            let encoded = envelope.encoded();
            let command_bytes = if envelope.body == Body::Open { 0 } else { 7 };
            assert_eq!(encoded.len(), envelope.size_hint());
            assert_eq!(EnvelopeRef::read(&encoded), Ok(envelope.borrowed()));
            assert_eq!(Envelope::decode_all(encoded.clone().into()), Ok(envelope.clone()));
            for length in 0..encoded.len() {
                let borrowed = EnvelopeRef::read(&encoded[..length]);
                let decoded = Envelope::decode_all(Bytes::copy_from_slice(&encoded[..length]));
                assert_eq!(
                    borrowed,
                    decoded.as_ref().map(Envelope::borrowed).map_err(|error| *error)
                );
                // A truncated command is not detected here, because its length is not encoded.
                assert_eq!(borrowed.is_ok(), length >= encoded.len() - command_bytes, "{length}");
            }
        }
        assert!(matches!(EnvelopeRef::read(&[9; 40]), Err(DecodeError::UnknownTag { tag: 9, .. })));
    }
}
