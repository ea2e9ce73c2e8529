//! Shows after a failure where the replicas of each group stand, unless they agree and serve.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    rc::{Rc, Weak},
};

use super::service::Service;
use crate::group::hosted::Group;

thread_local! {
    /// The cluster that the run has founded last.
    static CLUSTER: RefCell<Weak<Service>> = const { RefCell::new(Weak::new()) };
}

pub(super) fn follow(service: &Rc<Service>) {
    CLUSTER.set(Rc::downgrade(service));
}

/// Returns a line for each replica of the groups that are not at rest.
pub(super) fn describe() -> String {
    let Some(service) = CLUSTER.take().upgrade() else { return String::new() };
    let mut replicas = BTreeMap::<String, Vec<_>>::new();
    for host in service.hosts() {
        for group in host.shared().groups.all().into_values().filter(|group| group.has_replica()) {
            replicas.entry(group.name.clone()).or_default().push((host.id, group));
        }
    }
    let mut text = String::new();
    for replicas in replicas.into_values() {
        let applied = replicas[0].1.applied();
        let is_settled = |group: &Group| {
            let is_current = group.applied() == applied && group.status().last == applied;
            is_current && !group.log.status.is_stopped()
        };
        if !replicas.iter().all(|(_, group)| is_settled(group)) {
            text.extend(replicas.iter().map(|(node, group)| line_of(*node, group)));
        }
    }
    text
}

fn line_of(node: u64, group: &Group) -> String {
    let status = group.status();
    format!(
        "at the end, {} on n{node}: {}, leader {:?}, transfer {:?}, log {}..={}, committed {}, \
         applied {}, stopped {:?}\n",
        group.name,
        status.role,
        status.leader,
        status.transfer,
        status.first,
        status.last,
        status.committed,
        group.applied(),
        group.log.status.release().stopped
    )
}
