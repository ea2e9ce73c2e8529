//! A replica's part in an update of the program: its last steps before the node shuts down, and
//! what it tells the operator.

use consensus_core::{Time, server::Input};

use super::{ReplicaContext, ReplicaHost};
use crate::base::{simulation, sync::lock};

impl ReplicaHost {
    /// Tells the group that this node shuts down, and may return with another build.
    pub(crate) fn leave(&mut self) {
        self.input(Input::Leave);
    }

    /// Stops proposing commands. Returns whether the log has been opened for another build.
    pub(crate) fn close(&mut self) -> bool {
        self.input(Input::Close);
        self.server.may_change_build()
    }

    /// Returns whether a restart would run the user's commands again, and a snapshot can avoid it.
    pub(crate) fn has_unsaved_commands(&self) -> bool {
        let replica = self.replica();
        replica.last_command() > self.snapshots.saved_upto
            && replica.state_type().runs_user_code()
            && replica.is_saveable()
            && !self.server.is_stopped()
    }

    pub(super) fn on_write_refused(&mut self, field: &'static str) {
        let ReplicaContext { node, name: group, .. } = &self.context;
        if !std::mem::replace(&mut self.snapshots.has_explained_refusal, true) {
            tracing::warn!(
                %node, %group, field,
                "commands that write to a new field are refused until the group has switched to \
                 its version; let them check `cx.version()` to serve during an update"
            );
        }
    }

    /// Notes that a command has written to a new field before the group has switched.
    pub(super) fn on_write_discarded(&self, now: Time, field: &'static str) {
        let ReplicaContext { node, name: group, group_status, .. } = &self.context;
        let is_known = lock(&group_status.discarded_writes).insert(field, now).is_some();
        if is_known {
            return;
        }
        tracing::warn!(
            %node, %group, field,
            "a command has written to a new field before the group has switched to its version, so \
             the value is lost; let commands check `cx.version()` before they write to it"
        );
        if let Some(simulation) = simulation::hooks() {
            simulation.on_write_discarded(group, field);
        }
    }

    /// Explains, once, why a skipped snapshot keeps the group from serving.
    pub(super) fn warn_if_pause_cannot_end(&mut self) {
        let is_paused = self.context.group_status.is_paused_for_change();
        if !is_paused || self.replica().is_saveable() || self.snapshots.has_explained_pause {
            return;
        }
        self.snapshots.has_explained_pause = true;
        let ReplicaContext { node, name: group, .. } = &self.context;
        tracing::warn!(
            %node, %group,
            "the group has paused for a change of members, and this release cannot save the \
             snapshot that ends the pause, because it converts the state; if the pause lasts, \
             restart the node with the previous release, and update it after the change"
        );
    }
}
