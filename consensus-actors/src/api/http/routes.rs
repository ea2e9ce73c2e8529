//! The table of routes, for dispatch, roles, `/openapi.json` and `docs/http.md`.

use actix_service::boxed::BoxFuture;
use actix_web::{HttpResponse, http::Method};
use consensus_core::effects::Table::{DeadLetters, Outbox, Timers};
use percent_encoding::percent_decode_str;

use self::Seen::{Calls, Decision, Keys, Nothing, Sagas};
use super::{
    Request,
    effects::{DROP_LETTER, DROP_MESSAGE, RETRY_LETTER},
};
#[cfg(feature = "workflows")]
use crate::workflow::runs::BulkOrder::{Pause, ReleaseHeld, Resume, RetryFailed, RetryStuck};
use crate::{
    base::error::Result,
    net::access::Role::{self, Operate, Read, Write},
};

pub(crate) struct RouteInfo {
    pub(crate) name: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) method: &'static str,
    pub(crate) path: &'static str,
    /// The parameters after the `?`.
    pub(crate) parameters: &'static [&'static str],
    /// `None` if the caller needs no credentials.
    pub(crate) role: Option<Role>,
    pub(crate) seen: Seen,
    pub(super) handler: fn(Request) -> BoxFuture<Result<HttpResponse>>,
}

/// What the program's rule in `Node::authorize` sees of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    /// The route is for operators, or tells nothing about the content of states.
    Nothing,
    /// The handler shows each call to the rule, with its keys.
    Calls,
    /// The handler leaves out the keys of the families that the caller may not scan.
    Keys,
    /// This operation on the sagas' group in the path. Without one, the order in the path.
    Sagas(Option<&'static str>),
    /// The route's name, as an operation on the group `decisions`.
    Decision,
}

macro_rules! routes {
    ($(
        #[doc = $summary:literal]
        $name:ident($($parameter:literal),*): $method:ident $path:literal, $role:expr, $seen:expr
            => $module:ident::$handler:ident $(($argument:ident))? $(, with $feature:literal)?;
    )+) => {
        // A `const` would compile all handlers again in each module that reads it.
        pub(crate) static ROUTES: &[RouteInfo] = &[$($(#[cfg(feature = $feature)])? RouteInfo {
            name: stringify!($name),
            summary: $summary.trim_ascii(),
            method: stringify!($method),
            path: $path,
            parameters: &[$($parameter),*],
            role: $role,
            seen: $seen,
            handler: |request| Box::pin(super::$module::$handler(request $(, $argument)?)),
        }),+];
    };
}

/// Whether a call is for one state of a family.
const FOR_KEY: bool = true;
const PLAIN: bool = false;

// The table is searched from the top, so calls come first.
routes! {
    /// Applies a command.
    command(): POST "/v1/groups/{group}/commands/{name}", Some(Write), Calls
        => calls::command(PLAIN);
    /// Runs a query.
    query(): GET "/v1/groups/{group}/queries/{name}", Some(Read), Calls => calls::query(PLAIN);
    /// Applies a command to one key of a family.
    command_for_key(): POST "/v1/groups/{group}/keys/{key}/commands/{name}", Some(Write), Calls
        => calls::command(FOR_KEY);
    /// Runs a query on one key of a family.
    query_for_key(): GET "/v1/groups/{group}/keys/{key}/queries/{name}", Some(Read), Calls
        => calls::query(FOR_KEY);
    /// Applies up to 1,000 independent commands. With `dry_run`, only checks their arguments.
    batch("dry_run", "fingerprints"): POST "/v1/groups/{group}/batch", Some(Write), Calls
        => batch::batch;
    /// Answers 200 unless only a restart can help the node.
    livez(): GET "/livez", None, Nothing => status::livez;
    /// Answers 200 while the node serves all its groups, or the given group or family.
    readyz("group"): GET "/readyz", None, Nothing => status::readyz;
    /// Returns metrics for Prometheus.
    metrics(): GET "/metrics", Some(Read), Nothing => metrics::metrics;
    /// Returns the OpenAPI description of this API. With `only=routes`, it has the program's routes alone.
    openapi("only"): GET "/openapi.json", Some(Read), Nothing => openapi::openapi;
    /// Returns the status of the node and its groups. With `diagnose`, reports on all nodes.
    status("diagnose"): GET "/v1/status", Some(Read), Keys => status::status;
    /// Returns the caller's role, the actors, and each node's health, counters and replicas.
    overview("group", "peers"): GET "/v1/overview", Some(Read), Nothing => status::overview;
    /// Returns the findings of `doctor` about the cluster.
    findings(): GET "/v1/findings", Some(Read), Keys => status::findings;
    /// Returns the settings in use, with their sources.
    config(): GET "/v1/config", Some(Operate), Nothing => status::config;
    /// Returns a backup of all groups.
    backup("pause_max"): POST "/v1/backup", Some(Operate), Nothing => backup::backup;
    /// Serves `backup follow`. Its bodies are not a public interface.
    follow_backup(): POST "/v1/backup/follow", Some(Operate), Nothing => backup::follow;
    /// Records that the backup of this time was stored, for monitoring.
    record_backup("time_ms", "interval_ms"): POST "/v1/backup/stored", Some(Operate), Nothing
        => backup::record;
    /// Lists the members.
    list_members(): GET "/v1/members", Some(Read), Nothing => status::members;
    /// Adds a node. `as` is `voter` (the default), `learner` or `witness`.
    add_member("id", "address", "as", "group", "preview"):
        POST "/v1/members", Some(Operate), Nothing => changes::add;
    /// Permanently removes a member.
    remove_member("group", "preview"): DELETE "/v1/members/{id}", Some(Operate), Nothing
        => changes::remove;
    /// Makes a learner a voter.
    promote_member("group", "preview"): POST "/v1/members/{id}/promote", Some(Operate), Nothing
        => changes::promote;
    /// Makes a voter a learner.
    demote_member("group", "preview"): POST "/v1/members/{id}/demote", Some(Operate), Nothing
        => changes::demote;
    /// Replaces the member in the path with the new node that the parameter `id` names.
    replace_member("id", "address", "group", "preview"):
        POST "/v1/members/{id}/replace", Some(Operate), Nothing => changes::replace;
    /// Makes the node read its keys again, and so approves the change in its `public.json`.
    approve_keys("preview"): POST "/v1/keys/approve", Some(Operate), Nothing
        => changes::approve_keys;
    /// Moves all replicas of regions off a node.
    drain_member("preview"): POST "/v1/members/{id}/drain", Some(Operate), Nothing
        => regions::drain;
    /// Lets a drained node take replicas again.
    end_drain(): DELETE "/v1/members/{id}/drain", Some(Operate), Nothing => regions::end_drain;
    /// Lists the regions of all sharded families, with totals by family and by node.
    list_regions(): GET "/v1/regions", Some(Read), Keys => regions::list;
    /// Lists the regions of a family.
    list_regions_of_family(): GET "/v1/groups/{group}/regions", Some(Read), Keys => regions::list;
    /// Shows a region. With `key`, `name` is a family, and the region that owns the key is shown.
    show_region("key"): GET "/v1/regions/{name}", Some(Read), Keys => regions::show;
    /// Moves a replica of a region to another node.
    move_replica("from", "to", "preview"): POST "/v1/regions/{name}/move", Some(Operate), Nothing
        => regions::move_replica;
    /// Splits a region. With `id`, waits for a split that has begun.
    split_region("at", "id"): POST "/v1/regions/{name}/split", Some(Operate), Nothing
        => regions::hand_over(true);
    /// Merges a region into the one before it. With `id`, waits for a merge that has begun.
    merge_region("id"): POST "/v1/regions/{name}/merge", Some(Operate), Nothing
        => regions::hand_over(false);
    /// Pauses the automatic placement of regions, including repairs and drains.
    pause_placement(): POST "/v1/regions/pause", Some(Operate), Nothing => regions::pause;
    /// Resumes the automatic placement of regions.
    resume_placement(): POST "/v1/regions/resume", Some(Operate), Nothing => regions::resume;
    /// Lists the groups.
    list_groups(): GET "/v1/groups", Some(Read), Nothing => status::groups;
    /// Lists the commands and queries of a group.
    show_group(): GET "/v1/groups/{group}", Some(Read), Nothing => status::group;
    /// Deletes the state of a group.
    delete_state(): DELETE "/v1/groups/{group}/state", Some(Write), Calls => calls::delete(PLAIN);
    /// Deletes a state of a family.
    delete_key(): DELETE "/v1/groups/{group}/keys/{key}", Some(Write), Calls
        => calls::delete(FOR_KEY);
    /// Deletes up to 250 states with a prefix. Pass the answer's `next` as `after` for more.
    delete_prefix("prefix", "after"): DELETE "/v1/groups/{group}/keys", Some(Write), Calls
        => scan::delete_prefix;
    /// Returns a page of the states themselves. The parameters may also be a form in the body.
    export("key", "prefix", "start", "after", "end", "limit"):
        POST "/v1/groups/{group}/export", Some(Operate), Calls => export::export;
    /// Returns a page of the items in the logs of a family. The parameters may also be a form.
    export_log("key", "prefix", "start", "after", "end"):
        POST "/v1/groups/{group}/export/log", Some(Operate), Calls => export::export_log;
    /// Opens a moment of the families in the body's `groups`, for reads with `Consensus-Moment`.
    open_moment(): POST "/v1/moments", Some(Read), Calls => moments::open;
    /// Ends a moment.
    close_moment(): DELETE "/v1/moments/{id}", Some(Read), Nothing => moments::close;
    /// Lists the keys of a family.
    list_keys("prefix", "start", "after", "end", "order", "limit"):
        GET "/v1/groups/{group}/keys", Some(Read), Calls => scan::scan;
    /// Lists the keys of a family, and runs a query on each key's state.
    scan("prefix", "start", "after", "end", "order", "limit"):
        GET "/v1/groups/{group}/scan/{name}", Some(Read), Calls => scan::scan;
    /// Lists keys, with the parameters as a form in the body.
    list_keys_by_form("prefix", "start", "after", "end", "order", "limit"):
        POST "/v1/groups/{group}/keys", Some(Read), Calls => scan::scan;
    /// Lists keys and runs a query on each, with the parameters as a form in the body.
    scan_by_form("prefix", "start", "after", "end", "order", "limit"):
        POST "/v1/groups/{group}/scan/{name}", Some(Read), Calls => scan::scan;
    /// Lists keys by the values of an index.
    look_up_keys("equal", "prefix", "start", "end", "key_prefix", "order", "after", "limit"):
        GET "/v1/groups/{group}/indexes/{index}/keys", Some(Read), Calls => lookup::page;
    /// Lists keys by an index, with the parameters as a form in the body.
    look_up_keys_by_form("equal", "prefix", "start", "end", "key_prefix", "order", "after", "limit"):
        POST "/v1/groups/{group}/indexes/{index}/keys", Some(Read), Calls => lookup::page;
    /// Lists keys by the values of an index, and runs a query on each key's state.
    look_up("equal", "prefix", "start", "end", "key_prefix", "order", "after", "limit"):
        GET "/v1/groups/{group}/indexes/{index}/scan/{name}", Some(Read), Calls => lookup::page;
    /// Lists keys by an index and runs a query on each, with the parameters as a form in the body.
    look_up_by_form("equal", "prefix", "start", "end", "key_prefix", "order", "after", "limit"):
        POST "/v1/groups/{group}/indexes/{index}/scan/{name}", Some(Read), Calls => lookup::page;
    /// Counts keys by the values of an index.
    count_keys("equal", "prefix", "start", "end", "key_prefix"):
        GET "/v1/groups/{group}/indexes/{index}/count", Some(Read), Calls => lookup::count;
    /// Counts keys by an index, with the parameters as a form in the body.
    count_keys_by_form("equal", "prefix", "start", "end", "key_prefix"):
        POST "/v1/groups/{group}/indexes/{index}/count", Some(Read), Calls => lookup::count;
    /// Returns the number and the sum of the amounts in a total.
    total("equal", "prefix", "start", "end", "key_prefix", "stale"):
        GET "/v1/groups/{group}/totals/{name}", Some(Read), Calls => totals::all;
    /// Lists the values of a total, each with its number and sum.
    total_by_value("equal", "prefix", "start", "end", "key_prefix", "stale", "after", "limit"):
        GET "/v1/groups/{group}/totals/{name}/values", Some(Read), Calls => totals::by_value;
    /// Returns a page of a state's log.
    log("start", "end", "until", "order", "after", "limit"):
        GET "/v1/groups/{group}/keys/{key}/log", Some(Read), Calls => log::page;
    /// Returns the next changes of a family, and runs a query on each changed state.
    changes("after", "wait", "limit"):
        GET "/v1/groups/{group}/changes/{name}", Some(Read), Calls => feed::page;
    /// Returns the next changes, with the parameters as a form in the body.
    changes_by_form("after", "wait", "limit"):
        POST "/v1/groups/{group}/changes/{name}", Some(Read), Calls => feed::page;
    /// Returns the next changes with the states themselves. The parameters may also be a form.
    changed_states("after", "wait", "limit"):
        POST "/v1/groups/{group}/changes", Some(Operate), Calls => feed::page;
    /// Streams the events of a group or a family.
    events("after"): GET "/v1/groups/{group}/events", Some(Read), Calls => streams::events(PLAIN);
    /// Streams the events of a group or a family, with the cursor as a form in the body.
    events_by_form("after"): POST "/v1/groups/{group}/events", Some(Read), Calls
        => streams::events(PLAIN);
    /// Streams the events of a state of a family.
    events_for_key("after"): GET "/v1/groups/{group}/keys/{key}/events", Some(Read), Calls
        => streams::events(FOR_KEY);
    /// Streams the result of a query whenever it changes.
    watch(): GET "/v1/groups/{group}/queries/{name}/watch", Some(Read), Calls
        => streams::watch(PLAIN);
    /// Streams the result of a query on one key of a family whenever it changes.
    watch_for_key(): GET "/v1/groups/{group}/keys/{key}/queries/{name}/watch", Some(Read), Calls
        => streams::watch(FOR_KEY);
    /// Lists the timers that are due next, or those of a key.
    list_timers("key"): GET "/v1/groups/{group}/timers", Some(Operate), Nothing
        => effects::list(Timers);
    /// Cancels a timer.
    cancel_timer("key", "name"): DELETE "/v1/groups/{group}/timers", Some(Operate), Nothing
        => effects::cancel_timer;
    /// Lists the oldest undelivered messages.
    list_outbox(): GET "/v1/groups/{group}/outbox", Some(Operate), Nothing => effects::list(Outbox);
    /// Drops an undelivered message. The id `all` drops every such message, and ends a storm.
    drop_message(): DELETE "/v1/groups/{group}/outbox/{id}", Some(Operate), Nothing
        => effects::change(DROP_MESSAGE);
    /// Lists the oldest messages that the group has refused.
    list_dead_letters(): GET "/v1/groups/{group}/dead-letters", Some(Operate), Nothing
        => effects::list(DeadLetters);
    /// Drops a refused message. The id `all` drops every such message.
    drop_dead_letter(): DELETE "/v1/groups/{group}/dead-letters/{id}", Some(Operate), Nothing
        => effects::change(DROP_LETTER);
    /// Retries a refused message. The id `all` retries every such message.
    retry_dead_letter(): POST "/v1/groups/{group}/dead-letters/{id}/retry", Some(Operate), Nothing
        => effects::change(RETRY_LETTER);
    /// Lists the calls that are rejected because they have ended or blocked nodes.
    list_quarantine("group"): GET "/v1/quarantine", Some(Operate), Nothing => quarantine::list;
    /// Lets the quarantined calls of a group or family run again.
    clear_quarantine(): DELETE "/v1/groups/{group}/quarantine", Some(Operate), Nothing
        => quarantine::clear;
    /// Lets timers, sinks and singletons run after a restore.
    resume("group"): POST "/v1/resume", Some(Operate), Nothing => effects::resume;
    /// Partitions a node of a `dev` cluster from the given peers, and reconnects it to all others.
    cut_links("peers"): POST "/v1/dev/cut", Some(Operate), Nothing => dev::cut;
    /// Kills a node of a `dev` cluster at once. The request gets no response.
    kill_node(): POST "/v1/dev/kill", Some(Operate), Nothing => dev::kill;
    /// Transfers the leadership of a group, or of all groups of a family.
    transfer_leader("to"): POST "/v1/groups/{group}/transfer", Some(Operate), Nothing
        => admin::transfer;
    /// Skips an unreadable log entry, or fails the call before which the group holds.
    skip_entry("index"): POST "/v1/groups/{group}/pass-over", Some(Operate), Nothing
        => admin::pass_over;
    /// Lists the keys in which the replicas of a group or family differ.
    compare_replicas("key", "limit"): POST "/v1/groups/{group}/compare", Some(Operate), Nothing
        => replicas::compare;
    /// Replaces the states that differ with those on the node `from`.
    repair_replicas("from", "key"): POST "/v1/groups/{group}/repair", Some(Operate), Nothing
        => replicas::repair;
    /// Erases deleted values from all nodes' files. Repeat it with `cursor` until it is done.
    erase("cursor", "skip_unhosted", "history_older_than"): POST "/v1/erase", Some(Operate), Nothing
        => erasure::erase;
    /// Lists the snapshots on this node.
    list_snapshots(): GET "/v1/groups/{group}/snapshots", Some(Read), Nothing => snapshots::list;
    /// Takes a snapshot on this node, of a group or of all groups of a family.
    take_snapshot(): POST "/v1/groups/{group}/snapshots", Some(Operate), Nothing => snapshots::take;
    /// Lists the unfinished transactions.
    list_transactions("all"): GET "/v1/transactions", Some(Read), Keys => transactions::list;
    /// Runs a transaction.
    run_transaction(): POST "/v1/transactions", Some(Write), Calls => transactions::run;
    /// Shows an unfinished transaction.
    show_transaction(): GET "/v1/transactions/{id}", Some(Read), Keys => transactions::show;
    /// Forces a decision (`order` is `resolve`), or deletes the record of one (`forget`).
    order_transaction("decision", "reason"):
        POST "/v1/transactions/{id}/{order}", Some(Operate), Nothing => transactions::order;
    /// Returns the decided value.
    decided(): GET "/v1/decisions/{name}", Some(Read), Decision => decisions::decided;
    /// Proposes a value, and returns the decided one.
    decide(): PUT "/v1/decisions/{name}", Some(Write), Decision => decisions::decide;
    /// Lets decisions and Paxos Commit continue after too many nodes with their data have left.
    accept_loss("preview"): POST "/v1/acceptors/accept-loss", Some(Operate), Nothing
        => changes::accept_loss;
    /// Lists unfinished sagas. `ended` lists the last 100 finished ones; `key` finds by start key.
    list_sagas("stuck", "after", "ended", "key"):
        GET "/v1/sagas/{group}", Some(Read), Sagas(Some("list")) => sagas::list;
    /// Shows a saga.
    show_saga(): GET "/v1/sagas/{group}/{id}", Some(Read), Sagas(Some("show")) => sagas::show;
    /// Intervenes in a saga. `order` is `cancel`, `retry`, `skip` or `abandon`.
    order_saga("reason", "step"): POST "/v1/sagas/{group}/{id}/{order}", Some(Operate), Sagas(None)
        => sagas::order;
    /// Waits for the end of a workflow's run. Answers 202 if it has not ended in time.
    wait_for_run("wait"): GET "/v1/groups/{group}/keys/{key}/result", Some(Read), Calls
        => runs::result, with "workflows";
    /// Releases up to 1,000 held runs of a workflow. Pass the answer's `next` as `after` for more.
    release_runs("after", "force"): POST "/v1/groups/{group}/runs/release", Some(Operate), Calls
        => runs::order(ReleaseHeld), with "workflows";
    /// Retries up to 1,000 stuck runs of a workflow. Pass the answer's `next` as `after` for more.
    retry_runs("after", "force"): POST "/v1/groups/{group}/runs/retry", Some(Operate), Calls
        => runs::order(RetryStuck), with "workflows";
    /// Retries up to 1,000 failed runs of a workflow. Pass the answer's `next` as `after` for more.
    retry_failed_runs("after", "force"): POST "/v1/groups/{group}/runs/retry-failed", Some(Operate), Calls
        => runs::order(RetryFailed), with "workflows";
    /// Pauses up to 1,000 runs of a workflow. Pass the answer's `next` as `after` for more.
    pause_runs("after"): POST "/v1/groups/{group}/runs/pause", Some(Operate), Calls
        => runs::order(Pause), with "workflows";
    /// Resumes up to 1,000 paused runs of a workflow. Pass the answer's `next` as `after` for more.
    resume_runs("after"): POST "/v1/groups/{group}/runs/resume", Some(Operate), Calls
        => runs::order(Resume), with "workflows";
    /// Waits for a run's answer to a question. Answers 202 if it has not come in time.
    wait_for_answer("wait"): GET "/v1/groups/{group}/keys/{key}/answers/{question}", Some(Read), Calls
        => runs::answer, with "workflows";
}

impl RouteInfo {
    /// Returns the encoded values of the placeholders, if the path is this route's.
    fn capture<'a>(&self, mut path: &'a str) -> Option<[&'a str; 3]> {
        let mut values = [""; 3];
        let mut pattern = self.path;
        for value in &mut values {
            let Some((literal, rest)) = pattern.split_once('{') else { break };
            path = path.strip_prefix(literal)?;
            (*value, path) = path.split_at(path.find('/').unwrap_or(path.len()));
            let (name, after_placeholder) = rest.split_once('}')?;
            // Only the key of a state may be empty.
            if value.is_empty() && name != "key" {
                return None;
            }
            pattern = after_placeholder;
        }
        (path == pattern).then_some(values)
    }
}

/// Returns the route of a request, and the values of its placeholders. Some load balancers send HEAD
/// for GET.
pub(super) fn find(method: &Method, path: &str) -> Option<(&'static RouteInfo, [String; 3])> {
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    let (route, values) = ROUTES
        .iter()
        .filter(|route| route.method == method)
        .find_map(|route| Some((route, route.capture(path)?)))?;
    let decoded =
        values.map(|encoded| percent_decode_str(encoded).decode_utf8_lossy().into_owned());
    Some((route, decoded))
}

/// Returns the methods that a path accepts.
pub(super) fn methods(path: &str) -> Vec<&'static str> {
    ROUTES.iter().filter(|route| route.capture(path).is_some()).map(|route| route.method).collect()
}

/// The first segments of the framework's paths, in this release and in later ones.
pub(super) const RESERVED: [&str; 6] =
    ["/v1", "/livez", "/readyz", "/metrics", "/openapi.json", "/console"];

pub(super) fn is_reserved(path: &str) -> bool {
    RESERVED
        .iter()
        .filter_map(|prefix| path.strip_prefix(prefix))
        .any(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub(super) fn is_health_check(path: &str) -> bool {
    matches!(path, "/livez" | "/readyz")
}

#[cfg(test)]
mod tests {
    use actix_web::dev::{Path, ResourceDef};
    use consensus_core::sim::Random;

    use super::*;

    // Goal: a path has the same route and values as with the regular expressions of actix-web.
    // Method: change random segments of each route's own path.
    #[test]
    fn paths_match_as_in_actix_web() {
        let mut random = Random::new(1, 0);
        let words = ["", "a", "keys", "commands", "é", "a%2Fb", "a/b", "{key}", "state", "groupsx"];
        for route in ROUTES {
            assert!(is_reserved(route.path));
            assert_eq!(
                find(&route.method.parse().unwrap(), route.path).unwrap().0.name,
                route.name
            );
            let oracle = ResourceDef::new(route.path.replace("{key}", "{key:[^/]*}"));
            for _ in 0..300 {
                let segments = route
                    .path
                    .split('/')
                    .map(|segment| *words.get(random.below(30) as usize).unwrap_or(&segment));
                let text = Vec::from_iter(segments).join("/");
                let mut path = Path::new(&*text);
                let expected = oracle.capture_match_info(&mut path).then(|| {
                    [0, 1, 2].map(|at| path.iter().nth(at).map_or("", |(_, value)| value))
                });
                assert_eq!(route.capture(&text), expected, "{text}");
            }
        }
    }
}
