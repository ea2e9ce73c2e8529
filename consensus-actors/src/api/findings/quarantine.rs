//! The findings about calls that have ended or blocked nodes.

use super::Findings;
use crate::{
    answers::{HoldOutlook, HoldStatus, Quarantine, QuarantinedCall},
    config::sharding::family_or_own_name,
};

/// The advice for a replica that hangs in a call.
pub(super) const AWAIT_CALL: &str = "wait until it returns, or until the node ends itself after `call_time_max`; if neither happens, \
     restart the node with a release that can run the call: docs/failures.md#a-replica-hangs";

pub(super) fn check_calls(group: &str, quarantine: &Quarantine, out: &mut Findings) {
    let name = family_or_own_name(group);
    let fix = format!(
        "correct the data or the program, then run `quarantine clear {name}`: \
         docs/failures.md#a-call-is-quarantined"
    );
    for QuarantinedCall { key, call, .. } in &quarantine.calls {
        let of_key = key.as_ref().map(|key| format!(" for the key {key:?}")).unwrap_or_default();
        let problem =
            format!("{name} has quarantined {call:?}{of_key}, which has ended or blocked nodes");
        out.add(problem, &fix);
    }
    if quarantine.total > quarantine.calls.len() {
        out.add(
            format!("{group} has quarantined {} calls in all", quarantine.total),
            format!("see `quarantine list {name}`"),
        );
    }
}

/// Reports a hold. All nodes that hold before one entry share a finding.
pub(super) fn check_hold(group: &str, hold: &HoldStatus, out: &mut Findings) {
    let HoldStatus { index, holders, outlook } = hold;
    let problem = format!(
        "{group} holds before entry {index}, because a call in it has ended or blocked {}",
        describe_nodes(holders)
    );
    let skip = format!(
        "`skip-entry {group} {index}` on one of the nodes that hold fails the call, and loses its \
         change even if its caller has got a reply"
    );
    let retry = "with SIGTERM, and start it with a release that can run the call, or more memory; \
                 if something else has ended the nodes, the same release will do";
    let fix = match outlook {
        HoldOutlook::EndsByItself => {
            "wait, and restart each node that ends; the group resolves this by itself".to_owned()
        }
        HoldOutlook::AwaitsMembers(members) => format!(
            "start or repair {}, which may have run the call; if that is impossible, {skip}",
            describe_nodes(members)
        ),
        HoldOutlook::MayHaveRun(members) => format!(
            "{} may have run the call before, so stop such a node {retry}; otherwise, {skip}",
            describe_nodes(members)
        ),
        HoldOutlook::MembersChanged => format!(
            "the members have changed since, and a former one may have run the call; {skip}"
        ),
        HoldOutlook::CannotFail => {
            format!("the group cannot fail this call, so stop each of these nodes {retry}")
        }
    };
    out.add(problem, format!("{fix}: docs/failures.md#a-group-holds"));
}

fn describe_nodes(nodes: &[u64]) -> String {
    let noun = if nodes.len() == 1 { "node" } else { "nodes" };
    format!("{noun} {}", Vec::from_iter(nodes.iter().map(u64::to_string)).join(", "))
}
