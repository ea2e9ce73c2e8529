//! The effective settings, in the order and the sections of a configuration file.

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::{
    key::{Key, Scope},
    kind::{Kind, Value},
    layers::{Layers, Selector, Sourced},
    table::{PEERS, TABLE},
};

/// The effective settings, as `GET /v1/config` and `config show` have them.
#[derive(Serialize, Deserialize)]
pub(crate) struct ShownSettings {
    file: Option<String>,
    pub(crate) settings: Vec<ShownSetting>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ShownSetting {
    key: String,
    pub(crate) section: Vec<String>,
    pub(crate) name: String,
    pub(crate) value: Option<Json>,
    layer: Option<String>,
    pub(crate) origin: Option<String>,
}

/// A setting with its place in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Row {
    /// The parts of the section's name, such as `["group", "hits"]`. Empty at the top level.
    section: Vec<String>,
    name: String,
    /// The effective value, if there is one.
    value: Option<Sourced>,
}

impl Row {
    fn shown(&self) -> ShownSetting {
        let Self { section, name, value: found } = self;
        let key = [&section[..], std::slice::from_ref(name)].concat().join(".");
        let value = found.as_ref().map(|found| match &found.value {
            Value::Count(count) => json!(count),
            Value::Switch(on) => json!(on),
            Value::Duration(_) | Value::Size(_) | Value::Text(_) => json!(found.value.to_string()),
        });
        let origin = found.as_ref().map(|found| found.origin.to_string());
        let layer = found.as_ref().map(|found| found.origin.layer().into());
        ShownSetting { key, section: section.clone(), name: name.clone(), value, layer, origin }
    }
}

impl Layers {
    /// Returns the effective settings.
    pub(crate) fn shown(&self) -> ShownSettings {
        let settings = self.effective().iter().map(Row::shown).collect();
        ShownSettings { file: self.file().map(|file| file.to_string()), settings }
    }

    /// Returns the effective values for all nodes and groups, then those of single nodes and groups
    /// that differ. If this node's id is known, its own values are listed as the values for all,
    /// and other nodes are left out.
    fn effective(&self) -> Vec<Row> {
        let node = self.id();
        let base = Selector { node, group: None };
        let (top, below): (Vec<&Key>, Vec<&Key>) =
            TABLE.iter().copied().partition(|key| !key.name.contains('.'));
        let plain = |key: &&Key| key.kind != Kind::Peers;
        let row = |key: &Key| self.row(&[], key, base);
        let mut rows: Vec<Row> = top.into_iter().filter(plain).map(row).collect();
        rows.extend(self.peers().into_iter().map(|(id, peer)| Row {
            section: vec![PEERS.key.name.to_owned()],
            name: id.to_string(),
            value: Some(Sourced { value: Value::Text(peer.value), origin: peer.origin }),
        }));
        rows.extend(below.into_iter().map(row));
        let others = if node.is_some() { Vec::new() } else { self.nodes() };
        for id in others {
            let selector = Selector { node: Some(id), group: None };
            self.add_differences(&["node", &id.to_string()], base, selector, &mut rows);
        }
        for name in self.groups() {
            let selector = Selector { node, group: Some(&name) };
            self.add_differences(&["group", &name], base, selector, &mut rows);
        }
        rows
    }

    fn add_differences(
        &self,
        section: &[&str],
        base: Selector<'_>,
        other: Selector<'_>,
        rows: &mut Vec<Row>,
    ) {
        let may_differ = |key: &&&Key| match key.scope {
            Scope::Tool => false,
            Scope::Node => other.group.is_none(),
            Scope::Group => true,
        };
        let differs = |key: &&&Key| self.find(key, base) != self.find(key, other);
        let differing = TABLE.iter().filter(may_differ).filter(differs);
        rows.extend(differing.map(|key| self.row(section, key, other)));
    }

    fn row(&self, section: &[&str], key: &Key, selector: Selector<'_>) -> Row {
        let mut section: Vec<String> = section.iter().map(|part| (*part).to_owned()).collect();
        let name = match key.name.split_once('.') {
            Some((below, name)) => {
                section.push(below.to_owned());
                name
            }
            None => key.name,
        };
        Row { section, name: name.to_owned(), value: self.find(key, selector) }
    }
}
