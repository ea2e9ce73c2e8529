//! This node's part of the [directory](consensus_core::directory).
//!
//! A group that is new to this node is hosted at once, but its roles start only when its origin is
//! known: from a peer that runs the group, or from the directory. `directory_upkeep` asks for origins,
//! and sends this node's commands.
//!
//! The directory trusts all nodes. So a group under PBFT takes its members from its keys instead.

pub(crate) mod members;
pub(crate) mod requests;
mod waiting;

use std::{
    io,
    sync::{Arc, Mutex, OnceLock},
};

use consensus_core::{
    GroupId, Membership,
    directory::{Directory, Origin},
    journal::Recovered,
    sorted::SortedMap,
};
use tokio::{
    sync::{Notify, broadcast, oneshot},
    time::Instant,
};
use waiting::WaitingGroup;

use super::data_directory::seed::Seed;
use crate::{
    base::sync::lock,
    config::{Settings, constants::directory_id},
    group::hosted::{Group, Log},
    net::transport::Identity,
    node::{Shared, data_directory::IdentityStore},
    replicated::{Replicated, client::Client},
};
use members::first_membership;

#[diagnostic::do_not_recommend]
impl Replicated for Directory {
    type Client = Client<Self>;

    const NAME: &'static str = "directory";
}

/// What this node knows of the directory, and of the origins of groups.
pub(crate) struct LocalDirectory {
    identity: Identity,
    pub(super) store: IdentityStore,
    /// A time at which this process held the data directory, so that all earlier ones had ended.
    pub(super) opened_at: Instant,
    /// Empty on a node that has joined.
    pub(super) founders: Membership,
    /// Whether the node has started without the data of any group.
    pub(super) is_new: bool,
    pub(super) origins: Mutex<SortedMap<GroupId, Origin>>,
    pub(super) waiting: Mutex<SortedMap<GroupId, WaitingGroup>>,
    pub(super) log: OnceLock<Log>,
    /// The state of the local replica, once that has caught up.
    pub(super) state: Mutex<Option<Arc<Directory>>>,
    /// The newest state that this node has, with its index. It may be the copy of a peer's.
    newest: Mutex<Option<(u64, Arc<Directory>)>>,
    pub(super) has_work: Notify,
    /// Announces each state that is offered.
    pub(super) changes: broadcast::Sender<()>,
}

impl LocalDirectory {
    /// Rebuilds from the data directory the origins (first members) of the groups that this node
    /// already has, so that they start without asking a peer. The replica of the directory is
    /// started later.
    pub(super) fn open(
        identity: &Identity,
        store: IdentityStore,
        recovered: &Recovered,
        seed: Option<&Seed>,
    ) -> Arc<Self> {
        let seeded = seed.into_iter().flat_map(Seed::unsharded_groups);
        let with_data = Vec::from_iter(recovered.records.keys().copied().chain(seeded));
        let file = store.read();
        if file.founders.is_empty() {
            identity.peer_table.set_awaits_directory();
        }
        let is_new = with_data.is_empty();
        // A group with data has begun with the founders, unless the file has other first members.
        let mut origins: SortedMap<_, _> =
            with_data.into_iter().map(|group| (group, Origin::Founders)).collect();
        for (group, members) in file.first_members {
            origins.insert(group, Origin::Members(members));
        }
        Arc::new(Self {
            identity: identity.clone(),
            store,
            opened_at: Instant::now(),
            founders: first_membership(&file.founders),
            is_new,
            origins: Mutex::new(origins),
            waiting: Mutex::default(),
            log: OnceLock::new(),
            state: Mutex::default(),
            newest: Mutex::default(),
            has_work: Notify::new(),
            changes: broadcast::Sender::new(1),
        })
    }

    /// Returns the state, once this node's replica has caught up.
    pub(crate) fn state(&self) -> Option<Arc<Directory>> {
        lock(&self.state).clone()
    }

    /// Returns the newest state that this node has. If its own replica does not catch up, that is
    /// a copy from a peer.
    pub(crate) fn newest_state(&self) -> Option<Arc<Directory>> {
        self.newest().map(|(_, state)| state)
    }

    /// Returns the index of [`Self::newest_state`], and that state.
    pub(super) fn newest(&self) -> Option<(u64, Arc<Directory>)> {
        lock(&self.newest).clone()
    }

    /// Keeps a committed state, unless a newer one is known.
    pub(super) fn offer_state(&self, index: u64, state: Arc<Directory>) {
        let mut newest = lock(&self.newest);
        if newest.as_ref().is_none_or(|(known, _)| *known <= index) {
            *newest = Some((index, state));
        }
        self.changes.send(()).ok();
    }

    /// Returns the length of the longest command that the directory takes.
    pub(super) fn command_bytes(&self) -> usize {
        self.identity.limits.command_bytes
    }

    /// Returns whether this node knows that the directory was founded.
    pub(crate) fn is_founded(&self) -> bool {
        self.own_first_members().is_some()
    }

    /// Returns the members that have founded the directory itself, if this node knows them.
    pub(super) fn own_first_members(&self) -> Option<Membership> {
        match lock(&self.origins).get(&directory_id())? {
            Origin::Members(members) => Some(members.clone()),
            Origin::Founders => None,
        }
    }

    /// Returns whether this node may still start a new group with the founders.
    pub(super) fn may_use_founders(&self) -> bool {
        let peers = self.identity.peer_table.peers();
        let is_unchanged =
            peers.iter().all(|(id, peer)| self.founders.is_member(*id) && !peer.removed);
        is_unchanged && !self.founders.is_empty() && !self.is_founded()
    }

    /// Returns the membership with which this node starts a group; `None` if it must wait for it.
    /// Only a new cluster does not wait until a majority hosts the group.
    pub(super) fn first_members(&self, group: GroupId) -> Option<Membership> {
        if self.is_new && self.may_use_founders() {
            lock(&self.origins).entry(group).or_insert(Origin::Founders);
        }
        self.known_first_members(group)
    }

    /// Returns the membership with which this node starts a group, if it knows the group's origin.
    pub(super) fn known_first_members(&self, group: GroupId) -> Option<Membership> {
        lock(&self.origins).get(&group).map(|origin| self.membership_of(origin))
    }

    /// Returns a receiver for the membership with which this node starts a group.
    pub(super) fn wait(&self, name: &str, settings: &Settings) -> oneshot::Receiver<Membership> {
        let (start, first_members) = oneshot::channel();
        lock(&self.waiting).insert(GroupId::named(name), WaitingGroup::new(name, settings, start));
        self.has_work.notify_one();
        first_members
    }

    /// Returns whether a hosted group waits for its origin.
    pub(crate) fn is_waiting(&self, group: GroupId) -> bool {
        lock(&self.waiting).contains_key(&group)
    }

    /// Returns why a waiting group cannot begin with the cluster's members, if it cannot.
    pub(super) fn obstacle(&self, group: GroupId) -> Option<String> {
        lock(&self.waiting).get(&group)?.obstacle.clone()
    }

    /// Lets a group wait for its origin again, if `is_unfit` rejects the first members that the
    /// directory has chosen. The file keeps them.
    pub(super) fn forget_origin_if(&self, group: GroupId, is_unfit: impl Fn(&Membership) -> bool) {
        let mut origins = lock(&self.origins);
        if let Some(origin @ Origin::Members(_)) = origins.get(&group)
            && is_unfit(&self.membership_of(origin))
        {
            origins.remove(&group);
        }
    }

    /// Returns the membership with which this node starts a group of this origin. It is empty if
    /// this node has joined after the group began.
    pub(super) fn membership_of(&self, origin: &Origin) -> Membership {
        match origin {
            Origin::Founders => self.founders.clone(),
            Origin::Members(first) if first.is_member(self.identity.node) => first.clone(),
            Origin::Members(_) => Membership::default(),
        }
    }

    /// Stores the origins that are new to this node, and then starts the groups that wait for them.
    /// They are written to the identity file first, so that a group has the same first members
    /// after a restart.
    pub(super) fn learn(&self, mut found: SortedMap<GroupId, Origin>) -> io::Result<()> {
        found.retain(|group, _| !lock(&self.origins).contains_key(group));
        // A group whose settings do not fit its first members goes on waiting.
        found.retain(|group, origin| match lock(&self.waiting).get_mut(group) {
            Some(waiting) => waiting.can_start_here(&self.membership_of(origin)),
            None => true,
        });
        if found.is_empty() {
            return Ok(());
        }
        self.store.change(|file| {
            for (group, origin) in &found {
                // `Founders` needs no record: `open` assumes it for any other group with data.
                if let Origin::Members(first) = origin {
                    file.add_first_members(*group, first.clone());
                }
            }
        })?;
        for (group, origin) in found {
            if let Some(waiting) = lock(&self.waiting).remove(&group) {
                waiting.start.send(self.membership_of(&origin)).ok();
            }
            lock(&self.origins).insert(group, origin);
        }
        Ok(())
    }
}

/// Returns why the settings of a new group do not fit the cluster's members, if they do not.
pub(super) fn why_group_cannot_begin(node: &Shared, name: &str) -> Option<String> {
    node.directory.as_ref()?.obstacle(GroupId::named(name))
}

/// Returns whether a group waits for its first members.
pub(crate) fn is_waiting(node: &Shared, name: &str) -> bool {
    node.directory.as_ref().is_some_and(|directory| directory.is_waiting(GroupId::named(name)))
}

/// Returns whether a group was added to a running cluster, and has not begun. Such a group does not
/// count for the node's readiness, since it may begin only after more nodes have been updated.
pub(crate) fn is_pending(node: &Shared, name: &str, group: &Group) -> bool {
    let is_member = group.status().membership.is_member(node.id);
    !has_begun(group) && group.log.status.is_added_later() && (is_member || is_waiting(node, name))
}

/// Returns whether this node has seen a group serve.
pub(crate) fn has_begun(group: &Group) -> bool {
    let status = group.status();
    status.last.0 > 0 || status.leader.is_some() && group.log.status.has_caught_up()
}
