//! `families.json` in the data directory: the number of groups of each family. It never changes,
//! because keys would be looked for in other groups. An eventual family has the number 0: its one
//! group has the family's own name.

use std::{collections::BTreeMap, io, sync::Arc};

use consensus_core::{GroupId, NodeId, Outcome};
use tokio::sync::oneshot;

use crate::{
    base::{
        error::{Code, Error, Result},
        sync::lock,
    },
    config::{Layers, protocols::Protocol, sharding::group_name, table::GROUPS},
    net::transport::query_address,
    node::{Shared, hosting::start_group::other_protocol_error},
    storage::{durable_file::replace_json, journal::Records},
    surroundings::DiskPath,
};

/// The maximum number of groups of a family. Each has a leader, a log, and timers.
const GROUPS_MAX: u64 = 1_024;

/// Checks the setting `groups`. The error is a sentence about a family, without its subject.
pub(in crate::node) fn check_group_count(groups: u64) -> Result<(), String> {
    if groups > GROUPS_MAX {
        return Err(format!("is configured with {groups} groups, but the limit is {GROUPS_MAX}"));
    }
    Ok(())
}

pub(crate) const FAMILIES_FILE: &str = "families.json";

impl Shared {
    /// Returns the number of groups of a family. Stores it when this node hosts the family for the
    /// first time. `groups` is the number that the program sets.
    ///
    /// # Errors
    /// [`Code::Config`] if the family was founded with another number.
    pub(crate) async fn found_family(
        self: &Arc<Self>,
        name: &str,
        groups: Option<u64>,
        protocol: Protocol,
        is_sharded: bool,
    ) -> Result<usize> {
        let (configured, is_default, data, mut join) = {
            let mut settings = lock(&self.settings);
            if let Some(groups) = groups {
                let mut layers = Layers::default();
                layers.set_for_group(name, &GROUPS, groups)?;
                settings.add(name, layers)?;
            }
            let family = settings.group(name);
            (
                family.get(&GROUPS),
                family.is_default(&GROUPS),
                self.surroundings.path(&settings.data),
                settings.join.clone(),
            )
        };
        let configured = if protocol == Protocol::Eventual { 0 } else { configured };
        check_group_count(configured)
            .map_err(|reason| Error::new(Code::Config, format!("the family {name:?} {reason}")))?;
        let is_volatile = matches!(self.records, Records::Volatile);
        let disk_error = |error: io::Error| {
            let message =
                format!("cannot read or write {FAMILIES_FILE} in {}: {error}", data.display());
            Error::new(Code::Disk, message).with_outcome(Outcome::NotApplied)
        };
        let stored = if is_volatile { None } else { read(&data, name).map_err(disk_error)? };
        // A sharded family begins only when all nodes agree. Until then, a wrong number can be corrected.
        let stored = stored.filter(|&count| {
            let is_correction = is_sharded && !is_default && count != 0 && count != configured;
            !is_correction || self.has_begun(name, count as usize)
        });
        // A member does not host all groups of a sharded family. `add` checks their number.
        if is_sharded {
            join.clear();
        }
        let (founded, place) = match stored {
            Some(stored) => (stored, "here".to_owned()),
            None => match self.find_family(name, join).await {
                Some((peer, groups)) => (groups, format!("on {peer}")),
                None => (configured, String::new()),
            },
        };
        if (founded == 0) != (configured == 0) {
            return Err(other_protocol_error(name, protocol));
        }
        if founded != configured && !is_default {
            let message = format!(
                "the family {name:?} was founded with {founded} groups {place}, but `groups` is \
                 {configured}; set it to {founded}, because the number cannot be changed: keys \
                 would be looked for in other groups"
            );
            return Err(Error::new(Code::Config, message));
        }
        if stored.is_none() && !is_volatile {
            store(&data, name, founded).map_err(disk_error)?;
        }
        Ok(usize::try_from(founded).unwrap_or(usize::MAX))
    }

    pub(in crate::node) fn has_begun(&self, family: &str, groups: usize) -> bool {
        let mut ids = (0..groups).map(|index| GroupId::named(&group_name(family, index, groups)));
        self.directory.as_ref().is_none_or(|directory| {
            directory.regions.file().families.contains_key(family)
                || ids.any(|id| directory.known_first_members(id).is_some())
        })
    }

    /// Returns a peer that hosts a family, and the number of its groups there. A node that has no
    /// peers yet asks at the addresses of `join`.
    async fn find_family(self: &Arc<Self>, name: &str, join: Vec<String>) -> Option<(NodeId, u64)> {
        let shared = Arc::clone(self);
        let name = name.to_owned();
        let (answer, answered) = oneshot::channel();
        // The caller's thread may have no timers.
        self.thread.spawn(async move {
            let has_peers = !shared.identity.peer_table.peers().is_empty();
            let mut found = match shared.transactions.peers() {
                Some(peers) => peers.find_family(&name, has_peers).await,
                None => None,
            };
            for address in join {
                if found.is_none()
                    && let Ok(info) =
                        query_address(&shared.network, &shared.identity, &address).await
                {
                    let is_hosted = |count: &u64| {
                        info.groups.contains(&GroupId::named(&group_name(
                            &name,
                            0,
                            *count as usize,
                        )))
                    };
                    found = (1..=GROUPS_MAX).find(is_hosted).map(|count| (info.node, count));
                }
            }
            answer.send(found).ok();
        });
        answered.await.ok().flatten()
    }
}

pub(crate) fn read_families(data: &DiskPath) -> io::Result<BTreeMap<String, u64>> {
    match data.join(FAMILIES_FILE).read() {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(error),
    }
}

/// Returns the number of groups with which this node has hosted a family before.
fn read(data: &DiskPath, name: &str) -> io::Result<Option<u64>> {
    Ok(read_families(data)?.get(name).copied())
}

fn store(data: &DiskPath, name: &str, groups: u64) -> io::Result<()> {
    let mut families = read_families(data)?;
    families.insert(name.to_owned(), groups);
    replace_json(data, FAMILIES_FILE, &families)
}
