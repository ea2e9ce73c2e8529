//! Shows requests that are no calls to the program's rule, and hides keys in reports.

use std::sync::Arc;

use consensus_core::scan::KeyRange;

use super::{
    Request,
    routes::{RouteInfo, Seen},
};
use crate::{
    answers::{Diagnosis, FamilyStatus, NodeStatus, RegionList},
    base::error::Result,
    config::sharding::family_or_own_name,
    group::hosted::Group,
    net::access::{Access, Intent, Reach, Role},
    node::access::authorization::{ask_rule, authorize},
};

/// The name under which the rule sees decisions.
const DECISIONS: &str = "decisions";

/// Asks the rule about a request, unless that is the job of its handler.
#[inline]
pub(super) fn check(route: &RouteInfo, request: &Request) -> Result {
    let (group, operation) = match route.seen {
        Seen::Nothing | Seen::Calls | Seen::Keys => return Ok(()),
        Seen::Sagas(operation) => (&*request.path[0], operation.unwrap_or(&request.path[2])),
        Seen::Decision => (DECISIONS, route.name),
    };
    let caller = request.caller();
    let access = Access {
        caller: caller.name.as_deref(),
        role: caller.role,
        group,
        operation,
        is_command: route.method != "GET",
        key: None,
        range: None,
    };
    ask_rule(&request.node, caller, &access)
}

/// Returns whether the caller may learn any key of a group or family.
pub(super) fn may_see_keys(request: &Request, name: &str) -> bool {
    let may_scan = |group: Arc<Group>| check_scan_of(request, &group, String::new()).is_ok();
    request.caller().role == Role::Operate
        || request.node.catalog.first_group(name).is_ok_and(may_scan)
}

/// Checks that the caller may list the keys with a prefix.
pub(super) fn check_scan(request: &Request, name: &str, prefix: String) -> Result {
    check_scan_of(request, &*request.node.catalog.group_or_family(name)?, prefix)
}

fn check_scan_of(request: &Request, group: &Group, prefix: String) -> Result {
    let scan = Intent::query("scan", Reach::of_scan(&KeyRange { prefix, ..KeyRange::default() }));
    authorize(&request.node, request.caller(), group, &scan)
}

/// Removes the boundaries of regions, and the warnings, which name keys.
pub(super) fn hide_keys_of_regions(request: &Request, list: &mut RegionList) {
    hide_keys_of_families(request, &mut list.families);
    for rows in list.regions.chunk_by_mut(|first, second| first.family == second.family) {
        if may_see_keys(request, &rows[0].family) {
            continue;
        }
        for row in rows {
            row.span = None;
            row.hand_over = None;
            row.warning = None;
        }
    }
}

/// Removes all keys from the status of a node that the caller may not list.
pub(super) fn hide_keys_of_node(request: &Request, status: &mut NodeStatus) {
    hide_keys_of_families(request, &mut status.families);
    for group in &mut status.groups {
        if let Some(key) = group.eventual.as_mut().and_then(|data| data.unmerged_key.as_mut())
            && !may_see_keys(request, family_or_own_name(&group.name))
        {
            "(hidden)".clone_into(key);
        }
    }
    if let Some(diagnosis) = &mut status.diagnosis {
        hide_keys_of_diagnosis(request, diagnosis);
    }
}

/// Removes the keys of quarantined calls and of storms of messages.
fn hide_keys_of_diagnosis(request: &Request, diagnosis: &mut Diagnosis) {
    for (group, probe) in diagnosis.groups.iter_mut() {
        if may_see_keys(request, family_or_own_name(group)) {
            continue;
        }
        for call in probe.quarantine.iter_mut().flat_map(|quarantine| &mut quarantine.calls) {
            call.key = None;
        }
        if let Some(effects) = &mut probe.effects {
            effects.storm.braked_keys.clear();
            effects.storm.circling_keys.clear();
        }
    }
}

fn hide_keys_of_families(request: &Request, families: &mut [FamilyStatus]) {
    for family in families {
        if !family.warnings.is_empty() && !may_see_keys(request, &family.name) {
            family.warnings.clear();
        }
    }
}
