//! The service's own HTTP API.

use consensus_actors::{Node, Result, Role, http::web};

use super::{Wallets, ledger::Transfer};

pub(crate) fn add(node: &Node, wallets: Wallets) -> Result {
    node.routes(move |config| {
        config.app_data(web::Data::new(wallets.clone()));
        config.put("/tenants/{tenant}/transfers/{id}", Role::Write, transfer);
    })
}

async fn transfer(
    wallets: web::Data<Wallets>,
    path: web::Path<(String, String)>,
    web::Json(transfer): web::Json<Transfer>,
) -> Result<web::Json<Result<(), String>>> {
    let (tenant, id) = path.into_inner();
    Ok(web::Json(wallets.ledger.at(tenant).transfer(id, transfer).await?))
}
