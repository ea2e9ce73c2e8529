//! Authenticates each request, checks the role that its route needs, and logs what operators do.

use std::net::SocketAddr;

use actix_web::{
    HttpRequest,
    dev::Extensions,
    http::{StatusCode, header::AUTHORIZATION},
};
use rustls::{ServerConnection, Side};

use crate::{
    base::{
        error::{Code, Error, Result},
        sync::lock,
    },
    net::{
        access::{Principal, Role},
        tls::{PeerCertificate, Tls},
    },
    node::{Shared, access::authorization},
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

pub(super) fn authenticate(node: &Shared, request: &HttpRequest) -> Result<Principal> {
    if super::server::is_local(request) {
        return Ok(Principal::LOCAL);
    }
    let refusal =
        match (request.headers().get(AUTHORIZATION), request.conn_data::<PeerCertificate>()) {
            (Some(header), _) => {
                let parts = header.to_str().ok().and_then(|text| text.split_once(' '));
                let bearer = parts.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
                match bearer.and_then(|(_, token)| {
                    lock(&node.security.access_list).find_token(token.trim())
                }) {
                    Some(principal) => return Ok(principal),
                    None => "the token is not in this node's access.toml; ask an operator for one",
                }
            }
            (None, Some(certificate)) => return authorization::authenticate(node, certificate),
            (None, None) if super::server::is_public(request) => {
                "send `Authorization: Bearer TOKEN`"
            }
            (None, None) => {
                "send `Authorization: Bearer TOKEN`, or connect with a client certificate"
            }
        };
    Err(Error::new(Code::Unauthenticated, refusal))
}

/// An operator's request that may change something.
pub(super) struct Audit {
    caller: String,
    from: Option<SocketAddr>,
    line: String,
}

/// Checks the role of a caller. Returns the entry for the audit log, if the request needs one.
pub(super) fn require(
    principal: &Principal,
    needed: Role,
    request: &HttpRequest,
) -> Result<Option<Audit>> {
    if needed < Role::Operate || request.method().is_safe() {
        return principal.require(needed).map(|()| None);
    }
    let caller = principal.label().to_owned();
    let from = request.peer_addr();
    let line = format!("{} {}", request.method(), request.uri());
    principal.require(needed).inspect_err(|_| {
        let from = from.map(tracing::field::display);
        tracing::warn!(target: "audit", ?caller, from, request = ?line, "refused");
    })?;
    // An archiver calls every few seconds, so its route writes fewer and shorter lines itself.
    Ok((request.path() != "/v1/backup/follow").then_some(Audit { caller, from, line }))
}

impl Audit {
    pub(super) fn on_request(&self, body: &[u8]) {
        let Self { caller, line, .. } = self;
        let from = self.from.map(tracing::field::display);
        let body = String::from_utf8_lossy(&body[..body.len().min(LOGGED_BYTES_MAX)]);
        tracing::info!(target: "audit", ?caller, from, request = ?line, ?body, "requested");
    }

    pub(super) fn on_answer(&self, status: StatusCode) {
        let Self { caller, line, .. } = self;
        let status = status.as_u16();
        tracing::info!(target: "audit", ?caller, request = ?line, status, "answered");
    }
}
