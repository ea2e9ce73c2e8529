//! Idempotency keys that belong to one state of their transaction, the *scope*.
//!
//! Such a key needs no entry of its own, and leaves the choice of the home free. The entry that
//! brings the scope its calls checks the key. A prepared branch then holds the key as it holds its
//! locks, and the entry that commits the calls stores the key with the replies.
//!
//! ```text
//! coordinator -> scope   Prepare + Check         the key is new, so the vote is yes
//! coordinator -> home    Commit + KeepReplies    the decision keeps all replies, for a recovery
//! coordinator -> scope   Finish + Store          the key is stored with these replies
//! ```
//!
//! A refused attempt claims the key before it answers (`key.rs`). That finds an earlier commit, which
//! may have caused the refusal. From then on, only an attempt with the latest claim can commit. The
//! claim also stores the refusal, so that a delayed copy of the request cannot claim the key again.

use bytes::Bytes;

use super::{
    answer::Answer,
    command::{TransactionKey, put_blobs, take_blobs},
};
use crate::{
    base::codec::{Decode, DecodeError, Encode, put_bytes, take_bytes, take_u8},
    state::request::unquoted,
};

/// The first byte of such a key in an entry. The state's key follows, with its length, and then the
/// caller's key.
const SCOPED: u8 = 0xfb;

/// Longer replies are not passed on to the scope. The entry that carries them ends a committed
/// transaction, so every group must accept its size.
const KEPT_BYTES_MAX: usize = 100 << 10;

/// What an entry of a transaction does for a key with a scope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyTask {
    /// `Prepare` or `Commit` at the scope: go on only if the key allows that.
    Check(TransactionKey),
    /// `Commit` at another group: keep the replies with the decision. A question for the decision is
    /// then answered with [`Answer::Repeated`].
    KeepReplies,
    /// `Finish`: if the branch holds a key, store it with these replies.
    Store(KeptReplies),
    /// `Begin`: if the claim succeeds, the same calls with this key get this encoded [`Answer`]
    /// from now on. The key need not have a scope.
    Refuse(Bytes),
}

impl KeyTask {
    /// Returns the task to keep a refusal, without its reason if that is too long.
    pub fn refuse(answer: &Answer) -> Self {
        let encoded = answer.encoded();
        let fits = encoded.len() <= KEPT_BYTES_MAX;
        Self::Refuse(if fits { encoded } else { Answer::refusal_without_reason().encoded() }.into())
    }
}

impl Answer {
    /// The number of the call in a stored refusal whose reply is a text, as that of a service.
    pub const NO_CALL: u32 = u32::MAX;

    pub(crate) fn refusal_without_reason() -> Self {
        let reason = b"the transaction was refused under this key, and the reason is not stored";
        Self::Refused { call: Self::NO_CALL, reply: Bytes::from_static(reason) }
    }
}

/// The replies of a committed transaction. The default stands for replies that are lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeptReplies {
    pub(crate) of_home: Vec<Bytes>,
    /// The other replies, as the coordinator has encoded them.
    pub(crate) others: Bytes,
}

impl KeptReplies {
    /// Keeps replies that must travel to the scope, unless they are too long.
    pub fn new(of_home: Vec<Bytes>, others: Bytes) -> Self {
        let bytes = others.len() + of_home.iter().map(Bytes::len).sum::<usize>();
        if bytes <= KEPT_BYTES_MAX { Self { of_home, others } } else { Self::default() }
    }

    pub(crate) fn into_answer(self) -> Answer {
        Answer::Repeated { replies: self.of_home, others: self.others }
    }
}

/// Returns a caller's key with its scope. A state outside a family has the empty key.
pub fn scoped_key(state: &[u8], key: &[u8], digest: u128) -> TransactionKey {
    let key = unquoted(key);
    let mut bytes = Vec::with_capacity(1 + size_of::<u32>() + state.len() + key.len());
    bytes.push(SCOPED);
    put_bytes(&mut bytes, state);
    bytes.extend_from_slice(&key);
    TransactionKey { key: bytes.into(), digest }
}

impl TransactionKey {
    /// Returns the state's key and the caller's key, if this comes from [`scoped_key`].
    pub(crate) fn scope(&self) -> Option<(&[u8], &[u8])> {
        let (length, rest) = self.key.strip_prefix(&[SCOPED])?.split_first_chunk()?;
        rest.split_at_checked(u32::from_le_bytes(*length) as usize)
    }
}

impl Encode for KeptReplies {
    fn encode(&self, out: &mut Vec<u8>) {
        put_blobs(out, &self.of_home);
        put_bytes(out, &self.others);
    }
}

impl Decode for KeptReplies {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(Self { of_home: take_blobs(input)?, others: take_bytes(input)? })
    }
}

impl Encode for KeyTask {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Check(key) => {
                out.push(1);
                key.encode(out);
            }
            Self::KeepReplies => out.push(2),
            Self::Store(replies) => {
                out.push(3);
                replies.encode(out);
            }
            Self::Refuse(answer) => {
                out.push(4);
                put_bytes(out, answer);
            }
        }
    }
}

impl Decode for KeyTask {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match take_u8(input)? {
            1 => TransactionKey::decode(input).map(Self::Check),
            2 => Ok(Self::KeepReplies),
            3 => KeptReplies::decode(input).map(Self::Store),
            4 => take_bytes(input).map(Self::Refuse),
            tag => Err(DecodeError::UnknownTag { what: "task for a key", tag }),
        }
    }
}
