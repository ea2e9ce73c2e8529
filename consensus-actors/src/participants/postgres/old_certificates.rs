//! Accepts the certificates that PostgreSQL's manual makes, as libpq does.
//!
//! They name their host only in the common name, and may have version 1 of X.509. rustls refuses both.

use rustls::{
    CertificateError, DigitallySignedStruct, Error,
    client::danger::HandshakeSignatureValid,
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime},
};
use x509_parser::{certificate::X509Certificate, parse_x509_certificate, x509::X509Version};

/// A certificate of version 1. It has no extensions.
pub(super) struct Version1<'a>(X509Certificate<'a>);

impl<'a> Version1<'a> {
    /// Returns `None` for any other certificate.
    pub(super) fn parse(encoded: &'a CertificateDer<'_>) -> Option<Self> {
        parse(encoded).filter(|certificate| certificate.version() == X509Version::V1).map(Self)
    }

    /// Checks that the server has signed a message of the handshake with this certificate's key.
    pub(super) fn verify_handshake(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let of_scheme = algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let candidates = of_scheme.map_or(&[][..], |(_, candidates)| candidates);
        if has_signed(&self.0, message, signed.signature(), candidates) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    /// Checks that one of the trusted authorities has signed the certificate itself. Longer chains
    /// have many more rules, which are left to rustls.
    pub(super) fn verify_issuer(
        &self,
        trusted: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        check_time(&self.0, now)?;
        let content = self.0.tbs_certificate.as_ref();
        let is_issuer = |authority: X509Certificate<'_>| {
            authority.subject().as_raw() == self.0.issuer().as_raw()
                && (authority.is_ca()
                    || authority.version() == X509Version::V1 && is_root(&authority))
                && check_time(&authority, now).is_ok()
                && has_signed(&authority, content, &self.0.signature_value.data, algorithms.all)
        };
        if trusted.iter().filter_map(parse).any(is_issuer) {
            return Ok(());
        }
        Err(Error::General(format!(
            "the server has a version 1 certificate, which no valid authority in `sslrootcert` has \
             signed directly; add the certificate of its issuer {:?} to that file",
            self.0.issuer().to_string()
        )))
    }
}

/// Checks the common name of a certificate that has no alternative names.
///
/// rustls does not apply an authority's name constraints to a common name. So if one of `authorities`
/// has such constraints, the common name does not count.
pub(super) fn verify_common_name<'a>(
    encoded: &CertificateDer<'_>,
    host: &ServerName<'_>,
    authorities: impl Iterator<Item = &'a CertificateDer<'a>>,
) -> Result<(), Error> {
    let certificate = parse(encoded).ok_or(CertificateError::BadEncoding)?;
    let first = certificate.subject().iter_common_name().next();
    let name = first.and_then(|name| name.as_str().ok()).unwrap_or_default();
    let is_constrained =
        |authority: X509Certificate<'_>| !matches!(authority.name_constraints(), Ok(None));
    if matches_host(name, host)
        && !authorities.map(parse).any(|parsed| parsed.is_none_or(is_constrained))
    {
        return Ok(());
    }
    Err(Error::General(format!(
        "the server's certificate has only the common name {name:?}, which does not prove the host \
         {:?}; connect by that name, or give the certificate a subjectAltName",
        host.to_str()
    )))
}

pub(super) fn lacks_alternative_names(encoded: &CertificateDer<'_>) -> bool {
    parse(encoded)
        .is_some_and(|certificate| matches!(certificate.subject_alternative_name(), Ok(None)))
}

/// A leading `*` stands for exactly one label of a host's name.
fn matches_host(name: &str, host: &ServerName<'_>) -> bool {
    let text = host.to_str();
    match (name.strip_prefix("*."), text.split_once('.'), host) {
        (Some(domain), Some((_, rest)), ServerName::DnsName(_)) => {
            domain.eq_ignore_ascii_case(rest)
        }
        _ => name.eq_ignore_ascii_case(&text),
    }
}

fn parse<'a>(encoded: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    parse_x509_certificate(encoded).ok().map(|(_, certificate)| certificate)
}

fn is_root(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

fn check_time(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let now = now.as_secs().cast_signed();
    let validity = certificate.validity();
    if now < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > validity.not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    Ok(())
}

fn has_signed(
    signer: &X509Certificate<'_>,
    message: &[u8],
    signature: &[u8],
    candidates: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let key = &signer.public_key().subject_public_key.data;
    candidates.iter().any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
}
