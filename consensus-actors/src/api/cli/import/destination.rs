//! What the importer must know of the cluster.

use std::{num::NonZeroUsize, time::Duration};

use consensus_core::replica::{KEY_LIFETIME, KEYS_MAX};
use serde_json::Value;

use super::{Import, cells::Signature, cluster::Cluster};
use crate::{
    answers::{Diagnoses, Interface, NodeStatus},
    api::cli::{endpoint::Endpoint, http, warn},
    base::{
        duration::IntoDuration,
        error::{Code, Error, Result},
        suggest::listed,
    },
    config::{
        sharding::{group_in_family, group_name, is_part_of},
        table::IDEMPOTENCY_KEY_LIFETIME,
    },
};

pub(super) struct Destination {
    pub(super) cluster: Cluster,
    /// They tell the cluster from others of its name.
    pub(super) fingerprints: Vec<String>,
    /// The id of the only node to call. An eventual group recognizes a repeat reliably only there.
    pub(super) only_node: Option<u64>,
    pub(super) signature: Signature,
    pub(super) key_lifetime: Duration,
    pub(super) room: KeyRoom,
}

impl Destination {
    pub(super) fn ask(options: &Import) -> Result<Self> {
        let (mut nodes, status) = answering_nodes(options.target.addresses()?)?;
        let group_path = http::path(&["v1", "groups", &options.group]);
        let interface: Interface = http::get_typed(&nodes[0], &group_path)?;
        let signature = ask_signature(&nodes[0], &group_path, &interface, options)?;
        let name = interface.keyspace.as_deref().unwrap_or(&options.group);
        let diagnoses: Diagnoses = http::get_typed(&nodes[0], "/v1/status?diagnose=true")?;
        let is_eventual = status
            .groups
            .iter()
            .any(|group| is_part_of(&group.name, name) && group.eventual.is_some());
        if is_eventual {
            nodes.truncate(1);
        }
        Ok(Self {
            cluster: Cluster::new(nodes),
            only_node: is_eventual.then_some(status.node),
            signature,
            key_lifetime: shortest_key_lifetime(&diagnoses, name),
            room: KeyRoom::of(&status, &diagnoses, name, interface.keyspace.is_some()),
            fingerprints: status.fingerprints,
        })
    }
}

/// Returns the nodes that answer, and the status of the first. All must be of one cluster.
fn answering_nodes(listed: Vec<Endpoint>) -> Result<(Vec<Endpoint>, NodeStatus)> {
    let mut nodes = Vec::new();
    let mut first_status = None;
    let mut errors = Vec::new();
    for node in listed {
        match http::get_typed::<NodeStatus>(&node, "/v1/status") {
            Ok(status) => {
                let cluster = status.cluster.clone();
                if first_status.get_or_insert(status).cluster != cluster {
                    let message =
                        format!("{node} is of another cluster, {cluster:?}; check --addr");
                    return Err(Error::new(Code::OtherCluster, message));
                }
                nodes.push(node);
            }
            Err(error) => errors.push(error),
        }
    }
    let Some(status) = first_status else { return Err(errors.swap_remove(0)) };
    for error in errors {
        warn(format_args!("warning: {error}"));
    }
    Ok((nodes, status))
}

fn ask_signature(
    node: &Endpoint,
    group_path: &str,
    interface: &Interface,
    Import { group, command, .. }: &Import,
) -> Result<Signature> {
    let Interface { ref commands, keyed, .. } = *interface;
    let document: Value = http::get_typed(node, "/openapi.json")?;
    let key = if keyed { "/keys/{key}" } else { "" };
    let path = format!("{group_path}{key}{}", http::path(&["commands", command]));
    let schema =
        &document["paths"][path]["post"]["requestBody"]["content"]["application/json"]["schema"];
    if schema.is_null() {
        let known = listed(commands.iter().map(|known| known.name.as_str()));
        let message = format!("{group:?} offers no command {command:?}; its commands: {known}");
        return Err(Error::new(Code::UnknownOperation, message));
    }
    Ok(Signature::of_schema(keyed, schema, &document))
}

/// Returns the shortest lifetime that a group uses, or that a node's setting may bring into force.
fn shortest_key_lifetime(diagnoses: &Diagnoses, name: &str) -> Duration {
    let mut lifetimes = Vec::new();
    for diagnosis in diagnoses.nodes.iter().filter_map(|node| node.diagnosis.as_ref()) {
        let probes = diagnosis.groups.iter().filter(|(group, _)| is_part_of(group, name));
        for report in probes.filter_map(|(_, probe)| probe.idempotency_keys.as_ref()) {
            lifetimes.push(Duration::from_millis(report.lifetime_ms.min(report.setting_ms)));
        }
        let setting =
            diagnosis.settings.get(name).and_then(|all| all.get(IDEMPOTENCY_KEY_LIFETIME.key.name));
        lifetimes.extend(setting.and_then(|text| text.as_str().into_duration().ok()));
    }
    lifetimes.into_iter().min().unwrap_or(KEY_LIFETIME)
}

/// The room for idempotency keys in each group. It is empty for a sharded family, whose regions
/// split before they are full.
#[derive(Clone)]
pub(super) struct KeyRoom {
    groups: Vec<GroupRoom>,
    is_keyspace: bool,
}

#[derive(Clone)]
struct GroupRoom {
    name: String,
    free: usize,
    needed: usize,
}

impl KeyRoom {
    fn of(status: &NodeStatus, diagnoses: &Diagnoses, name: &str, is_keyspace: bool) -> Self {
        let groups =
            Vec::from_iter(status.groups.iter().filter(|group| is_part_of(&group.name, name)));
        let room = |number| {
            let in_family = group_name(name, number, groups.len());
            let group = groups.iter().find(|group| group.name == in_family).unwrap_or(&groups[0]);
            let report = diagnoses.nodes.iter().find_map(|node| {
                node.diagnosis.as_ref()?.groups.get(&group.name)?.idempotency_keys.as_ref()
            });
            let (kept, max) = match report {
                Some(report) => (report.kept, report.max),
                None => (group.eventual.as_ref().map_or(0, |data| data.idempotency_keys), KEYS_MAX),
            };
            // The last quarter is left to other callers.
            GroupRoom {
                name: group.name.clone(),
                free: (max / 4 * 3).saturating_sub(kept),
                needed: 0,
            }
        };
        Self { groups: (0..groups.len()).map(room).collect(), is_keyspace }
    }

    pub(super) fn add_key_of(&mut self, state: &str) {
        if !self.groups.is_empty() {
            let number = group_in_family(self.is_keyspace, state, self.groups.len());
            self.groups[number].needed += 1;
        }
    }

    pub(super) fn check(&self, rate: Option<NonZeroUsize>, lifetime: Duration) -> Result {
        // At a limited rate, the first keys expire before the last ones are used.
        let per_lifetime =
            |rate: NonZeroUsize| rate.get().saturating_mul(lifetime.as_secs() as usize);
        let at_once_max = rate.map_or(usize::MAX, per_lifetime);
        let is_too_small = |group: &&GroupRoom| group.needed.min(at_once_max) > group.free;
        let Some(GroupRoom { name, free, needed }) = self.groups.iter().find(is_too_small) else {
            return Ok(());
        };
        let message = format!(
            "the file needs {needed} idempotency keys in {name:?}, which can spare {free}; raise \
             `idempotency_keys_max`, shorten `idempotency_key_lifetime` and set --rate, or use \
             --repeatable if a repeat does no harm"
        );
        Err(Error::new(Code::TooLarge, message))
    }
}
