//! Decides whether a caller from outside the process may make a call.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use consensus_core::client::Request;

use super::request_roles;
use crate::{
    base::{
        error::{Code, Error, Result},
        sync::lock,
    },
    config::sharding::family_of,
    net::{
        access::{Access, Principal, Role},
        tls::PeerCertificate,
    },
    node::{Node, Shared},
};

impl Node {
    /// Sets a rule for the commands and queries that arrive over HTTP or from
    /// [`Client::connect`](crate::Client::connect), also within transactions. A call needs both the
    /// caller's [`Role`] and the consent of the rule. Calls within this process are not checked.
    ///
    /// Set the rule before the groups are hosted. It must not block. A panic refuses the call.
    ///
    /// ```no_run
    /// # fn example(node: consensus_actors::Node) {
    /// node.authorize(|call| call.group != "payroll" || call.caller == Some("accounting"));
    /// # }
    /// ```
    pub fn authorize(&self, rule: impl Fn(&Access<'_>) -> bool + Send + Sync + 'static) {
        *lock(&self.shared.security.rule) = Some(Arc::new(rule));
    }
}

/// Returns the holder of a certificate. The cluster's own nodes are operators.
pub(crate) fn authenticate(node: &Shared, certificate: &PeerCertificate) -> Result<Principal> {
    let name = certificate.name();
    if !node.security.tls.as_ref().is_some_and(|tls| tls.trusts(certificate)) {
        let message = format!("the certificate of {name:?} is no longer valid; renew it");
        return Err(Error::new(Code::Unauthenticated, message));
    }
    let is_member = |id| id == node.id || node.identity.peer_table.address(id).is_some();
    if certificate.node.is_some_and(is_member) {
        return Ok(Principal { name: Some(name.to_owned()), role: Role::Operate });
    }
    lock(&node.security.access_list).find_certificate(name).ok_or_else(|| {
        Error::new(
            Code::Forbidden,
            format!("{name:?} has no role; add it to access.toml on all nodes"),
        )
    })
}

pub(crate) fn authorize(
    node: &Shared,
    principal: &Principal,
    group: &str,
    operation: &str,
    is_command: bool,
) -> Result {
    principal.require(match is_command {
        // These commands can give up a saga.
        true if node.catalog.group(group).is_ok_and(|hosted| hosted.kind.keeps_sagas) => {
            Role::Operate
        }
        true => Role::Write,
        false => Role::Read,
    })?;
    let Some(rule) = lock(&node.security.rule).clone() else { return Ok(()) };
    let group = family_of(group).unwrap_or(group);
    let access = Access {
        caller: principal.name.as_deref(),
        role: principal.role,
        group,
        operation,
        is_command,
    };
    if catch_unwind(AssertUnwindSafe(|| rule(&access))).unwrap_or(false) {
        return Ok(());
    }
    let message = format!(
        "the application does not let {:?} call {operation:?} of {group:?}",
        principal.label()
    );
    Err(Error::new(Code::Forbidden, message))
}

/// Checks the request of a remote client.
pub(in crate::node) fn authorize_request(
    node: &Shared,
    principal: &Principal,
    name: &str,
    request: &Request,
) -> Result {
    if let Request::Admin(admin) = request {
        tracing::info!(target: "audit", caller = ?principal.label(), group = name, ?admin, "requested");
    }
    if principal.role == Role::Operate && lock(&node.security.rule).is_none() {
        return Ok(());
    }
    let group = node.catalog.group(name)?;
    let operations = match group.is_eventual() {
        true => request_roles::eventual_operation(request, group.kind.state.interface),
        false => request_roles::operations(
            request,
            group.kind.state.interface,
            group.log.status.byzantine().is_some(),
        ),
    };
    match operations {
        Some(operations) => operations.into_iter().try_for_each(|(operation, is_command)| {
            authorize(node, principal, name, operation, is_command)
        }),
        None => principal.require(Role::Operate),
    }
}
