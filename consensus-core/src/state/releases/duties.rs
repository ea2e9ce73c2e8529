//! What the host of a replica must do about releases: which commands it refuses, when it raises the
//! group's versions as the leader, and when it transfers the leadership.

use bytes::Bytes;

use super::Releases;
use crate::{
    contract::membership::{Membership, voters::NodeId},
    state::replica::{AnyState, Commands, EnvelopeRef, GroupCommand, Replica, check_each},
};

/// The reason why a leader does not put an entry into the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAdmitted {
    /// The leader's replica has stopped applying entries, so another member must lead.
    #[error("this replica has stopped applying entries; another member must lead")]
    Stopped,
    /// Some replica could not apply the command.
    #[error("{0}")]
    Unreadable(String),
}

/// An action that is due for a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "duties are rare, and the variant is public")]
pub enum Duty {
    /// Put this command into the log, in its own session.
    Raise(GroupCommand),
    /// Transfer the leadership to this member.
    HandOver(NodeId),
}

impl Releases {
    /// Checks whether the group accepts a user's command.
    ///
    /// # Errors
    /// The reason for the refusal, in words.
    #[inline]
    pub fn accept<S: AnyState + ?Sized>(
        &self,
        replica: &Replica<S>,
        membership: impl FnOnce() -> Membership,
        command: &[u8],
    ) -> Result<(), String> {
        check_each(command, |command| replica.check_version(command))?;
        if !self.has_disputes() {
            return Ok(());
        }
        let membership = membership();
        let known = |command: &[u8]| {
            let name = replica.state_type().name_of(command).unwrap_or_default();
            self.check_as(&name, command, members_with_commands(&membership))
        };
        check_each(command, known).map_err(|unknown| unknown.to_string())
    }

    /// Checks whether the leader, which is the node `here`, may put an entry into the log. All
    /// replicas must be able to apply it. Returns the user's commands in it.
    ///
    /// # Errors
    /// [`NotAdmitted`].
    pub fn admit_commands<S: AnyState + ?Sized>(
        &self,
        replica: &Replica<S>,
        here: NodeId,
        membership: impl FnOnce() -> Membership,
        entry: &Bytes,
    ) -> Result<Option<Box<dyn Commands>>, NotAdmitted> {
        let group_command = GroupCommand::rare_in_entry(entry);
        let ends_stop =
            matches!(group_command, Some(GroupCommand::PassOver { .. } | GroupCommand::Fail(_)));
        if self.own().is_stopped() && !ends_stop {
            return Err(NotAdmitted::Stopped);
        }
        if let Some(GroupCommand::Raise { to, .. }) = group_command {
            let permitted =
                self.permits(to, here, replica.versions(), members_with_commands(&membership()));
            if !permitted {
                let reason = "not all members run a release that supports these versions";
                return Err(NotAdmitted::Unreadable(reason.to_owned()));
            }
            return replica.check_entry(entry).map_err(NotAdmitted::Unreadable);
        }
        if let Some(GroupCommand::KeyLifetime(lifetime)) = group_command
            && lifetime != self.own().key_lifetime
        {
            return Err(NotAdmitted::Unreadable("this node has another key lifetime".to_owned()));
        }
        let read = replica.check_entry(entry).map_err(NotAdmitted::Unreadable)?;
        if self.has_disputes()
            && let Some(command) = EnvelopeRef::command(entry)
        {
            self.accept(replica, membership, &command).map_err(NotAdmitted::Unreadable)?;
        }
        Ok(read)
    }

    /// Returns the action that is due for the leader, which is this node. The leadership is only
    /// transferred to members that are `reached`.
    pub fn duty<S: AnyState + ?Sized>(
        &self,
        replica: &Replica<S>,
        (here, membership): (NodeId, &Membership),
        is_reached: impl Fn(NodeId) -> bool,
    ) -> Option<Duty> {
        if self.own().is_stopped() {
            let voters =
                membership.voters().voters().filter(|voter| !membership.is_witness(*voter));
            return self.successor(here, voters, is_reached).map(Duty::HandOver);
        }
        let members = members_with_commands(membership);
        if !self.prefers_to_wait()
            && let Some(raise) = self.raise(here, replica.versions(), members)
        {
            return Some(Duty::Raise(raise));
        }
        // During a rolling change of the setting, a leader with the former value must not undo it.
        let lifetime = self.own().key_lifetime;
        let agrees = |node| {
            node == here || self.of(node).is_some_and(|release| release.key_lifetime == lifetime)
        };
        let is_agreed = membership.reached_by_majority(|node| u8::from(agrees(node))) == 1
            && membership.members().all(|node| agrees(node) || !is_reached(node));
        (lifetime != replica.key_lifetime() && replica.versions().has_key_settings() && is_agreed)
            .then_some(Duty::Raise(GroupCommand::KeyLifetime(lifetime)))
    }
}

/// Returns the members that store commands.
pub(crate) fn members_with_commands(membership: &Membership) -> impl Iterator<Item = NodeId> + '_ {
    membership.members().filter(|member| !membership.is_witness(*member))
}
