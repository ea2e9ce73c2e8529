//! The commands and the state of a state machine as lines of text: `add.by = i64`,
//! `state = Counter`.

use std::collections::VecDeque;

use consensus_core::{
    StateMachine,
    sorted::{SortedMap, SortedSet},
};

use super::{
    IndexType,
    format::{Format, Id, UNTRACED},
    tracer::trace,
    type_traces::TypeTraces,
};
use crate::base::json::{self, ToJson};

/// What a line is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    /// A command.
    Command(String),
    /// An argument of a command.
    Argument(String, String),
    /// The value that an argument has if it is left out.
    Default(String, String),
    /// What a command does: a number computed from its method's body.
    Body(String),
    /// The version of an index, and a hash of its definition.
    Index(String),
    /// The state.
    State,
    /// The type of the events.
    Events,
    /// The type of the items in a log.
    Log,
    /// The reply of a command.
    Reply(String),
    /// An option about effects.
    Option(String),
    /// A type that contains itself, has no fields, or has fields that cannot be traced.
    Type(String),
    /// A variant of a type.
    Variant(String, String),
    /// A field of a type, or of a variant `Type::Variant`.
    Field(String, String),
}

/// The lines of a state machine: its commands, its state and their types.
pub(super) type Lines = SortedMap<Key, String>;

/// The end of the format of an argument or a field that may be missing.
pub(super) const OPTIONAL: &str = ", optional";

/// The type of a state's events or items, or of a command's reply.
#[derive(Clone, Copy, Debug)]
pub struct EventType {
    pub(super) trace: fn(&mut TypeTraces) -> Format,
    pub(crate) to_json: ToJson,
}

/// The types of a state's events, and of the items in its log.
#[derive(Clone, Copy, Default)]
pub(crate) struct EffectTypes {
    pub(crate) events: Option<EventType>,
    pub(crate) log: Option<EventType>,
}

impl EventType {
    /// Describes `T`.
    pub const fn of<T: serde::Serialize + serde::de::DeserializeOwned>() -> Self {
        Self { trace: trace::<T>, to_json: json::typed::<T> }
    }
}

/// Traces the commands and the state of `S`. `bodies` are the numbers computed from the methods of
/// its commands. `defaults` are the values of arguments that are left out.
pub(super) fn describe<S: StateMachine>(
    bodies: &[(&str, &str)],
    defaults: Vec<(&str, &str, String)>,
    effects: EffectTypes,
    replies: &[(&str, EventType)],
) -> Lines {
    let mut shape = Shape::default();
    let commands = trace::<S::Command>(&mut shape.traces);
    let state = trace::<S>(&mut shape.traces);
    if let Format::Type(id) = commands {
        shape.add_commands::<S>(id);
    }
    let state = shape.text(&state);
    shape.lines.insert(Key::State, state);
    shape.add_effects(effects.events, S::EFFECTS);
    shape.add_types();
    if let Some(log) = effects.log {
        let format = (log.trace)(&mut shape.traces);
        let text = shape.text(&format);
        shape.lines.insert(Key::Log, text);
        shape.add_types();
    }
    // These come last, so that a new reply changes the label of no stored type.
    for (command, reply) in replies {
        let format = (reply.trace)(&mut shape.traces);
        let text = shape.text(&format);
        shape.lines.insert(Key::Reply(escape(command)), text);
    }
    shape.add_types();
    let bodies = bodies.iter().map(|(name, body)| (Key::Body(escape(name)), (*body).to_owned()));
    shape.lines.extend(bodies);
    let defaults = defaults.into_iter();
    let defaults = defaults.map(|(of, name, text)| (Key::Default(escape(of), escape(name)), text));
    shape.lines.extend(defaults);
    shape.lines
}

/// Traces the values of a workflow. Each is described as the argument of a command.
pub(super) fn describe_values(values: &[(&str, &str, EventType)]) -> Lines {
    let mut shape = Shape::default();
    // A first signal is then a new argument, and not a new command.
    for command in ["start", "signal", "answer", "end"] {
        shape.lines.insert(Key::Command(command.to_owned()), String::new());
    }
    for (command, name, value) in values {
        let format = (value.trace)(&mut shape.traces);
        let text = shape.text(&format);
        shape.lines.insert(Key::Argument((*command).to_owned(), escape(name)), text);
    }
    shape.add_types();
    shape.lines
}

/// Returns the line of an index, such as `version 2, 0123456789abcdef`.
pub(super) fn describe_index(index: &IndexType) -> (Key, String) {
    let mut shape = Shape::default();
    let format = index.trace(&mut shape.traces);
    let mut value_type = shape.text(&format);
    shape.add_types();
    value_type.extend(shape.lines.iter().map(|(key, text)| format!("\n{key} = {text}")));
    // The lines are sorted by name, but values are ordered as their variants and fields are listed.
    value_type.extend(shape.traces.enums.values().map(|variants| variants.listed.join(",")));
    value_type.extend(shape.traces.structs.values().map(|fields| fields.listed.join(",")));
    let hash = twox_hash::XxHash3_64::oneshot_with_seed(index.body, value_type.as_bytes());
    let line = format!("version {}, {hash:016x}", index.definition.version);
    (Key::Index(escape(index.definition.name)), line)
}

/// Reads the version in the line of an index.
pub(super) fn index_version(line: &str) -> Option<u32> {
    let (version, _) = line.strip_prefix("version ")?.split_once(',')?;
    version.parse().ok()
}

/// Returns a hash of the version of `S` and of the types in its state.
pub(crate) fn state_schema<S: StateMachine>() -> u64 {
    let mut shape = Shape::default();
    let state = trace::<S>(&mut shape.traces);
    let state = shape.text(&state);
    shape.add_types();
    twox_hash::XxHash3_64::oneshot_with_seed(
        S::VERSION.into(),
        format!("{state}{:?}", shape.lines).as_bytes(),
    )
}

#[derive(Default)]
struct Shape {
    traces: TypeTraces,
    lines: Lines,
    labels: SortedMap<Id, String>,
    /// The types that have a label and no lines yet.
    next: VecDeque<Id>,
}

impl Shape {
    fn add_commands<S: StateMachine>(&mut self, id: Id) {
        let Some(commands) = self.traces.enums.get(&id) else { return };
        let formats = commands.formats.clone();
        for (name, format) in formats {
            self.lines.insert(Key::Command(escape(name)), String::new());
            let optional = S::optional_arguments(name);
            match format {
                Format::Type(id) if self.traces.structs.contains_key(&id) => {
                    for (argument, format, _) in self.traces.fields(id) {
                        let optional = if optional.contains(&argument) { OPTIONAL } else { "" };
                        let key = Key::Argument(escape(name), escape(argument));
                        let text = self.text(&format) + optional;
                        self.lines.insert(key, text);
                    }
                }
                Format::Plain("nothing") => {}
                format => {
                    let text = self.text(&format);
                    self.lines.insert(Key::Argument(escape(name), "0".to_owned()), text);
                }
            }
        }
    }

    fn add_effects(
        &mut self,
        events: Option<EventType>,
        options: consensus_core::effects::Options,
    ) {
        if let Some(EventType { trace, .. }) = events {
            let format = trace(&mut self.traces);
            let text = self.text(&format);
            self.lines.insert(Key::Events, text);
        }
        for (name, limit) in [("retain", options.events), ("outbox", options.outbox)] {
            if let Some(limit) = limit {
                let text = format!("{} items, {} bytes", limit.items, limit.bytes);
                self.lines.insert(Key::Option(name.to_owned()), text);
            }
        }
        let flags = options.internal.iter().map(|name| format!("internal {}", escape(name)));
        let flags = flags.chain(options.is_deletable.then(|| "delete".to_owned()));
        self.lines.extend(flags.map(|name| (Key::Option(name), String::new())));
    }

    /// Adds the lines of all types that other lines name.
    fn add_types(&mut self) {
        while let Some(id) = self.next.pop_front() {
            let label = self.labels.get(&id).cloned().unwrap_or_default();
            if let Some(format) = self.traces.aliases.get(&id).cloned() {
                let text = self.text(&format);
                self.lines.insert(Key::Type(label.clone()), text);
            }
            if let Some(variants) = self.traces.enums.get(&id) {
                let formats = variants.formats.clone();
                for (name, format) in formats {
                    let text = match format {
                        // Its fields have lines of their own.
                        Format::Type(Id { variant: Some(_), .. }) => "fields".to_owned(),
                        _ => self.text(&format),
                    };
                    if text == "fields" {
                        self.label(Id { variant: Some(name), ..id });
                    }
                    self.lines.insert(Key::Variant(label.clone(), escape(name)), text);
                }
            }
            if let Some(fields) = self.traces.structs.get(&id) {
                let has_flattened = fields.has_flattened;
                let is_empty = fields.listed.is_empty();
                if has_flattened || (is_empty && id.variant.is_none()) {
                    let text = if has_flattened { UNTRACED } else { "nothing" };
                    self.lines.insert(Key::Type(label.clone()), text.to_owned());
                }
                for (name, format, is_optional) in self.traces.fields(id) {
                    let optional = if is_optional { OPTIONAL } else { "" };
                    let text = self.text(&format) + optional;
                    self.lines.insert(Key::Field(label.clone(), escape(name)), text);
                }
            }
        }
    }

    /// Returns a format as text, and gives labels to the types in it.
    fn text(&mut self, format: &Format) -> String {
        for id in format.types() {
            self.label(id);
        }
        format.text(&self.labels)
    }

    fn label(&mut self, id: Id) {
        if self.labels.contains_key(&id) {
            return;
        }
        let plain = match (id.variant, self.labels.get(&Id { variant: None, ..id })) {
            (Some(variant), Some(of)) => format!("{of}::{}", escape(variant)),
            _ => id.to_string(),
        };
        // Types with the same name get different numbers.
        let is_free = |label: &String| !self.labels.values().any(|other| other == label);
        let numbered = (2..).map(|number| format!("{plain}_{number}"));
        let label = std::iter::once(plain.clone()).chain(numbered).find(is_free);
        self.labels.insert(id, label.unwrap_or(plain));
        self.next.push_back(id);
    }
}

/// Returns a name as it is written in a line. Signs that have a meaning there are escaped.
pub(super) fn escape(name: &str) -> String {
    let sign = |letter: char| match letter {
        '_' | '-' | '$' | '@' => letter.to_string(),
        letter if letter.is_alphanumeric() => letter.to_string(),
        letter => format!("%{:x}", u32::from(letter)),
    };
    name.chars().map(sign).collect()
}

/// Returns the names of types in the text of a line. All other words begin with a small letter.
fn type_names_in(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    words.filter(|word| word.starts_with(char::is_uppercase))
}

impl Key {
    /// Returns the name of the type that the line is about.
    pub(super) fn label(&self) -> Option<&str> {
        match self {
            Self::Type(of) | Self::Variant(of, _) | Self::Field(of, _) => Some(of),
            Self::Command(_)
            | Self::Argument(..)
            | Self::Default(..)
            | Self::Body(_)
            | Self::Reply(_)
            | Self::Index(_)
            | Self::Events
            | Self::Log
            | Self::Option(_)
            | Self::State => None,
        }
    }

    /// Returns the same line with other names of types.
    fn renamed(&self, names: &SortedMap<String, String>) -> Self {
        let label = |label: &String| {
            let (of, variant) = label.split_at(label.find("::").unwrap_or(label.len()));
            names.get(of).map_or(of, String::as_str).to_owned() + variant
        };
        match self {
            Self::Type(of) => Self::Type(label(of)),
            Self::Variant(of, name) => Self::Variant(label(of), name.clone()),
            Self::Field(of, name) => Self::Field(label(of), name.clone()),
            Self::Command(_)
            | Self::Argument(..)
            | Self::Default(..)
            | Self::Body(_)
            | Self::Reply(_)
            | Self::Index(_)
            | Self::Events
            | Self::Log
            | Self::Option(_)
            | Self::State => self.clone(),
        }
    }

    /// Tells whether the line is about the type `label` or a variant of it.
    pub(super) fn is_within(&self, label: &str) -> bool {
        let rest = self.label().and_then(|of| of.strip_prefix(label));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    }
}

/// Gives types the names that they have in `locked`, if they are used in the same places. Renaming
/// a type is no change, since logs and snapshots do not contain the names of types.
pub(super) fn restore_type_names(lines: Lines, locked: &Lines) -> Lines {
    let mut names: SortedMap<String, String> = SortedMap::new();
    let mut next: VecDeque<String> = VecDeque::new();
    let mut places: Vec<&Key> = lines
        .keys()
        .filter(|key| matches!(key, Key::Argument(..) | Key::State | Key::Events | Key::Log))
        .collect();
    let mut replies = Some(lines.keys().filter(|key| matches!(key, Key::Reply(_))));
    loop {
        for place in places.drain(..) {
            let old = locked.get(&place.renamed(&names));
            let (Some(new), Some(old)) = (lines.get(place), old) else { continue };
            if type_names_in(new).count() != type_names_in(old).count() {
                continue;
            }
            for (new, old) in type_names_in(new).zip(type_names_in(old)) {
                if !names.contains_key(new) && !names.values().any(|name| name == old) {
                    names.insert(new.to_owned(), old.to_owned());
                    next.push_back(new.to_owned());
                }
            }
        }
        if let Some(label) = next.pop_front() {
            places.extend(lines.keys().filter(|key| key.is_within(&label)));
        } else if let Some(replies) = replies.take() {
            places.extend(replies);
        } else {
            break;
        }
    }
    name_new_types(&lines, locked, &mut names);
    let rename = |(key, text): (Key, String)| match key {
        // The text is a value and contains no names of types.
        Key::Default(..) => (key, text),
        key => (key.renamed(&names), replace_type_names(&text, &names)),
    };
    lines.into_iter().map(rename).collect()
}

/// Gives the types that are not in `locked` names that `locked` does not use.
fn name_new_types(lines: &Lines, locked: &Lines, names: &mut SortedMap<String, String>) {
    let outer = |label: &str| label.split("::").next().unwrap_or_default().to_owned();
    let new: SortedSet<String> = lines.keys().filter_map(Key::label).map(outer).collect();
    for label in new {
        let is_known = |name: &String| {
            names.values().any(|other| other == name)
                || locked.keys().any(|key| key.is_within(name))
        };
        if !names.contains_key(&label) && is_known(&label) {
            let is_free =
                |name: &String| !is_known(name) && !lines.keys().any(|key| key.is_within(name));
            let free = (2..).map(|number| format!("{label}_{number}")).find(is_free);
            names.insert(label, free.unwrap_or_default());
        }
    }
}

/// Returns the text of a line with other names of types.
fn replace_type_names(text: &str, names: &SortedMap<String, String>) -> String {
    let mut replaced = String::new();
    let mut rest = text;
    for label in type_names_in(text) {
        if let Some((before, after)) = rest.split_once(label) {
            replaced = replaced + before + names.get(label).map_or(label, String::as_str);
            rest = after;
        }
    }
    replaced + rest
}

/// Returns the types that can be reached from the lines that `is_root` accepts.
pub(super) fn find_reachable_types(
    lines: &Lines,
    is_root: impl Fn(&Key) -> bool,
) -> SortedSet<String> {
    let mut reached = SortedSet::new();
    let roots = lines.iter().filter(|(key, _)| is_root(key));
    let mut next: Vec<String> =
        roots.flat_map(|(_, text)| type_names_in(text)).map(str::to_owned).collect();
    while let Some(label) = next.pop() {
        if reached.contains(&label) {
            continue;
        }
        let within = lines.iter().filter(|(key, _)| key.is_within(&label));
        next.extend(within.flat_map(|(_, text)| type_names_in(text)).map(str::to_owned));
        reached.insert(label);
    }
    reached
}
