//! Describes the totals, the logs and the feed of a family.

use consensus_core::Operation;
use percent_encoding::utf8_percent_encode;
use serde_json::{Value, json};

use super::{
    Document, ENCODED, JSON, add_header, content, in_url, listing_parameter, moments, object,
    reply_of, text, with_arguments, with_form,
};
use crate::schema::IndexType;

fn integer() -> Value {
    json!({ "type": "integer", "format": "int64" })
}

/// Returns the schema of a page whose items are in the field `name`.
fn page(name: &str, item: &Value) -> Value {
    object(
        json!({ name: { "type": "array", "items": item }, "next": { "type": ["string", "null"] } }),
    )
}

/// Describes a read that may be one of a moment.
fn read(family: &str, description: &str, parameters: &[Value], answer: Value) -> Value {
    let mut described =
        json!({ "description": description, "tags": [family], "parameters": parameters });
    described["responses"]["200"] =
        json!({ "description": "The result.", "content": content(JSON, answer) });
    add_header(&mut described, moments::HEADER);
    described
}

impl Document {
    pub(super) fn add_total(&mut self, family: &str, total: &IndexType) {
        let name = total.definition.name;
        let path = format!("/v1/groups/{family}/totals/{}", utf8_percent_encode(name, &ENCODED));
        let id = format!("{family}_total_{name}");
        let mut parameters = Vec::from(["key_prefix", "stale"].map(listing_parameter));
        let mut sums = json!({ "count": integer(), "sum": { "type": "integer" } });
        let has_values = total.value_type != "()";
        if has_values {
            let value = in_url(&self.arguments.of_index(total));
            let condition =
                |name| json!({ "name": name, "in": "query", "required": false, "schema": value });
            parameters.extend(["equal", "prefix", "start", "end"].map(condition));
        }
        self.add(
            "GET",
            &path,
            id.clone(),
            read(family, total.doc, &parameters, object(sums.clone())),
        );
        if has_values {
            parameters.extend(["after", "limit"].map(listing_parameter));
            sums["value"] = self.replies.of_index(total);
            let described = read(family, total.doc, &parameters, page("values", &object(sums)));
            self.add("GET", &format!("{path}/values"), format!("{id}_by_value"), described);
        }
    }

    pub(super) fn add_log(&mut self, family: &str, item: &Value) {
        let mut parameters =
            ["start", "end", "until", "order", "after", "limit"].map(listing_parameter);
        for time in &mut parameters[..2] {
            time["schema"] = integer();
        }
        let item = object(json!({ "time": integer(), "revision": integer(), "value": item }));
        let described =
            read(family, "A page of the state's log.", &parameters, page("items", &item));
        self.add(
            "GET",
            &format!("/v1/groups/{family}/keys/{{key}}/log"),
            format!("{family}_log"),
            described,
        );
    }

    /// Adds the feed that runs a query on each changed state. `call` describes that query for one key.
    pub(super) fn add_feed(
        &mut self,
        family: &str,
        query: &Operation,
        call: &Value,
        item: Option<&Value>,
    ) {
        let change = |kind: &str, mut fields: Value| {
            fields["kind"] = json!({ "type": "string", "enum": [kind] });
            fields["key"] = text();
            fields["revision"] = integer();
            object(fields)
        };
        let mut kinds =
            vec![change("state", json!({ "value": reply_of(call) })), change("deleted", json!({}))];
        kinds.extend(item.map(|item| change("item", json!({ "time": integer(), "value": item }))));
        let changes = json!({ "type": "array", "items": { "oneOf": kinds } });
        let answer = object(
            json!({ "changes": changes, "next": text(), "has_more": { "type": "boolean" } }),
        );
        let parameters =
            with_arguments(["after", "wait", "limit"].map(listing_parameter).into(), call);
        let described = read(family, query.doc, &parameters, answer);
        let path =
            format!("/v1/groups/{family}/changes/{}", utf8_percent_encode(query.name, &ENCODED));
        let id = format!("{family}_{}_changes", query.name);
        self.add("POST", &path, format!("{id}_by_form"), with_form(described.clone()));
        self.add("GET", &path, id, described);
    }
}
