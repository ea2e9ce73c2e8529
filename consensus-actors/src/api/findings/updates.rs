//! The findings about an update of the program.

use super::Findings;
use crate::{answers::NodeStatus, config::sharding::family_or_own_name};

pub(super) fn check(node: &NodeStatus, out: &mut Findings) {
    let Some(diagnosis) = &node.diagnosis else { return };
    for (group, probe) in diagnosis.groups.iter() {
        let name = family_or_own_name(group);
        for field in &probe.discarded_fields {
            out.add(
                format!(
                    "{name} has discarded what commands wrote to the new field `{field}` before \
                     the group switched to its version"
                ),
                "after the update, write the values again if you need them; let commands \
                 check `cx.version()`, as in docs/releases.md#adding-a-field; this finding ends \
                 after an hour",
            );
        }
        if probe.is_paused_by_upcast {
            out.add(
                format!(
                    "{group} has paused for a change of members, and the release on node {} cannot \
                     save the snapshot for that, because it converts the state",
                    node.node
                ),
                "restart that node with the previous release, and update it again after the \
                 change: docs/upgrades.md#a-group-stays-paused",
            );
        }
    }
}
