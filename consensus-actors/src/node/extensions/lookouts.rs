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
    let id = node.id;
    let peer_table = node.identity.peer_table.clone();
    // Members come and go while the node runs.
    let blocking_max = move || {
        let rank = peer_table.peer_ids().iter().filter(|peer| **peer < id).count();
        time_limit_of_rank(call_time_max, rank)
    };
    culprits.post_lookout(what, blocking_max, &node.thread)
}
