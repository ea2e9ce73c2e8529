//! An account, with its bookings as a log. The manual quotes this file.

use consensus_actors::prelude::*;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, Deterministic)]
pub(crate) enum Currency {
    #[default]
    Eur,
    Usd,
    Jpy,
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, log = Booking, changes)]
pub(crate) struct Account {
    currency: Currency,
    cents: i64,
    /// The part of `cents` that is reserved for holds.
    held: i64,
    overdraft: u32,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Booking {
    /// The id of the transfer.
    pub(crate) transfer: String,
    pub(crate) cents: i64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) currency: Currency,
    pub(crate) cents: i64,
    pub(crate) held: i64,
}

#[replicated]
impl Account {
    #[query]
    fn summary(&self) -> Summary {
        Summary { currency: self.currency, cents: self.cents, held: self.held }
    }

    /// The money in all accounts. Each transfer has two sides, so each currency adds up to zero.
    #[total]
    fn money(&self) -> (Currency, i64) {
        (self.currency, self.cents)
    }
}

impl Account {
    pub(crate) fn new(currency: Currency, overdraft: u32) -> Self {
        Self { currency, overdraft, ..Self::default() }
    }

    pub(crate) fn currency(&self) -> Currency {
        self.currency
    }

    pub(crate) fn can_pay(&self, cents: i64) -> bool {
        self.cents - self.held + i64::from(self.overdraft) >= cents
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.cents == 0 && self.held == 0
    }

    /// Reserves money, or frees it if `cents` is negative.
    pub(crate) fn reserve(&mut self, cents: i64) {
        self.held += cents;
    }

    pub(crate) fn book(&mut self, transfer: &str, cents: i64, cx: &mut Cx<Self>) {
        self.cents += cents;
        cx.append(Booking { transfer: transfer.to_owned(), cents });
    }
}
