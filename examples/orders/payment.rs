//! The service that charges customers.

use std::collections::BTreeMap;

use actix_web::web::{self, Data, Json, Path};
use consensus_actors::{
    Node, Result,
    prelude::*,
    saga::{FromSaga, Guard, Guarded, Request},
};

use super::{
    ShopSettings,
    book::{self, Book, ORDERS_MAX, PAGE},
    draw::draw,
    serve::Routes,
};

/// The amount of a charge.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Bill {
    pub(crate) cents: u64,
}

/// The money charged and refunded for an order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Deterministic)]
pub(crate) struct Charge {
    /// How often the customer was charged. The correct number is 1.
    pub(crate) charges: u32,
    /// The total amount charged, in cents.
    pub(crate) charged: u64,
    /// How often the customer got a refund.
    pub(crate) refunds: u32,
    /// The total amount refunded, in cents.
    pub(crate) refunded: u64,
}

/// The charges of all orders. A real service would use a database for this, which would contain the
/// guard too.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
pub(crate) struct Payment {
    charges: BTreeMap<String, Charge>,
    asked: u64,
    guard: Guard,
}

#[replicated]
impl Payment {
    /// Charges for an order, unless the bank declines it.
    #[command]
    fn charge(&mut self, of: Request, order: String, cents: u64, declined: bool) -> Guarded<u64> {
        self.asked += 1;
        self.guard.act(of, || {
            if declined {
                return Err("declined by the bank");
            }
            if self.charges.len() >= ORDERS_MAX {
                return Err("the book of charges is full");
            }
            let charge = self.charges.entry(order).or_default();
            // The guard runs this only once for a step, which the audit checks by this count.
            charge.charges += 1;
            charge.charged += cents;
            Ok(cents)
        })
    }

    /// Refunds the charge of an order.
    #[command]
    fn refund(&mut self, of: Request, order: String) -> Guarded<()> {
        self.asked += 1;
        // The guard refunds only once, and only if the charge was made. `cents` is what `charge`
        // returned.
        self.guard.undo(of, |cents: u64| {
            let charge = self.charges.get_mut(&order).ok_or("the order was never charged")?;
            charge.refunds += 1;
            charge.refunded += cents;
            Ok::<_, &str>(())
        })
    }

    /// Returns the number of requests for charges and refunds.
    #[query]
    fn asked(&self) -> u64 {
        self.asked
    }

    /// Returns a page of the book, starting after the order `after`.
    #[query]
    fn page(&self, after: String, limit: u32) -> Vec<(String, Charge)> {
        book::page(&self.charges, &after, limit)
    }
}

/// The bank. It gives the same answer for an order each time, on every node.
#[derive(Clone)]
struct Bank {
    settings: ShopSettings,
}

impl Bank {
    fn declines(&self, order: &str) -> bool {
        let ShopSettings { decline, seed, .. } = self.settings;
        decline > 0 && draw(seed, order).is_multiple_of(decline)
    }
}

/// Hosts the replicated charges on a node, and returns the HTTP routes for the saga and the audit.
pub(crate) async fn host(node: &Node, settings: &ShopSettings) -> Result<Routes> {
    let payment = Data::new(node.host::<Payment>("payment").await?);
    let bank = Data::new(Bank { settings: settings.clone() });
    Ok(Routes::new(move |app| {
        app.app_data(payment.clone())
            .app_data(bank.clone())
            .route("/orders/{id}/charge", web::post().to(charge))
            .route("/orders/{id}/refund", web::post().to(refund))
            .route("/books", web::get().to(books));
    }))
}

/// Handles the saga's step `charge`. The bank stands for an outside system, so it is asked here,
/// and the replicated command only gets its decision. `of` identifies the step, so that a repeated
/// request charges nothing more.
async fn charge(
    FromSaga(of): FromSaga,
    payment: Data<PaymentClient>,
    bank: Data<Bank>,
    order: Path<String>,
    bill: Json<Bill>,
) -> Result<Guarded<u64>> {
    let declined = bank.declines(&order);
    payment.charge(of, order.into_inner(), bill.cents, declined).await
}

async fn refund(
    FromSaga(of): FromSaga,
    payment: Data<PaymentClient>,
    order: Path<String>,
) -> Result<Guarded<()>> {
    payment.refund(of, order.into_inner()).await
}

async fn books(payment: Data<PaymentClient>) -> Result<Json<Book<Charge>>> {
    let asked = payment.asked().await?;
    book::read(asked, async |after| payment.page(after, PAGE).await).await.map(Json)
}
