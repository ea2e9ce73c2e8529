//! `GET /v1/members`.

use actix_web::{HttpResponse, web};

use crate::node::{Shared, members::describe_members};

pub(super) async fn members(node: web::Data<Shared>) -> HttpResponse {
    HttpResponse::Ok().json(describe_members(&node).await)
}
