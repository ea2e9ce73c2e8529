//! Watches the threads of sinks and sagas for work that ends or blocks the node.

use crate::{config::table::CALL_TIME_MAX, group::containment::Lookout, node::Shared};

/// Returns the lookout for one thread. `what` runs there, with the settings of `group`.
pub(crate) fn post_lookout(node: &Shared, what: String, group: Option<&str>) -> Lookout {
    let Some(culprits) = &node.culprits else { return Lookout::default() };
    let settings = node.settings.lock();
    let call_time_max = match group {
        Some(group) => settings.group(group).get(&CALL_TIME_MAX),
        None => settings.get(&CALL_TIME_MAX),
    };
    culprits.post_lookout(what, call_time_max, &node.thread)
}
