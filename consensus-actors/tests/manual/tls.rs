//! The authorization rules of `docs/tls.md` and `docs/public-routes.md`.

use consensus_actors::{Node, Role};

fn only_admin_resets(node: &Node) {
    node.authorize(|call| call.operation != "reset" || call.caller == Some("admin"));
}

fn tenants_keep_to_their_keys(node: &Node) {
    node.authorize(|call| {
        call.role == Role::Operate
            || call.caller.is_some_and(|tenant| call.is_within(&format!("{tenant}/")))
    });
}
