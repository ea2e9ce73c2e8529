//! Mutual TLS 1.3: the credentials of this process, and the checks of other certificates.
//!
//! A directory has `ca.crt`, `tls.crt` and `tls.key`. The files are read again every second. Each
//! new connection uses the latest ones. An open connection ends once the other end's certificate is
//! no longer trusted. Sessions are never resumed, since that would skip the checks.

pub(crate) mod authority;
mod certificate;
pub(crate) mod credentials;
mod expiry;
mod public;
mod verifier;

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_core::NodeId;
use rustls::{
    ClientConfig, ServerConfig, Side, client::Resumption, pki_types::CertificateDer,
    server::NoServerSessionStorage, version::TLS13,
};

pub(crate) use self::{
    certificate::PeerCertificate,
    credentials::{CA_FILE, CERTIFICATE_FILE, KEY_FILE, provider, read_certificates},
    public::PublicTls,
};
use self::{
    certificate::{Summary, unix_time},
    credentials::Credentials,
    verifier::Verifier,
};
pub(crate) use crate::config::node_names::{NODE_NAME_DEFAULT, NodeNames};
use crate::{
    base::{
        error::{Error, Result},
        sync::lock,
    },
    config::choices::TlsMode,
};

/// How often files are read again, and open connections are checked.
pub(crate) const RELOAD_EVERY: Duration = Duration::from_secs(1);

/// How many days before a certificate expires a node warns.
pub(crate) const WARN_DAYS: f64 = 30.0;

/// The same for the public listener, whose certificates are often renewed only 30 days before.
pub(crate) const PUBLIC_WARN_DAYS: f64 = 7.0;

/// The credentials of a node or a client. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Tls {
    directory: PathBuf,
    names: NodeNames,
    /// The node that the certificate must name. `None` for a client.
    node: Option<NodeId>,
    current: Arc<Mutex<Arc<Credentials>>>,
    pub(crate) mode: TlsMode,
}

impl Tls {
    pub(crate) fn open(directory: &Path, names: NodeNames, node: Option<NodeId>) -> Result<Self> {
        let credentials = Credentials::read(directory)?;
        check_name(directory, &credentials, &names, node)?;
        let current = Arc::new(Mutex::new(Arc::new(credentials)));
        Ok(Self { directory: directory.to_owned(), names, node, current, mode: TlsMode::Required })
    }

    /// Opens the credentials of a client that does not check the names of nodes itself.
    pub(crate) fn of_client(directory: &Path) -> Result<Self> {
        Self::open(directory, NodeNames::parse(NODE_NAME_DEFAULT).expect("it is valid"), None)
    }

    fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&lock(&self.current))
    }

    /// Reads the files again if they have changed. After an error, the previous ones stay in use.
    pub(crate) fn reload(&self) -> Result {
        if credentials::fingerprint(&self.directory) == self.credentials().fingerprint {
            return Ok(());
        }
        let credentials = Credentials::read(&self.directory)?;
        check_name(&self.directory, &credentials, &self.names, self.node)?;
        *lock(&self.current) = Arc::new(credentials);
        tracing::info!(directory = %self.directory.display(), "certificates reloaded");
        Ok(())
    }

    /// Returns the days until the certificate or an issuer that it needs expires.
    pub(crate) fn days_left(&self) -> f64 {
        (self.credentials().expires - unix_time()) as f64 / 86_400.0
    }

    pub(crate) fn server_config(&self, needs_certificate: bool) -> ServerConfig {
        let verifier = Arc::new(Verifier { current: Arc::clone(&self.current), needs_certificate });
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider has TLS 1.3")
            .with_client_cert_verifier(Arc::clone(&verifier) as _)
            .with_cert_resolver(verifier);
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config
    }

    /// Returns the configuration for connections to peer ports. It checks no host name: the
    /// handshake that follows compares the certificate with the node's id.
    pub(crate) fn client_config(&self) -> ClientConfig {
        let verifier =
            Arc::new(Verifier { current: Arc::clone(&self.current), needs_certificate: true });
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider has TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&verifier) as _)
            .with_client_cert_resolver(verifier);
        config.resumption = Resumption::disabled();
        config.enable_sni = false;
        config
    }

    /// Reads the names in a chain that a handshake has verified. `side` is that of the other end.
    pub(crate) fn identify(
        &self,
        chain: &[CertificateDer<'static>],
        side: Side,
    ) -> Option<PeerCertificate> {
        let summary = Summary::of(chain)?;
        let node = self.names.find(&summary.dns_names);
        Some(PeerCertificate {
            node,
            summary,
            chain: chain.to_vec(),
            side,
            verified_with: Arc::default(),
        })
    }

    /// Returns whether the certificate of an open connection would still be accepted.
    pub(crate) fn trusts(&self, certificate: &PeerCertificate) -> bool {
        let credentials = self.credentials();
        let mut verified_with = lock(&certificate.verified_with);
        let now = unix_time();
        if verified_with.is_none_or(|(with, until)| with != credentials.fingerprint || until < now)
        {
            let verified = credentials.verify(&certificate.chain, certificate.side).ok();
            let until = verified.and_then(|()| expiry::next(&certificate.chain, now));
            *verified_with = until.map(|until| (credentials.fingerprint, until));
        }
        verified_with.is_some()
    }
}

/// Checks that a node's certificate is its own, and that its peers would accept it.
fn check_name(
    directory: &Path,
    credentials: &Credentials,
    names: &NodeNames,
    node: Option<NodeId>,
) -> Result {
    let Some(node) = node else { return Ok(()) };
    let path = directory.join(CERTIFICATE_FILE);
    let found = &credentials.summary.dns_names;
    if names.find(found) != Some(node) {
        let wanted = names.of(node.number());
        return Err(Error::of_file(
            &path,
            format_args!(
                "it must have the DNS name {wanted:?} and that of no other node, but has {found:?}; \
             use this node's certificate, or set `tls.node_name`"
            ),
        ));
    }
    credentials.verify(&credentials.key.cert, Side::Server).map_err(|error| {
        Error::of_file(&path, format_args!("{error}; issue it for servers and clients"))
    })
}
