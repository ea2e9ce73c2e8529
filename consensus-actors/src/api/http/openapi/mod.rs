//! `GET /openapi.json`: the routes, and each group's commands and queries, in OpenAPI 3.1.

mod own_routes;
mod reads;

use std::collections::BTreeSet;

use actix_web::{HttpResponse, web};
use consensus_core::{Operation, scan::PAGE_KEYS_MAX, sorted::SortedMap};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Request,
    levels::SESSION_TOKEN,
    lookup, moments, read_parameters,
    routes::{ROUTES, RouteInfo},
    scan::has_argument_order,
    typed_routes::RouteDescription,
    user_routes::described_routes,
};
use crate::{
    base::error::{Error, Result},
    config::sharding::family_of,
    group::hosted::Group,
    node::Shared,
    schema::{IndexType, Schemas},
};

pub(super) async fn openapi(request: Request) -> Result<HttpResponse> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Parameters {
        only: Option<Only>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum Only {
        Routes,
    }
    let Request { node, http, .. } = request;
    let Parameters { only } = read_parameters(&http, "?only=routes")?;
    let own_routes = described_routes(&node);
    // Tracing a type runs the application's `Deserialize`, which may be slow or panic.
    let document = web::block(move || describe_node(&node, &own_routes, only.is_none())).await;
    let message = "the `Deserialize` of an argument or a reply has panicked; see the node's log";
    Ok(HttpResponse::Ok().json(document.map_err(|_| Error::application(message))?))
}

#[derive(Default)]
struct Document {
    paths: SortedMap<String, SortedMap<String, Value>>,
    ids: BTreeSet<String>,
    arguments: Schemas,
    replies: Schemas,
}

fn describe_node(node: &Shared, own_routes: &[RouteDescription], has_framework: bool) -> Value {
    let mut document = Document {
        arguments: Schemas::new("Input"),
        replies: Schemas::new("Output"),
        ..Document::default()
    };
    if has_framework {
        document.add_framework(node);
    }
    own_routes.iter().for_each(|route| document.add_own_route(route));
    let mut schemas = document.arguments.components;
    schemas.extend(document.replies.components);
    let outcome = json!({ "type": "string", "enum": ["applied", "not_applied", "unknown"] });
    schemas.insert(
        "Problem".to_owned(),
        object(json!({ "code": text(), "outcome": outcome, "detail": text() })),
    );
    let security =
        if node.settings.current().serves_https() { json!([{ "token": [] }]) } else { json!([]) };
    json!({
        "openapi": "3.1.0",
        "info": { "title": node.cluster, "version": env!("CARGO_PKG_VERSION") },
        "paths": document.paths,
        "security": security,
        "components": {
            "schemas": schemas,
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
    })
}

impl Document {
    fn add_framework(&mut self, node: &Shared) {
        // Calls get a path of their own for each group and operation.
        for route in ROUTES
            .iter()
            .filter(|route| !route.path.contains("/commands/") && !route.path.contains("/queries/"))
        {
            self.add(route.method, route.path, route.name.to_owned(), describe_route(route));
        }
        let groups = node.groups.all();
        let by_name =
            groups.iter().filter(|(_, group)| !group.kind.keeps_sagas).map(|(name, group)| {
                (
                    family_of(name).filter(|family| node.catalog.is_family(family)).unwrap_or(name),
                    group,
                )
            });
        for (name, group) in by_name.collect::<SortedMap<_, _>>() {
            if !group.kind.is_keyspace() {
                self.add_group(name, node.catalog.is_family(name), group);
            }
            for view in &group.views {
                self.add_group(view.public_name(), true, view);
            }
        }
    }

    fn add(&mut self, method: &str, path: &str, name: String, mut operation: Value) {
        let numbered = (2..).map(|number| format!("{name}{number}"));
        let id =
            std::iter::once(name.clone()).chain(numbered).find(|id| self.ids.insert(id.clone()));
        operation["operationId"] = id.into();
        operation["responses"]["default"] = json!({
            "description": "An error. `outcome` says whether a command was applied.",
            "content": content("application/problem+json", json!({ "$ref": PROBLEM })),
        });
        let in_path = path.split('{').filter_map(|rest| Some(rest.split_once('}')?.0));
        let parameters =
            operation["parameters"].as_array_mut().expect("each operation has the list");
        for name in in_path {
            if !parameters.iter().any(|known| known["name"] == name && known["in"] == "path") {
                parameters.push(parameter(name, "path"));
            }
        }
        self.paths.entry(path.to_owned()).or_default().insert(method.to_lowercase(), operation);
    }

    fn add_group(&mut self, name: &str, is_family: bool, group: &Group) {
        if group.kind.is_program_only {
            return;
        }
        (group.kind.add_schemas)(&mut self.arguments, &mut self.replies);
        let interface = group.kind.state.interface;
        let key = if is_family { "/keys/{key}" } else { "" };
        let has_states = group.table() != Some("");
        let mut listings = Vec::from_iter(has_states.then(|| Listing::of_scan(name)));
        for index in group.kind.offered_indexes() {
            if index.definition.is_total {
                self.add_total(name, index);
            } else {
                listings.push(self.add_index(name, index));
            }
        }
        let item = group.kind.log_type.map(|log| self.replies.of_events(log));
        item.iter().for_each(|item| self.add_log(name, item));
        for (method, kind, operations) in
            [("POST", "commands", interface.commands), ("GET", "queries", interface.queries)]
        {
            for operation in operations.iter().filter(|operation| group.kind.offers(operation.name))
            {
                let path = format!(
                    "/v1/groups/{name}{key}/{kind}/{}",
                    utf8_percent_encode(operation.name, &ENCODED)
                );
                let mut described = self.describe_call(operation, method == "POST");
                described["tags"] = json!([name]);
                if method == "GET" {
                    let watch = describe_watch(&described);
                    self.add(
                        method,
                        &format!("{path}/watch"),
                        format!("{name}_{}_watch", operation.name),
                        watch,
                    );
                }
                if group.is_eventual() || is_family {
                    add_session(&mut described);
                }
                if group.is_eventual() && method != "GET" {
                    add_header(&mut described, "Consensus-Write");
                }
                if method == "GET" && is_family {
                    add_header(&mut described, moments::HEADER);
                    for listing in &listings {
                        self.add_scan(listing, operation, &described);
                    }
                    if group.kind.state.effects.has_changes {
                        self.add_feed(name, operation, &described, item.as_ref());
                    }
                }
                self.add(method, &path, format!("{name}_{}", operation.name), described);
            }
        }
        self.add_events(name, is_family, group);
        #[cfg(feature = "workflows")]
        if group.kind.is_workflow() {
            self.add_waits_of_run(name);
        }
    }

    #[cfg(feature = "workflows")]
    fn add_waits_of_run(&mut self, family: &str) {
        use crate::workflow::tools::{ANSWER_SCHEMA, RESULT_SCHEMA};
        for (name, path, awaited) in [
            (RESULT_SCHEMA, "result", "the end of the run"),
            (ANSWER_SCHEMA, "answers/{question}", "the answer to a question"),
        ] {
            let schema = self.replies.operations.remove(&(false, name));
            let answer = content(JSON, schema.unwrap_or_default());
            let described = json!({
                "description": format!("Waits for {awaited}."),
                "tags": [family],
                "parameters": [parameter("wait", "query")],
                "responses": {
                    "200": { "description": "It has come.", "content": answer },
                    "202": { "description": "It has not come in time.", "content": answer },
                },
            });
            let path = format!("/v1/groups/{family}/keys/{{key}}/{path}");
            self.add("GET", &path, format!("{family}_{name}"), described);
        }
    }

    /// Adds the routes that list and count keys by an index. Returns how they choose their keys.
    fn add_index(&mut self, family: &str, index: &IndexType) -> Listing {
        let value = in_url(&self.arguments.of_index(index));
        let mut parameters = Vec::from(lookup::PARAMETERS.map(listing_parameter));
        for condition in &mut parameters[..4] {
            condition["schema"] = value.clone();
        }
        let name = index.definition.name;
        let path = format!("/v1/groups/{family}/indexes/{}", utf8_percent_encode(name, &ENCODED));
        let id = format!("{family}_by_{name}");
        let count = object(json!({ "count": { "type": "integer", "format": "int64" } }));
        for (result, schema) in [("keys", page_of_keys(None)), ("count", count)] {
            let mut described =
                json!({ "description": index.doc, "tags": [family], "parameters": parameters });
            described["responses"]["200"] =
                json!({ "description": "The result.", "content": content(JSON, schema) });
            self.add_with_form(&format!("{path}/{result}"), format!("{id}_{result}"), described);
        }
        Listing { path, id, parameters, is_lookup: true }
    }

    /// Adds the scan or the lookup that runs a query on each key. `call` describes that query for
    /// one key.
    fn add_scan(&mut self, listing: &Listing, query: &Operation, call: &Value) {
        let mut of_listing = listing.parameters.clone();
        if !listing.is_lookup && has_argument_order(query) {
            of_listing.retain(|parameter| parameter["name"] != "order");
        }
        let parameters = with_arguments(of_listing, call);
        let reply = reply_of(call);
        let mut scan =
            json!({ "description": query.doc, "tags": call["tags"], "parameters": parameters });
        scan["responses"]["200"] = json!({ "description": "A page.", "content": content(JSON, page_of_keys(Some(reply))) });
        let path = format!("{}/scan/{}", listing.path, utf8_percent_encode(query.name, &ENCODED));
        self.add_with_form(&path, format!("{}_{}_scan", listing.id, query.name), scan);
    }

    /// Adds a listing of keys as a GET, and as a POST that has the parameters in its body.
    fn add_with_form(&mut self, path: &str, id: String, mut operation: Value) {
        add_session(&mut operation);
        add_header(&mut operation, moments::HEADER);
        self.add("POST", path, format!("{id}_by_form"), with_form(operation.clone()));
        self.add("GET", path, id, operation);
    }

    fn add_events(&mut self, name: &str, is_family: bool, group: &Group) {
        if let Some(events) = group.kind.event_type {
            let event = object(
                json!({ "key": text(), "time": { "type": "integer" }, "value": self.replies.of_events(events) }),
            );
            let parameters = [parameter("after", "query"), parameter("Last-Event-ID", "header")];
            let mut described = json!({ "tags": [name], "parameters": parameters });
            described["responses"]["200"] = stream(&event);
            if is_family {
                self.add(
                    "GET",
                    &format!("/v1/groups/{name}/keys/{{key}}/events"),
                    format!("{name}_key_events"),
                    described.clone(),
                );
            }
            self.add(
                "GET",
                &format!("/v1/groups/{name}/events"),
                format!("{name}_events"),
                described,
            );
        }
    }

    fn describe_call(&mut self, operation: &Operation, is_command: bool) -> Value {
        let key = (is_command, operation.name);
        let arguments = self.arguments.operations.remove(&key).unwrap_or_else(|| object(json!({})));
        let reply = self.replies.operations.remove(&key).unwrap_or_else(|| json!({}));
        let mut described = json!({ "description": operation.doc });
        described["responses"]["200"] = json!({
            "description": "The reply.",
            "headers": { "Commit-Token": { "schema": text() } },
            "content": content(JSON, object(json!({ "reply": reply }))),
        });
        let header = if is_command { "Idempotency-Key" } else { "Consensus-Read" };
        let mut parameters =
            vec![parameter(header, "header"), parameter("Consensus-Deadline", "header")];
        if is_command {
            described["requestBody"] =
                json!({ "required": true, "content": content(JSON, arguments) });
        } else {
            parameters.extend(query_parameters(&arguments));
        }
        described["parameters"] = parameters.into();
        described
    }
}

/// A way to list the keys of a family: in their own order, or by an index.
struct Listing {
    /// The beginning of the paths of its operations.
    path: String,
    /// The beginning of their ids.
    id: String,
    /// The parameters that choose the keys.
    parameters: Vec<Value>,
    is_lookup: bool,
}

impl Listing {
    fn of_scan(family: &str) -> Self {
        let parameters = RANGE_PARAMETERS.map(listing_parameter).into();
        Self {
            path: format!("/v1/groups/{family}"),
            id: family.to_owned(),
            parameters,
            is_lookup: false,
        }
    }
}

/// Adds the arguments of a query to the parameters of a listing that runs it on each key.
fn with_arguments(of_listing: Vec<Value>, call: &Value) -> Vec<Value> {
    let mut parameters = of_listing.clone();
    let of_call = call["parameters"].as_array().into_iter().flatten();
    for mut argument in of_call.filter(|parameter| parameter["in"] == "query").cloned() {
        let name = argument["name"].as_str().unwrap_or_default();
        if of_listing.iter().any(|taken| taken["name"] == name) {
            argument["name"] = format!("arg.{name}").into();
        }
        parameters.push(argument);
    }
    parameters
}

fn reply_of(call: &Value) -> &Value {
    &call["responses"]["200"]["content"][JSON]["schema"]["properties"]["reply"]
}

/// Returns a parameter in the URL for each property of an object.
fn query_parameters(object: &Value) -> Vec<Value> {
    let required = object["required"].as_array().map(Vec::as_slice).unwrap_or_default();
    let properties = object["properties"].as_object().into_iter().flatten();
    let describe = |(name, schema): (&String, &Value)| {
        let is_required = required.iter().any(|required| required == name);
        json!({ "name": name, "in": "query", "required": is_required, "schema": in_url(schema) })
    };
    properties.map(describe).collect()
}

fn listing_parameter(name: &str) -> Value {
    let mut described = parameter(name, "query");
    described["schema"] = match name {
        "limit" => json!({ "type": "integer", "minimum": 1, "maximum": PAGE_KEYS_MAX }),
        "order" => json!({ "type": "string", "enum": ["ascending", "descending"] }),
        _ => text(),
    };
    described
}

/// Returns the schema of a page of keys, each with a `reply` if there is a query.
fn page_of_keys(reply: Option<&Value>) -> Value {
    let mut properties = json!({
        "keys": { "type": "array", "items": text() },
        "next": { "type": ["string", "null"] },
    });
    if let Some(reply) = reply {
        properties["replies"] = json!({ "type": "array", "items": reply });
    }
    object(properties)
}

/// Describes the watch of a query. In a session, each of its answers has the next token.
fn describe_watch(query: &Value) -> Value {
    let mut answer = query["responses"]["200"]["content"][JSON]["schema"].clone();
    answer["properties"]["token"] = text();
    let mut watch = query.clone();
    watch["responses"]["200"] = stream(&answer);
    add_header(&mut watch, SESSION_TOKEN);
    watch
}

/// Describes an answer of server-sent events, each of which has `data` of this schema.
fn stream(data: &Value) -> Value {
    let schema = json!({ "type": "string", "contentMediaType": JSON, "contentSchema": data });
    json!({ "description": "Server-sent events.", "content": content(EVENTS, schema) })
}

/// Adds the session token to the request and the response of an operation.
fn add_session(described: &mut Value) {
    described["responses"]["200"]["headers"][SESSION_TOKEN] = json!({ "schema": text() });
    add_header(described, SESSION_TOKEN);
}

fn add_header(described: &mut Value, name: &str) {
    let parameters = described["parameters"].as_array_mut().expect("each operation has the list");
    parameters.push(parameter(name, "header"));
}

/// Returns the schema of an argument in a URL, where lists and structs are texts of JSON.
fn in_url(schema: &Value) -> Value {
    let present = schema.pointer("/anyOf/0").unwrap_or(schema);
    match present["type"].as_str() {
        Some("string" | "integer" | "number" | "boolean") => present.clone(),
        Some(_) | None => {
            json!({ "type": "string", "contentMediaType": JSON, "contentSchema": present })
        }
    }
}

fn describe_route(route: &RouteInfo) -> Value {
    let mut parameters: Vec<_> =
        route.parameters.iter().map(|name| parameter(name, "query")).collect();
    if moments::READING_ROUTES.contains(&route.name) {
        parameters.push(parameter(moments::HEADER, "header"));
    }
    let answer = match route.name {
        "livez" | "readyz" | "metrics" => content("text/plain", text()),
        "events" | "events_by_form" | "events_for_key" => content(EVENTS, text()),
        "backup" | "follow_backup" => {
            content("application/octet-stream", json!({ "type": "string", "format": "binary" }))
        }
        _ => content(JSON, json!({ "type": "object", "additionalProperties": true })),
    };
    let mut described = json!({ "summary": route.summary, "tags": ["cluster"] });
    described["responses"]["200"] = json!({ "description": "The answer.", "content": answer });
    if SLOW_ROUTES.contains(&route.name) {
        described["responses"]["202"] =
            json!({ "description": "The change is under way.", "content": answer });
    }
    if matches!(route.name, "livez" | "readyz") {
        described["responses"]["503"] =
            json!({ "description": "Why the check has failed.", "content": answer });
    }
    match route.role {
        Some(role) => described["description"] = format!("Needs the role {role}.").into(),
        None => described["security"] = json!([]),
    }
    let body = match route.name {
        "decide" => Some(json!({})),
        "open_moment" => Some(object(json!({ "groups": { "type": "array", "items": text() } }))),
        "batch" => {
            parameters.extend(
                ["Consensus-Write", "Consensus-Deadline"].map(|name| parameter(name, "header")),
            );
            Some(list_of_calls(json!({ "call": text() }), &["key", "idempotency_key"]))
        }
        "run_transaction" => {
            parameters.extend(
                ["Idempotency-Key", "Consensus-Deadline"].map(|name| parameter(name, "header")),
            );
            let mut body = list_of_calls(json!({ "group": text(), "call": text() }), &["key"]);
            for field in ["timeout", "scope", "transitional_scope"] {
                body["properties"][field] = text();
            }
            Some(body)
        }
        _ => None,
    };
    if let Some(body) = body {
        described["requestBody"] = json!({ "required": true, "content": content(JSON, body) });
    }
    described["parameters"] = parameters.into();
    if SESSION_ROUTES.iter().any(|beginning| route.name.starts_with(beginning)) {
        add_session(&mut described);
    }
    if route.name.starts_with("delete_") {
        add_header(&mut described, "Consensus-Write");
    }
    if route.name.ends_with("_by_form") { with_form(described) } else { described }
}

/// Returns the schema of a body with calls. Each has arguments, and these further fields.
fn list_of_calls(required: Value, optional_texts: &[&str]) -> Value {
    let mut call = object(required);
    call["properties"]["arguments"] = json!({ "type": "object", "additionalProperties": true });
    for field in optional_texts {
        call["properties"][field] = text();
    }
    object(json!({ "calls": { "type": "array", "items": call } }))
}

/// Moves the parameters of an operation from its URL to a form in its body.
fn with_form(mut operation: Value) -> Value {
    let parameters = operation["parameters"].take();
    let mut form = json!({ "type": "object" });
    let mut required = Vec::new();
    let all = parameters.as_array().into_iter().flatten();
    let (headers, fields): (Vec<_>, Vec<_>) =
        all.partition(|parameter| parameter["in"] == "header");
    operation["parameters"] = json!(headers);
    for parameter in fields {
        let name = parameter["name"].as_str().unwrap_or_default();
        form["properties"][name] = parameter["schema"].clone();
        if parameter["required"] == true {
            required.push(name);
        }
    }
    form["required"] = required.into();
    operation["requestBody"] = json!({ "required": true, "content": content(FORM, form) });
    operation
}

/// How the names of the routes begin that take and return a session token.
const SESSION_ROUTES: [&str; 7] =
    ["batch", "count_keys", "delete_", "list_keys", "look_up", "run_transaction", "scan"];

/// The routes that answer 202 while their work goes on.
const SLOW_ROUTES: [&str; 11] = [
    "erase",
    "wait_for_run",
    "add_member",
    "remove_member",
    "promote_member",
    "demote_member",
    "replace_member",
    "drain_member",
    "move_replica",
    "split_region",
    "merge_region",
];

/// The parameters with which a scan chooses its keys.
const RANGE_PARAMETERS: [&str; 6] = ["prefix", "start", "after", "end", "order", "limit"];

/// The characters that are escaped in the name of an operation.
const ENCODED: AsciiSet = NON_ALPHANUMERIC.remove(b'_').remove(b'-');

const FORM: &str = "application/x-www-form-urlencoded";
const JSON: &str = "application/json";
const EVENTS: &str = "text/event-stream";
const PROBLEM: &str = "#/components/schemas/Problem";

fn text() -> Value {
    json!({ "type": "string" })
}

/// Returns the schema of an object that has all of these properties.
fn object(properties: Value) -> Value {
    let required: Vec<_> =
        properties.as_object().into_iter().flat_map(|fields| fields.keys()).collect();
    json!({ "type": "object", "properties": properties, "required": required })
}

fn content(media_type: &str, schema: Value) -> Value {
    json!({ media_type: { "schema": schema } })
}

fn parameter(name: &str, place: &str) -> Value {
    json!({ "name": name, "in": place, "required": place == "path", "schema": text() })
}
