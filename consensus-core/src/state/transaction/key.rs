//! Idempotency keys of transactions. They are in the same table as those of commands.
//!
//! A key without a scope (`scope.rs`) chooses the home of its transaction, so that repeats with other
//! calls meet in one group.
//! Before [keys were scoped](crate::replica::Versions::scopes_keys), the calls chose it: that group is
//! the *former home*. Each attempt first *claims* its key at the key's own group, whose answer says
//! where the decision is stored. So all attempts with a key agree on that, also during an update.
//!
//! A claim keeps all earlier attempts from committing, so impatient callers could overtake each
//! other for ever. A call therefore begins with a claim that *yields*: if another attempt has the
//! key, the group only names it. The caller overtakes that attempt only if it makes no progress.

use bytes::Bytes;

use super::{answer::Answer, command::TransactionKey, scope::KeptReplies};
use crate::{
    base::codec::{Decode, DecodeError, Encode, take_u8},
    state::{request::unquoted, transaction_id::TransactionId},
};

/// The first byte of a key in a claim.
pub(crate) const CLAIM: u8 = 0xff;

/// The bits of an id that say that its claim yields, and their value then. With this mark in the
/// id, the entry has the same form as in earlier releases.
const YIELD_BITS: u128 = 0xffff_ffff << 48;
const YIELD_MARK: u128 = 0x6a6f_696e << 48;

/// The bits in which such an id names the one attempt to which it does not yield. If they
/// agree by chance, an attempt is overtaken needlessly, which is safe.
const EXCEPTION_BITS: u128 = 0xffff << 32;

/// Turns a random id into that of an attempt whose claim yields to all others but `stalled`.
pub fn yielding(random: TransactionId, stalled: Option<TransactionId>) -> TransactionId {
    let exception = stalled.map_or(random.0, fingerprint) & EXCEPTION_BITS;
    TransactionId(random.0 & !(YIELD_BITS | EXCEPTION_BITS) | YIELD_MARK | exception)
}

pub(crate) fn yields_to(TransactionId(id): TransactionId, earlier: TransactionId) -> bool {
    id & YIELD_BITS == YIELD_MARK && id & EXCEPTION_BITS != fingerprint(earlier)
}

/// Returns the lowest bits of an id, which are always random, at the place of the exception.
fn fingerprint(TransactionId(id): TransactionId) -> u128 {
    (id << 32) & EXCEPTION_BITS
}

impl TransactionKey {
    /// Returns a caller's key as the key's own group stores it.
    pub fn claim(key: &[u8], digest: u128) -> Self {
        Self { key: [&[CLAIM], &*unquoted(key)].concat().into(), digest }
    }

    /// Returns the caller's key without quotes, if this is a [claim](Self::claim).
    pub fn claimed(&self) -> Option<&[u8]> {
        self.key.strip_prefix(&[CLAIM])
    }
}

/// Where the decision of a transaction with a claimed key is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyHome {
    /// At the key's own group.
    Own,
    /// At the key's own group. But the attempt must also begin at the former home, where an earlier
    /// release may have committed it.
    OwnAfterFormer,
    /// At the former home, because nodes of an earlier release may look for the key there. The claim
    /// only binds the key to its calls, and does so even if the transaction is aborted.
    Former,
}

impl KeyHome {
    /// Reads the answer to a claim; `None` if the attempt must not run.
    pub fn of(answer: &Answer) -> Option<Self> {
        [Self::Own, Self::OwnAfterFormer, Self::Former]
            .into_iter()
            .find(|variant| variant.answer() == *answer)
    }

    pub(crate) fn answer(self) -> Answer {
        match self {
            Self::Own => Answer::Accepted { replies: Vec::new() },
            Self::OwnAfterFormer => Answer::Accepted { replies: vec![Bytes::new()] },
            // Replicas of earlier releases know no other answer.
            Self::Former => Answer::Done,
        }
    }
}

/// What is known of the transactions with a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KeyState {
    /// This is the latest attempt. It is not committed.
    Begun(TransactionId),
    /// This is the latest attempt, and this group stores its decision. It is not committed.
    Claimed(TransactionId),
    /// An attempt is committed.
    Committed(KeptReplies),
}

impl KeyState {
    /// Returns whether a record in the table of keys is that of a committed transaction. `stored` is
    /// `None` if the value was dropped, and only that of a commit is long enough for that.
    pub(crate) fn is_committed_claim(key: &[u8], stored: Option<&[u8]>) -> bool {
        let is_committed = |stored: &[u8]| {
            matches!(Self::decode_all(Bytes::copy_from_slice(stored)), Ok(Self::Committed(_)))
        };
        key.first() == Some(&CLAIM) && stored.is_none_or(is_committed)
    }
}

impl Encode for KeyState {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Begun(id) => {
                out.push(1);
                id.encode(out);
            }
            Self::Claimed(id) => {
                out.push(3);
                id.encode(out);
            }
            Self::Committed(replies) => {
                out.push(2);
                replies.encode(out);
            }
        }
    }
}

impl Decode for KeyState {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match take_u8(input)? {
            1 => TransactionId::decode(input).map(Self::Begun),
            2 => KeptReplies::decode(input).map(Self::Committed),
            3 => TransactionId::decode(input).map(Self::Claimed),
            tag => Err(DecodeError::UnknownTag { what: "state of a transaction's key", tag }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: of two repeats that have waited for one attempt, the second yields to the first.
    #[test]
    fn claim_overtakes_only_the_stalled_attempt() {
        let stalled = yielding(TransactionId(1), None);
        let [first, second] = [2, 3].map(|random| yielding(TransactionId(random), Some(stalled)));
        assert!(!yields_to(first, stalled) && !yields_to(second, stalled));
        assert!(yields_to(second, first));
        assert!(!yields_to(TransactionId(4), first), "the claim of an earlier release overtakes");
    }
}
