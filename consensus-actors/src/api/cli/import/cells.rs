//! Converts the cells of CSV to JSON, by the types of the command's arguments. It never guesses what
//! a number means.

use serde_json::Value;

use crate::base::json;

/// Newtypes and options are followed so deep. Only a recursive type goes deeper.
const WRAPPERS_MAX: usize = 16;

/// Spreadsheets often end with such a row, which would double the money.
const LABELS_OF_SUMS: [&str; 5] = ["total", "totals", "subtotal", "grand total", "sum"];

/// What each line must have.
pub(super) struct Signature {
    pub(super) is_keyed: bool,
    pub(super) arguments: Vec<Argument>,
}

pub(super) struct Argument {
    pub(super) name: String,
    pub(super) quoted_name: String,
    pub(super) is_required: bool,
    is_nullable: bool,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Text,
    Integer,
    Float,
    Bool,
    /// A list, a struct, or a type that reads itself from a text, such as a duration.
    Other,
}

impl Signature {
    /// Reads the schema of a command's arguments. `document` has the schemas that it refers to.
    pub(super) fn of_schema(is_keyed: bool, schema: &Value, document: &Value) -> Self {
        let required = schema["required"].as_array().cloned().unwrap_or_default();
        let mut arguments = Vec::new();
        for (name, mut schema) in schema["properties"].as_object().into_iter().flatten() {
            let mut is_nullable = false;
            for _ in 0..WRAPPERS_MAX {
                if let Some(reference) = schema["$ref"].as_str() {
                    schema =
                        document.pointer(reference.trim_start_matches('#')).unwrap_or(&Value::Null);
                } else if let Some(present) = schema.pointer("/anyOf/0") {
                    schema = present;
                    is_nullable = true;
                }
            }
            let kind = match schema["type"].as_str() {
                Some("string") => Kind::Text,
                Some("integer") => Kind::Integer,
                Some("number") => Kind::Float,
                Some("boolean") => Kind::Bool,
                Some(_) | None => Kind::Other,
            };
            let is_required = required.iter().any(|required| required == name);
            arguments.push(Argument {
                name: name.clone(),
                quoted_name: quoted(name),
                is_required,
                is_nullable,
                kind,
            });
        }
        Self { is_keyed, arguments }
    }
}

pub(super) struct Cell {
    pub(super) text: String,
    pub(super) is_quoted: bool,
}

impl Cell {
    pub(super) fn is_blank(&self) -> bool {
        self.text.trim().is_empty()
    }
}

/// How a file writes its values.
pub(super) struct Dialect<'a> {
    /// The text for a missing value, if that is not an empty cell.
    pub(super) null: Option<&'a str>,
    /// Spreadsheets use no commas as delimiters in the countries where `1.234` is over a thousand.
    pub(super) may_group_with_points: bool,
}

impl Dialect<'_> {
    /// PostgreSQL quotes a text that would otherwise look like a missing value.
    fn is_null(&self, cell: &Cell) -> bool {
        !cell.is_quoted && self.null == Some(&cell.text)
    }

    pub(super) fn read_key(&self, cell: &Cell) -> Result<String, String> {
        let key = &cell.text;
        if key.is_empty() || self.is_null(cell) {
            return Err("the key is missing".to_owned());
        }
        if key.trim() != key && !cell.is_quoted {
            return Err(format!("the key {key:?} has spaces around it; remove them, or quote it"));
        }
        let is_label = |label: &&str| key.trim_end_matches(':').eq_ignore_ascii_case(label);
        if LABELS_OF_SUMS.iter().any(is_label) && !cell.is_quoted {
            return Err(format!("the row looks like a sum; if {key:?} is a key, quote it"));
        }
        Ok(key.clone())
    }

    /// Returns a cell as JSON, or `None` if the argument is to have its default.
    pub(super) fn read(&self, cell: &Cell, argument: &Argument) -> Result<Option<String>, String> {
        let is_null = self.is_null(cell);
        let cell = if argument.kind == Kind::Text { &cell.text } else { cell.text.trim() };
        let can_be_empty =
            argument.kind == Kind::Text && (self.null.is_some() || !argument.is_nullable);
        if is_null || cell.is_empty() && !can_be_empty {
            return match argument {
                Argument { is_nullable: true, .. } => Ok(Some("null".to_owned())),
                Argument { is_required: false, .. } => Ok(None),
                Argument { .. } => Err("the value is missing".to_owned()),
            };
        }
        let json = match argument.kind {
            Kind::Integer => {
                read_integer(cell).ok_or("a whole number without separators, such as 1234")
            }
            Kind::Float => {
                self.read_float(cell).ok_or("a number without separators, such as 1234 or 1.2340")
            }
            Kind::Bool => read_bool(cell).map(|value| value.to_string()).ok_or("true or false"),
            Kind::Other if cell.starts_with(['[', '{']) => {
                json::check(cell.as_bytes()).map(|()| cell.to_owned()).map_err(|_| "JSON")
            }
            Kind::Text | Kind::Other => Ok(quoted(cell)),
        };
        json.map(Some).map_err(|wanted| format!("{cell:?} is ambiguous or invalid; write {wanted}"))
    }

    fn read_float(&self, cell: &str) -> Option<String> {
        let may_be_grouped = |separator| {
            cell.trim_start_matches(['+', '-']).split_once(separator).is_some_and(
                |(thousands, rest)| {
                    (1..=3).contains(&thousands.len()) && thousands != "0" && rest.len() == 3
                },
            )
        };
        if may_be_grouped(',') || self.may_group_with_points && may_be_grouped('.') {
            return None;
        }
        serde_json::Number::from_f64(cell.replace(',', ".").parse().ok()?)
            .map(|number| number.to_string())
    }
}

fn quoted(text: &str) -> String {
    serde_json::to_string(text).expect("a text is JSON")
}

fn read_integer(cell: &str) -> Option<String> {
    // Three zeros could be a thousand.
    let whole = [".0", ".00", ",0", ",00"].iter().find_map(|zeros| cell.strip_suffix(zeros));
    let whole = whole.unwrap_or(cell);
    match whole.parse::<i128>() {
        Ok(number) => Some(number.to_string()),
        Err(_) => whole.parse::<u128>().ok().map(|number| number.to_string()),
    }
}

fn read_bool(cell: &str) -> Option<bool> {
    match cell.to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "1" => Some(true),
        "false" | "f" | "no" | "n" | "0" => Some(false),
        _ => None,
    }
}
