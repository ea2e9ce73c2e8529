//! The times at which a home gives up transactions that would expire much later.
//!
//! A transaction's expiry is far away if it has a long timeout, or if some clock was ahead when it
//! began. If its coordinator fails, the locks in other groups would last until then. So a group in
//! doubt *demands* the decision, and the home commits the transaction only for a short time from
//! then on. A coordinator that is merely slow repeats the transaction.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;

use super::table::UNFINISHED_MAX;
use crate::{
    base::{
        codec::{Decode, DecodeError, Encode, put_all, put_u64, take_all, take_u64},
        time::WallTime,
    },
    state::transaction_id::TransactionId,
};

/// For how long a transaction can still be committed after the first demand for its decision. It
/// is longer than the default timeout, so most transactions never get a cutoff.
pub const DEMAND_GRACE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub(super) struct Cutoffs(BTreeMap<TransactionId, Cutoff>);

#[derive(Clone, Copy, Debug)]
struct Cutoff {
    at: WallTime,
    /// After this time, the transaction's own expiry keeps it from being committed.
    needed_until: WallTime,
}

impl Cutoffs {
    /// Gives a transaction a cutoff, unless it has one or expires soon anyway.
    pub(super) fn add(&mut self, now: WallTime, id: TransactionId, expires: WallTime) {
        let at = now + DEMAND_GRACE;
        if expires <= at || self.0.contains_key(&id) {
            return;
        }
        // The table grows only here, so this keeps it small.
        self.0.retain(|_, cutoff| now <= cutoff.needed_until);
        if self.0.len() < UNFINISHED_MAX {
            self.0.insert(id, Cutoff { at, needed_until: expires });
        }
    }

    pub(super) fn has_passed(&self, now: WallTime, id: TransactionId) -> bool {
        self.0.get(&id).is_some_and(|cutoff| now > cutoff.at)
    }
}

impl Encode for Cutoffs {
    fn encode(&self, out: &mut Vec<u8>) {
        put_all(out, self.0.iter(), |out, (id, cutoff)| {
            id.encode(out);
            put_u64(out, cutoff.at.0);
            put_u64(out, cutoff.needed_until.0);
        });
    }
}

impl Decode for Cutoffs {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let mut cutoffs = BTreeMap::new();
        take_all(input, |input| {
            let id = TransactionId::decode(input)?;
            let at = WallTime(take_u64(input)?);
            let needed_until = WallTime(take_u64(input)?);
            cutoffs.insert(id, Cutoff { at, needed_until });
            Ok(())
        })?;
        Ok(Self(cutoffs))
    }
}
