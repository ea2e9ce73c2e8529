//! The certificate of the public listener. It is independent of the cluster's authority, because
//! browsers must trust it. Clients are never asked for a certificate.

use std::{
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use rustls::{
    ServerConfig,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
    version::TLS13,
};

use super::{
    certificate::unix_time,
    credentials::{CERTIFICATE_FILE, KEY_FILE, fingerprint, provider, read_certificates, read_key},
    expiry,
};
use crate::base::{
    error::{Error, Result},
    sync::lock,
};

/// A certificate and its key, as a directory has them. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct PublicTls {
    directory: PathBuf,
    current: Arc<Mutex<Loaded>>,
}

#[derive(Debug)]
struct Loaded {
    key: Arc<CertifiedKey>,
    fingerprint: u64,
    /// In seconds since 1970.
    lifetime: RangeInclusive<i64>,
}

impl PublicTls {
    /// Accepts an expired certificate, since the node's groups must run in any case.
    pub(crate) fn open(directory: PathBuf) -> Result<Self> {
        let current = Arc::new(Mutex::new(load(&directory)?));
        Ok(Self { directory, current })
    }

    /// Reads the files again if they have changed. After an error, the previous ones stay in use.
    pub(crate) fn reload(&self) -> Result {
        if fingerprint(&self.directory) == lock(&self.current).fingerprint {
            return Ok(());
        }
        let loaded = load(&self.directory)?;
        let now = unix_time();
        if !loaded.lifetime.contains(&now) {
            let reason = if now > *loaded.lifetime.end() {
                "it has expired, or its issuer has; put a renewed certificate here"
            } else {
                "it is not valid yet, and will be used once it is; check this machine's clock"
            };
            return Err(Error::of_file(&self.directory.join(CERTIFICATE_FILE), reason));
        }
        *lock(&self.current) = loaded;
        tracing::info!(directory = %self.directory.display(), "public certificate reloaded");
        Ok(())
    }

    /// Returns the days until the certificate in use expires.
    pub(crate) fn days_left(&self) -> f64 {
        (lock(&self.current).lifetime.end() - unix_time()) as f64 / 86_400.0
    }

    pub(crate) fn server_config(&self) -> ServerConfig {
        ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider has TLS 1.3")
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(self.clone()))
    }
}

impl ResolvesServerCert for PublicTls {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&lock(&self.current).key))
    }
}

fn load(directory: &Path) -> Result<Loaded> {
    let fingerprint = fingerprint(directory);
    let certificate_path = directory.join(CERTIFICATE_FILE);
    let key_path = directory.join(KEY_FILE);
    if !certificate_path.exists() || !key_path.exists() {
        let advice = "set `public_tls_dir` to a directory with the files tls.crt and tls.key";
        return Err(Error::of_file(directory, advice));
    }
    let chain = read_certificates(&certificate_path)?;
    let lifetime = expiry::of_public_chain(&chain);
    Ok(Loaded { key: Arc::new(read_key(&key_path, chain)?), fingerprint, lifetime })
}
