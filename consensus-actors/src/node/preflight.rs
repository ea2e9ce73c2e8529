//! Finds, without starting a node, the settings and files that its start would refuse.

use super::{
    data_directory::check_settings, family_file::check_group_count, first_membership, group_config,
    identity_file::IdentityFile, security::Security,
};
use crate::{
    base::error::{Code, Error, Result},
    config::{
        Settings,
        protocols::Protocol,
        sharding::Sharding,
        table::{GROUPS, KEYS, PROTOCOL, SHARDING},
    },
    net::keys::Keys,
    surroundings::DiskPath,
};

/// Stands for a group without settings of its own. No group has this name.
const OTHER_GROUP: &str = "*";

/// Checks the settings of all groups. What the program sets in its code is not known here.
pub(crate) fn check_groups(settings: &Settings) -> Result {
    let named = settings.named_groups();
    let common = settings.group(OTHER_GROUP);
    // If some group differs in these, no family may have the common combination of them.
    let is_common_to_all = named.iter().map(|name| settings.group(name)).all(|group| {
        group.get(&PROTOCOL) == common.get(&PROTOCOL)
            && group.get(&SHARDING) == common.get(&SHARDING)
    });
    check_group(settings, OTHER_GROUP, is_common_to_all)
        .map_err(|reason| Error::new(Code::Config, reason))?;
    for name in &named {
        // A group with a single state ignores the common `sharding`.
        let is_family = settings.group(name).get(&SHARDING) != common.get(&SHARDING);
        check_group(settings, name, is_family)
            .map_err(|reason| Error::new(Code::Config, format!("group {name:?}: {reason}")))?;
    }
    Ok(())
}

fn check_group(settings: &Settings, name: &str, is_family: bool) -> Result<(), String> {
    let group = settings.group(name);
    let protocol = group.get(&PROTOCOL);
    let has_keys = settings.find(&KEYS).is_some();
    if protocol.is_byzantine() && !has_keys {
        return Err(group_config::KEYS_MISSING.to_owned());
    }
    if protocol != Protocol::Eventual && group.get(&SHARDING) != Sharding::Range {
        check_group_count(group.get(&GROUPS)).map_err(|reason| format!("a family {reason}"))?;
    }
    if is_family && group.get(&SHARDING) != Sharding::Fixed {
        group_config::check_sharding(settings, name, has_keys)
            .map_err(|reason| format!("`sharding` cannot be used: {reason}"))?;
    }
    // Any other node takes the members from its data directory, or from the cluster that it joins.
    let is_founder = settings.peers.contains_key(&settings.id);
    let founders = if is_founder { settings.founders() } else { Default::default() };
    if is_founder {
        protocol.check_group(founders.len() as u64, None)?;
    }
    if protocol.is_byzantine() {
        return Ok(());
    }
    group_config::check_members(settings, name, settings.id, &first_membership(&founders))
}

/// Checks the certificates, the keys and the data directory that the settings name. It changes no
/// file, so the node may be running.
pub(crate) fn check_files(settings: &Settings) -> Result {
    Security::open(settings)?;
    if let Some(directory) = settings.find(&KEYS) {
        Keys::of_node(&directory, settings.id)?;
    }
    let data = DiskPath::local(&settings.data);
    match IdentityFile::read(&data)? {
        Some(identity_file) => check_settings(&data, &identity_file, settings),
        None => Ok(()),
    }
}
