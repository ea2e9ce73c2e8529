//! Decides whether a caller from outside the process may make a call.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use consensus_core::{GroupId, client::Request, replica::GroupCommand};

use super::{request_roles, security::Rule, tables};
use crate::{
    base::{
        error::{Code, Error, Result},
        known_bugs::KnownBug,
        sync::lock,
    },
    group::hosted::Group,
    net::{
        access::{Access, Intent, Principal, Reach, Role, ScanRange},
        tls::PeerCertificate,
    },
    node::{Node, Shared},
};

impl Node {
    /// Adds a rule for the commands and queries that arrive over HTTP or from
    /// [`Client::connect`](crate::Client::connect), also within transactions, and for the
    /// requests about sagas and decisions. A call needs both the
    /// caller's [`Role`] and the consent of the rule, even an operator's call. Calls within this
    /// process are not checked. [`Access::is_within`] keeps a tenant to the keys with its prefix.
    ///
    /// With several rules, a call needs the consent of all. A rule must not block. Its panic refuses
    /// the call.
    ///
    /// ```no_run
    /// # fn example(node: consensus_actors::Node) {
    /// node.authorize(|call| call.group != "payroll" || call.caller == Some("accounting"));
    /// # }
    /// ```
    ///
    /// # Panics
    /// If the node hosts a group already. That would have served without the rule at each start.
    #[track_caller]
    pub fn authorize(&self, rule: impl Fn(&Access<'_>) -> bool + Send + Sync + 'static) {
        assert!(
            self.shared.groups.all().is_empty(),
            "the node already serves a group without this rule; call `authorize` before hosting"
        );
        add_rule(&self.shared, Arc::new(rule));
    }
}

/// Lets calls need the consent of this rule too.
pub(crate) fn add_rule(node: &Shared, rule: Rule) {
    let mut all = lock(&node.security.rule);
    *all = Some(match all.take() {
        Some(earlier) => Arc::new(move |access| earlier(access) && rule(access)),
        None => rule,
    });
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

/// Checks a call against the caller's role, the `program_only` marks and the application's rule.
pub(crate) fn authorize(
    node: &Shared,
    principal: &Principal,
    group: &Group,
    intent: &Intent<'_>,
) -> Result {
    if group.kind.is_keyspace() {
        let unknown = || {
            let message = "the keyspace has no such table or operation; name a table, or build the \
                           client from the same version";
            Error::new(Code::Forbidden, message)
        };
        let by_table = tables::by_table(group, intent).ok_or_else(unknown)?;
        return by_table
            .iter()
            .try_for_each(|(view, intent)| authorize(node, principal, view, intent));
    }
    if intent.is_feed && group.kind.state.effects.has_log {
        authorize(node, principal, group, &Intent::query("log", intent.reach.clone()))?;
    }
    let Intent { operation, is_command, is_export, .. } = *intent;
    // A state may have fields that no query reveals.
    let reads_states = is_export && !is_command;
    principal.require(if reads_states {
        Role::Operate
    } else {
        role_for(group, operation, is_command)
    })?;
    // Conditions and cursors reveal the values of an index.
    let closed = match intent.index.as_deref() {
        Some(index) if group.kind.is_closed_index(index) => Some(index),
        Some(_) | None => {
            (group.kind.is_for_program_only(operation) && !is_export).then_some(operation)
        }
    };
    if let Some(closed) = closed
        && !KnownBug::ProgramOnlyIgnored.is_back()
    {
        let message = format!(
            "{closed:?} of {:?} is `program_only`, so only the program itself may call it; use \
             one of the program's own routes",
            group.public_name()
        );
        return Err(Error::new(Code::Forbidden, message));
    }
    let access = describe_access(principal, group, intent);
    // A procedure can reach all keys of its partition, so the rule sees their common beginning. It
    // sees the same for a state that has the partition's own name.
    let partition = access.key.filter(|key| group.table().is_some() && !key.contains('/'));
    let partition = partition.map(|name| [name, "/"].concat());
    ask_rule(node, principal, &Access { key: partition.as_deref().or(access.key), ..access })
}

/// Checks that a caller may open a moment of these families. Each read is checked on its own.
pub(crate) fn authorize_moment(
    node: &Shared,
    principal: &Principal,
    families: &[String],
) -> Result {
    families.iter().try_for_each(|group| {
        let access = Access {
            caller: principal.name.as_deref(),
            role: principal.role,
            group,
            operation: "moment",
            is_command: false,
            key: None,
            range: None,
        };
        ask_rule(node, principal, &access)
    })
}

/// Checks a request against the application's rule alone.
pub(crate) fn ask_rule(node: &Shared, principal: &Principal, access: &Access<'_>) -> Result {
    let Some(rule) = lock(&node.security.rule).clone() else { return Ok(()) };
    if catch_unwind(AssertUnwindSafe(|| rule(access))).unwrap_or(false) {
        return Ok(());
    }
    let operation = access.operation;
    let for_keys = match (access.key, access.range) {
        (Some(key), _) => format!(" for the key {key:?}"),
        (None, Some(range)) => format!(" with the prefix {:?}", range.prefix),
        (None, None) => String::new(),
    };
    let message = format!(
        "the application does not let {:?} call {operation:?} of {:?}{for_keys}",
        principal.label(),
        access.group
    );
    Err(Error::new(Code::Forbidden, message))
}

/// Returns a call as the application's rule sees it.
fn describe_access<'a>(
    principal: &'a Principal,
    group: &'a Group,
    intent: &'a Intent<'_>,
) -> Access<'a> {
    let mut access = Access {
        caller: principal.name.as_deref(),
        role: principal.role,
        group: group.public_name(),
        operation: intent.operation,
        is_command: intent.is_command,
        key: None,
        range: None,
    };
    // A key in the request to a group with a single state would not limit what the call reaches.
    if !group.kind.has_keys {
        return access;
    }
    match &intent.reach {
        Reach::All => {}
        Reach::Key(key) => access.key = Some(key),
        Reach::Range { prefix, start, end } => {
            access.range = Some(ScanRange { prefix, start, end: end.as_deref() });
        }
    }
    access
}

/// Checks the request of a remote client.
pub(in crate::node) fn authorize_request(
    node: &Shared,
    principal: &Principal,
    group: &Group,
    request: &Request,
) -> Result {
    if let Request::Admin(admin) = request {
        let caller = principal.label();
        tracing::info!(target: "audit", ?caller, group = group.name, ?admin, "requested");
        return principal.require(Role::Operate);
    }
    let has_program_only = group.kind.has_program_only();
    let is_unrestrained =
        principal.role == Role::Operate && !has_program_only && lock(&node.security.rule).is_none();
    let is_framework_query =
        matches!(request, Request::Query { query, .. } if GroupCommand::is_encoded_in(query));
    // These two protocols wrap their queries.
    let may_be_export = is_framework_query || group.is_eventual() || group.protocol.is_byzantine();
    if is_unrestrained && !may_be_export {
        return Ok(());
    }
    let operations = match group.is_eventual() {
        true => request_roles::eventual_operation(request, group.kind.state.interface),
        false => request_roles::operations(
            request,
            group.kind.state.interface,
            GroupId::named(&group.name),
            group.log.status.byzantine().is_some(),
        ),
    };
    match operations {
        Some(operations) => {
            for Intent { reach, .. } in operations.iter().filter(|intent| intent.is_export) {
                let caller = principal.label();
                tracing::info!(target: "audit", ?caller, group = group.name, export = ?reach, "requested");
            }
            operations.iter().try_for_each(|intent| authorize(node, principal, group, intent))
        }
        // An alias, the number of a variant or a command of the framework could run any method.
        None if has_program_only => {
            let message =
                "the request is not a declared operation; build the client from the same version";
            Err(Error::new(Code::Forbidden, message))
        }
        None => principal.require(Role::Operate),
    }
}

/// Returns the role that a command or a query needs.
pub(crate) fn role_for(group: &Group, operation: &str, is_command: bool) -> Role {
    match is_command {
        // These commands can give up a saga.
        true if group.kind.keeps_sagas => Role::Operate,
        true if group.kind.operator_commands.contains(&operation) => Role::Operate,
        true => Role::Write,
        false => Role::Read,
    }
}
