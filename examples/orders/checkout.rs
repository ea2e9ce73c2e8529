//! The saga: the steps of a checkout, and how to undo them.

use consensus_actors::{
    prelude::*,
    saga::{SagaCx, StepOutcome, Undo},
};

use super::{
    layout::Service, orders::OrdersClient, payment::Bill, services::Services, stock::Goods,
};

/// The goods that a customer orders.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Deterministic)]
#[serde(deny_unknown_fields)]
pub(crate) struct Purchase {
    pub(crate) customer: String,
    pub(crate) sku: String,
    pub(crate) quantity: u32,
    /// The total price.
    pub(crate) cents: u64,
}

impl Purchase {
    fn goods(&self) -> Goods {
        Goods { sku: self.sku.clone(), quantity: self.quantity }
    }
}

/// A checkout. It places the order, reserves the goods and charges the customer at the same time,
/// sends a parcel, and confirms the order. If it fails before the parcel, everything is undone.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Checkout {
    pub(crate) order: String,
    pub(crate) purchase: Purchase,
}

// Services that crash are restarted automatically. So steps and compensations are retried for half
// an hour before an operator is needed. A checkout that misses its deadline is undone and the
// customer gets the money back, unless the parcel may have been sent. `concurrency` bounds the
// connections to a service that hangs, and the load on it when it is back.
#[saga(version = 1, deadline = "60s", lock = "saga.lock")]
impl Checkout {
    /// The book of orders is replicated by the nodes that run the sagas, so it is called directly.
    #[step(undo = cancel, retry(max = 2000, backoff = "50ms..2s"))]
    async fn place(&self, cx: &SagaCx) -> StepOutcome<()> {
        let order = self.order.clone();
        let purchase = self.purchase.clone();
        cx.get::<OrdersClient>().place(cx.request(), order, purchase).await.into()
    }

    async fn cancel(&self, cx: &SagaCx) -> Undo {
        cx.get::<OrdersClient>().cancel(cx.request(), self.order.clone()).await.into()
    }

    #[step(undo = put_back, after(place), concurrency = 128, retry(max = 2000, backoff = "50ms..2s"))]
    async fn reserve(&self, cx: &SagaCx) -> StepOutcome<u32> {
        let endpoint = (Service::Stock, "take");
        cx.get::<Services>().request(cx, endpoint, &self.order, &self.purchase.goods()).await
    }

    async fn put_back(&self, cx: &SagaCx) -> Undo {
        let endpoint = (Service::Stock, "put-back");
        cx.get::<Services>().request::<()>(cx, endpoint, &self.order, &()).await.into()
    }

    #[step(undo = refund, after(place), concurrency = 128, retry(max = 2000, backoff = "50ms..2s"))]
    async fn charge(&self, cx: &SagaCx) -> StepOutcome<u64> {
        let endpoint = (Service::Payment, "charge");
        let bill = Bill { cents: self.purchase.cents };
        cx.get::<Services>().request(cx, endpoint, &self.order, &bill).await
    }

    async fn refund(&self, cx: &SagaCx) -> Undo {
        let endpoint = (Service::Payment, "refund");
        cx.get::<Services>().request::<()>(cx, endpoint, &self.order, &()).await.into()
    }

    /// Nothing is undone once the parcel may have been sent.
    #[step(pivot, concurrency = 128, retry(backoff = "50ms..2s"))]
    async fn ship(&self, cx: &SagaCx) -> StepOutcome<String> {
        let endpoint = (Service::Shipping, "ship");
        cx.get::<Services>().request(cx, endpoint, &self.order, &self.purchase.goods()).await
    }

    #[step(retriable, retry(backoff = "50ms..2s"))]
    async fn confirm(&self, cx: &SagaCx, ship: &str) -> StepOutcome<String> {
        let order = self.order.clone();
        let parcel = ship.to_owned();
        cx.get::<OrdersClient>().confirm(cx.request(), order, parcel).await.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: the documentation shows the current steps of the saga.
    // Method: look for the output of `orders graph` in it.
    #[test]
    fn the_page_shows_the_steps() {
        let page = include_str!("README.md");
        assert!(page.contains(&Checkout::graph().mermaid()), "run `orders graph`, and paste it");
    }
}
