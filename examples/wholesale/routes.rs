//! The routes of the shop.

use consensus_actors::{
    Keyspace, Result, Role,
    http::{HttpResponse, web},
    prelude::*,
};
use serde_json::json;

use crate::{
    rows::UnknownItem,
    shop::{self, NewOrder, Payment, Shop},
    sums,
};

type ShopData = web::Data<Keyspace<Shop>>;
type WarehouseNumber = web::Path<u32>;

pub(crate) fn add(node: &Node, shop: Keyspace<Shop>) -> Result {
    let shop = web::Data::new(shop);
    node.routes(move |config| {
        config.app_data(shop.clone());
        config.route("/warehouses/{number}", Role::Operate, web::put().to(open));
        config.route("/warehouses/{number}/orders", Role::Write, web::post().to(place));
        config.route("/warehouses/{number}/payments", Role::Write, web::post().to(pay));
        config.route("/warehouses/{number}/sums", Role::Read, web::get().to(add_up));
    })
}

#[derive(Deserialize)]
struct Size {
    /// In each district.
    customers: u32,
    items: u32,
}

async fn open(
    shop: ShopData,
    number: WarehouseNumber,
    size: web::Json<Size>,
) -> Result<HttpResponse> {
    shop::open(&shop, *number, size.customers, size.items).await?;
    Ok(HttpResponse::Ok().json(json!({})))
}

async fn place(
    shop: ShopData,
    number: WarehouseNumber,
    order: web::Json<NewOrder>,
) -> Result<HttpResponse> {
    match shop::place(&shop, *number, order.into_inner()).await {
        Ok(placed) => Ok(HttpResponse::Ok().json(placed)),
        Err(error) if error.refusal() == Some(UnknownItem) => {
            Ok(HttpResponse::Ok().json(json!({ "refused": "unknown item" })))
        }
        Err(error) => Err(error),
    }
}

async fn pay(
    shop: ShopData,
    number: WarehouseNumber,
    payment: web::Json<Payment>,
) -> Result<HttpResponse> {
    let balance = shop::pay(&shop, *number, *payment).await?;
    Ok(HttpResponse::Ok().json(json!({ "balance": balance })))
}

async fn add_up(shop: ShopData, number: WarehouseNumber) -> Result<HttpResponse> {
    Ok(HttpResponse::Ok().json(sums::of_warehouse(&shop, *number).await?))
}
