//! `/v1/decisions/{name}`: values that the cluster decides on once.

use actix_web::{HttpRequest, HttpResponse, web};
use serde_json::json;

use super::deadline;
use crate::{
    base::{
        arguments::to_json,
        error::{Code, Error, Result},
    },
    group::calls::encoding::encode,
    node::{Shared, check_decision_name},
};

/// `PUT`: proposes the value in the body. Answers with the decided value, which may be another one.
pub(super) async fn decide(
    node: web::Data<Shared>,
    name: web::Path<String>,
    request: HttpRequest,
    body: std::result::Result<web::Bytes, actix_web::Error>,
) -> Result<HttpResponse> {
    let body = body.map_err(|error| {
        Error::new(Code::TooLarge, format!("the body cannot be read ({error}); send less"))
    })?;
    let value = crate::base::json::read_value(&body).map_err(|error| {
        let message = format!("the body is not JSON: {error}; send the value: 16 or \"eu\"");
        Error::new(Code::MalformedBody, message)
    })?;
    let (name, value) = (check_decision_name(&name)?, encode(&value)?);
    let chosen = node.decide(name, Some(value), deadline(&request)?).await?;
    let chosen = chosen.expect("a proposer receives the chosen value");
    Ok(HttpResponse::Ok().json(json!({ "value": to_json(&chosen)? })))
}

/// `GET`: returns the decided value, if there is one.
pub(super) async fn decided(
    node: web::Data<Shared>,
    name: web::Path<String>,
    request: HttpRequest,
) -> Result<HttpResponse> {
    let name = check_decision_name(&name)?;
    let chosen = node.decide(std::sync::Arc::clone(&name), None, deadline(&request)?).await?;
    let Some(chosen) = chosen else {
        let message = format!(
            "nothing is decided under {name:?}; PUT a value to /v1/decisions/{name} to decide it"
        );
        return Err(Error::new(Code::Undecided, message));
    };
    Ok(HttpResponse::Ok().json(json!({ "value": to_json(&chosen)? })))
}
