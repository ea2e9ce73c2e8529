//! The findings about the outside services that take part in transactions.

use super::Findings;
use crate::answers::NodeStatus;

pub(super) fn check(status: &NodeStatus, out: &mut Findings) {
    for service in &status.participants {
        let name = &service.name;
        if let Some(error) = &service.error {
            out.add(
                format!("service {name:?} is down for node {}: {error}", status.node),
                "start it, or correct what the error names; the node keeps trying",
            );
        } else if service.in_doubt != Some(0) {
            out.add(
                format!("service {name:?} is down or has branches in doubt"),
                "start it, and run `tx list`",
            );
        } else if let Some(warning) = &service.warning {
            out.add(format!("service {name:?} reports: {warning}"), "correct its setup");
        }
    }
}
