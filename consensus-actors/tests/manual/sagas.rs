//! The code in `docs/sagas.md` that no example has.

use actix_web::{App, HttpResponse, web};
use consensus_actors::{
    prelude::*,
    saga::{Guard, Guarded, LockKeys, Request, Saga, SagaCx, StepOutcome, Undo, http::Once},
};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Stock {
    left: u32,
    guard: Guard,
}

#[replicated]
impl Stock {
    #[command]
    fn take(&mut self, request: Request, count: u32) -> Guarded<u32> {
        self.guard.act(request, || {
            self.left = self.left.checked_sub(count).ok_or("not enough in stock")?;
            Ok::<_, &str>(count)
        })
    }

    #[command]
    fn put_back(&mut self, request: Request) -> Guarded<()> {
        // The closure receives the output of `take`.
        self.guard.undo(request, |taken: u32| {
            self.left += taken;
            Ok::<_, &str>(())
        })
    }

    #[query]
    fn left(&self) -> u32 {
        self.left
    }
}

struct Services {
    stock: StockClient,
    wallet: StockClient,
    carrier: Carrier,
}

struct Carrier;

impl Carrier {
    async fn book(&self, idempotency_key: String, count: u32) -> StepOutcome<String> {
        StepOutcome::Done("parcel-1".to_owned())
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct PlaceOrder {
    count: u32,
    cents: u32,
}

#[saga(version = 1, deadline = "2m")]
impl PlaceOrder {
    #[step(undo = put_back)]
    async fn take(&self, cx: &SagaCx) -> StepOutcome<u32> {
        cx.get::<Services>().stock.take(cx.request(), self.count).await.into()
    }

    async fn put_back(&self, cx: &SagaCx) -> Undo {
        cx.get::<Services>().stock.put_back(cx.request()).await.into()
    }

    #[step(undo = refund, timeout = "10s")]
    async fn charge(&self, cx: &SagaCx) -> StepOutcome<u32> {
        cx.get::<Services>().wallet.take(cx.request(), self.cents).await.into()
    }

    async fn refund(&self, cx: &SagaCx) -> Undo {
        cx.get::<Services>().wallet.put_back(cx.request()).await.into()
    }

    // The parameter `take` receives the output of the step `take`.
    #[step(pivot)]
    async fn ship(&self, cx: &SagaCx, take: &u32) -> StepOutcome<String> {
        cx.get::<Services>().carrier.book(cx.key().to_string(), *take).await
    }
}

async fn start(node: &Node, services: Services) -> consensus_actors::Result {
    let sagas = node.sagas("orders").with(services).register::<PlaceOrder>().await?;

    let run = sagas.start(PlaceOrder { count: 2, cents: 30 }).await?;
    match run.wait().await? {
        Saga::Completed(shipment) => println!("shipped: {shipment}"),
        Saga::Compensated { failed, cause } => println!("undone because of {failed:?}: {cause}"),
        Saga::Stuck { hint, .. } => println!("needs an operator: {hint}"),
        Saga::Abandoned => println!("an operator gave it up"),
    }
    Ok(())
}

#[derive(Clone, Serialize, Deserialize)]
struct Renewal {
    account: u64,
}

#[saga(version = 1, holds = keys)]
impl Renewal {
    fn keys(&self) -> LockKeys {
        LockKeys::waiting([format!("account-{}", self.account)])
    }

    #[step(pivot, timeout = "10m")]
    async fn order(&self, cx: &SagaCx) -> StepOutcome<String> {
        cx.saga(PlaceOrder { count: 1, cents: 15 }).await
    }
}

async fn services_with_stock(count: u32) -> Services {
    std::future::pending().await
}

async fn test() {
    PlaceOrder { count: 2, cents: 30 }
        .test()
        .with(async || services_with_stock(10).await)
        .check(async |services: &Services, ended: &Saga<String>| {
            let expected = if matches!(ended, Saga::Completed(_)) { 8 } else { 10 };
            let left = services.stock.left().await.unwrap();
            if left == expected { Ok(()) } else { Err(format!("{left} are left, not {expected}")) }
        })
        .all()
        .await
        .unwrap();
}

async fn serve(node: Node) -> consensus_actors::Result {
    let book = HttpResponse::Ok;
    let cancel = HttpResponse::Ok;
    let once = Once::host(&node, "hotel-requests").await?;
    let app = App::new().service(
        web::scope("/rooms")
            .wrap(once)
            .route("/book", web::post().to(book))
            .route("/cancel", web::post().to(cancel)),
    );
    Ok(())
}

#[cfg(feature = "postgres")]
mod postgres {
    use consensus_actors::saga::{Request, StepOutcome};

    async fn take(request: Request, sku: &str) -> Result<(), Box<dyn std::error::Error>> {
        use consensus_actors::saga::postgres::{Abort, Barrier, Database};

        // At startup, create the barrier's tables. Several processes may do so at once.
        let database = Database::new("host=localhost user=shop")?;
        let barrier = Barrier::default();
        barrier.create(&database.connect().await?).await?;

        // For each request:
        let mut client = database.connect().await?;
        let outcome: StepOutcome<u32> = barrier
            .act(&mut client, request, async |transaction| {
                let take = "UPDATE stock SET count = count - 1 WHERE sku = $1 AND count > 0";
                if transaction.execute(take, &[&sku]).await? == 0 {
                    return Err(Abort::rejected("none left"));
                }
                Ok(1)
            })
            .await
            .into();
        Ok(())
    }
}
