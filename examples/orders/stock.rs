//! The service that manages the stock.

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
    serve::{PAUSE, Routes},
};

/// The products that the shop sells.
pub(crate) const SKUS: [&str; 4] = ["cocoa", "coffee", "mate", "tea"];

/// The product and quantity of an order.
#[derive(Clone, Debug, Serialize, Deserialize, Deterministic)]
pub(crate) struct Goods {
    pub(crate) sku: String,
    pub(crate) quantity: u32,
}

/// The goods taken from the shelf for an order, and those put back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Deterministic)]
pub(crate) struct StockMovement {
    pub(crate) sku: String,
    /// How often goods were taken. The correct number is 1.
    pub(crate) takes: u32,
    /// The total number of units taken.
    pub(crate) taken: u64,
    /// How often goods were put back.
    pub(crate) returns: u32,
    /// The total number of units put back.
    pub(crate) returned: u64,
}

/// The shelf, and the goods taken from it for each order. A real service would use a database for
/// this, which would contain the guard too.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
pub(crate) struct Stock {
    /// The number of units left of each product.
    left: BTreeMap<String, u32>,
    takings: BTreeMap<String, StockMovement>,
    asked: u64,
    guard: Guard,
}

#[replicated]
impl Stock {
    /// Fills the shelf on the first call. Later calls do nothing.
    #[command]
    fn fill(&mut self, units: u32) {
        if self.left.is_empty() {
            self.left = SKUS.map(|sku| (sku.to_owned(), units)).into();
        }
    }

    /// Takes goods from the shelf.
    #[command]
    fn take(&mut self, of: Request, order: String, goods: Goods) -> Guarded<u32> {
        let Goods { sku, quantity } = goods;
        self.asked += 1;
        // The guard gives a repeated request its first answer, and keeps the quantity for
        // `put_back`.
        self.guard.act(of, || {
            let left = self.left.get_mut(&sku).ok_or_else(|| format!("{sku:?} is not sold"))?;
            if self.takings.len() >= ORDERS_MAX {
                return Err("the book of takings is full".to_owned());
            }
            // Check before changing the state: changes are kept even if the effect then fails.
            *left = left.checked_sub(quantity).ok_or("not enough in stock")?;
            let movement = self.takings.entry(order).or_default();
            movement.sku = sku;
            movement.takes += 1;
            movement.taken += u64::from(quantity);
            Ok(quantity)
        })
    }

    /// Puts back the goods taken for an order.
    #[command]
    fn put_back(&mut self, of: Request, order: String) -> Guarded<()> {
        self.asked += 1;
        // The guard runs this only once, and only if goods were taken. `quantity` is what `take`
        // returned.
        self.guard.undo(of, |quantity: u32| {
            let movement = self.takings.get_mut(&order).ok_or("nothing was taken for the order")?;
            let left = self.left.get_mut(&movement.sku).ok_or("the shelf is gone")?;
            *left += quantity;
            movement.returns += 1;
            movement.returned += u64::from(quantity);
            Ok::<_, &str>(())
        })
    }

    /// Returns the number of units left of each product.
    #[query]
    fn shelf(&self) -> BTreeMap<String, u32> {
        self.left.clone()
    }

    /// Returns the number of requests to take goods or put them back.
    #[query]
    fn asked(&self) -> u64 {
        self.asked
    }

    /// Returns a page of the book, starting after the order `after`.
    #[query]
    fn page(&self, after: String, limit: u32) -> Vec<(String, StockMovement)> {
        book::page(&self.takings, &after, limit)
    }
}

/// The content of the service's `/books`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Inventory {
    pub(crate) left: BTreeMap<String, u32>,
    pub(crate) takings: Book<StockMovement>,
}

/// Hosts the service on a node, and fills the shelf before the service takes requests.
pub(crate) async fn host(node: &Node, settings: &ShopSettings) -> Result<Routes> {
    let stock = node.host::<Stock>("stock").await?;
    while let Err(error) = stock.fill(settings.shelf).await {
        // Most of the other nodes are still starting. It is safe to retry.
        tracing::warn!("the shelf is not filled yet: {error}");
        tokio::time::sleep(PAUSE).await;
    }
    let stock = Data::new(stock);
    Ok(Routes::new(move |app| {
        app.app_data(stock.clone())
            .route("/orders/{id}/take", web::post().to(take))
            .route("/orders/{id}/put-back", web::post().to(put_back))
            .route("/books", web::get().to(books));
    }))
}

async fn take(
    FromSaga(of): FromSaga,
    stock: Data<StockClient>,
    order: Path<String>,
    goods: Json<Goods>,
) -> Result<Guarded<u32>> {
    stock.take(of, order.into_inner(), goods.into_inner()).await
}

async fn put_back(
    FromSaga(of): FromSaga,
    stock: Data<StockClient>,
    order: Path<String>,
) -> Result<Guarded<()>> {
    stock.put_back(of, order.into_inner()).await
}

async fn books(stock: Data<StockClient>) -> Result<Json<Inventory>> {
    let asked = stock.asked().await?;
    let takings = book::read(asked, async |after| stock.page(after, PAGE).await).await?;
    Ok(Json(Inventory { left: stock.shelf().await?, takings }))
}
