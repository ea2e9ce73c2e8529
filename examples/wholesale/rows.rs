//! The states of a warehouse. Money is in cents, and taxes and discounts are in ten-thousandths.

use consensus_actors::prelude::*;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
pub(crate) struct Warehouse {
    pub(crate) tax: i64,
    pub(crate) received: i64,
}

#[replicated]
impl Warehouse {
    #[query]
    fn row(&self) -> Self {
        self.clone()
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
pub(crate) struct District {
    pub(crate) tax: i64,
    pub(crate) received: i64,
    pub(crate) last_order: u64,
}

#[replicated]
impl District {
    #[query]
    fn row(&self) -> Self {
        self.clone()
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
pub(crate) struct Customer {
    pub(crate) discount: i64,
    pub(crate) balance: i64,
    pub(crate) paid: i64,
    pub(crate) payments: i64,
}

#[replicated]
impl Customer {
    /// Books a payment, and returns the new balance.
    #[command(tx, program_only)]
    pub(crate) fn pay(&mut self, cents: i64) -> i64 {
        self.balance -= cents;
        self.paid += cents;
        self.payments += 1;
        self.balance
    }

    #[query]
    fn row(&self) -> Self {
        self.clone()
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
pub(crate) struct Stock {
    /// 0 for an item that does not exist.
    pub(crate) price: i64,
    pub(crate) quantity: i64,
    pub(crate) sold: i64,
    pub(crate) lines: i64,
    /// The number of those lines that are in orders of other warehouses.
    pub(crate) remote_lines: i64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Deterministic)]
pub(crate) struct UnknownItem;

#[replicated]
impl Stock {
    /// Takes the quantity of a line, and returns the price of one piece.
    #[command(tx, program_only)]
    pub(crate) fn take(&mut self, quantity: u16, is_remote: bool) -> Result<i64, UnknownItem> {
        const LOW_STOCK: i64 = 10;
        const DELIVERY: i64 = 91;
        if self.price == 0 {
            return Err(UnknownItem);
        }
        self.quantity -= i64::from(quantity);
        if self.quantity < LOW_STOCK {
            self.quantity += DELIVERY;
        }
        self.sold += i64::from(quantity);
        self.lines += 1;
        self.remote_lines += i64::from(is_remote);
        Ok(self.price)
    }

    #[query]
    fn row(&self) -> Self {
        self.clone()
    }
}

/// A line as a customer orders it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, Deterministic)]
pub(crate) struct Line {
    pub(crate) item: u32,
    /// The warehouse that has the item.
    pub(crate) supplier: u32,
    pub(crate) quantity: u16,
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
pub(crate) struct Order {
    pub(crate) customer: u32,
    /// Each line with its amount.
    pub(crate) lines: Vec<(Line, i64)>,
}

#[replicated]
impl Order {
    #[query]
    fn row(&self) -> Self {
        self.clone()
    }
}
