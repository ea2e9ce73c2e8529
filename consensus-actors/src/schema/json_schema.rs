//! The JSON Schemas of arguments and replies, from the formats that the tracer finds.

use consensus_core::sorted::SortedMap;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::{
    format::{Format, Id},
    tracer::trace,
    type_traces::TypeTraces,
};

/// The schemas of the types that are sent in one direction.
#[derive(Default)]
pub struct Schemas {
    traces: TypeTraces,
    suffix: &'static str,
    names: SortedMap<Id, String>,
    /// The named types, which other schemas refer to.
    pub(crate) components: Map<String, Value>,
    /// The schemas that were added last, by whether they are of a command, and by its name.
    pub(crate) operations: SortedMap<(bool, &'static str), Value>,
}

/// Returns the name of the type to which a schema refers, if it is a reference.
fn component_name(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

impl Schemas {
    /// Creates schemas whose named types end with `suffix`. Arguments and replies have their own,
    /// since a field that callers may leave out is still part of each reply.
    pub(crate) fn new(suffix: &'static str) -> Self {
        let mut schemas = Self { suffix, ..Self::default() };
        schemas.traces.is_human_readable = true;
        schemas
    }

    /// Adds the reply of a command or query.
    pub fn add_reply<T: DeserializeOwned>(&mut self, is_command: bool, name: &'static str) {
        let schema = self.of_type::<T>();
        self.operations.insert((is_command, name), schema);
    }

    pub(crate) fn of_type<T: DeserializeOwned>(&mut self) -> Value {
        let format = trace::<T>(&mut self.traces);
        self.schema(&format)
    }

    /// Returns the schema of a struct, and removes these optional fields from its definition.
    #[cfg(feature = "workflows")]
    pub(crate) fn of_struct_without<T: DeserializeOwned>(&mut self, fields: &[&str]) -> Value {
        let schema = self.of_type::<T>();
        let definition = component_name(&schema).and_then(|name| self.components.get_mut(name));
        if let Some(Value::Object(properties)) =
            definition.and_then(|object| object.get_mut("properties"))
        {
            properties.retain(|name, _| !fields.contains(&name.as_str()));
        }
        schema
    }

    /// Returns the schema of events.
    pub(crate) fn of_events(&mut self, events: super::EventType) -> Value {
        let format = (events.trace)(&mut self.traces);
        self.schema(&format)
    }

    /// Returns the definition of a named type in place of a reference to it.
    pub(crate) fn resolved(&self, schema: Value) -> Value {
        let definition = component_name(&schema).and_then(|name| self.components.get(name));
        definition.cloned().unwrap_or(schema)
    }

    /// Returns the schema of the values of an index.
    pub(crate) fn of_index(&mut self, index: &super::IndexType) -> Value {
        let format = index.trace(&mut self.traces);
        let mut schema = self.schema(&format);
        // A lookup may leave out the last parts of a tuple.
        if index.parts.len() > 1 {
            schema["minItems"] = 1.into();
        }
        schema
    }

    /// Adds the arguments of each variant of an enum of commands or queries, except the `omitted`.
    pub(crate) fn add_arguments<T: DeserializeOwned>(
        &mut self,
        is_command: bool,
        omitted: &[&str],
    ) {
        // In a family, the enum follows the key.
        let id = trace::<T>(&mut self.traces).types().pop();
        let variants = id.and_then(|id| Some(self.traces.enums.get(&id)?.formats.clone()));
        for (name, format) in variants.unwrap_or_default() {
            if let Format::Type(id) = format
                && !omitted.contains(&name)
            {
                let schema = self.define(id);
                self.operations.insert((is_command, name), schema);
            }
        }
    }

    fn schema(&mut self, format: &Format) -> Value {
        match format {
            Format::Unknown | Format::Untraced => json!({}),
            Format::Plain(name) => Self::plain(name),
            Format::Option(of) => json!({ "anyOf": [self.schema(of), { "type": "null" }] }),
            Format::List(of) => json!({ "type": "array", "items": self.schema(of) }),
            Format::Map(_, of) => {
                json!({ "type": "object", "additionalProperties": self.schema(of) })
            }
            Format::Tuple(all) => {
                let items: Vec<_> = all.iter().map(|of| self.schema(of)).collect();
                let count = all.len();
                json!({ "type": "array", "prefixItems": items, "minItems": count, "maxItems": count })
            }
            Format::Type(id) => {
                json!({ "$ref": format!("#/components/schemas/{}", self.name(*id)) })
            }
        }
    }

    fn plain(name: &str) -> Value {
        match name {
            "nothing" => json!({ "type": "null" }),
            "bool" => json!({ "type": "boolean" }),
            "text" | "char" => json!({ "type": "string" }),
            "f32" | "f64" => json!({ "type": "number" }),
            "bytes" => json!({ "type": "array", "items": { "type": "integer" } }),
            "u128" => json!({ "type": "integer", "minimum": 0 }),
            "i128" => json!({ "type": "integer" }),
            _ if name.starts_with('u') => {
                json!({ "type": "integer", "format": "int64", "minimum": 0 })
            }
            _ => json!({ "type": "integer", "format": "int64" }),
        }
    }

    /// Returns the name of a type among the components, and defines it there the first time.
    fn name(&mut self, id: Id) -> String {
        if let Some(name) = self.names.get(&id) {
            return name.clone();
        }
        let plain =
            id.to_string().replace(|character: char| !character.is_ascii_alphanumeric(), "");
        let suffix = self.suffix;
        let numbers =
            std::iter::once(String::new()).chain((2_u64..).map(|number| number.to_string()));
        let mut names = numbers.map(|number| format!("{plain}{number}{suffix}"));
        let name = names
            .find(|name| self.names.values().all(|used| used != name))
            .expect("the numbers do not end");
        self.names.insert(id, name.clone());
        let schema = self.define(id);
        self.components.insert(name.clone(), schema);
        name
    }

    fn define(&mut self, id: Id) -> Value {
        if let Some(format) = self.traces.aliases.get(&id).cloned() {
            return self.schema(&format);
        }
        if let Some(variants) = self.traces.enums.get(&id).map(|traced| traced.formats.clone()) {
            return self.define_enum(id, variants);
        }
        let mut properties = Map::new();
        let mut required = Vec::new();
        for (name, format, is_optional) in self.traces.fields(id) {
            properties.insert(name.to_owned(), self.schema(&format));
            required.extend((!is_optional).then_some(name));
        }
        json!({ "type": "object", "properties": properties, "required": required })
    }

    fn define_enum(&mut self, id: Id, variants: SortedMap<&str, Format>) -> Value {
        let mut names = Vec::new();
        let mut forms = Vec::new();
        for (name, format) in variants {
            if id.is_tag() || self.traces.unit_variants.contains(&(id.name, name)) {
                names.push(name);
            } else {
                let properties = json!({ name: self.schema(&format) });
                forms.push(
                    json!({ "type": "object", "properties": properties, "required": [name] }),
                );
            }
        }
        if !names.is_empty() {
            forms.push(json!({ "type": "string", "enum": names }));
        }
        match &forms[..] {
            [] => json!({}),
            [only] => only.clone(),
            _ => json!({ "oneOf": forms }),
        }
    }
}
