//! Checks, order by order, whether the books of all services agree with the answers to customers.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    book::Book,
    checkout::Purchase,
    orders::{Order, OrderState},
    payment::Charge,
    shipping::Parcel,
    stock::{Inventory, StockMovement},
};

/// The purchase of a customer, and the result that the customer received.
#[derive(Clone, Debug)]
pub(crate) struct CustomerResult {
    pub(crate) purchase: Purchase,
    pub(crate) outcome: CheckoutOutcome,
}

/// How a checkout ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CheckoutOutcome {
    Completed {
        parcel: String,
    },
    /// It was undone for this reason.
    Compensated {
        cause: String,
    },
    /// It waits for an operator for this reason.
    Stuck {
        cause: String,
    },
    /// The customer received no result in time.
    Unknown {
        last: String,
    },
}

/// The books of all services.
#[derive(Clone, Debug, Default)]
pub(crate) struct Books {
    pub(crate) orders: Book<Order>,
    pub(crate) payment: Book<Charge>,
    pub(crate) stock: Inventory,
    pub(crate) shipping: Book<Parcel>,
}

/// Returns a sentence for every contradiction between the books and the answers to customers, or
/// between the books. `shelf` is the initial number of units of each product.
pub(crate) fn audit(
    results: &BTreeMap<String, CustomerResult>,
    books: &Books,
    shelf: u32,
) -> Vec<String> {
    let mut errors = Vec::new();
    for (id, result) in results {
        for error in check_order(result, books, id) {
            errors.push(format!("{id}: {error}"));
        }
    }
    let mut booked_orders = BTreeSet::new();
    booked_orders.extend(books.orders.lines.keys());
    booked_orders.extend(books.payment.lines.keys());
    booked_orders.extend(books.stock.takings.lines.keys());
    booked_orders.extend(books.shipping.lines.keys());
    for id in booked_orders {
        if !results.contains_key(id) {
            errors.push(format!("{id}: no customer has placed this order"));
        }
    }
    errors.extend(check_stock(&books.stock, shelf));
    errors
}

/// Returns a sentence for each way in which the books contradict what the customer of an order was
/// told. For a completed order, each service must have done its step exactly once. For a
/// compensated one, no step may remain in effect. An order that has not ended is always an error.
fn check_order(result: &CustomerResult, books: &Books, id: &str) -> Vec<String> {
    // A service that has done nothing for an order has no line for it.
    let charge = &books.payment.lines.get(id).cloned().unwrap_or_default();
    let movement = &books.stock.takings.lines.get(id).cloned().unwrap_or_default();
    let parcel = &books.shipping.lines.get(id).cloned().unwrap_or_default();
    let order = books.orders.lines.get(id);
    let purchase = &result.purchase;
    let found = match &result.outcome {
        CheckoutOutcome::Completed { parcel: number } => vec![
            check_confirmed(order, number),
            check_paid(charge, purchase.cents),
            check_taken(movement, purchase),
            check_sent(parcel, purchase, number),
        ],
        CheckoutOutcome::Compensated { .. } => vec![
            check_cancelled(order),
            check_refunded(charge, purchase.cents),
            check_put_back(movement, purchase),
            check_not_sent(parcel),
        ],
        CheckoutOutcome::Stuck { cause } => vec![Some(format!("stuck: {cause}"))],
        CheckoutOutcome::Unknown { last } => {
            vec![Some(format!("the customer received no result: {last}"))]
        }
    };
    let mut errors: Vec<String> = found.into_iter().flatten().collect();
    if order.is_some_and(|order| order.purchase != result.purchase) {
        errors.push(format!("the book has a different order: {order:?}"));
    }
    errors
}

fn check_confirmed(order: Option<&Order>, number: &str) -> Option<String> {
    let Some(order) = order else { return Some("completed, but not in the book".to_owned()) };
    let counts = (order.placed, order.confirmed, order.cancelled);
    let is_right = counts == (1, 1, 0)
        && order.standing == OrderState::Confirmed
        && order.parcel.as_deref() == Some(number);
    (!is_right).then(|| format!("completed, but the book has {order:?}"))
}

fn check_cancelled(order: Option<&Order>) -> Option<String> {
    // An order that was refused before its first step is not in the book.
    let order = order?;
    let counts = (order.placed, order.confirmed, order.cancelled);
    let is_right = counts == (1, 0, 1) && order.standing == OrderState::Cancelled;
    (!is_right).then(|| format!("undone, but the book has {order:?}"))
}

fn check_paid(charge: &Charge, cents: u64) -> Option<String> {
    let once = Charge { charges: 1, charged: cents, refunds: 0, refunded: 0 };
    (*charge != once).then(|| format!("expected one charge of {cents} cents, found {charge:?}"))
}

fn check_refunded(charge: &Charge, cents: u64) -> Option<String> {
    let back = Charge { charges: 1, charged: cents, refunds: 1, refunded: cents };
    let is_right = *charge == Charge::default() || *charge == back;
    (!is_right).then(|| format!("expected a refund of {cents} cents, found {charge:?}"))
}

fn check_taken(movement: &StockMovement, purchase: &Purchase) -> Option<String> {
    let sku = purchase.sku.clone();
    let taken = u64::from(purchase.quantity);
    let once = StockMovement { sku, takes: 1, taken, returns: 0, returned: 0 };
    (*movement != once).then(|| format!("expected {once:?}, found {movement:?}"))
}

fn check_put_back(movement: &StockMovement, purchase: &Purchase) -> Option<String> {
    let sku = purchase.sku.clone();
    let taken = u64::from(purchase.quantity);
    let back = StockMovement { sku, takes: 1, taken, returns: 1, returned: taken };
    let is_right = *movement == StockMovement::default() || *movement == back;
    (!is_right).then(|| format!("expected nothing, or {back:?}, found {movement:?}"))
}

fn check_sent(parcel: &Parcel, purchase: &Purchase, number: &str) -> Option<String> {
    let sku = purchase.sku.clone();
    let units = u64::from(purchase.quantity);
    let once = Parcel { number: number.to_owned(), sku, parcels: 1, units };
    (*parcel != once).then(|| format!("expected {once:?}, found {parcel:?}"))
}

fn check_not_sent(parcel: &Parcel) -> Option<String> {
    (*parcel != Parcel::default()).then(|| format!("undone, but sent: {parcel:?}"))
}

/// Checks for each product that the initial stock, `shelf`, is the sum of what is left and what was
/// taken and not put back. Returns a sentence for each product whose units do not add up.
fn check_stock(stock: &Inventory, shelf: u32) -> Vec<String> {
    let mut taken_units: BTreeMap<&str, u64> = BTreeMap::new();
    let mut errors = Vec::new();
    for StockMovement { sku, taken, returned, .. } in stock.takings.lines.values() {
        *taken_units.entry(sku).or_default() += taken.saturating_sub(*returned);
    }
    for (sku, left) in &stock.left {
        let taken = taken_units.remove(&**sku).unwrap_or_default();
        if u64::from(*left) + taken != u64::from(shelf) {
            errors.push(format!("{sku}: {shelf} units, {taken} taken, but {left} left"));
        }
    }
    for sku in taken_units.into_keys() {
        errors.push(format!("{sku}: taken, but not a product of the shop"));
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHELF: u32 = 10;

    fn book<T, const N: usize>(lines: [(&str, T); N]) -> Book<T> {
        Book { asked: 0, lines: lines.map(|(id, line)| (id.to_owned(), line)).into() }
    }

    /// Returns two orders and books that agree with them. One order was completed, and one was
    /// undone after all steps before the parcel.
    fn matching_books() -> (BTreeMap<String, CustomerResult>, Books) {
        let purchase = |quantity, cents| Purchase {
            customer: "ada".to_owned(),
            sku: "tea".to_owned(),
            quantity,
            cents,
        };
        let kept = purchase(2, 500);
        let undone = purchase(3, 700);
        let order = |purchase: &Purchase, standing, (confirmed, cancelled)| Order {
            purchase: purchase.clone(),
            standing,
            parcel: (confirmed > 0).then(|| "parcel-1".to_owned()),
            saga: "00".to_owned(),
            placed: 1,
            confirmed,
            cancelled,
        };
        let charge = |charged, refunds, refunded| Charge { charges: 1, charged, refunds, refunded };
        let movement = |taken, returns, returned| StockMovement {
            sku: "tea".to_owned(),
            takes: 1,
            taken,
            returns,
            returned,
        };
        let parcel =
            Parcel { number: "parcel-1".to_owned(), sku: "tea".to_owned(), parcels: 1, units: 2 };
        let books = Books {
            orders: book([
                ("kept", order(&kept, OrderState::Confirmed, (1, 0))),
                ("undone", order(&undone, OrderState::Cancelled, (0, 1))),
            ]),
            payment: book([("kept", charge(500, 0, 0)), ("undone", charge(700, 1, 700))]),
            stock: Inventory {
                left: [("tea".to_owned(), 8)].into(),
                takings: book([("kept", movement(2, 0, 0)), ("undone", movement(3, 1, 3))]),
            },
            shipping: book([("kept", parcel)]),
        };
        let completed = CheckoutOutcome::Completed { parcel: "parcel-1".to_owned() };
        let compensated = CheckoutOutcome::Compensated { cause: "declined by the bank".to_owned() };
        let results = [
            ("kept".to_owned(), CustomerResult { purchase: kept, outcome: completed }),
            ("undone".to_owned(), CustomerResult { purchase: undone, outcome: compensated }),
        ];
        (results.into(), books)
    }

    // Goal: the audit reports nothing if the books agree, even if a checkout was refused before any
    // service received it.
    // Method: the books of two orders, and again without all lines of the undone order.
    #[test]
    fn matching_books_have_no_errors() {
        let (results, books) = matching_books();
        assert_eq!(audit(&results, &books, SHELF), Vec::<String>::new());
        for forget in [
            |books: &mut Books| drop(books.orders.lines.remove("undone")),
            |books: &mut Books| _ = books.payment.lines.remove("undone"),
            |books: &mut Books| drop(books.stock.takings.lines.remove("undone")),
        ] {
            let mut books = books.clone();
            forget(&mut books);
            assert_eq!(audit(&results, &books, SHELF), Vec::<String>::new());
        }
    }

    /// A way to make the books wrong, and the order or product that the audit must name.
    type Change = (&'static str, fn(&mut Books));

    // Goal: the audit finds every kind of contradiction, even if the sums are correct, and names
    // the order or product.
    // Method: books that agree, with a different change each time.
    #[test]
    fn every_mismatch_is_found() {
        let changes: [Change; 21] = [
            ("kept", |books| drop(books.orders.lines.remove("kept"))),
            ("kept", |books| _ = books.payment.lines.remove("kept")),
            ("kept", |books| drop(books.shipping.lines.remove("kept"))),
            ("kept", |books| {
                books.orders.lines.get_mut("kept").unwrap().standing = OrderState::Placed
            }),
            ("kept", |books| books.orders.lines.get_mut("kept").unwrap().confirmed = 2),
            ("kept", |books| books.orders.lines.get_mut("kept").unwrap().placed = 2),
            ("kept", |books| books.orders.lines.get_mut("kept").unwrap().parcel = None),
            ("kept", |books| books.orders.lines.get_mut("kept").unwrap().purchase.cents = 501),
            ("kept", |books| books.payment.lines.get_mut("kept").unwrap().charges = 2),
            ("kept", |books| books.payment.lines.get_mut("kept").unwrap().charged = 501),
            ("kept", |books| books.payment.lines.get_mut("kept").unwrap().refunds = 1),
            ("kept", |books| books.stock.takings.lines.get_mut("kept").unwrap().takes = 2),
            ("kept", |books| books.shipping.lines.get_mut("kept").unwrap().parcels = 2),
            ("kept", |books| books.shipping.lines.get_mut("kept").unwrap().units = 3),
            ("undone", |books| books.orders.lines.get_mut("undone").unwrap().cancelled = 0),
            ("undone", |books| books.payment.lines.get_mut("undone").unwrap().refunded = 699),
            ("undone", |books| books.stock.takings.lines.get_mut("undone").unwrap().returns = 0),
            ("undone", |books| {
                books
                    .shipping
                    .lines
                    .insert("undone".to_owned(), Parcel { parcels: 1, ..<_>::default() });
            }),
            ("tea", |books| *books.stock.left.get_mut("tea").unwrap() = 7),
            ("more", |books| {
                books.payment.lines.insert("more".to_owned(), Charge::default());
            }),
            // Two errors that cancel each other out in the sums.
            ("kept", |books| {
                books.payment.lines.get_mut("kept").unwrap().charged = 400;
                books.payment.lines.get_mut("undone").unwrap().charged = 800;
            }),
        ];
        let (results, matching) = matching_books();
        for (place, (named, change)) in changes.into_iter().enumerate() {
            let mut books = matching.clone();
            change(&mut books);
            let errors = audit(&results, &books, SHELF);
            let named = format!("{named}: ");
            assert!(errors.iter().any(|error| error.starts_with(&named)), "{place}: {errors:?}");
        }
    }

    // Goal: an order that is stuck, or whose result is unknown, is reported whatever the books
    // contain.
    #[test]
    fn unfinished_orders_are_reported() {
        let (results, books) = matching_books();
        let cause = "no answer".to_owned();
        let stuck = CheckoutOutcome::Stuck { cause: cause.clone() };
        for outcome in [stuck, CheckoutOutcome::Unknown { last: cause }] {
            let mut results = results.clone();
            results.get_mut("kept").unwrap().outcome = outcome;
            let errors = audit(&results, &books, SHELF);
            assert!(matches!(&errors[..], [one] if one.contains("no answer")), "{errors:?}");
        }
    }
}
