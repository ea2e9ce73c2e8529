//! Judges a server's certificate as libpq does.
//!
//! rustls checks ordinary chains. But it ignores the lifetime of a root, and it refuses the
//! certificates that PostgreSQL's manual makes. Those name their host only in the common name, and
//! may have version 1 of X.509, or be marked as authorities.

use std::net::IpAddr;

use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{
        CertificateDer, CertificateRevocationListDer, ServerName, SignatureVerificationAlgorithm,
        UnixTime,
    },
    server::ParsedCertificate,
};
use x509_parser::{
    certificate::X509Certificate,
    extensions::{GeneralName, ParsedExtension},
    parse_x509_certificate, parse_x509_crl,
    x509::X509Version,
};

/// The most authorities above a certificate. rustls allows as many.
const ISSUERS_MAX: u32 = 7;

/// What is checked of the server's certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Check {
    #[default]
    Nothing,
    Issuer,
    IssuerAndName,
}

#[derive(Debug, Default)]
pub(super) struct Verifier {
    pub(super) check: Check,
    pub(super) trusted: Vec<CertificateDer<'static>>,
    pub(super) revocations: Vec<CertificateRevocationListDer<'static>>,
}

/// The certificates that are known during one handshake.
struct Chain<'a> {
    own: X509Certificate<'a>,
    /// The further certificates that the server has sent.
    sent: Vec<X509Certificate<'a>>,
    trusted: Vec<X509Certificate<'a>>,
    now: UnixTime,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.check == Check::Nothing {
            return Ok(ServerCertVerified::assertion());
        }
        let chain = Chain {
            own: parse(own)?,
            sent: issuers.iter().map(parse).collect::<Result<_, _>>()?,
            trusted: self.trusted.iter().flat_map(parse).collect(),
            now,
        };
        check_time(&chain.own, now)?;
        let path = chain.path();
        chain.check_path(&path)?;
        let is_pinned = chain.trusted.contains(&chain.own);
        let is_ordinary = chain.own.version() != X509Version::V1 && !chain.own.is_ca();
        if is_ordinary && !is_pinned {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(self.trusted.iter().cloned());
            let parsed = ParsedCertificate::try_from(own)?;
            let all = algorithms().all;
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, issuers, now, all)?;
        } else if !is_pinned && chain.has_constrained_names(&path) {
            // Only rustls can apply such constraints.
            return Err(CertificateError::UnhandledCriticalExtension.into());
        }
        if !self.revocations.is_empty() {
            chain.check_revocations(&path, &self.revocations)?;
        }
        if self.check == Check::IssuerAndName {
            chain.check_name(host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        signer: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(signer).is_err() {
            return verify_handshake(message, signer, signature);
        }
        crypto::verify_tls12_signature(message, signer, signature, &algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        signer: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(signer).is_err() {
            return verify_handshake(message, signer, signature);
        }
        crypto::verify_tls13_signature(message, signer, signature, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

impl<'a> Chain<'a> {
    fn may_issue(&self, authority: &X509Certificate<'_>) -> bool {
        let usage = authority.key_usage().ok().flatten();
        let is_old_root = names_issuer(authority, authority)
            && matches!(authority.basic_constraints(), Ok(None))
            && (authority.version() == X509Version::V1 || usage.is_some());
        (authority.is_ca() || is_old_root)
            && usage.is_none_or(|usage| usage.value.key_cert_sign())
            && check_time(authority, self.now).is_ok()
    }

    /// Returns the server's certificate and the valid authorities above it, up to a root.
    fn path(&self) -> Vec<&X509Certificate<'a>> {
        let mut path = vec![&self.own];
        for authorities_below in 0..ISSUERS_MAX {
            let holder = path[path.len() - 1];
            let is_trusted = self.trusted.contains(holder);
            if is_trusted && names_issuer(holder, holder) {
                break;
            }
            let is_issuer = |issuer: &&X509Certificate<'a>| {
                let constraints = issuer.basic_constraints().ok().flatten();
                let length_max = constraints.and_then(|found| found.value.path_len_constraint);
                let content = holder.tbs_certificate.as_ref();
                names_issuer(holder, issuer)
                    && !path.contains(issuer)
                    && self.may_issue(issuer)
                    && length_max.is_none_or(|max| authorities_below <= max)
                    && has_signed(issuer, content, &holder.signature_value.data, algorithms().all)
            };
            let sent = self.sent.iter().filter(|sent| sent.is_ca() && !is_trusted);
            let Some(issuer) = self.trusted.iter().chain(sent).find(is_issuer) else { break };
            path.push(issuer);
        }
        path
    }

    /// Checks that the path ends at a trusted certificate. That need not be a root. But if the file
    /// has its issuer too, that issuer is invalid, since the path would otherwise go on.
    fn check_path(&self, path: &[&X509Certificate<'a>]) -> Result<(), Error> {
        let top = path[path.len() - 1];
        let has_invalid_issuer =
            !names_issuer(top, top) && self.trusted.iter().any(|issuer| names_issuer(top, issuer));
        if !self.trusted.contains(top) || has_invalid_issuer {
            return Err(Error::General(format!(
                "the server's certificate is not trusted (UnknownIssuer): the authority {:?} is not \
                 in `sslrootcert`, is invalid or has expired, or signs in a way that \
                 docs/postgres.md#tls does not list",
                top.issuer().to_string()
            )));
        }
        Ok(path.iter().copied().try_for_each(check_extensions)?)
    }

    fn has_constrained_names(&self, path: &[&X509Certificate<'a>]) -> bool {
        let has_names = !matches!(self.own.subject_alternative_name(), Ok(None));
        has_names && path.iter().copied().any(has_name_constraints)
    }

    /// Each issuer needs a current list.
    fn check_revocations(
        &self,
        path: &[&X509Certificate<'a>],
        lists: &[CertificateRevocationListDer<'_>],
    ) -> Result<(), Error> {
        let now = self.now.as_secs().cast_signed();
        for (holder, issuer) in path.iter().zip(&path[1..]) {
            // During a rotation, two authorities may have the same name.
            let parsed = lists.iter().flat_map(|list| parse_x509_crl(list)).map(|(_, list)| list);
            let of_issuer = Vec::from_iter(parsed.filter(|list| {
                let content = list.tbs_cert_list.as_ref();
                has_signed(issuer, content, &list.signature_value.data, algorithms().all)
            }));
            let mut revoked = of_issuer.iter().flat_map(|list| list.iter_revoked_certificates());
            if revoked.any(|entry| *entry.serial() == holder.serial) {
                return Err(CertificateError::Revoked.into());
            }
            let mut ends = of_issuer.iter().map(|list| list.next_update());
            if !ends.any(|end| end.is_none_or(|end| now <= end.timestamp())) {
                return Err(CertificateError::UnknownRevocationStatus.into());
            }
        }
        Ok(())
    }

    /// The common name counts only if there is no alternative name of the same kind as the host.
    fn check_name(&self, host: &ServerName<'_>) -> Result<(), Error> {
        let host = host.to_str();
        let address = host.parse().ok().map(|address| match address {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        });
        // rustls applies an authority's constraints only to the alternative names of their own kind.
        let mut authorities = self.sent.iter().chain(&self.trusted);
        let is_constrained = authorities.any(has_name_constraints);
        let extension = self.own.subject_alternative_name();
        let extension = extension.map_err(|_| CertificateError::BadEncoding)?;
        let mut has_same_kind = false;
        for name in extension.iter().flat_map(|found| &found.value.general_names) {
            let (is_same_kind, is_match) = match name {
                GeneralName::DNSName(name) => (address.is_none(), matches_host(name, &host)),
                GeneralName::IPAddress(bytes) => {
                    (address.is_some(), address.as_deref() == Some(bytes))
                }
                _ => continue,
            };
            if is_match && (is_same_kind || !is_constrained) {
                return Ok(());
            }
            has_same_kind |= is_same_kind;
        }
        if has_same_kind {
            return Err(Error::General(format!(
                "the server's certificate is not valid for the name {host:?}; connect by a name \
                 that it has"
            )));
        }
        let first = self.own.subject().iter_common_name().next();
        let name = first.and_then(|name| name.as_str().ok()).unwrap_or_default();
        if matches_host(name, &host) && !is_constrained {
            return Ok(());
        }
        Err(Error::General(format!(
            "the server's certificate has only the common name {name:?}, which does not prove the \
             host {host:?}; connect by that name, or add the host to its subjectAltName"
        )))
    }
}

pub(super) fn has_version_1(encoded: &CertificateDer<'_>) -> bool {
    parse(encoded).is_ok_and(|certificate| certificate.version() == X509Version::V1)
}

/// Checks the signature of a handshake, for a certificate that rustls cannot read.
fn verify_handshake(
    message: &[u8],
    signer: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let of_scheme = algorithms().mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
    let candidates = of_scheme.map_or(&[][..], |(_, candidates)| candidates);
    if has_signed(&parse(signer)?, message, signed.signature(), candidates) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

/// Refuses a certificate that is not meant for servers, or that has a rule which is unknown here.
fn check_extensions(certificate: &X509Certificate<'_>) -> Result<(), CertificateError> {
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::ExtendedKeyUsage(usage) if !usage.server_auth => {
                return Err(CertificateError::InvalidPurpose);
            }
            ParsedExtension::UnsupportedExtension { .. } | ParsedExtension::ParseError { .. }
                if extension.critical =>
            {
                return Err(CertificateError::UnhandledCriticalExtension);
            }
            _ => {}
        }
    }
    Ok(())
}

/// A leading `*` stands for exactly one label of a host's name.
fn matches_host(name: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest),
        _ => name.eq_ignore_ascii_case(host),
    }
}

fn parse<'a>(encoded: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, CertificateError> {
    let (_, certificate) =
        parse_x509_certificate(encoded).map_err(|_| CertificateError::BadEncoding)?;
    Ok(certificate)
}

fn names_issuer(certificate: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
    certificate.issuer().as_raw() == issuer.subject().as_raw()
}

fn has_name_constraints(authority: &X509Certificate<'_>) -> bool {
    !matches!(authority.name_constraints(), Ok(None))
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

fn algorithms() -> WebPkiSupportedAlgorithms {
    crate::net::tls::provider().signature_verification_algorithms
}
