//! Begins an erasure, or takes it further.

use actix_web::HttpResponse;
use serde::Deserialize;

use super::{Request, read_parameters};
use crate::{
    base::{duration::IntoDuration, error::Result},
    node::operations::{erasure, erasure::ErasureScope},
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    cursor: Option<String>,
    #[serde(default)]
    skip_unhosted: bool,
    history_older_than: Option<String>,
}

pub(super) async fn erase(Request { node, http, .. }: Request) -> Result<HttpResponse> {
    let Parameters { cursor, skip_unhosted, history_older_than } =
        read_parameters(&http, "?cursor= with `next` of the last answer, or nothing")?;
    let history_age = history_older_than.as_deref().map(IntoDuration::into_duration).transpose()?;
    let scope = ErasureScope { skips_unhosted: skip_unhosted, history_age };
    let erasure = erasure::advance(&node, cursor.as_deref(), scope).await?;
    let mut response = if erasure.done { HttpResponse::Ok() } else { HttpResponse::Accepted() };
    Ok(response.json(erasure))
}
