//! Accepts calls until the node shuts down.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use actix_web::{
    Error as WebError,
    body::{BodySize, BoxBody, MessageBody},
    dev::{ServiceRequest, ServiceResponse},
    http::header::{CONNECTION, HeaderValue},
    middleware::Next,
    web,
};
use consensus_core::Outcome;

use crate::{
    base::error::Error,
    node::{RunningRequest, Shared},
};

/// Counts a call until its answer is written, and refuses it if the node is shutting down. Requests
/// for the status are answered until the end.
pub(super) async fn count_requests<B: MessageBody + 'static>(
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<BoxBody>, WebError> {
    let is_call = request.path().starts_with("/v1/groups/");
    let node = request.app_data::<web::Data<Shared>>().filter(|_| is_call);
    let Some(request_gate) = node.map(|node| node.request_gate.clone()) else {
        return next.call(request).await.map(ServiceResponse::map_into_boxed_body);
    };
    let Some(running_request) = request_gate.enter() else {
        let mut refused = request.error_response(Error::stopping(Outcome::NotApplied));
        // The client must not reuse this connection, because the node will close it.
        refused.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        return Ok(refused);
    };
    let response = next.call(request).await?.map_into_boxed_body();
    Ok(response.map_body(|_, body| {
        BoxBody::new(GuardedBody::<RunningRequest> { body, _guard: running_request })
    }))
}

/// The body of an answer, with a value that is dropped when the body is written.
pub(super) struct GuardedBody<G> {
    pub(super) body: BoxBody,
    pub(super) _guard: G,
}

impl<G: Unpin> MessageBody for GuardedBody<G> {
    type Error = <BoxBody as MessageBody>::Error;

    fn size(&self) -> BodySize {
        self.body.size()
    }

    fn poll_next(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<web::Bytes, Self::Error>>> {
        Pin::new(&mut self.get_mut().body).poll_next(cx)
    }
}
