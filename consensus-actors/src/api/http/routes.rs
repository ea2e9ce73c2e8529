//! The list of routes, for the check of roles and for `/openapi.json`. `mod.rs` has the handlers.

use crate::net::access::{
    Role,
    Role::{Operate, Read, Write},
};

/// Returns the path of the route that a request matches, as it is listed here.
pub(crate) fn matched_path(request: &actix_web::HttpRequest) -> Option<String> {
    // The router's pattern also accepts the empty key.
    request.match_pattern().map(|pattern| pattern.replace("{key:[^/]*}", "{key}"))
}

pub(super) struct RouteInfo {
    pub(super) name: &'static str,
    pub(super) summary: &'static str,
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    /// The parameters after the `?`.
    pub(super) parameters: &'static [&'static str],
    /// `None` if the caller needs no credentials.
    pub(super) role: Option<Role>,
}

macro_rules! routes {
    ($(
        #[doc = $summary:literal]
        $name:ident($($parameter:literal),*): $method:ident $path:literal, $role:expr;
    )+) => {
        pub(super) const ROUTES: &[RouteInfo] = &[$(RouteInfo {
            name: stringify!($name),
            summary: $summary.trim_ascii(),
            method: stringify!($method),
            path: $path,
            parameters: &[$($parameter),*],
            role: $role,
        }),+];
    };
}

routes! {
    /// Answers while the process runs.
    livez(): GET "/livez", None;
    /// Answers 200 while the node serves all its groups, or the given group or family.
    readyz("group"): GET "/readyz", None;
    /// Returns metrics for Prometheus.
    metrics(): GET "/metrics", Some(Read);
    /// Describes this interface.
    openapi(): GET "/openapi.json", Some(Read);
    /// Returns the state of the node and its groups, or the diagnoses of all nodes.
    status("diagnose"): GET "/v1/status", Some(Read);
    /// Returns the settings in use, with their sources.
    config(): GET "/v1/config", Some(Operate);
    /// Returns a backup of all groups.
    backup("pause_max"): POST "/v1/backup", Some(Operate);
    /// Lists the members.
    list_members(): GET "/v1/members", Some(Read);
    /// Adds a node.
    add_member("id", "address", "as", "group", "preview"): POST "/v1/members", Some(Operate);
    /// Removes a member for good.
    remove_member("group", "preview"): DELETE "/v1/members/{id}", Some(Operate);
    /// Makes a learner a voter.
    promote_member("group", "preview"): POST "/v1/members/{id}/promote", Some(Operate);
    /// Makes a voter a learner.
    demote_member("group", "preview"): POST "/v1/members/{id}/demote", Some(Operate);
    /// Replaces a member with a new node.
    replace_member("id", "address", "group", "preview"):
        POST "/v1/members/{id}/replace", Some(Operate);
    /// Lists the groups.
    list_groups(): GET "/v1/groups", Some(Read);
    /// Lists the commands and queries of a group.
    show_group(): GET "/v1/groups/{group}", Some(Read);
    /// Applies a command.
    command(): POST "/v1/groups/{group}/commands/{name}", Some(Write);
    /// Answers a query.
    query(): GET "/v1/groups/{group}/queries/{name}", Some(Read);
    /// Applies a command to a state of a family.
    command_for_key(): POST "/v1/groups/{group}/keys/{key}/commands/{name}", Some(Write);
    /// Answers a query to a state of a family.
    query_for_key(): GET "/v1/groups/{group}/keys/{key}/queries/{name}", Some(Read);
    /// Deletes the state of an eventual group.
    delete_state(): DELETE "/v1/groups/{group}/state", Some(Write);
    /// Deletes a state of an eventual family.
    delete_key(): DELETE "/v1/groups/{group}/keys/{key}", Some(Write);
    /// Cuts a node of a `dev` cluster off from these peers, and from no others.
    cut_links("peers"): POST "/v1/dev/cut", Some(Operate);
    /// Transfers the leadership of a group, or of all groups of a family.
    transfer_leader("to"): POST "/v1/groups/{group}/transfer", Some(Operate);
    /// Skips an entry that cannot be read.
    skip_entry("index"): POST "/v1/groups/{group}/pass-over", Some(Operate);
    /// Lists the snapshots on this node.
    list_snapshots(): GET "/v1/groups/{group}/snapshots", Some(Read);
    /// Takes a snapshot on this node, of a group or of all groups of a family.
    take_snapshot(): POST "/v1/groups/{group}/snapshots", Some(Operate);
    /// Lists the unfinished transactions.
    list_transactions("all"): GET "/v1/transactions", Some(Read);
    /// Runs a transaction.
    run_transaction(): POST "/v1/transactions", Some(Write);
    /// Shows an unfinished transaction.
    show_transaction(): GET "/v1/transactions/{id}", Some(Read);
    /// Carries out an order: resolve or forget.
    order_transaction("decision", "reason"): POST "/v1/transactions/{id}/{order}", Some(Operate);
    /// Returns the decided value.
    decided(): GET "/v1/decisions/{name}", Some(Read);
    /// Proposes a value, and returns the decided one.
    decide(): PUT "/v1/decisions/{name}", Some(Write);
    /// Replaces the acceptors of decisions and Paxos Commit, although too few of them are left.
    accept_loss("preview"): POST "/v1/acceptors/accept-loss", Some(Operate);
    /// Lists the sagas that have not ended.
    list_sagas("stuck", "after"): GET "/v1/sagas/{group}", Some(Read);
    /// Shows a saga.
    show_saga(): GET "/v1/sagas/{group}/{id}", Some(Read);
    /// Carries out an order: cancel, retry, skip or abandon.
    order_saga("reason", "step"): POST "/v1/sagas/{group}/{id}/{order}", Some(Operate);
}
