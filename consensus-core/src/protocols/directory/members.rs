//! The members of the cluster follow those of its groups, and the directory's own log follows the
//! members of the cluster.

use super::{Command, Directory};
use crate::contract::membership::{
    Membership, Parts,
    change::{Change, ChangeError},
    voters::NodeId,
};

/// Returns the members of the cluster, as the groups of one node have them. A node votes if it does
/// in all groups that have it. It is removed once no group has it.
///
/// Returns `None` while a group changes its voters, since that change may be undone.
pub fn members_of_groups(groups: &[Membership]) -> Option<Membership> {
    let mut all = Parts::default();
    for group in groups {
        if group.is_joint() {
            return None;
        }
        let Parts { voters, learners, witnesses, retired, contacts, .. } = group.parts();
        for voter in voters.voters() {
            all.voters.insert(voter);
        }
        all.learners.extend(learners);
        all.witnesses.extend(witnesses);
        all.retired.extend(retired);
        all.contacts.extend(contacts.clone());
    }
    for learner in &all.learners {
        all.voters.remove(*learner);
    }
    all.retired.retain(|node| !all.voters.is_voter(*node) && !all.learners.contains(node));
    (!all.voters.is_empty()).then(|| Membership::of(all))
}

impl Directory {
    /// Returns the cluster's members merged with `view`, as [`Command::Follow`] stores them. A view
    /// has the members according to one node's groups, or after an operator's change.
    ///
    /// An outdated view undoes no addition and no removal, so two nodes with different views cannot
    /// make the members alternate. A merge that would leave no voter changes nothing.
    pub(super) fn followed(&self, view: &Membership) -> Membership {
        // Unite the two memberships. Each member of the view is at least a learner.
        let mut parts = self.members.parts().clone();
        parts.retired.extend(view.retired());
        parts.witnesses.extend(&view.parts().witnesses);
        parts.learners.extend(view.members());
        for (node, contact) in &view.parts().contacts {
            parts.contacts.entry(*node).or_insert_with(|| contact.clone());
        }

        // A node that either has removed is gone. Any other votes if it does in either.
        let Parts { voters, learners, witnesses, retired, contacts, .. } = &mut parts;
        let stays = |node: &NodeId| !retired.contains(node);
        *voters = voters.voters().chain(view.voters().voters()).filter(stays).collect();
        learners.retain(|node| stays(node) && !voters.is_voter(*node));
        witnesses.retain(stays);
        contacts.retain(|node, _| stays(node));
        if voters.is_empty() { self.members.clone() } else { Membership::of(parts) }
    }

    /// Returns the command that takes over the members of the groups, if they have changed.
    pub fn follow(&self, view: Membership) -> Option<Command> {
        let has_changed = !self.members.is_empty() && self.followed(&view) != self.members;
        has_changed.then_some(Command::Follow(view))
    }

    /// Returns the command for an operator's change, unless the members already include it.
    ///
    /// # Errors
    /// [`ChangeError`] if the change is invalid.
    pub fn change(&self, change: &Change) -> Result<Option<Command>, ChangeError> {
        let target = change.apply(&self.members)?;
        // `Follow` never makes a voter a learner, so that needs a command of its own.
        if let Change::Demote { node } = change {
            return Ok((target != self.members).then_some(Command::Demote(*node)));
        }
        // A joining node is a learner until it has caught up. The state lists it as a voter at
        // once, and `next_change` then adds it to the directory's log and promotes it.
        let joining = target.joining().map(|(node, _)| node).collect();
        Ok(self.follow(target.with_promoted(&joining)?))
    }

    /// Returns the change that the directory's leader proposes to bring `log`, the members of the
    /// directory's own Raft group, closer to those of the cluster. Returns `None` if none is due.
    ///
    /// A removed node stays a learner for as long as the directory needs its votes as an acceptor.
    pub fn next_change(&self, log: &Membership) -> Option<Change> {
        let wanted = &self.members;
        let additions = wanted.members().filter(|node| !log.is_member(*node)).map(|node| {
            Change::AddLearner { node, contact: wanted.contact(node).unwrap_or_default().into() }
        });
        // The state may be older than the log, and then does not know its newest members.
        let known =
            log.members().filter(|node| wanted.is_member(*node) || wanted.is_retired(*node));
        let role_changes =
            known.filter_map(|node| match (log.is_voter(node), wanted.is_voter(node)) {
                (false, true) => Some(Change::Promote { node }),
                (true, false) => Some(Change::Demote { node }),
                (false, false) | (true, true) => None,
            });
        let is_needed = |node: NodeId| self.acceptors.awaited().any(|awaited| awaited == node);
        let departed = log.members().filter(|node| wanted.is_retired(*node) && !is_needed(*node));
        let removals = departed.map(|node| Change::Remove { node });
        // One change has steps of one kind: the first kind of which any are due.
        let steps: [Vec<Change>; 3] =
            [additions.collect(), role_changes.collect(), removals.collect()];
        steps.into_iter().find(|step| !step.is_empty()).map(Change::All)
    }
}
