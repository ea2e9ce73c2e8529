//! Finds the number of a family's groups: in the data directory, on a peer, or in the settings.

use std::{io, sync::Arc};

use consensus_core::{GroupId, NodeId, Outcome};
use tokio::sync::oneshot;

use crate::{
    base::error::{Code, Error, Result},
    config::{Layers, protocols::Protocol, sharding::group_name, table::GROUPS},
    net::transport::{Standing, query_address},
    node::{
        Shared,
        data_directory::family_file::{self, FAMILIES_FILE, GROUPS_MAX, check_group_count},
        hosting::start_group::other_protocol_error,
        regions::hosting::has_begun,
    },
};

/// Returns the number of groups of a family. Stores it when this node hosts the family for the
/// first time. `groups` is the number that the program sets.
///
/// # Errors
/// [`Code::Config`] if the family was founded with another number.
pub(crate) async fn found_family(
    node: &Arc<Shared>,
    name: &str,
    groups: Option<u64>,
    protocol: Protocol,
    is_sharded: bool,
) -> Result<usize> {
    let (configured, is_default, data, mut join) = {
        let mut settings = node.settings.lock();
        if let Some(groups) = groups {
            let mut layers = Layers::default();
            layers.set_for_group(name, &GROUPS, groups)?;
            settings.add(name, layers)?;
        }
        let family = settings.group(name);
        (
            family.get(&GROUPS),
            family.is_default(&GROUPS),
            node.surroundings.path(&settings.data),
            settings.join.clone(),
        )
    };
    let configured = if protocol == Protocol::Eventual { 0 } else { configured };
    check_group_count(configured)
        .map_err(|reason| Error::new(Code::Config, format!("the family {name:?} {reason}")))?;
    let is_volatile = node.is_in_memory();
    let disk_error = |error: io::Error| {
        let message =
            format!("cannot read or write {FAMILIES_FILE} in {}: {error}", data.display());
        Error::new(Code::Disk, message).having(Outcome::NotApplied)
    };
    let stored =
        if is_volatile { None } else { family_file::read(&data, name).map_err(disk_error)? };
    // A sharded family begins only when all nodes agree. Until then, a wrong number can be corrected.
    let stored = stored.filter(|&count| {
        let is_correction = is_sharded && !is_default && count != 0 && count != configured;
        !is_correction || has_begun(node, name, count as usize)
    });
    // A member does not host all groups of a sharded family. `add` checks their number.
    if is_sharded {
        join.clear();
    }
    let (founded, place) = match stored {
        Some(stored) => (stored, "here".to_owned()),
        None => match find_family(node, name, join).await {
            Some((peer, groups)) => (groups, format!("on {peer}")),
            None => (configured, String::new()),
        },
    };
    if (founded == 0) != (configured == 0) {
        return Err(other_protocol_error(name, protocol));
    }
    if founded != configured && !is_default {
        let message = format!(
            "the family {name:?} was created with {founded} groups {place}, but `groups` is \
             {configured}; set it to {founded}, because the number cannot be changed: keys \
             would be looked for in other groups"
        );
        return Err(Error::new(Code::Config, message));
    }
    if stored.is_none() && !is_volatile {
        family_file::store(&data, name, founded).map_err(disk_error)?;
    }
    Ok(usize::try_from(founded).unwrap_or(usize::MAX))
}

/// Returns a peer that hosts a family, and the number of its groups there. A node that has no
/// peers yet asks at the addresses of `join`.
async fn find_family(node: &Arc<Shared>, name: &str, join: Vec<String>) -> Option<(NodeId, u64)> {
    let shared = Arc::clone(node);
    let name = name.to_owned();
    let (answer, answered) = oneshot::channel();
    // The caller's thread may have no timers.
    node.thread.spawn(async move {
        // The members refuse a node until it is added, so it must not wait for a connection.
        let peer_table = &shared.identity.peer_table;
        let is_new = shared.directory.as_ref().is_some_and(|directory| directory.is_new);
        let awaits_add = is_new && peer_table.standing() == Standing::Waiting;
        let has_peers = !awaits_add && !peer_table.peers().is_empty();
        let mut found = match shared.transactions.peers() {
            Some(peers) => peers.find_family(&name, has_peers).await,
            None => None,
        };
        for address in join {
            if found.is_none()
                && let Ok(info) = query_address(&shared.network, &shared.identity, &address).await
            {
                let is_hosted = |count: &u64| {
                    info.groups.contains(&GroupId::named(&group_name(&name, 0, *count as usize)))
                };
                found = (1..=GROUPS_MAX).find(is_hosted).map(|count| (info.node, count));
            }
        }
        answer.send(found).ok();
    });
    answered.await.ok().flatten()
}
