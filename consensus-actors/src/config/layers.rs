//! The values from all sources (layers), and the choice of the effective one.

use std::{fmt, iter::once, sync::Arc};

use super::{
    environment::to_variable_case,
    key::{Key, Setting},
    kind::{Kind, Typed, Value, toml_string},
    setting_name::{AppliesTo, SettingName, Spelling},
    sharding::family_or_own_name,
    table::{ID, PEERS, TABLE},
};
use crate::base::{
    error::{Code, Error, Result},
    suggest::nearest,
};

/// The source of a value. The variants are in the order of precedence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The program's code.
    Code,
    /// A command-line option, with its dashes.
    Flag(String),
    /// An environment variable.
    Environment(String),
    /// A line of the configuration file.
    File {
        /// The path as it was given.
        path: Arc<str>,
        /// The line number, starting at 1.
        line: usize,
    },
    /// An attribute of the state's type: `#[replica(settings(..))]`.
    Attribute,
    /// The default value.
    Default,
}

impl Origin {
    fn rank(&self) -> u8 {
        match self {
            Self::Code => 0,
            Self::Flag(_) => 1,
            Self::Environment(_) => 2,
            Self::File { .. } => 3,
            Self::Attribute => 4,
            Self::Default => 5,
        }
    }

    /// Returns the name of the layer.
    pub(crate) fn layer(&self) -> &'static str {
        match self {
            Self::Code => "code",
            Self::Flag(_) => "flag",
            Self::Environment(_) => "environment",
            Self::File { .. } => "file",
            Self::Attribute => "attribute",
            Self::Default => "default",
        }
    }

    /// Returns the name that a user must change to change the value: that of its source, or the
    /// command-line option for a default.
    pub(super) fn name_to_change(&self, key: &Key) -> String {
        match self {
            Self::Flag(name) => name.clone(),
            Self::Environment(name) => name.clone(),
            Self::File { .. } | Self::Attribute | Self::Code => key.name.to_owned(),
            Self::Default => format!("--{}", key.flag()),
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(name) | Self::Environment(name) => f.write_str(name),
            Self::File { path, line } => write!(f, "{path}:{line}"),
            Self::Code | Self::Attribute | Self::Default => f.write_str(self.layer()),
        }
    }
}

/// A value and its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sourced<T = Value> {
    pub(crate) value: T,
    pub(crate) origin: Origin,
}

/// The node and group for which a setting is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Selector<'a> {
    /// The id of the node.
    pub(crate) node: Option<u64>,
    /// The name of the group. `None` reads the value for all groups.
    pub(crate) group: Option<&'a str>,
}

/// All values from all sources.
#[derive(Clone, Debug, Default)]
pub(crate) struct Layers {
    values: Vec<GivenValue>,
    /// The configuration file that was read.
    file: Option<Arc<str>>,
    /// Whether `dev` has started the node.
    pub(super) is_dev: bool,
}

#[derive(Clone, Debug)]
struct GivenValue {
    name: SettingName,
    value: Value,
    origin: Origin,
}

impl Layers {
    /// Parses the text of a value and adds it.
    pub(super) fn add_text(&mut self, name: &SettingName, text: &str, origin: &Origin) -> Result {
        if name.key.kind == Kind::Peers && name.peer.is_none() {
            return self.add_peers(text, origin);
        }
        let kind = if name.peer.is_some() { Kind::Address } else { name.key.kind };
        match kind.parse(text) {
            Some(value) => self.add(name.clone(), value, origin.clone()),
            None => Err(invalid_value(
                origin,
                &shown_name(name, origin),
                &format!("{text:?}"),
                kind.error_text(),
            )),
        }
    }

    /// Parses peers from an option or a variable: 1=HOST:PORT,2=HOST:PORT.
    fn add_peers(&mut self, text: &str, origin: &Origin) -> Result {
        for peer in text.split(',') {
            let parsed = peer
                .split_once('=')
                .and_then(|(id, address)| Some((id.trim().parse().ok()?, address.trim())));
            let Some((id, address)) = parsed else {
                let shown = format!("{peer:?}");
                return Err(invalid_value(
                    origin,
                    PEERS.key.name,
                    &shown,
                    Kind::Peers.error_text(),
                ));
            };
            if id == 0 {
                let reason = "contains a node 0: 0 is not a node id; ids start at 1";
                return Err(invalid_value(origin, PEERS.key.name, &format!("{text:?}"), reason));
            }
            self.add_peer(id, address.to_owned(), origin.clone());
        }
        Ok(())
    }

    /// Adds a value if it passes the check of its setting.
    pub(super) fn add(&mut self, name: SettingName, value: Value, origin: Origin) -> Result {
        (name.key.check)(&value).map_err(|reason| {
            let shown =
                if value.is_bare() { value.to_string() } else { toml_string(&value.to_string()) };
            let reason = format!("is invalid: {reason}");
            invalid_value(&origin, &shown_name(&name, &origin), &shown, &reason)
        })?;
        self.values.push(GivenValue { name, value, origin });
        Ok(())
    }

    /// Sets a value from the program's code.
    pub(crate) fn set<T: Typed>(&mut self, setting: &'static Setting<T>, value: T) -> Result {
        let name = SettingName { key: &setting.key, applies_to: AppliesTo::All, peer: None };
        // A later value from the program's code replaces an earlier one.
        self.values.retain(|given| given.origin != Origin::Code || given.name != name);
        self.add(name, value.into_value(), Origin::Code)
    }

    /// Sets a value for a group from the program's code.
    pub(crate) fn set_for_group<T: Typed>(
        &mut self,
        group: &str,
        setting: &'static Setting<T>,
        value: T,
    ) -> Result {
        let applies_to = AppliesTo::Group(group.to_owned());
        let name = SettingName { key: &setting.key, applies_to, peer: None };
        self.values.retain(|given| given.origin != Origin::Code || given.name != name);
        self.add(name, value.into_value(), Origin::Code)
    }

    /// Adds the settings in the attribute of a group's state type.
    pub(crate) fn set_from_attribute(&mut self, group: &str, settings: &[(&str, &str)]) -> Result {
        for (name, text) in settings {
            let parts = ["group", group, *name];
            let name = SettingName::parse(&parts, Spelling::File).map_err(|reason| {
                Error::new(Code::Config, format!("#[replica(settings({name} = ..))]: {reason}"))
            })?;
            self.add_text(&name, text, &Origin::Attribute)?;
        }
        Ok(())
    }

    /// Adds the values of `others`.
    pub(crate) fn extend(&mut self, others: Self) {
        self.values.extend(others.values);
    }

    /// Adds a member's address. A duplicate id is refused later, by
    /// [`Settings::new`](super::Settings::new).
    pub(crate) fn add_peer(&mut self, id: u64, address: String, origin: Origin) {
        let name = SettingName { key: &PEERS.key, applies_to: AppliesTo::All, peer: Some(id) };
        self.values.push(GivenValue { name, value: Value::Text(address), origin });
    }

    /// Replaces the default value of a setting.
    pub(crate) fn set_default<T: Typed>(&mut self, setting: &'static Setting<T>, value: T) {
        let name = SettingName { key: &setting.key, applies_to: AppliesTo::All, peer: None };
        self.values.push(GivenValue { name, value: value.into_value(), origin: Origin::Default });
    }

    /// Replaces the default values with those for `dev`.
    pub(crate) fn set_dev_defaults(&mut self) {
        self.is_dev = true;
        for key in TABLE {
            if let Some(value) = key.dev.and_then(|text| key.kind.parse(text)) {
                let name = SettingName { key, applies_to: AppliesTo::All, peer: None };
                self.values.push(GivenValue { name, value, origin: Origin::Default });
            }
        }
    }

    /// Records which file was read.
    pub(super) fn set_file(&mut self, path: Arc<str>) {
        self.file = Some(path);
    }

    /// Returns the file that was read, if any.
    pub(crate) fn file(&self) -> Option<&Arc<str>> {
        self.file.as_ref()
    }

    /// Returns the effective value. The source with the highest precedence decides, and within it
    /// the most specific value.
    pub(crate) fn find(&self, key: &Key, selector: Selector<'_>) -> Option<Sourced> {
        let matching = self.values.iter().filter(|given| given.name.key == key);
        let matching = matching.filter_map(|given| {
            let specificity = given.name.applies_to.specificity(selector.node, selector.group)?;
            Some((given.origin.rank(), u8::MAX - specificity, given))
        });
        let first = matching.min_by_key(|(rank, distance, _)| (*rank, *distance));
        if let Some((_, _, given)) = first {
            return Some(Sourced { value: given.value.clone(), origin: given.origin.clone() });
        }
        let value = key.kind.parse(key.default?).expect("defaults of the table can be read");
        Some(Sourced { value, origin: Origin::Default })
    }

    /// Returns whether the command line has a value for a setting, for any node or group.
    pub(crate) fn has_flag(&self, key: &Key) -> bool {
        let mut values = self.values.iter().filter(|given| given.name.key == key);
        values.any(|given| matches!(given.origin, Origin::Flag(_)))
    }

    /// Returns the settings that `serve` requires and that have no value.
    pub(crate) fn missing(&self) -> Vec<&'static Key> {
        let selector = Selector { node: self.id(), group: None };
        let required = TABLE.iter().filter(|key| key.required);
        required.filter(|key| self.find(key, selector).is_none()).copied().collect()
    }

    /// Returns the id of this node, if it is set.
    pub(crate) fn id(&self) -> Option<u64> {
        match self.find(&ID.key, Selector::default())?.value {
            Value::Count(id) => Some(id),
            _ => None,
        }
    }

    /// Returns the members and their addresses, in the order of the effective source.
    pub(crate) fn peers(&self) -> Vec<(u64, Sourced<String>)> {
        let named = || self.values.iter().filter(|given| given.name.key == &PEERS.key);
        let Some(rank) = named().map(|given| given.origin.rank()).min() else {
            return Vec::new();
        };
        named()
            .filter(|given| given.origin.rank() == rank)
            .filter_map(|given| {
                let id = given.name.peer?;
                let origin = given.origin.clone();
                Some((id, Sourced { value: given.value.to_string(), origin }))
            })
            .collect()
    }

    /// Returns the names of groups that have settings of their own. Variables do not distinguish
    /// upper and lower case, so a group that is named only there is returned in lower case.
    pub(crate) fn groups(&self) -> Vec<String> {
        let mut groups: Vec<String> = Vec::new();
        for given in &self.values {
            if let AppliesTo::Group(name) = &given.name.applies_to {
                groups.push(name.clone());
            }
        }
        for given in &self.values {
            let applies_to = &given.name.applies_to;
            if let AppliesTo::GroupLike(_) = applies_to
                && !groups.iter().any(|name| applies_to.specificity(None, Some(name)).is_some())
            {
                groups.push(applies_to.group_name().to_ascii_lowercase());
            }
        }
        groups.sort_unstable();
        groups.dedup();
        groups
    }

    /// Returns the groups that have settings of their own but are not in `known`, with the first
    /// source that names each.
    pub(crate) fn unknown_groups(&self, known: &[&str]) -> Vec<(String, Origin)> {
        let mut others: Vec<(String, Origin)> = Vec::new();
        for GivenValue { name, origin, .. } in &self.values {
            let of_group = |group: &&str| name.applies_to.specificity(None, Some(group)).is_some();
            let is_known = known.iter().any(of_group);
            let name = name.applies_to.group_name();
            // A region gets the settings of its family's code, and keeps them when it moves away.
            let is_former_region = matches!(origin, Origin::Code | Origin::Attribute)
                && family_or_own_name(name) != name;
            let is_known = is_known || is_former_region;
            if !name.is_empty() && !is_known && others.iter().all(|(other, _)| other != name) {
                others.push((name.to_owned(), origin.clone()));
            }
        }
        others
    }

    /// Returns an unknown group whose name is close to that of a `hosted` one for which the operator
    /// has set nothing. Also returns where it is named, and the name that was probably meant.
    pub(crate) fn misspelled_group(&self, hosted: &[&str]) -> Option<(String, Origin, String)> {
        let is_configured = |group: &str| {
            let is_of_program =
                |origin: &Origin| matches!(origin, Origin::Code | Origin::Attribute);
            let mut of_operator = self.values.iter().filter(|given| !is_of_program(&given.origin));
            of_operator.any(|given| {
                let applies_to = &given.name.applies_to;
                !applies_to.group_name().is_empty()
                    && applies_to.specificity(None, Some(group)).is_some()
            })
        };
        let unconfigured = hosted.iter().filter(|group| !is_configured(group));
        let candidates = Vec::from_iter(unconfigured.map(|group| family_or_own_name(group)));
        self.unknown_groups(hosted).into_iter().find_map(|(name, origin)| {
            // A variable has the name in capitals.
            let typed = to_variable_case(&name);
            // A name such as `orders_v2` is rather that of the next release's group.
            let is_numbered = typed.ends_with(|last: char| last.is_ascii_digit());
            let is_close = |group: &&&str| {
                let hosted = to_variable_case(group);
                let stem = hosted.trim_end_matches(|last: char| last.is_ascii_digit());
                let is_sibling = is_numbered && typed.starts_with(stem);
                !is_sibling && nearest(&typed, once(&*hosted)).is_some()
            };
            let meant = candidates.iter().find(is_close)?;
            Some((name, origin, (*meant).to_owned()))
        })
    }

    /// Returns the ids of nodes that have settings of their own.
    pub(crate) fn nodes(&self) -> Vec<u64> {
        let mut nodes: Vec<u64> = self
            .values
            .iter()
            .filter_map(|given| match given.name.applies_to {
                AppliesTo::Node(id) => Some(id),
                AppliesTo::All | AppliesTo::Group(_) | AppliesTo::GroupLike(_) => None,
            })
            .collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }
}

/// Returns the name of a setting as its source writes it. In an attribute the name has no section.
fn shown_name(name: &SettingName, origin: &Origin) -> String {
    if *origin == Origin::Attribute { name.key.name.to_owned() } else { name.full_name() }
}

/// Returns the error for an invalid value, with its source: `--heartbeat "x" is not a duration`,
/// `consensus.toml:3: heartbeat = "x" is ..`.
pub(super) fn invalid_value(origin: &Origin, name: &str, shown: &str, reason: &str) -> Error {
    let message = match origin {
        Origin::Flag(flag) if flag == "--set" => format!("--set {name}={shown} {reason}"),
        Origin::Flag(flag) => format!("{flag} {shown} {reason}"),
        Origin::Environment(variable) => format!("{variable}={shown} {reason}"),
        Origin::File { .. } => format!("{origin}: {name} = {shown} {reason}"),
        Origin::Attribute => format!("#[replica(settings({name} = {shown}))] {reason}"),
        Origin::Code | Origin::Default => format!("{name} = {shown} {reason}"),
    };
    Error::new(Code::Config, message)
}
