//! Parcels in a replicated actor. In this example it has only one node.

use std::collections::BTreeMap;

use consensus_actors::{
    Result,
    prelude::*,
    saga::{Guard, Guarded, Request},
};

use super::{
    super::{
        book::{self, Book, ORDERS_MAX, PAGE},
        stock::Goods,
    },
    Parcel,
};

/// The parcels that were sent.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
pub(super) struct Parcels {
    parcels: BTreeMap<String, Parcel>,
    asked: u64,
    guard: Guard,
}

#[replicated]
impl Parcels {
    /// Sends the goods of an order, and returns the number of the parcel.
    #[command]
    fn ship(&mut self, of: Request, order: String, goods: Goods) -> Guarded<String> {
        self.asked += 1;
        // The guard gives a repeated request its first answer. If it ever let one through, the
        // audit would see that in `parcel.parcels`.
        self.guard.act(of, || {
            let count = self.parcels.len();
            if count >= ORDERS_MAX {
                return Err("the book of parcels is full");
            }
            let parcel = self.parcels.entry(order).or_default();
            parcel.number = format!("parcel-{}", count + 1);
            parcel.sku = goods.sku;
            parcel.parcels += 1;
            parcel.units += u64::from(goods.quantity);
            Ok(parcel.number.clone())
        })
    }

    /// Returns the number of requests to send something.
    #[query]
    fn asked(&self) -> u64 {
        self.asked
    }

    /// Returns a page of the book, starting after the order `after`.
    #[query]
    fn page(&self, after: String, limit: u32) -> Vec<(String, Parcel)> {
        book::page(&self.parcels, &after, limit)
    }
}

/// Reads the whole book.
pub(super) async fn book(parcels: &ParcelsClient) -> Result<Book<Parcel>> {
    let asked = parcels.asked().await?;
    book::read(asked, async |after| parcels.page(after, PAGE).await).await
}
