//! Orders and payments. Both are procedures of one warehouse. What they need from another warehouse
//! is an earlier call of the same transaction.

use consensus_actors::{Keyspace, prelude::*};

use crate::rows::{Customer, District, Line, Order, Stock, UnknownItem, Warehouse};

pub(crate) const DISTRICTS: u32 = 10;

/// A tax or discount of 100 %.
const WHOLE: i64 = 10_000;

/// One warehouse. The comments show the keys within the warehouse 3.
#[derive(Partition)]
#[replica(keyed = u32)]
pub(crate) struct Shop {
    /// `3`
    pub(crate) warehouses: Table<Warehouse>,
    /// `3/7`
    pub(crate) districts: Table<District>,
    /// `3/7/212`
    pub(crate) customers: Table<Customer>,
    /// `3/4711`
    pub(crate) stock: Table<Stock>,
    /// `3/7/0000000042`
    pub(crate) orders: Table<Order>,
}

#[derive(Clone, Serialize, Deserialize, Deterministic)]
pub(crate) struct NewOrder {
    pub(crate) district: u32,
    pub(crate) customer: u32,
    pub(crate) lines: Vec<Line>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Placed {
    pub(crate) order: u64,
    pub(crate) total: i64,
}

#[derive(Clone, Copy, Serialize, Deserialize, Deterministic)]
pub(crate) struct Payment {
    pub(crate) district: u32,
    pub(crate) customer_warehouse: u32,
    pub(crate) customer_district: u32,
    pub(crate) customer: u32,
    pub(crate) cents: i64,
}

// A caller from outside could choose other earlier calls, and so other prices.
#[replicated(program_only)]
impl Shop {
    /// Stores an order. `remote_prices` are those of its lines from other warehouses, in order.
    #[procedure]
    fn place(
        &mut self,
        warehouse: u32,
        order: NewOrder,
        #[arg(replies)] remote_prices: Vec<Result<i64, UnknownItem>>,
    ) -> Result<Placed, UnknownItem> {
        let NewOrder { district, customer, lines } = order;
        let mut remote_prices = remote_prices.into_iter();
        let mut priced = Vec::with_capacity(lines.len());
        for line in lines {
            let price = if line.supplier == warehouse {
                self.stock.get_mut(line.item).take(line.quantity, false)?
            } else {
                remote_prices.next().expect("each remote line has an earlier call")?
            };
            priced.push((line, price * i64::from(line.quantity)));
        }
        let sum: i64 = priced.iter().map(|(_, cents)| cents).sum();
        let discount = self.customers.get(format_args!("{district}/{customer}")).discount;
        let seller = self.districts.get_mut(district);
        seller.last_order += 1;
        let number = seller.last_order;
        let tax = seller.tax + self.warehouses.get("").tax;
        self.orders
            .insert(format_args!("{district}/{number:010}"), Order { customer, lines: priced });
        let total = sum * (WHOLE - discount) * (WHOLE + tax) / (WHOLE * WHOLE);
        Ok(Placed { order: number, total })
    }

    /// Books a payment, and returns the customer's balance. For a customer of another warehouse,
    /// an earlier call has booked that side, and has replied with the balance.
    #[procedure]
    fn receive(&mut self, payment: Payment, #[arg(replies)] remote_balance: Vec<i64>) -> i64 {
        let Payment { district, customer_district, customer, cents, .. } = payment;
        self.warehouses.get_mut("").received += cents;
        self.districts.get_mut(district).received += cents;
        match remote_balance.first() {
            Some(balance) => *balance,
            None => {
                self.customers.get_mut(format_args!("{customer_district}/{customer}")).pay(cents)
            }
        }
    }

    #[procedure]
    fn open_districts(&mut self) {
        self.warehouses.get_mut("").tax = 1_000;
        for district in 1..=DISTRICTS {
            self.districts.get_mut(district).tax = 500;
        }
    }

    #[procedure]
    fn add_customers(&mut self, numbers: Vec<u32>) {
        for district in 1..=DISTRICTS {
            for number in &numbers {
                let customer = self.customers.get_mut(format_args!("{district}/{number}"));
                customer.discount = i64::from(number % 50 * 100);
            }
        }
    }

    #[procedure]
    fn add_items(&mut self, numbers: Vec<u32>) {
        for number in numbers {
            let stock = self.stock.get_mut(number);
            stock.price = i64::from(100 + number % 9_901);
            stock.quantity = 50;
        }
    }
}

pub(crate) async fn host(node: &Node) -> consensus_actors::Result<Keyspace<Shop>> {
    node.keyspace("shop").await
}

/// Creates a warehouse with made-up customers and items.
pub(crate) async fn open(
    shop: &Keyspace<Shop>,
    warehouse: u32,
    customers: u32,
    items: u32,
) -> consensus_actors::Result {
    /// Other calls wait while a procedure runs, so each one adds only a part.
    const NUMBERS_AT_ONCE: usize = 500;
    let partition = shop.at(warehouse);
    partition.open_districts().await?;
    for numbers in Vec::from_iter(1..=customers).chunks(NUMBERS_AT_ONCE) {
        partition.add_customers(numbers.to_vec()).await?;
    }
    for numbers in Vec::from_iter(1..=items).chunks(NUMBERS_AT_ONCE) {
        partition.add_items(numbers.to_vec()).await?;
    }
    Ok(())
}

/// Places an order. An [`UnknownItem`] refuses it, and then nothing has changed in any warehouse.
pub(crate) async fn place(
    shop: &Keyspace<Shop>,
    warehouse: u32,
    order: NewOrder,
) -> consensus_actors::Result<Placed> {
    let remote_lines = order.lines.iter().filter(|line| line.supplier != warehouse);
    let takes = remote_lines.map(|Line { item, supplier, quantity }| {
        shop.stock.at(format!("{supplier}/{item}")).take(*quantity, true)
    });
    let transaction = shop.transaction().calls(takes);
    let (_, placed) = transaction.then(shop.at(warehouse).place(warehouse, order)).commit().await?;
    Ok(placed)
}

/// Books a payment, and returns the customer's balance.
pub(crate) async fn pay(
    shop: &Keyspace<Shop>,
    warehouse: u32,
    payment: Payment,
) -> consensus_actors::Result<i64> {
    let Payment { customer_warehouse, customer_district, customer, cents, .. } = payment;
    let remote_side = (customer_warehouse != warehouse).then(|| {
        shop.customers.at(format!("{customer_warehouse}/{customer_district}/{customer}")).pay(cents)
    });
    let transaction = shop.transaction().calls(remote_side);
    let (_, balance) = transaction.then(shop.at(warehouse).receive(payment)).commit().await?;
    Ok(balance)
}
