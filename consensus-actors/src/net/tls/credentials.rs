//! Reads a certificate, its key and the trusted authorities from a directory.

use std::{fs, path::Path, sync::Arc};

use rustls::{
    CertificateError, RootCertStore, Side,
    client::verify_server_cert_signed_by_trust_anchor,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject},
    server::{ParsedCertificate, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::CertifiedKey,
};
use twox_hash::XxHash3_64;

use super::{
    certificate::{Summary, unix_time},
    expiry,
};
use crate::base::error::{Error, Result};

// These are the names in a Kubernetes secret of cert-manager.
pub(crate) const CA_FILE: &str = "ca.crt";
pub(crate) const CERTIFICATE_FILE: &str = "tls.crt";
pub(crate) const KEY_FILE: &str = "tls.key";

const ADVICE: &str =
    "name a directory with ca.crt, tls.crt and tls.key, such as one from `tls init`";

const KEY_KINDS: &str = "ECDSA P-256 or P-384, Ed25519, or RSA with 2048, 3072 or 4096 bits";

#[allow(deprecated, reason = "ring has no post-quantum algorithms, but builds in seconds")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

#[derive(Debug)]
pub(super) struct Credentials {
    pub(super) key: Arc<CertifiedKey>,
    pub(super) summary: Summary,
    /// When the chain expires, in seconds since 1970.
    pub(super) expires: i64,
    pub(super) fingerprint: u64,
    roots: Arc<RootCertStore>,
    pub(super) client_verifier: Arc<dyn ClientCertVerifier>,
}

/// Returns a number that changes when one of the files does.
pub(super) fn fingerprint(directory: &Path) -> u64 {
    [CA_FILE, CERTIFICATE_FILE, KEY_FILE].iter().fold(0, |seed, file| {
        XxHash3_64::oneshot_with_seed(seed, &fs::read(directory.join(file)).unwrap_or_default())
    })
}

fn read_pem(path: &Path) -> Result<String> {
    let bytes =
        fs::read(path).map_err(|error| Error::of_file(path, format_args!("{error}; {ADVICE}")))?;
    Ok(pem_text(&bytes))
}

/// Returns the content of a PEM file. The text between its blocks may have any encoding, and a file
/// that was joined from several may have a byte order mark for each part.
pub(crate) fn pem_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace('\u{feff}', "").trim().to_owned()
}

pub(crate) fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let text = read_pem(path)?;
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    read.ok().filter(|all| Summary::of(all).is_some()).ok_or_else(|| {
        Error::of_file(path, "it is not a certificate in PEM format; convert it or copy it again")
    })
}

pub(super) fn read_key(path: &Path, chain: Vec<CertificateDer<'static>>) -> Result<CertifiedKey> {
    let unsupported = || {
        Error::of_file(
            path,
            format_args!(
                "this kind of key is not supported; use {KEY_KINDS}. To convert an ECDSA key, run \
                 `openssl ec -param_enc named_curve -conv_form uncompressed`"
            ),
        )
    };
    let text = read_pem(path)?;
    if text.contains("BEGIN DSA PRIVATE KEY") {
        return Err(unsupported());
    }
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        Error::of_file(path, "it must be a private key in PEM format, without a password")
    })?;
    let key = provider().key_provider.load_private_key(key).map_err(|_| unsupported())?;
    let key = CertifiedKey::new(chain, key);
    key.keys_match().map_err(|error| {
        Error::of_file(
            path,
            format_args!(
                "{error}; copy the key together with its certificate, which must be the first in \
                 {CERTIFICATE_FILE}"
            ),
        )
    })?;
    Ok(key)
}

impl Credentials {
    pub(super) fn read(directory: &Path) -> Result<Self> {
        let fingerprint = fingerprint(directory);
        let [ca_path, path, key_path] =
            [CA_FILE, CERTIFICATE_FILE, KEY_FILE].map(|file| directory.join(file));
        let authorities = read_certificates(&ca_path)?;
        let chain = read_certificates(&path)?;
        let summary = Summary::of(&chain).expect("the chain was parsed before");
        let expires = expiry::of_chain(&chain, &authorities, unix_time());
        let key = Arc::new(read_key(&key_path, chain)?);
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities);
        let roots = Arc::new(roots);
        let client_verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider()).build();
        let client_verifier = client_verifier.map_err(|error| Error::of_file(&ca_path, error))?;

        let credentials = Self { key, summary, expires, fingerprint, roots, client_verifier };
        credentials.verify(&credentials.key.cert, Side::Client).map_err(|error| {
            let reason = match error {
                _ if expires < unix_time() => {
                    "it or its issuer has expired; run `tls renew`, and copy the new files here"
                        .to_owned()
                }
                rustls::Error::InvalidCertificate(
                    CertificateError::UnsupportedSignatureAlgorithmContext { .. }
                    | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
                ) => format!(
                    "its issuer's kind of key or signature is not supported; use {KEY_KINDS}, and \
                     SHA-256 or SHA-384"
                ),
                rustls::Error::InvalidCertificate(CertificateError::BadSignature) => format!(
                    "its signature is not that of an authority in {CA_FILE}, or its issuer's kind \
                     of key is not supported; copy the right {CA_FILE}, or use {KEY_KINDS}"
                ),
                _ => format!(
                    "{error}; it must be valid for clients, and issued by an authority in {CA_FILE}"
                ),
            };
            Error::of_file(&path, reason)
        })?;
        Ok(credentials)
    }

    /// Checks that a chain leads to a trusted authority, and is valid now for this side.
    pub(super) fn verify(
        &self,
        chain: &[CertificateDer<'_>],
        side: Side,
    ) -> Result<(), rustls::Error> {
        let (own, issuers) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        let now = UnixTime::now();
        match side {
            Side::Client => self.client_verifier.verify_client_cert(own, issuers, now).map(drop),
            Side::Server => {
                let algorithms = provider().signature_verification_algorithms.all;
                verify_server_cert_signed_by_trust_anchor(
                    &ParsedCertificate::try_from(own)?,
                    &self.roots,
                    issuers,
                    now,
                    algorithms,
                )
            }
        }
    }
}
