//! The names in a certificate.

use std::sync::{Arc, Mutex};

use consensus_core::NodeId;
use rustls::{
    Side,
    pki_types::{CertificateDer, UnixTime},
};
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

/// Returns the seconds since 1970.
pub(super) fn unix_time() -> i64 {
    UnixTime::now().as_secs().cast_signed()
}

/// What a chain says about its holder.
#[derive(Clone, Debug)]
pub(super) struct Summary {
    /// The common name, or else the first DNS name.
    name: String,
    pub(super) dns_names: Vec<String>,
}

impl Summary {
    pub(super) fn of(chain: &[CertificateDer<'_>]) -> Option<Self> {
        let parsed = chain.iter().map(|encoded| Some(parse_x509_certificate(encoded).ok()?.1));
        let parsed: Vec<_> = parsed.collect::<Option<_>>()?;
        let own = parsed.first()?;
        let alternatives = own.subject_alternative_name().ok()?;
        let dns_names: Vec<String> = alternatives
            .iter()
            .flat_map(|extension| &extension.value.general_names)
            .filter_map(|name| match name {
                GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
                _ => None,
            })
            .collect();
        let common = own.subject().iter_common_name().find_map(|name| name.as_str().ok());
        let name =
            common.map(str::to_owned).or_else(|| dns_names.first().cloned()).unwrap_or_default();
        Some(Self { name, dns_names })
    }
}

/// The verified certificate of the other end of a connection.
#[derive(Clone, Debug)]
pub(crate) struct PeerCertificate {
    /// The node that it names. `None` for a client.
    pub(crate) node: Option<NodeId>,
    pub(super) summary: Summary,
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) side: Side,
    /// The fingerprint of the credentials with which it was last verified, and the time until
    /// which that result holds.
    pub(super) verified_with: Arc<Mutex<Option<(u64, i64)>>>,
}

impl PeerCertificate {
    pub(crate) fn name(&self) -> &str {
        &self.summary.name
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::node_names::NodeNames;

    // Goal: no certificate stands for two nodes. Method: names that are nearly right.
    #[test]
    fn only_the_exact_name_of_one_node_counts() {
        let names = NodeNames::parse("Node-{id}.example").unwrap();
        let find = |all: &str| names.find(&all.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(find("localhost node-12.example"), NodeId::new(12));
        for wrong in [
            "*.example",
            "node-01.example",
            "node-+1.example",
            "node-0.example",
            "node-1.example.org",
            "node-1.example node-2.example",
        ] {
            assert_eq!(find(wrong), None, "{wrong}");
        }
        assert!(NodeNames::parse("node").is_err() && NodeNames::parse("n{id}-{id}").is_err());
    }
}
