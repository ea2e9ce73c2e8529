//! Authenticates each request, checks the role that its route needs, and logs what operators do.

use actix_web::{
    Error as WebError, HttpMessage, HttpRequest,
    body::MessageBody,
    dev::{Extensions, ServiceRequest, ServiceResponse},
    http::{Method, header::AUTHORIZATION},
    middleware::Next,
    web,
};
use rustls::{ServerConnection, Side};

use super::routes::ROUTES;
use crate::{
    base::{
        error::{Code, Error, Result},
        sync::lock,
    },
    net::{
        access::{Principal, Role},
        tls::{PeerCertificate, Tls},
    },
    node::Shared,
};

/// How much of an operator's request body is logged.
const LOGGED_BYTES_MAX: usize = 1_024;

/// Stores the client's certificate with its connection.
pub(super) fn note_certificate(
    tls: &Tls,
    connection: &ServerConnection,
    extensions: &mut Extensions,
) {
    let chain = connection.peer_certificates();
    if let Some(certificate) = chain.and_then(|chain| tls.identify(chain, Side::Client)) {
        extensions.insert(certificate);
    }
}

/// Returns the caller of a request that needs a role.
pub(super) fn principal(request: &HttpRequest) -> Principal {
    request.extensions().get::<Principal>().cloned().expect("the middleware has stored it")
}

/// Returns the role that a request needs. A route that is not listed needs an operator.
fn needed_role(request: &ServiceRequest) -> Option<Role> {
    let method = if request.method() == Method::HEAD { "GET" } else { request.method().as_str() };
    let pattern = super::routes::matched_path(request.request()).unwrap_or_default();
    // The answer is 404. An encoded path may still lead to a route.
    if pattern.is_empty() && !request.path().contains('%') {
        return Some(Role::Read);
    }
    let route = ROUTES.iter().find(|route| route.path == pattern && route.method == method);
    route.map_or(Some(Role::Operate), |route| route.role)
}

fn authenticate(node: &Shared, request: &ServiceRequest) -> Result<Principal> {
    if !super::server::is_secure(request) {
        return Ok(Principal::LOCAL);
    }
    let refusal =
        match (request.headers().get(AUTHORIZATION), request.conn_data::<PeerCertificate>()) {
            (Some(header), _) => {
                let parts = header.to_str().ok().and_then(|it| it.split_once(' '));
                let bearer = parts.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
                match bearer.and_then(|(_, token)| {
                    lock(&node.security.access_list).find_token(token.trim())
                }) {
                    Some(principal) => return Ok(principal),
                    None => "the token is not in this node's access.toml; ask an operator for one",
                }
            }
            (None, Some(certificate)) => return node.authenticate(certificate),
            (None, None) => {
                "send `Authorization: Bearer TOKEN`, or connect with a client certificate"
            }
        };
    Err(Error::new(Code::Unauthenticated, refusal))
}

pub(super) async fn check_role<B: MessageBody>(
    node: web::Data<Shared>,
    mut request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, WebError> {
    let Some(needed) = needed_role(&request) else { return next.call(request).await };
    let principal = authenticate(&node, &request)?;
    request.extensions_mut().insert(principal.clone());
    if needed < Role::Operate || request.method().is_safe() {
        principal.require(needed)?;
        return next.call(request).await;
    }

    let (caller, from) = (principal.label(), request.peer_addr().map(tracing::field::display));
    let line = format!("{} {}", request.method(), request.uri());
    principal.require(needed).inspect_err(
        |_| tracing::warn!(target: "audit", ?caller, from, request = ?line, "refused"),
    )?;
    let body = super::read_body(request.extract::<web::Bytes>().await)?;
    let logged = String::from_utf8_lossy(&body[..body.len().min(LOGGED_BYTES_MAX)]);
    // A request may take effect without an answer, so it is logged first.
    tracing::info!(target: "audit", ?caller, from, request = ?line, body = ?logged, "requested");
    request.set_payload(body.into());
    let response = next.call(request).await?;
    tracing::info!(target: "audit", ?caller, request = ?line, status = response.status().as_u16(), "answered");
    Ok(response)
}
