//! Tells the operator what goes wrong in an update of the program, where no call fails.

use consensus_core::Time;

use super::{ReplicaContext, ReplicaHost};
use crate::base::{simulation, sync::lock};

impl ReplicaHost {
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
