//! Finds the hosted group that a caller names, or explains why there is none.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use consensus_core::NodeId;
use tokio::{sync::oneshot, time::Instant};

use crate::{
    base::{
        error::{Code, Error, Result},
        sync::lock,
    },
    config::sharding::{first_groups, group_name, root_id},
    group::{
        delivery::missing_workflow,
        hosted::{Group, HostedType},
        registry::{Groups, NamedFamily},
    },
    node::settings::NodeSettings,
};

/// For how long after its start a node may still host more groups, if it does not report that all
/// are hosted.
const STARTING_PERIOD: Duration = Duration::from_secs(10);

/// Returns a group as the users of a family see it.
fn view(group: Arc<Group>, family: NamedFamily<'_>) -> Arc<Group> {
    family.table.and_then(|table| group.view_of(table).cloned()).unwrap_or(group)
}

/// The node's groups as callers name them.
pub(crate) struct Catalog {
    id: NodeId,
    groups: Arc<Groups>,
    /// Whether all groups are hosted. Until then, an unknown group may still be added.
    all_hosted: AtomicBool,
    /// Each call that is hosting a group or a family holds a clone of this.
    hosting_calls: Arc<()>,
    started: Instant,
    /// See [`Self::ask_for_type`].
    wanted_type: Mutex<Option<(String, oneshot::Sender<&'static HostedType>)>>,
}

impl Catalog {
    pub(super) fn new(id: NodeId, groups: Arc<Groups>) -> Self {
        Self {
            id,
            groups,
            all_hosted: AtomicBool::new(false),
            hosting_calls: Arc::default(),
            started: Instant::now(),
            wanted_type: Mutex::default(),
        }
    }

    /// Asks for the type with which the program hosts a group or family. The program stops there.
    pub(crate) fn ask_for_type(&self, name: &str) -> oneshot::Receiver<&'static HostedType> {
        let (answer, answered) = oneshot::channel();
        *lock(&self.wanted_type) = Some((name.to_owned(), answer));
        answered
    }

    /// Answers [`Self::ask_for_type`] if it has asked for this name, and then never returns.
    pub(super) async fn stop_if_wanted(&self, name: &str, kind: &'static HostedType) {
        let question = lock(&self.wanted_type)
            .take_if(|(wanted, _)| wanted == name || kind.table_named(name, wanted).is_some());
        if let Some((_, answer)) = question {
            answer.send(kind).ok();
            std::future::pending().await
        }
    }

    /// Records that the program has hosted all its groups.
    pub(super) fn set_complete(&self) {
        self.all_hosted.store(true, Ordering::Release);
    }

    /// Returns whether the program has reported that it has hosted all its groups.
    pub(crate) fn is_complete(&self) -> bool {
        self.all_hosted.load(Ordering::Acquire)
    }

    /// Returns the time since the node's start.
    pub(crate) fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns whether more groups may be hosted soon.
    pub(crate) fn is_starting(&self) -> bool {
        // Loading a restored state can take longer than that period.
        let loads_first_group =
            || Arc::strong_count(&self.hosting_calls) > 1 && self.groups.all().is_empty();
        !self.is_complete() && (self.uptime() <= STARTING_PERIOD || loads_first_group())
    }

    /// Notes that the program is hosting a group or a family, until the result is dropped.
    pub(crate) fn begin_hosting(&self) -> Arc<()> {
        Arc::clone(&self.hosting_calls)
    }

    /// Returns whether a starting program is in the middle of hosting a group or a family.
    pub(super) fn is_hosting(&self) -> bool {
        self.is_starting() && Arc::strong_count(&self.hosting_calls) > 1
    }

    /// Returns whether the node hosts a family of this name, which may be a table of a keyspace.
    pub(crate) fn is_family(&self, name: &str) -> bool {
        self.groups.find_family(name).is_some()
    }

    /// Returns the group that has the state with a key. Without a key, returns the group of this
    /// name. In a keyspace, it returns the view for the named table.
    pub(crate) fn group_of(&self, name: &str, key: Option<&str>) -> Result<Arc<Group>> {
        let find = self.begin_search();
        match (self.groups.find_family(name), key) {
            (Some(family), Some(key)) => Ok(view(find(&family.group_of(key))?, family)),
            (Some(_), None) => {
                let message = format!(
                    "{name:?} has a state for each key, and the key is missing; use \
                     /v1/groups/{name}/keys/KEY/commands/COMMAND, or `--key`"
                );
                Err(Error::invalid(message))
            }
            (None, Some(_)) => {
                let group = find(name)?;
                if group.kind.has_keys && group.public_name() == name {
                    // A family of one group is listed a moment after that group, which has its name.
                    let message = format!("this node is just starting {name:?}; call again");
                    return Err(Error::new(Code::Starting, message));
                }
                let message = match group.kind.has_keys {
                    true => format!("{name:?} is one group of a family; name the family"),
                    false => format!("{name:?} has a single state, so leave out the key"),
                };
                Err(Error::invalid(message))
            }
            (None, None) => find(name),
        }
    }

    /// Returns a hosted group, or the first group of a family. In a keyspace, it returns the view for
    /// the named table.
    pub(crate) fn group_or_family(&self, name: &str) -> Result<Arc<Group>> {
        let find = self.begin_search();
        match self.groups.find_family(name) {
            Some(family) => Ok(view(find(&group_name(family.name, 0, family.size))?, family)),
            None => find(name),
        }
    }

    /// Does the same, but returns the whole group of a keyspace, and knows no tables.
    pub(crate) fn first_group(&self, name: &str) -> Result<Arc<Group>> {
        let find = self.begin_search();
        find(&group_name(name, 0, self.groups.family_size(name).unwrap_or(0)))
    }

    /// Returns the groups with which a family was founded, or the group of this name. In a keyspace,
    /// it returns the views for the named table.
    pub(crate) fn roots(&self, name: &str) -> Result<Vec<Arc<Group>>> {
        let find = self.begin_search();
        let Some(family) = self.groups.find_family(name) else {
            let group = find(name)?;
            if group.kind.is_keyspace() {
                return Err(group.kind.without_table(group.public_name()));
            }
            return Ok(vec![group]);
        };
        first_groups(family.name, family.size).map(|name| Ok(view(find(&name)?, family))).collect()
    }

    /// Returns a hosted group.
    pub(crate) fn group(&self, name: &str) -> Result<Arc<Group>> {
        self.begin_search()(name)
    }

    /// Returns a function that finds a group. Call this before any other look at the groups: the
    /// start may end just after that look, and what was missing then is not unknown.
    fn begin_search(&self) -> impl Fn(&str) -> Result<Arc<Group>> {
        let was_starting = self.is_starting();
        move |name| self.groups.find(name).ok_or_else(|| self.missing_group(name, was_starting))
    }

    fn missing_group(&self, name: &str, was_starting: bool) -> Error {
        if let Some(keyspace) = self.groups.find_family(name).filter(|family| family.name != name) {
            let message = format!(
                "{name:?} is a table, and has no groups of its own; name its keyspace {:?}",
                keyspace.name
            );
            return Error::new(Code::UnknownGroup, message);
        }
        let groups = self.groups.all();
        let names = groups.iter().flat_map(|(name, group)| {
            let own = group.family.as_ref().map_or(name, |family| &family.name).as_str();
            let tables = group.views.iter().map(|view| view.public_name());
            tables.chain((!group.kind.is_keyspace()).then_some(own))
        });
        let names = std::collections::BTreeSet::from_iter(names);
        let names = names.iter().copied().filter(|hosted| *hosted != name);
        let known = crate::base::suggest::listed(names.clone());
        let meant = crate::base::suggest::did_you_mean(name, names);
        let node = self.id.number();
        if !was_starting {
            let message = format!("node {node} hosts no group {name:?}{meant}; it hosts {known}");
            return Error::new(Code::UnknownGroup, message);
        }
        let message = format!(
            "node {node} has just started and hosts no group {name:?} yet{meant}; it hosts \
             {known}; call again"
        );
        Error::new(Code::Starting, message)
    }

    /// Refuses a workflow whose runs would stand still whenever this node leads.
    pub(super) fn check_workflows(&self) -> Result {
        for (name, group) in self.groups.all().iter() {
            if group.kind.is_workflow() && self.groups.find_workflow(root_id(name)).is_none() {
                return Err(missing_workflow().with_prefix(&format!("{name}: ")));
            }
        }
        Ok(())
    }

    /// Describes the settings for groups that are not hosted here. Two releases of a program often
    /// share one file, so such a group may be hosted by the other one.
    pub(super) fn unused_settings(&self, settings: &NodeSettings) -> Vec<String> {
        let groups = self.groups.all();
        let hosted = Vec::from_iter(groups.keys().map(String::as_str));
        let unused = settings.lock().unknown_groups(&hosted).into_iter();
        let described = unused.map(|(name, origin)| {
            let meant = crate::base::suggest::did_you_mean(&name, hosted.iter().copied());
            format!("{origin}: this node hosts no group {name:?}{meant}")
        });
        described.collect()
    }

    /// Refuses settings whose name is close to that of a hosted group that has none. That group
    /// would serve with defaults.
    pub(super) fn check_spelling(&self, settings: &NodeSettings) -> Result {
        let groups = self.groups.all();
        let hosted = Vec::from_iter(groups.keys().map(String::as_str));
        let Some((name, origin, meant)) = settings.lock().misspelled_group(&hosted) else {
            return Ok(());
        };
        let message = format!(
            "{origin}: this node hosts no group {name:?}; did you mean {meant:?}? If both names are \
             right, give {meant:?} a setting of its own too"
        );
        Err(Error::new(Code::Config, message))
    }
}
