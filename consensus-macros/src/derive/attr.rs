//! The options of `#[replica(..)]`, on a type and on a field.

use syn::{Attribute, Error, Ident, LitInt, LitStr, Meta, Path, Type, ext::IdentExt};

use super::{effects::Effects, versions::Versions};
use crate::{error::Errors, names, options::Entry, protocols};

/// The options on a type.
#[derive(Default)]
pub(crate) struct Options {
    /// The protocol, if it is given.
    pub(crate) protocol: Option<Ident>,
    /// The state's stable name, if it is given.
    pub(crate) name: Option<LitStr>,
    /// The type of the keys, if there is a state for each key.
    pub(crate) key: Option<Type>,
    /// The settings of the state's groups, by name.
    pub(crate) settings: Vec<(String, String)>,
    /// Whether floating point is allowed in fields.
    pub(crate) floats: bool,
    /// Whether the state is mergeable, although its protocol need not be `eventual`.
    merge: bool,
    /// The version, and the functions that convert states of earlier versions.
    pub(crate) versions: Versions,
    pub(crate) effects: Effects,
    /// The word `simulate`, if the option is given. Errors point at it.
    pub(crate) simulate: Option<Ident>,
    /// The lock file that the commands and the state are compared with.
    pub(crate) lock: Option<LitStr>,
    /// The path of `consensus_actors`, if the attribute gives one.
    pub(crate) krate: Option<Path>,
    /// Whether the type derives `Partition`.
    pub(crate) is_partition: bool,
}

/// The known options of both derives. One type may have both derives, and they read the same
/// attribute.
const KNOWN: [&str; 18] = [
    "protocol", "name", "keyed", "version", "upcast", "lock", "snapshot", "settings", "floats",
    "simulate", "merge", "events", "retain", "outbox", "delete", "log", "changes", "crate",
];
const PLANNED: [&str; 4] = ["read", "shards", "commands", "queries"];

impl Options {
    /// Returns whether all fields must be mergeable.
    pub(crate) fn is_mergeable(&self) -> bool {
        self.merge || self.is_eventual()
    }

    pub(crate) fn is_eventual(&self) -> bool {
        self.protocol.as_ref().is_some_and(|protocol| protocol == "eventual")
    }

    /// Parses the options among `attributes`.
    pub(crate) fn parse(attributes: &[Attribute], errors: &mut Errors) -> Self {
        let mut options = Self::default();
        let entries = entries(attributes, errors);
        options.versions = Versions::read(&entries, errors);
        options.effects = Effects::read(&entries, errors);
        for entry in entries {
            match &*entry.key.unraw().to_string() {
                "floats" => options.floats = errors.take(entry.flag()).is_some(),
                "merge" => options.merge = errors.take(entry.flag()).is_some(),
                "simulate" => {
                    options.simulate = errors.take(entry.flag()).map(|()| entry.key.clone());
                }
                "lock" => options.lock = errors.take(entry.string()),
                "crate" => options.krate = errors.take(entry.path()),
                "version" | "upcast" | "events" | "retain" | "outbox" | "delete" | "log"
                | "changes" => {}
                "protocol" => options.protocol = protocol(&entry, errors),
                "name" => options.name = errors.take(name(&entry)),
                "keyed" => options.key = errors.take(entry.kind()),
                "settings" => options.settings.extend(settings(&entry, errors)),
                "snapshot" => options.settings.extend(snapshot(&entry, errors)),
                "trust" => errors.at_with_help(
                    &entry,
                    "`trust` is about a field, not about the whole type",
                    "put `#[replica(trust = \"..\")]` on the field that needs it",
                ),
                key if PLANNED.contains(&key) => errors.push(entry.planned(&KNOWN)),
                _ => errors.push(entry.unknown(&KNOWN)),
            }
        }
        options
    }
}

fn protocol(entry: &Entry, errors: &mut Errors) -> Option<Ident> {
    let word = errors.take(entry.first_word())?;
    if protocols::check(&word, errors) { errors.take(entry.word()) } else { None }
}

fn name(entry: &Entry) -> syn::Result<LitStr> {
    let name = entry.string()?;
    match names::wire_problem(&name.value()) {
        Some(problem) => Err(Error::new(name.span(), problem)),
        None => Ok(name),
    }
}

/// Reads the settings. Whether they exist is checked at run time, when a group is hosted.
fn settings(entry: &Entry, errors: &mut Errors) -> Vec<(String, String)> {
    let entries = entry.nested(errors);
    let setting = |entry: &Entry| Ok((entry.key.unraw().to_string(), entry.literal()?));
    entries.iter().filter_map(|entry| errors.take(setting(entry))).collect()
}

/// Reads `snapshot(..)`: when snapshots are taken, and how many are kept. The options become
/// settings whose names start with `snapshot.`.
fn snapshot(entry: &Entry, errors: &mut Errors) -> Vec<(String, String)> {
    const KNOWN: [&str; 3] = ["every", "bytes", "keep"];
    let mut settings = Vec::new();
    for entry in entry.nested(errors) {
        let key = entry.key.unraw().to_string();
        let value = match &*key {
            "every" | "keep" => entry.number().map(|number| number.base10_digits().to_owned()),
            "bytes" => entry.string().map(|bytes| bytes.value()),
            _ => Err(entry.unknown(&KNOWN)),
        };
        settings.extend(errors.take(value).map(|value| (format!("snapshot.{key}"), value)));
    }
    settings
}

/// The options on a field.
#[derive(Default)]
pub(crate) struct FieldOptions {
    /// Whether `trust` accepts the field without a check of its type.
    pub(crate) trusted: bool,
    /// The version of the state that adds the field, if it is given.
    pub(crate) since: Option<LitInt>,
}

impl FieldOptions {
    /// Parses the options among `attributes`.
    pub(crate) fn parse(attributes: &[Attribute], errors: &mut Errors) -> Self {
        const KNOWN: [&str; 2] = ["since", "trust"];
        let mut options = Self::default();
        for entry in entries(attributes, errors) {
            if entry.key == "trust" {
                options.trusted = true;
                errors.take(entry.reason());
            } else if entry.key == "since" {
                options.since = errors.take(entry.version().and_then(|_| entry.number()));
            } else {
                errors.push(entry.unknown(&KNOWN));
            }
        }
        options
    }
}

/// Reports `#[replica(..)]` on an enum's variant, where it has no effect.
pub(crate) fn refuse(attributes: &[Attribute], errors: &mut Errors) {
    for attribute in ours(attributes) {
        errors.at(attribute, "`#[replica(..)]` goes on the type or on a field, not on a variant");
    }
}

/// Returns the names of the options among `attributes`, whether they are valid or not.
pub(crate) fn option_names(attributes: &[Attribute]) -> Vec<Ident> {
    entries(attributes, &mut Errors::default()).into_iter().map(|entry| entry.key).collect()
}

fn entries(attributes: &[Attribute], errors: &mut Errors) -> Vec<Entry> {
    let mut all: Vec<Entry> = Vec::new();
    for attribute in ours(attributes) {
        let Meta::List(list) = &attribute.meta else {
            errors.at(attribute, "options go in parentheses: `#[replica(name = \"..\")]`");
            continue;
        };
        for entry in Entry::parse_all(list.tokens.clone(), errors) {
            if all.iter().any(|other| other.key == entry.key) {
                errors.push(entry.twice());
            } else {
                all.push(entry);
            }
        }
    }
    all
}

fn ours(attributes: &[Attribute]) -> impl Iterator<Item = &Attribute> {
    attributes.iter().filter(|attribute| attribute.path().is_ident("replica"))
}
