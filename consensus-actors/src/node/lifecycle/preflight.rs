//! Finds, without starting a node, the settings and files that its start would refuse.

use consensus_core::{
    LogProtocol,
    journal::{self, Journal, JournalId},
    spans::Layout,
};

use crate::{
    base::error::{Code, Error, Result},
    config::{
        Settings,
        protocols::{Protocol, with_protocol},
        sharding::Sharding,
        table::{GROUPS, KEYS, PROTOCOL, SHARDING, STORAGE},
    },
    net::keys::Keys,
    node::{
        access::security::Security,
        data_directory::{
            check_settings,
            family_file::{check_group_count, read_families},
            identity_file::{IdentityFile, JournalState},
            missing_journal,
            read_only_disk::ReadOnlyDisk,
            region_file::RegionFile,
        },
        directory::members::first_membership,
        group_config,
    },
    storage::{group_files, journal::Parking},
    surroundings::DiskPath,
};

/// Stands for a group without settings of its own. No group has this name.
const OTHER_GROUP: &str = "*";

/// Checks the settings of all groups. What the program sets in its code is not known here.
/// The common values of `sharding` and `storage` matter only if the program `has_family`.
pub(crate) fn check_groups(settings: &Settings, has_family: bool) -> Result {
    let named = settings.named_groups();
    let common = settings.group(OTHER_GROUP);
    // If some group differs in these, no family may have the common combination of them.
    let is_common_to_all = named.iter().map(|name| settings.group(name)).all(|group| {
        group.get(&PROTOCOL) == common.get(&PROTOCOL)
            && group.get(&SHARDING) == common.get(&SHARDING)
    });
    check_storages(settings, has_family).map_err(|reason| Error::new(Code::Config, reason))?;
    check_group(settings, OTHER_GROUP, has_family && is_common_to_all)
        .map_err(|reason| Error::new(Code::Config, reason))?;
    for name in &named {
        // A group with a single state ignores the common `sharding`.
        let is_family = settings.group(name).get(&SHARDING) != common.get(&SHARDING);
        check_group(settings, name, is_family)
            .map_err(|reason| Error::new(Code::Config, format!("group {name:?}: {reason}")))?;
    }
    Ok(())
}

/// Checks `storage` where it can only be meant for a family. A group with a single state ignores
/// the common value.
fn check_storages(settings: &Settings, has_family: bool) -> Result<(), String> {
    let common = settings.group(OTHER_GROUP);
    let mut is_common_to_all = true;
    for name in settings.named_groups() {
        let group = settings.group(&name);
        is_common_to_all &= group.get(&PROTOCOL) == common.get(&PROTOCOL);
        if group.get(&STORAGE) != common.get(&STORAGE) {
            group_config::check_storage(settings, &name)
                .map_err(|reason| format!("family {name:?}: {reason}"))?;
        }
    }
    if has_family && is_common_to_all {
        group_config::check_storage(settings, OTHER_GROUP)
    } else {
        Ok(())
    }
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

/// Checks the certificates and the access list that the settings name.
pub(crate) fn check_certificates(settings: &Settings) -> Result {
    Security::open(settings).map(drop)
}

/// Checks the certificates, the keys and the data directory that the settings name. It changes no
/// file, so the node may be running.
pub(crate) fn check_files(settings: &Settings) -> Result {
    check_certificates(settings)?;
    if let Some(directory) = settings.find(&KEYS) {
        Keys::of_node(&directory, settings.id)?;
    }
    if let Some(file) = settings.data.ancestors().find(|path| path.is_file()) {
        let message = format!("{} is a file; set `data` to a directory", file.display());
        return Err(Error::new(Code::Config, message));
    }
    let data = DiskPath::local(&settings.data);
    let Some(identity_file) = IdentityFile::read(&data)? else { return Ok(()) };
    check_settings(&data, &identity_file, settings)?;
    check_journal(&data, &identity_file, settings)?;
    check_families(&data, settings)
}

/// Checks that the journal is there, and that the configured protocols have written it.
fn check_journal(data: &DiskPath, identity_file: &IdentityFile, settings: &Settings) -> Result {
    let directory = data.join("journal");
    let is_missing = !directory.is_directory() || missing_journal::is_empty_directory(&directory)?;
    if is_missing && identity_file.journal == Some(JournalState::Begun) {
        return Err(missing_journal::create_error(identity_file, settings, "it has no files"));
    }
    let mut groups = group_files::read_names(data);
    groups.retain(|_, name| !settings.group(name).is_default(&PROTOCOL));
    if groups.is_empty() {
        return Ok(());
    }
    let id = JournalId(identity_file.incarnation);
    // The journal of a running node can seem damaged, so only the start judges that.
    let opened = Journal::open(ReadOnlyDisk(directory), id, journal::Config::default());
    let Ok((_, mut recovered)) = opened else { return Ok(()) };
    if Parking::restore(data, &mut recovered).is_err() {
        return Ok(());
    }
    let mut verdicts = Vec::new();
    for (group, name) in groups {
        let configured = settings.group(&name);
        let first = recovered.records.get(&group).and_then(|records| records.first());
        if let Some((_, record)) = first {
            let fits = with_protocol!(configured.get(&PROTOCOL), P => P::has_written(record));
            verdicts.push((name.clone(), fits));
        }
    }
    refuse_if_none_fits("protocol", &verdicts)
}

/// Checks the settings that a family cannot change once it has data.
fn check_families(data: &DiskPath, settings: &Settings) -> Result {
    let layouts = RegionFile::read(data, None)?.families;
    let mut of_groups = Vec::new();
    let mut of_sharding = Vec::new();
    // An eventual family has no such settings, and is stored with zero groups.
    for (name, groups) in read_families(data)?.into_iter().filter(|(_, groups)| *groups > 0) {
        let configured = settings.group(&name);
        let sharding = configured.get(&SHARDING);
        if !configured.is_default(&GROUPS) && sharding != Sharding::Range {
            of_groups.push((name.clone(), configured.get(&GROUPS) == groups));
        }
        if !configured.is_default(&SHARDING) {
            let fits = match layouts.get(&name) {
                Some(Layout::Range) => sharding == Sharding::Range,
                Some(Layout::Hash | Layout::Partition) => sharding == Sharding::Hash,
                // A family by range that has not begun yet has one group.
                None => sharding != Sharding::Range || groups == 1,
            };
            of_sharding.push((name.clone(), fits));
        }
    }
    refuse_if_none_fits("groups", &of_groups)?;
    refuse_if_none_fits("sharding", &of_sharding)
}

/// Takes the groups to which a setting applies, each with whether its data fits the setting. The
/// program's code may override the setting for some groups, so one that fits is enough.
fn refuse_if_none_fits(setting: &str, verdicts: &[(String, bool)]) -> Result {
    match verdicts.first() {
        Some((name, _)) if verdicts.iter().all(|(_, fits)| !fits) => {
            let message = format!(
                "the data of {name:?} was written with another value of `{setting}`, which cannot \
                 be changed; set the previous value"
            );
            Err(Error::new(Code::Config, message))
        }
        Some(_) | None => Ok(()),
    }
}
