//! Reads the files for TLS that libpq would read, anew for each connection.

use std::{
    fmt::Display,
    fs,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use rustls::{
    ClientConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};
use tokio_postgres::{Config, config::SslMode};
use tokio_postgres_rustls::MakeRustlsConnect;

pub(super) use super::certificates::Check;
use super::{
    certificates::{Verifier, has_version_1},
    in_home,
};
use crate::{
    base::sync::lock,
    net::tls::{credentials::pem_text, provider},
};

/// The options for TLS in a connection string.
#[derive(Default)]
pub(super) struct TlsOptions {
    /// `None` without an `sslmode`.
    pub(super) check: Option<Check>,
    /// `sslrootcert`: a file, or `system`.
    pub(super) roots: Option<PathBuf>,
    /// `sslcrl`.
    pub(super) revocations: Option<PathBuf>,
    /// `sslcert`.
    pub(super) certificate: Option<PathBuf>,
    /// `sslkey`.
    pub(super) key: Option<PathBuf>,
    /// Whether `sslcert` has named an existing file at the start. libpq ignores a missing one.
    needs_certificate: bool,
    pub(super) omits_certificate: bool,
    pub(super) omits_server_name: bool,
    pub(super) omits_tls12: bool,
    pub(super) omits_tls13: bool,
}

/// The options, and the last content of their files that could be used.
pub(super) struct TlsFiles {
    options: TlsOptions,
    last_usable: Mutex<MakeRustlsConnect>,
    last_error: Mutex<Option<String>>,
}

impl TlsFiles {
    /// Decides which files count. A file that disappears later therefore never weakens a check.
    ///
    /// # Errors
    /// The reason, which names the option at fault.
    pub(super) fn open(mut options: TlsOptions, config: &Config) -> Result<Self, String> {
        let default =
            |name: &str| Some(in_home(".postgresql").join(name)).filter(|file| file.exists());
        options.roots = options.roots.or_else(|| default("root.crt"));
        options.revocations = options.revocations.or_else(|| default("root.crl"));
        options.key = options.key.or_else(|| default("postgresql.key"));
        options.needs_certificate = options.certificate.as_deref().is_some_and(Path::exists);
        options.certificate = options.certificate.or_else(|| default("postgresql.crt"));
        if !options.needs_certificate
            && let Err(error) = options.read_identity()
        {
            tracing::warn!("{error}; the database gets no certificate until that is corrected");
        }

        let is_required = config.get_ssl_mode() == SslMode::Require;
        match options.check.unwrap_or_default() {
            Check::Nothing if is_required && options.roots.is_some() => {
                options.check = Some(Check::Issuer);
            }
            Check::IssuerAndName if config.get_hosts().is_empty() => {
                return Err("sslmode=verify-full needs the option `host`".to_owned());
            }
            Check::Nothing | Check::Issuer | Check::IssuerAndName => {}
        }
        let last_usable = Mutex::new(options.read_files()?);
        Ok(Self { options, last_usable, last_error: Mutex::default() })
    }

    pub(super) fn read_again(&self) -> MakeRustlsConnect {
        match self.options.read_files() {
            Ok(connector) => {
                *lock(&self.last_usable) = connector;
                *lock(&self.last_error) = None;
            }
            // A renewal may have replaced the certificate, and not yet its key.
            Err(error) => {
                if lock(&self.last_error).replace(error.clone()).as_ref() != Some(&error) {
                    tracing::warn!("{error}; the previous files for the database stay in use");
                }
            }
        }
        lock(&self.last_usable).clone()
    }
}

impl TlsOptions {
    pub(super) fn trusts_system(&self) -> bool {
        self.roots.as_deref() == Some(Path::new("system"))
    }

    fn read_files(&self) -> Result<MakeRustlsConnect, String> {
        let versions =
            [(!self.omits_tls12).then_some(&TLS12), (!self.omits_tls13).then_some(&TLS13)];
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&Vec::from_iter(versions.into_iter().flatten()))
            .map_err(|_| "`ssl_min_protocol_version` is above `ssl_max_protocol_version`")?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self.read_verifier()?));
        let mut config = match self.read_identity() {
            Ok(Some(identity)) => {
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
            }
            Err(error) if self.needs_certificate => return Err(error),
            Ok(None) | Err(_) => builder.with_no_client_auth(),
        };
        config.enable_sni = !self.omits_server_name;
        // `sslnegotiation=direct` needs it.
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(MakeRustlsConnect::new(config))
    }

    fn read_identity(&self) -> Result<Option<CertifiedKey>, String> {
        let Some(certificate) = self.certificate.as_ref().filter(|_| !self.omits_certificate)
        else {
            return Ok(None);
        };
        let key = self.key.as_ref().ok_or("the option `sslcert` needs `sslkey`")?;
        read_certified_key(certificate, key).map(Some)
    }

    fn read_verifier(&self) -> Result<Verifier, String> {
        let check = self.check.unwrap_or_default();
        let trusted = match (check, self.roots.as_ref().filter(|_| !self.trusts_system())) {
            (Check::Nothing, _) => return Ok(Verifier::default()),
            (Check::IssuerAndName, None) => rustls_native_certs::load_native_certs().certs,
            // Anybody can get a certificate from a public authority.
            (Check::Issuer, None) => {
                return Err("this `sslmode` needs a file in `sslrootcert`; name one, or use \
                            sslmode=verify-full"
                    .to_owned());
            }
            (_, Some(path)) => read_pem("sslrootcert", path)?,
        };
        let revocations = self.revocations.as_ref().map(|path| read_pem("sslcrl", path));
        Ok(Verifier { check, trusted, revocations: revocations.transpose()?.unwrap_or_default() })
    }
}

/// Reads the files of `sslcert` and `sslkey`.
fn read_certified_key(certificate_file: &Path, key_file: &Path) -> Result<CertifiedKey, String> {
    let unfit_key = |error: &dyn Display| unfit("sslkey", key_file, error);
    let chain: Vec<CertificateDer<'_>> = read_pem("sslcert", certificate_file)?;
    let bytes = fs::read(key_file).map_err(|error| unfit_key(&error))?;
    let text = pem_text(&bytes);
    if text.contains("ENCRYPTED") {
        return Err(unfit_key(&"`sslpassword` is not supported; decrypt it with `openssl pkey`"));
    }
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).or_else(|_| bytes.try_into());
    let key = key.map_err(|_| unfit_key(&"it has no private key in PEM or DER"))?;
    let key = provider().key_provider.load_private_key(key).map_err(|error| unfit_key(&error))?;
    let identity = CertifiedKey::new(chain, key);
    // rustls cannot read version 1. The server then finds out whether the key fits.
    if !has_version_1(&identity.cert[0]) {
        identity.keys_match().map_err(|error| unfit_key(&error))?;
    }
    Ok(identity)
}

/// Reads at least one block of a PEM file.
fn read_pem<T: PemObject>(option: &str, path: &Path) -> Result<Vec<T>, String> {
    let bytes = fs::read(path).map_err(|error| unfit(option, path, error))?;
    let text = pem_text(&bytes);
    let blocks: Result<Vec<T>, _> = T::pem_slice_iter(text.as_bytes()).collect();
    let blocks = blocks.map_err(|error| unfit(option, path, error))?;
    if blocks.is_empty() {
        return Err(unfit(option, path, "it has no PEM block of the right kind"));
    }
    Ok(blocks)
}

fn unfit(option: &str, path: &Path, reason: impl Display) -> String {
    format!("the file {path:?} of the option `{option}` cannot be used: {reason}")
}
