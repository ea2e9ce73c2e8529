//! The pattern of the names that nodes have in their certificates.

use consensus_core::NodeId;
use rustls::pki_types::DnsName;

pub(crate) const NODE_NAME_DEFAULT: &str = "node-{id}";

/// The pattern of the DNS names by which certificates name nodes.
#[derive(Clone, Debug)]
pub(crate) struct NodeNames {
    prefix: String,
    suffix: String,
}

impl NodeNames {
    pub(crate) fn parse(pattern: &str) -> Result<Self, String> {
        let pattern = pattern.to_ascii_lowercase();
        let names = pattern
            .split_once("{id}")
            .map(|(prefix, suffix)| Self { prefix: prefix.to_owned(), suffix: suffix.to_owned() });
        let valid = names.filter(|names| DnsName::try_from(names.of(1)).is_ok());
        valid.ok_or_else(|| "write a DNS name with {id} in it: node-{id}.example.org".to_owned())
    }

    pub(crate) fn of(&self, id: u64) -> String {
        format!("{}{id}{}", self.prefix, self.suffix)
    }

    /// Returns the node, if the names are those of exactly one. A wildcard names no node.
    pub(crate) fn find(&self, names: &[String]) -> Option<NodeId> {
        let mut ids = names.iter().filter_map(|name| {
            let id = name.strip_prefix(&self.prefix)?.strip_suffix(&self.suffix)?.parse().ok()?;
            let node = NodeId::new(id)?;
            (self.of(id) == *name).then_some(node)
        });
        ids.next().filter(|first| ids.all(|other| other == *first))
    }
}
