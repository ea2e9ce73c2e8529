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

impl ShownSetting {
    /// `section` has the parts of the section's name, such as `["group", "hits"]`, and is empty at
    /// the top level. `found` is the effective value, if there is one.
    fn new(section: Vec<String>, name: String, found: Option<Sourced>) -> Self {
        let key = [&section[..], std::slice::from_ref(&name)].concat().join(".");
        let value = found.as_ref().map(|found| match &found.value {
            Value::Count(count) => json!(count),
            Value::Switch(on) => json!(on),
            Value::Duration(_) | Value::Size(_) | Value::Text(_) => json!(found.value.to_string()),
        });
        let origin = found.as_ref().map(|found| found.origin.to_string());
        let layer = found.as_ref().map(|found| found.origin.layer().into());
        Self { key, section, name, value, layer, origin }
    }
}

impl Layers {
    /// Returns the effective settings.
    pub(crate) fn shown(&self) -> ShownSettings {
        let settings = self.effective();
        ShownSettings { file: self.file().map(|file| file.to_string()), settings }
    }

    /// Returns the effective values for all nodes and groups, then those of single nodes and groups
    /// that differ. If this node's id is known, its own values are listed as the values for all,
    /// and other nodes are left out.
    fn effective(&self) -> Vec<ShownSetting> {
        let node = self.id();
        let base = Selector { node, group: None };
        let (top, below): (Vec<&Key>, Vec<&Key>) =
            TABLE.iter().copied().partition(|key| !key.name.contains('.'));
        let plain = |key: &&Key| key.kind != Kind::Peers;
        let row = |key: &Key| self.row(&[], key, base);
        let mut rows: Vec<ShownSetting> = top.into_iter().filter(plain).map(row).collect();
        rows.extend(self.peers().into_iter().map(|(id, peer)| {
            let address = Sourced { value: Value::Text(peer.value), origin: peer.origin };
            ShownSetting::new(vec![PEERS.key.name.to_owned()], id.to_string(), Some(address))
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
        rows: &mut Vec<ShownSetting>,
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

    fn row(&self, section: &[&str], key: &Key, selector: Selector<'_>) -> ShownSetting {
        let mut section: Vec<String> = section.iter().map(|part| (*part).to_owned()).collect();
        let name = match key.name.split_once('.') {
            Some((below, name)) => {
                section.push(below.to_owned());
                name
            }
            None => key.name,
        };
        ShownSetting::new(section, name.to_owned(), self.find(key, selector))
    }
}
