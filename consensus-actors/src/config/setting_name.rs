//! What a value applies to: a setting, for a node, a group or all.

use super::{
    environment,
    key::{Key, Scope},
    kind::Kind,
    table::{ID, PEERS, TABLE},
};
use crate::{base::suggest, config::sharding::family_of};

/// A setting, and what its value applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SettingName {
    pub(super) key: &'static Key,
    pub(super) applies_to: AppliesTo,
    /// For an entry of `peers`: the id of the node with this address.
    pub(super) peer: Option<u64>,
}

/// The nodes or groups that a value applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AppliesTo {
    /// All nodes and their groups.
    All,
    /// The node with this id.
    Node(u64),
    /// The group with this name.
    Group(String),
    /// The groups whose names look like this in an environment variable.
    GroupLike(String),
}

/// How a source writes names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Spelling {
    /// `group.hits.snapshot_every`
    File,
    /// `CONSENSUS_GROUP__HITS__SNAPSHOT_EVERY`
    Environment,
}

impl SettingName {
    /// Parses the parts of a name, such as `["group", "hits", "deadline"]`. The name of a group may
    /// have several parts.
    ///
    /// # Errors
    /// The reason why the name is invalid, with a suggestion.
    pub(super) fn parse(parts: &[&str], spelling: Spelling) -> Result<Self, String> {
        match parts {
            ["peers", id] => {
                let peer = Some(node_id(id)?);
                Ok(Self { key: &PEERS.key, applies_to: AppliesTo::All, peer })
            }
            ["node", id, rest @ ..] if !rest.is_empty() => {
                let applies_to = AppliesTo::Node(node_id(id)?);
                let key = find_setting(rest, spelling, |key| key.scope != Scope::Tool)?;
                if *key == ID.key || *key == PEERS.key {
                    return Err(format!("{:?} cannot be set for a single node", key.name));
                }
                Ok(Self { key, applies_to, peer: None })
            }
            ["group", first, rest @ ..] if !rest.is_empty() => {
                let split = (0..rest.len()).find(|at| lookup(&rest[*at..]).is_some());
                let split = split.unwrap_or(rest.len() - 1);
                let (more, rest) = rest.split_at(split);
                let key = find_setting(rest, spelling, |key| key.scope == Scope::Group)?;
                let parts = [&[*first], more].concat();
                let applies_to = match spelling {
                    Spelling::File => AppliesTo::Group(parts.join(".")),
                    Spelling::Environment => {
                        AppliesTo::GroupLike(environment::to_variable_case(&parts.join(".")))
                    }
                };
                Ok(Self { key, applies_to, peer: None })
            }
            ["node", ..] => Err("settings of a node need its id: node.1.http".to_owned()),
            ["group", ..] => {
                Err("settings of a group need its name: group.hits.deadline".to_owned())
            }
            parts => {
                let key = find_setting(parts, spelling, |_| true)?;
                Ok(Self { key, applies_to: AppliesTo::All, peer: None })
            }
        }
    }

    /// Returns the name as it is written in a file, with its section.
    pub(super) fn full_name(&self) -> String {
        let applies_to = match &self.applies_to {
            AppliesTo::All => String::new(),
            AppliesTo::Node(id) => format!("node.{id}."),
            AppliesTo::Group(name) | AppliesTo::GroupLike(name) => format!("group.{name}."),
        };
        let peer = self.peer.map(|id| format!(".{id}")).unwrap_or_default();
        format!("{applies_to}{}{peer}", self.key.name)
    }
}

impl AppliesTo {
    /// Returns the name of the group that the value applies to, or an empty text.
    pub(super) fn group_name(&self) -> &str {
        match self {
            Self::All | Self::Node(_) => "",
            Self::Group(name) | Self::GroupLike(name) => name,
        }
    }

    /// Returns how specific the value is for a node and a group, or `None` if it does not apply to
    /// them.
    pub(super) fn specificity(&self, node: Option<u64>, group: Option<&str>) -> Option<u8> {
        let is_named = |name: &str| match self {
            Self::All | Self::Node(_) => false,
            Self::Group(group) => group == name,
            Self::GroupLike(alike) => environment::to_variable_case(name) == *alike,
        };
        match self {
            Self::All => Some(0),
            Self::Node(id) => (Some(*id) == node).then_some(1),
            Self::Group(_) | Self::GroupLike(_) => match group {
                Some(group) if is_named(group) => Some(3),
                // The settings of a family are those of its groups.
                Some(group) => family_of(group).is_some_and(is_named).then_some(2),
                None => None,
            },
        }
    }
}

/// Returns whether this name is a section in a file, with further names in it.
pub(super) fn is_section(parts: &[&str]) -> bool {
    match parts {
        ["peers" | "node" | "group"] | ["node" | "group", _] => true,
        ["node" | "group", _, rest @ ..] | rest => {
            let section = format!("{}.", rest.join("."));
            TABLE.iter().any(|key| key.name.starts_with(&section))
        }
    }
}

fn node_id(text: &str) -> Result<u64, String> {
    let id = text.parse().ok().filter(|id| *id > 0);
    id.ok_or_else(|| format!("{text:?} is not a node id; ids start at 1"))
}

fn lookup(parts: &[&str]) -> Option<&'static Key> {
    let name = parts.join(".");
    TABLE.iter().find(|key| key.name == name).copied()
}

/// Finds a setting by its name, if `is_allowed` accepts it.
fn find_setting(
    parts: &[&str],
    spelling: Spelling,
    is_allowed: impl Fn(&Key) -> bool,
) -> Result<&'static Key, String> {
    let name = parts.join(".");
    let shown = |name: &str| match spelling {
        Spelling::File => format!("{name:?}"),
        Spelling::Environment => environment::to_variable_case(name),
    };
    match lookup(parts) {
        // In a file, peers are a section. Elsewhere they are one value.
        Some(key) if key.kind == Kind::Peers && spelling == Spelling::File => {
            Err("write the peers as a section [peers] with a line for each node: 1 = \"HOST:PORT\""
                .to_owned())
        }
        Some(key) if is_allowed(key) => Ok(key),
        Some(key) => {
            let scope = match key.scope {
                Scope::Tool => "commands that call a node",
                Scope::Node => "nodes",
                Scope::Group => "groups",
            };
            Err(format!("{} is a setting for {scope} and is not allowed here", shown(key.name)))
        }
        None => {
            let names = TABLE.iter().filter(|key| is_allowed(key)).map(|key| key.name);
            let sections = ["peers", "node", "group"];
            let nearest = suggest::nearest(&name, names.chain(sections));
            let meant = nearest.map(|name| format!("; did you mean {}?", shown(name)));
            let meant = meant.unwrap_or_else(|| "; `config show` lists all settings".to_owned());
            Err(format!("there is no setting {}{meant}", shown(&name)))
        }
    }
}
