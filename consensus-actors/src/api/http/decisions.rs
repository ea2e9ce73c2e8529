//! `/v1/decisions/{name}`: values that the cluster decides on once.

use actix_web::HttpResponse;

use super::{Request, deadline, ok};
use crate::{
    answers::Decided,
    base::{
        error::{Code, Error, Result},
        json::to_value,
    },
    group::calls::encoding::encode,
    node::decisions::calls::{self, check_decision_name},
};

/// `PUT`: proposes the value in the body. Answers with the decided value, which may be another one.
pub(super) async fn decide(request: Request) -> Result<HttpResponse> {
    let Request { node, http, path: [name, ..], body, .. } = request;

    let value = crate::base::json::read_value(&body).map_err(|error| {
        let message = format!("the body is not JSON: {error}; send the value: 16 or \"eu\"");
        Error::new(Code::MalformedBody, message)
    })?;
    let name = check_decision_name(&name)?;
    let value = encode(&value)?;
    let chosen = calls::decide(&node, name, Some(value), deadline(&http)?).await?;
    let chosen = chosen.expect("a proposer receives the chosen value");
    ok(&Decided { value: to_value(&chosen)? })
}

/// `GET`: returns the decided value, if there is one.
pub(super) async fn decided(request: Request) -> Result<HttpResponse> {
    let Request { node, http, path: [name, ..], .. } = request;
    let name = check_decision_name(&name)?;
    let chosen = calls::decide(&node, std::sync::Arc::clone(&name), None, deadline(&http)?).await?;
    let Some(chosen) = chosen else {
        let message = format!(
            "nothing is decided under {name:?}; PUT a value to /v1/decisions/{name} to decide it"
        );
        return Err(Error::new(Code::Undecided, message));
    };
    ok(&Decided { value: to_value(&chosen)? })
}
