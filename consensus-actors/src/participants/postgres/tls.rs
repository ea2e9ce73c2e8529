//! Encrypts the connections to a database, with the checks that `sslmode` has in libpq.

use std::{fmt::Display, sync::Arc};

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::old_certificates::{Version1, lacks_alternative_names, verify_common_name};

/// What is checked of the server's certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Check {
    #[default]
    Nothing,
    Issuer,
    IssuerAndName,
}

/// The options for TLS in a connection string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TlsOptions {
    pub(super) check: Check,
    /// `sslrootcert`: a file, or `system`.
    pub(super) roots: Option<String>,
    /// `sslcert`.
    pub(super) certificate: Option<String>,
    /// `sslkey`.
    pub(super) key: Option<String>,
}

impl TlsOptions {
    /// Reads the files that the options name.
    ///
    /// # Errors
    /// The reason, which names the option at fault.
    pub(super) fn connector(&self) -> Result<MakeRustlsConnect, String> {
        let trusted = match (self.check, self.roots.as_deref()) {
            (Check::Nothing, _) => Vec::new(),
            (Check::IssuerAndName, None | Some("system")) => {
                rustls_native_certs::load_native_certs().certs
            }
            // Anybody can get a certificate from a public authority.
            (Check::Issuer, None | Some("system")) => {
                return Err("this `sslmode` needs a file in `sslrootcert`; name one, or use \
                            sslmode=verify-full"
                    .to_owned());
            }
            (_, Some(path)) => certificates("sslrootcert", path)?,
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let provider = crate::net::tls::provider();
        let algorithms = provider.signature_verification_algorithms;
        let verifier = Verifier { check: self.check, trusted, roots, algorithms };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match (&self.certificate, &self.key) {
            (None, None) => builder.with_no_client_auth(),
            (Some(certificate), Some(path)) => {
                let identity = SingleCertAndKey::from(client_identity(certificate, path)?);
                builder.with_client_cert_resolver(Arc::new(identity))
            }
            _ => return Err("the options `sslcert` and `sslkey` need each other".to_owned()),
        };
        // `sslnegotiation=direct` needs it.
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(MakeRustlsConnect::new(config))
    }
}

/// Reads the files of `sslcert` and `sslkey`.
fn client_identity(certificate_file: &str, key_file: &str) -> Result<CertifiedKey, String> {
    let unfit_key = |error: &dyn Display| unfit("sslkey", key_file, error);
    let key = PrivateKeyDer::from_pem_file(key_file).map_err(|error| unfit_key(&error))?;
    let key = crate::net::tls::provider().key_provider.load_private_key(key);
    let key = key.map_err(|error| unfit_key(&error))?;
    let identity = CertifiedKey::new(certificates("sslcert", certificate_file)?, key);
    // rustls cannot read version 1. The server then finds out whether the key fits.
    if Version1::parse(&identity.cert[0]).is_none() {
        identity.keys_match().map_err(|error| unfit_key(&error))?;
    }
    Ok(identity)
}

fn unfit(option: &str, path: &str, reason: impl Display) -> String {
    format!("the file {path:?} of the option `{option}` cannot be used: {reason}")
}

fn certificates(option: &str, path: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let read = read.map_err(|error| unfit(option, path, error))?;
    if read.is_empty() {
        Err(unfit(option, path, "it has no certificate in PEM"))
    } else {
        Ok(read)
    }
}

#[derive(Debug)]
struct Verifier {
    check: Check,
    trusted: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.check == Check::Nothing {
            return Ok(ServerCertVerified::assertion());
        }
        match Version1::parse(own) {
            // A server's certificate that is signed by itself is given as the root.
            _ if self.trusted.iter().any(|trusted| **trusted == **own) => {}
            Some(old) => old.verify_issuer(&self.trusted, now, &self.algorithms)?,
            None => {
                let parsed = ParsedCertificate::try_from(own)?;
                let all = self.algorithms.all;
                verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, issuers, now, all)?;
            }
        }
        if self.check == Check::IssuerAndName {
            if lacks_alternative_names(own) {
                verify_common_name(own, name, issuers.iter().chain(&self.trusted))?;
            } else {
                verify_server_name(&ParsedCertificate::try_from(own)?, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        signer: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::parse(signer) {
            Some(old) => old.verify_handshake(message, signature, &self.algorithms),
            None => crypto::verify_tls12_signature(message, signer, signature, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        signer: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::parse(signer) {
            Some(old) => old.verify_handshake(message, signature, &self.algorithms),
            None => crypto::verify_tls13_signature(message, signer, signature, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
