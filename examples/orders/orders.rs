//! The service that takes orders and runs their sagas.

use std::{collections::BTreeMap, time::Duration};

use actix_web::{
    HttpResponse,
    http::StatusCode,
    web::{self, Data, Json, Path},
};
use consensus_actors::{
    Node,
    prelude::*,
    saga::{Guard, Guarded, Request, Saga, Sagas},
};
use serde_json::{Value, json};

use super::{
    book::{self, Book, ORDERS_MAX, PAGE},
    checkout::{Checkout, Purchase},
    layout::Layout,
    serve::{Refusal, Routes},
    services::Services,
};

/// The name of the group that stores the sagas' logs.
pub(crate) const CHECKOUT: &str = "checkout";

/// The maximum time that a customer's request waits for the result. After that, the customer has to
/// ask again.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// The maximum quantity of an order.
const QUANTITY_MAX: u32 = 1_000;

/// The maximum price of an order.
const CENTS_MAX: u64 = 100_000_000;

/// The maximum length of an order's id and of other texts.
const TEXT_BYTES_MAX: usize = 64;

/// The state of an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Deterministic)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OrderState {
    /// Its checkout is in progress.
    Placed,
    /// Its parcel has been sent.
    Confirmed,
    /// Everything done for it has been undone.
    Cancelled,
}

/// An order in the book.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Deterministic)]
pub(crate) struct Order {
    pub(crate) purchase: Purchase,
    pub(crate) standing: OrderState,
    pub(crate) parcel: Option<String>,
    /// The id of its saga.
    pub(crate) saga: String,
    /// How often it was placed, confirmed and cancelled. None of these may exceed 1.
    pub(crate) placed: u32,
    pub(crate) confirmed: u32,
    pub(crate) cancelled: u32,
}

/// The book of orders. A real service would use a database for this, which would contain the guard
/// too.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
pub(crate) struct Orders {
    orders: BTreeMap<String, Order>,
    asked: u64,
    guard: Guard,
}

#[replicated]
impl Orders {
    /// Places an order.
    #[command]
    fn place(&mut self, of: Request, id: String, purchase: Purchase) -> Guarded<()> {
        self.asked += 1;
        self.guard.act(of, || {
            if self.orders.len() >= ORDERS_MAX {
                return Err("the book of orders is full");
            }
            let order = Order {
                purchase,
                standing: OrderState::Placed,
                parcel: None,
                saga: format!("{:032x}", of.key.saga.0),
                placed: 0,
                confirmed: 0,
                cancelled: 0,
            };
            // If the guard ever let a repeat through, the audit would see it in this count.
            self.orders.entry(id).or_insert(order).placed += 1;
            Ok(())
        })
    }

    /// Cancels an order that was placed.
    #[command]
    fn cancel(&mut self, of: Request, id: String) -> Guarded<()> {
        self.asked += 1;
        self.guard.undo(of, |(): ()| {
            let order = self.orders.get_mut(&id).ok_or("there is no such order")?;
            order.standing = OrderState::Cancelled;
            order.cancelled += 1;
            Ok::<_, &str>(())
        })
    }

    /// Confirms an order whose parcel has been sent.
    #[command]
    fn confirm(&mut self, of: Request, id: String, parcel: String) -> Guarded<String> {
        self.asked += 1;
        self.guard.act(of, || {
            let order = self.orders.get_mut(&id).ok_or("there is no such order")?;
            order.standing = OrderState::Confirmed;
            order.parcel = Some(parcel.clone());
            order.confirmed += 1;
            Ok::<_, &str>(parcel)
        })
    }

    /// Returns an order.
    #[query]
    fn find(&self, id: String) -> Option<Order> {
        self.orders.get(&id).cloned()
    }

    /// Returns the number of requests to place, cancel or confirm an order.
    #[query]
    fn asked(&self) -> u64 {
        self.asked
    }

    /// Returns a page of the book, starting after the order `after`.
    #[query]
    fn page(&self, after: String, limit: u32) -> Vec<(String, Order)> {
        book::page(&self.orders, &after, limit)
    }
}

/// Hosts the book of orders and the checkout sagas on a node, and returns the service's HTTP
/// routes.
pub(crate) async fn host(node: &Node, layout: Layout) -> consensus_actors::Result<Routes> {
    let orders = node.host::<Orders>("orders").await?;
    // The steps of a checkout get these two clients with `cx.get`.
    let sagas = node.sagas(CHECKOUT).with(orders.clone()).with(Services::new(layout)?);
    let sagas = Data::new(sagas.register::<Checkout>().await?);
    let orders = Data::new(orders);
    Ok(Routes::new(move |app| {
        app.app_data(orders.clone())
            .app_data(sagas.clone())
            .route("/orders/{id}", web::post().to(place))
            .route("/orders/{id}", web::get().to(show))
            .route("/books", web::get().to(books));
    }))
}

/// Starts the checkout of an order, and answers with its result, or with 202 if it is still in
/// progress after `ANSWER_WITHIN`. A customer without a result repeats the request on any node. The
/// order's id is the saga's idempotency key, so a repeat only waits for the same checkout.
async fn place(
    sagas: Data<Sagas>,
    id: Path<String>,
    body: Result<web::Bytes, actix_web::Error>,
) -> Result<HttpResponse, Refusal> {
    let purchase = body.and_then(|body| parse_purchase(&body)).map_err(|error| {
        let message = format!("the order cannot be read: {error}; send {EXAMPLE}");
        Refusal::new(StatusCode::BAD_REQUEST, message)
    })?;
    check(&id, &purchase).map_err(|why| Refusal::new(StatusCode::BAD_REQUEST, why))?;
    let order = id.into_inner();
    let input = Checkout { order: order.clone(), purchase };
    let run = sagas.start_once(&order, input).await.map_err(|error| match error.code() {
        Code::KeyReused => {
            let message = format!(
                "order {order:?} was already placed with other contents; use a new id for this \
                 one"
            );
            Refusal::new(StatusCode::CONFLICT, message)
        }
        _ => error.into(),
    })?;
    // The saga continues even if no request waits for it.
    let ended = match tokio::time::timeout(ANSWER_WITHIN, run.wait()).await {
        Ok(ended) => Some(ended?),
        Err(_) => None,
    };
    let mut answer = json!({ "order": order, "saga": format!("{:032x}", run.id().0) });
    let (status, rest) = describe_result(ended);
    if let (Some(answer), Value::Object(rest)) = (answer.as_object_mut(), rest) {
        answer.extend(rest);
    }
    Ok(HttpResponse::build(status).json(answer))
}

fn parse_purchase(body: &[u8]) -> actix_web::Result<Purchase> {
    // Some editors save JSON with a byte order mark.
    let json = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    Ok(serde_json::from_slice(json)?)
}

/// Returns the HTTP status and the JSON fields that tell a customer the result of a checkout.
/// `None` stands for one that is still in progress: its 202 tells the customer to ask again.
fn describe_result(ended: Option<Saga<String>>) -> (StatusCode, Value) {
    match ended {
        None => (StatusCode::ACCEPTED, json!({ "standing": "under_way" })),
        Some(Saga::Completed(parcel)) => {
            (StatusCode::OK, json!({ "standing": "completed", "parcel": parcel }))
        }
        Some(Saga::Compensated { failed, cause }) => {
            let rest = json!({ "standing": "compensated", "failed": failed, "cause": cause });
            (StatusCode::OK, rest)
        }
        Some(Saga::Stuck { step, cause, .. }) => {
            (StatusCode::OK, json!({ "standing": "stuck", "step": step, "cause": cause }))
        }
        Some(Saga::Abandoned) => (StatusCode::OK, json!({ "standing": "abandoned" })),
    }
}

/// An example of an order's JSON.
const EXAMPLE: &str = r#"{"customer":"ada","sku":"tea","quantity":2,"cents":1200}"#;

/// Validates an order before its saga starts. The error is a message for the customer. The id must
/// be plain text because the steps put it into the URLs of other services.
fn check(id: &str, purchase: &Purchase) -> Result<(), String> {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || character == '-';
    let Purchase { customer, sku, quantity, cents } = purchase;
    let is_valid_id = (1..=TEXT_BYTES_MAX).contains(&id.len()) && id.chars().all(is_plain);
    if !is_valid_id {
        return Err(format!(
            "{id:?} is not an order id; use up to {TEXT_BYTES_MAX} letters, digits and hyphens"
        ));
    }
    for (name, text) in [("customer", customer), ("sku", sku)] {
        if text.is_empty() || text.len() > TEXT_BYTES_MAX {
            return Err(format!("the {name} must have 1 to {TEXT_BYTES_MAX} bytes, not {text:?}"));
        }
    }
    if !(1..=QUANTITY_MAX).contains(quantity) {
        return Err(format!("the quantity is {quantity}; order 1 to {QUANTITY_MAX} units"));
    }
    if !(1..=CENTS_MAX).contains(cents) {
        return Err(format!("the price is {cents} cents; it must be 1 to {CENTS_MAX} cents"));
    }
    Ok(())
}

async fn show(orders: Data<OrdersClient>, id: Path<String>) -> Result<Json<Order>, Refusal> {
    let id = id.into_inner();
    let found = orders.find(id.clone()).await?;
    found.map(Json).ok_or_else(|| {
        let message = format!("there is no order {id:?}; place it: POST /orders/{id}");
        Refusal::new(StatusCode::NOT_FOUND, message)
    })
}

async fn books(orders: Data<OrdersClient>) -> Result<Json<Book<Order>>, Refusal> {
    let asked = orders.asked().await?;
    Ok(Json(book::read(asked, async |after| orders.page(after, PAGE).await).await?))
}
