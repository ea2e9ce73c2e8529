//! Checks the invariants of a group after each entry, if a simulation has asked for that.

use std::any::Any;

use super::{Config, locks::Locks};
use crate::{
    base::invariant::assert_holds,
    protocols::{directory::Directory, regions::invariants::check_map},
    state::replica::{
        AnyReplica,
        invariants::{Checks, check_replica},
    },
};

#[cold]
pub(super) fn assert_after_entry(
    config: &Config,
    replica: &AnyReplica,
    locks: &Locks,
    checks: Checks,
) {
    let place = &(config.node, config.group, replica.applied());
    assert_holds(check_replica(replica, checks), place);
    if replica.is_check_due(locks.queue.item_count()) {
        assert_holds(locks.queue.check_invariants(), place);
    }
    if let Some(directory) = (replica.machine() as &dyn Any).downcast_ref::<Directory>()
        && replica.is_check_due(directory.regions().regions.len())
    {
        assert_holds(check_map(directory.regions()), place);
    }
}
