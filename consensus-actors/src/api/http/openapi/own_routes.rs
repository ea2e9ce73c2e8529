//! Describes the program's own routes.

use serde_json::{Value, json};

use super::{Document, content, in_url, query_parameters};
use crate::api::http::typed_routes::{RouteDescription, Signature};

impl Document {
    pub(super) fn add_own_route(&mut self, route: &RouteDescription) {
        let (path, names) = without_patterns(&route.path);
        let mut signature = Signature::default();
        (route.describe)(&mut signature);
        let mut parameters = Vec::new();
        if let Some(schema_of) = signature.path {
            let schema = schema_of(&mut self.arguments);
            parameters.extend(path_parameters(&names, &self.arguments.resolved(schema)));
        }
        for schema_of in signature.queries {
            let schema = schema_of(&mut self.arguments);
            parameters.extend(query_parameters(&self.arguments.resolved(schema)));
        }
        let mut described = json!({ "tags": ["routes"], "parameters": parameters });
        if let Some((media_type, schema_of)) = signature.body {
            let body = content(media_type, schema_of(&mut self.arguments));
            described["requestBody"] =
                json!({ "required": !signature.is_body_optional, "content": body });
        }
        let status = if signature.has_any_status { "2XX" } else { "200" };
        described["responses"][status] = json!({ "description": "The answer." });
        if let Some((media_type, schema_of)) = signature.answer {
            described["responses"][status]["content"] =
                content(media_type, schema_of(&mut self.replies));
        }
        if let Some(summary) = &route.summary {
            described["summary"] = summary.as_str().into();
        }
        match route.role {
            Some(role) => described["description"] = format!("Needs the role {role}.").into(),
            None => described["security"] = json!([]),
        }
        let id = route.handler.map_or_else(|| id_of(route.method.as_str(), &path), str::to_owned);
        self.add(route.method.as_str(), &path, id, described);
    }
}

/// Gives each name in a path its type. The handler takes a struct, a tuple or a single value.
fn path_parameters(names: &[String], taken: &Value) -> Vec<Value> {
    let describe = |(place, name): (usize, &String)| {
        let schema = match (taken.get("properties"), taken.get("prefixItems")) {
            (Some(fields), _) => fields.get(name)?,
            (None, Some(parts)) => parts.get(place)?,
            (None, None) => taken,
        };
        Some(json!({ "name": name, "in": "path", "required": true, "schema": in_url(schema) }))
    };
    names.iter().enumerate().filter_map(describe).collect()
}

/// Turns `/files/{id:\d{4}}/{rest}*` into `/files/{id}/{rest}`. Also returns the names.
fn without_patterns(path: &str) -> (String, Vec<String>) {
    let mut plain = String::new();
    let mut names = Vec::new();
    let mut inside = String::new();
    let mut depth = 0_usize;
    for character in
        path.strip_suffix('*').filter(|rest| rest.ends_with('}')).unwrap_or(path).chars()
    {
        depth += usize::from(character == '{');
        if depth == 0 {
            plain.push(character);
            continue;
        }
        inside.push(character);
        depth -= usize::from(character == '}');
        if depth == 0 {
            let name = inside[1..].split([':', '}']).next().unwrap_or_default().to_owned();
            plain += &format!("{{{name}}}");
            names.push(name);
            inside.clear();
        }
    }
    (plain, names)
}

/// Returns an id such as `get_orders_id`, for a route whose handler has no name.
fn id_of(method: &str, path: &str) -> String {
    let words = path.split(|character: char| !character.is_ascii_alphanumeric());
    let method = method.to_lowercase();
    Vec::from_iter([&*method].into_iter().chain(words.filter(|word| !word.is_empty()))).join("_")
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: actix-web's patterns do not reach the document, whatever braces they have.
    #[test]
    fn patterns_are_left_out() {
        let (path, names) = without_patterns(r"/files/{id:\d{4}}.{kind}/{rest}*");
        assert_eq!(path, "/files/{id}.{kind}/{rest}");
        assert_eq!(names, ["id", "kind", "rest"]);
        assert_eq!(id_of("GET", &path), "get_files_id_kind_rest");
    }
}
