//! Admits external clients: finds the group that a client wants, and checks that it has the type
//! that the client expects.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use consensus_core::{
    Interface, Operation, SubmitError,
    client::{Attempted, ClusterInfo, Failure, Request, Response},
    eventual,
    pbft::{Keyring, PublicKey},
    replica::Rejection,
};
use tokio::sync::broadcast;

use super::client_requests;
use super::client_routes::RouteView;
use crate::{
    base::{error::Code, suggest::listed},
    group::{calls::node_request::NodeRequest, eventual::inbox, hosted::Group, status::EpochKeys},
    net::{
        access::Principal,
        tls::{PeerCertificate, Tls},
        transport::{
            Standing,
            client_handshake::{Greeting, Ground, Refusal},
            external_client::{ClientAcceptor, ClientEndpoint, ConnectionLimit, ExternalClient},
        },
    },
    node::{
        Shared,
        access::authorization::{authenticate, authorize_request},
    },
};

impl ClientAcceptor for Shared {
    fn client_limit(&self) -> &ConnectionLimit {
        &self.client_limit
    }

    fn tls(&self) -> Option<&Tls> {
        self.security.tls.as_ref()
    }

    fn accept(
        self: Arc<Self>,
        greeting: &Greeting,
        certificate: Option<&PeerCertificate>,
    ) -> Result<Arc<dyn ClientEndpoint>, Refusal> {
        if let Some(Err(error)) = certificate.map(|certificate| authenticate(&self, certificate)) {
            return Err(Refusal { ground: Ground::Forbidden, reason: error.message().to_owned() });
        }
        if let Standing::OldDisk(reason) = self.identity.peer_table.standing() {
            return Err(Refusal { ground: Ground::Stopping, reason });
        }
        let family_size = self.groups.family_size(&greeting.group).unwrap_or(0);
        if family_size > 0 && !greeting.knows_families() {
            let reason = format!("{:?} has a state for each key; add `.family()`", greeting.group);
            return Err(Refusal { ground: Ground::UnknownGroup, reason });
        }
        let group = self.catalog.first_group(&greeting.group).map_err(|error| {
            let ground = match error.code() {
                Code::Starting => Ground::Starting,
                _ => Ground::UnknownGroup,
            };
            Refusal { ground, reason: error.message().to_owned() }
        })?;
        if family_size == 0
            && let Some(reason) =
                find_key_mismatch(greeting, group.log.status.epoch_keys().as_deref())
        {
            return Err(Refusal { ground: Ground::OtherType, reason: reason.to_owned() });
        }
        if group.is_eventual() && !greeting.knows_eventual() {
            let reason = "the group is an eventual one; build the client from its mergeable type";
            return Err(Refusal { ground: Ground::OtherType, reason: reason.to_owned() });
        }
        let accepted = group
            .kind
            .state
            .interface
            .accepted(|operation| (group.kind.state.optional_arguments)(operation));
        match find_mismatch(greeting, group.kind.name, group.kind.state.interface, &accepted) {
            Some(reason) => Err(Refusal { ground: Ground::OtherType, reason }),
            None => Ok(Arc::new(AuthorizedEndpoint {
                node: self,
                name: greeting.group.clone(),
                group,
                certificate: certificate.cloned(),
                family_size,
            })),
        }
    }
}

/// Passes on the requests that a client may make. Its role may change while it is connected.
struct AuthorizedEndpoint {
    node: Arc<Shared>,
    name: String,
    group: Arc<Group>,
    certificate: Option<PeerCertificate>,
    /// If it is not 0, the client only asks for this number.
    family_size: usize,
}

impl ClientEndpoint for AuthorizedEndpoint {
    fn handle_requests(&self, client: ExternalClient, mut requests: Vec<Attempted>) {
        let principal = self
            .certificate
            .as_ref()
            .map_or(Ok(Principal::LOCAL), |certificate| authenticate(&self.node, certificate));
        requests.retain(|Attempted { attempt, request }| {
            if let Request::Query { query, .. } = request
                && NodeRequest::is_in(query)
            {
                client_requests::start(
                    Arc::clone(&self.node),
                    principal.clone(),
                    &self.name,
                    query,
                    client.clone(),
                    *attempt,
                );
                return false;
            }
            let is_allowed = self.family_size == 0
                && principal.as_ref().is_ok_and(|principal| {
                    authorize_request(&self.node, principal, &self.group, request).is_ok()
                });
            if is_allowed
                && let Request::Query { query, .. } = request
                && let Ok(caller) = &principal
                && (RouteView { node: &self.node, caller, group: &self.group }).is_probe(query)
            {
                // The client then asks for the routes of its own keys.
                let result = Err(Failure::Rejected(Rejection::Moved));
                client.answer(Response { attempt: *attempt, result });
                return false;
            }
            if !is_allowed && self.is_eventual() {
                client.answer(inbox::response(*attempt, Err(eventual::Failure::Forbidden)));
            } else if !is_allowed {
                client.answer(Response {
                    attempt: *attempt,
                    result: Err(Failure::Refused(SubmitError::Forbidden)),
                });
            }
            is_allowed
        });
        self.group.handle_requests(client, requests);
    }

    fn is_eventual(&self) -> bool {
        self.group.is_eventual()
    }

    fn family_size(&self) -> usize {
        self.family_size
    }

    fn key_lifetime(&self) -> Option<Duration> {
        Some(self.group.log.status.key_lifetime())
    }

    fn framework_version(&self) -> u32 {
        self.group.framework_version()
    }

    fn sync_time_ms(&self) -> u16 {
        self.group.sync_time_ms()
    }

    fn cluster_info(&self) -> ClusterInfo {
        self.group.cluster_info()
    }

    fn follow(&self) -> broadcast::Receiver<()> {
        self.group.follow()
    }
}

/// Returns why the client's keys do not fit the group, if they do not.
fn find_key_mismatch(greeting: &Greeting, keys: Option<&EpochKeys>) -> Option<&'static str> {
    match (&greeting.keys, keys) {
        (None, None) => None,
        (Some(_), None) => Some("the group does not use pbft; connect without a key"),
        (None, Some(_)) => Some(
            "the group uses pbft, so the client needs a key; run `keys generate DIR --client \
             NAME`, and name the file in CONSENSUS_CLIENT_KEY or with `.key_file(..)`",
        ),
        (Some(named), Some(keys)) => {
            let keyring = keys.keyring();
            let is_named = |keyring: &Keyring| named.keyring == *keyring.digest().as_bytes();
            let can_follow =
                named.follows_proofs && keys.proofs.iter().any(|proof| is_named(&proof.previous));
            let client =
                PublicKey::from_bytes(&named.client).and_then(|key| keyring.client(key.id()));
            (client.is_none() || !is_named(keyring) && !can_follow).then_some(
                "the node has another public.json than the client; give the client the one that is in \
                 force, and run `keys approve` on the nodes if theirs has changed",
            )
        }
    }
}

/// Returns how the group differs from what the client expects, if it does.
///
/// `accepted` are the fingerprints of the operations that the client may call.
fn find_mismatch(
    greeting: &Greeting,
    machine: &str,
    interface: Interface,
    accepted: &BTreeSet<u64>,
) -> Option<String> {
    let name = &greeting.group;
    let description = describe_machine(machine, interface);
    if greeting.machine != machine {
        let wanted = &greeting.machine;
        return Some(format!(
            "the group {name:?} is a {description}; the client expects a {wanted:?}: give it the \
             name of such a group"
        ));
    }
    let called = greeting.operations.iter().chain(&greeting.operations_needed);
    let unknown = called.filter(|called| !accepted.contains(called)).count();
    (unknown > 0).then(|| {
        format!(
            "the group {name:?} is a {description}; operations of the client with another name or \
             other arguments: {unknown}; build the client from the same version"
        )
    })
}

/// Describes a state machine by its commands and queries.
fn describe_machine(machine: &str, interface: Interface) -> String {
    let names = |of: &[Operation]| -> String {
        let all: Vec<String> = of.iter().map(ToString::to_string).collect();
        listed(all.iter().map(String::as_str))
    };
    let commands = names(interface.commands);
    let queries = names(interface.queries);
    format!("{machine:?} with the commands {commands} and the queries {queries}")
}

#[cfg(test)]
mod tests {
    use consensus_core::Argument;

    use super::*;

    const BY: Argument = Argument { name: "by", kind: "i64" };
    const NOTE: Argument = Argument { name: "note", kind: "String" };

    /// A counter whose command has an optional argument. `OLDER` lacks this argument.
    const NEWER: Interface = Interface {
        commands: &[Operation { name: "add", arguments: &[BY, NOTE], doc: "" }],
        queries: &[Operation { name: "get", arguments: &[], doc: "" }],
    };
    const OLDER: Interface =
        Interface { commands: &[Operation { name: "add", arguments: &[BY], doc: "" }], ..NEWER };

    fn optional(_: &str) -> &'static [&'static str] {
        &["note"]
    }

    // Goal: a client and a node can work together if only one of them knows an optional argument.
    // Any other difference in the arguments is refused.
    #[test]
    fn optional_arguments_may_differ() {
        let greeting = |interface| Greeting::of("hits", "counter", interface, optional);
        let is_accepted = |greeting: &Greeting, interface: Interface| {
            find_mismatch(greeting, "counter", interface, &interface.accepted(optional)).is_none()
        };
        for interface in [OLDER, NEWER] {
            for node in [OLDER, NEWER] {
                assert!(is_accepted(&greeting(interface), node));
            }
        }
        const OTHER: Interface = Interface {
            commands: &[Operation { name: "add", arguments: &[NOTE, BY, BY], doc: "" }],
            ..NEWER
        };
        assert!(!is_accepted(&greeting(OTHER), NEWER) && !is_accepted(&greeting(NEWER), OTHER));
    }
}
