//! Watches the threads of sinks and sagas for work that ends or blocks the node.

use crate::{
    config::table::CALL_TIME_MAX,
    group::containment::{Lookout, time_limit_of_rank},
    node::Shared,
};

/// Returns the lookout for one thread. `what` runs there, with the settings of `group`.
pub(crate) fn post_lookout(node: &Shared, what: String, group: Option<&str>) -> Lookout {
    let Some(culprits) = &node.culprits else { return Lookout::default() };
    let settings = node.settings.lock();
    let call_time_max = match group {
        Some(group) => settings.group(group).get(&CALL_TIME_MAX),
        None => settings.get(&CALL_TIME_MAX),
    };
    drop(settings);
    let rank = node.identity.peer_table.peer_ids().iter().filter(|peer| **peer < node.id).count();
    culprits.post_lookout(what, time_limit_of_rank(call_time_max, rank), &node.thread)
}
