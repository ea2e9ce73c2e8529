//! A hosted group that waits for its first members.
//!
//! It goes on waiting while its settings do not fit these members, as with EPaxos and a learner. A
//! waiting group keeps no node from being ready, and no member from being added or removed. So the
//! operator can remove the obstacle, and the group then begins by itself.

use consensus_core::{Capability, Membership, directory::without_witnesses};
use tokio::sync::oneshot;

use crate::{
    config::{Settings, table::PROTOCOL},
    node::group_config::check_members,
};

pub(in crate::node) struct WaitingGroup {
    name: String,
    settings: Settings,
    pub(in crate::node) start: oneshot::Sender<Membership>,
    /// Why the group could not begin at the last attempt.
    pub(super) obstacle: Option<String>,
}

impl WaitingGroup {
    pub(super) fn new(name: &str, settings: &Settings, start: oneshot::Sender<Membership>) -> Self {
        Self { name: name.to_owned(), settings: settings.clone(), start, obstacle: None }
    }

    pub(in crate::node) fn has_witnesses(&self) -> bool {
        self.settings.group(&self.name).get(&PROTOCOL).has(Capability::Witnesses)
    }

    /// Returns whether the group's settings allow each of the cluster's `members` to start it, and
    /// otherwise keeps the reason for the operator's diagnosis. This is checked before the
    /// directory is asked to make them the first members, since that cannot be undone.
    pub(in crate::node) fn can_start_everywhere(&mut self, members: &Membership) -> bool {
        // If the protocol has no witnesses, the cluster's witnesses must store the group's data.
        let first = if self.has_witnesses() { members.clone() } else { without_witnesses(members) };
        let check = |member| check_members(&self.settings, &self.name, member, &first);
        let checked = first.members().try_for_each(check);
        self.note_check(checked)
    }

    /// Returns whether this node can start the group with these first members.
    pub(super) fn can_start_here(&mut self, first: &Membership) -> bool {
        self.note_check(check_members(&self.settings, &self.name, self.settings.id, first))
    }

    /// Keeps the result of a check, and logs a new obstacle. Returns whether it has passed.
    fn note_check(&mut self, checked: Result<(), String>) -> bool {
        let obstacle = checked.err();
        if obstacle.is_some() && self.obstacle != obstacle {
            let node = self.settings.id;
            tracing::warn!(%node, group = self.name, reason = obstacle, "a new group cannot begin");
        }
        self.obstacle = obstacle;
        self.obstacle.is_none()
    }
}
