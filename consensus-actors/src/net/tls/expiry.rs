//! When a chain expires. Nothing here decides whether a certificate is trusted: rustls does that.
//!
//! Times are seconds since 1970.

use std::ops::RangeInclusive;

use consensus_core::sorted;
use rustls::pki_types::CertificateDer;
use x509_parser::{
    certificate::X509Certificate, error::X509Error, extensions::ParsedExtension,
    parse_x509_certificate,
};

/// Returns the time from `now` on after which no valid path leads from the holder of `chain` to a
/// trusted authority. Without such a path, returns when the holder's certificate expires.
///
/// A path includes the authority, and the trusted authorities above it. rustls ignores their
/// lifetimes, but other HTTPS clients do not.
pub(super) fn of_chain(
    chain: &[CertificateDer<'_>],
    authorities: &[CertificateDer<'_>],
    now: i64,
) -> i64 {
    let files = Files { chain: parse(chain), authorities: parse(authorities) };
    let holder = files.chain.first().expect("the chain was parsed before");
    let mut paths = files.lifetimes(holder, &[]);
    sorted::sort(&mut paths);
    let Some(&(_, first)) = paths.first() else { return end(holder) };
    // A path that is not valid yet counts only if it follows another one without a gap.
    paths.iter().fold(
        first,
        |until, &(start, end)| if start <= now.max(until + 1) { until.max(end) } else { until },
    )
}

/// Returns the lifetime of a chain whose clients have their own authorities. Only the holder and
/// its issuer count, because the rest may be meant for old clients, and may have expired.
pub(super) fn of_public_chain(chain: &[CertificateDer<'_>]) -> RangeInclusive<i64> {
    let chain = parse(chain);
    let holder = chain.first().expect("the chain was parsed before");
    let issuers = chain.iter().filter(|issuer| has_issued(issuer, holder));
    let issuer_end = issuers.map(end).max().unwrap_or(i64::MAX);
    holder.validity().not_before.timestamp()..=end(holder).min(issuer_end)
}

/// Returns when the next certificate expires that is still valid at `now`.
pub(super) fn next(chain: &[CertificateDer<'_>], now: i64) -> Option<i64> {
    parse(chain).iter().map(end).filter(|end| *end >= now).min()
}

struct Files<'a> {
    chain: Vec<X509Certificate<'a>>,
    authorities: Vec<X509Certificate<'a>>,
}

impl<'a> Files<'a> {
    /// Returns the start and end of each path from `certificate`. `below` is the path so far.
    fn lifetimes(
        &self,
        certificate: &X509Certificate<'a>,
        below: &[&X509Certificate<'a>],
    ) -> Vec<(i64, i64)> {
        let path = [below, &[certificate]].concat();
        let is_trusted = self.authorities.contains(certificate);
        let intermediates = self.chain.iter().filter(|_| !is_trusted);
        let own = (certificate.validity().not_before.timestamp(), end(certificate));
        let paths: Vec<_> = intermediates
            .chain(&self.authorities)
            .filter(|issuer| !path.iter().any(|visited| has_same_holder(visited, issuer)))
            .filter(|issuer| has_issued(issuer, certificate))
            .flat_map(|issuer| self.lifetimes(issuer, &path))
            .map(|(start, end)| (start.max(own.0), end.min(own.1)))
            .collect();
        if paths.is_empty() && is_trusted { vec![own] } else { paths }
    }
}

fn has_same_holder(one: &X509Certificate<'_>, other: &X509Certificate<'_>) -> bool {
    one.subject().as_raw() == other.subject().as_raw()
        && one.public_key().raw == other.public_key().raw
}

/// Two authorities may have one name, so the signature counts if it can be checked.
fn has_issued(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    issuer.subject().as_raw() == certificate.issuer().as_raw()
        && match certificate.verify_signature(Some(issuer.public_key())) {
            Ok(()) => true,
            Err(X509Error::SignatureUnsupportedAlgorithm) => names_key(certificate, issuer),
            Err(_) => false,
        }
}

/// Returns whether `certificate` has the id of this issuer's key.
fn names_key(certificate: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
    let named =
        certificate.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref(),
            _ => None,
        });
    issuer.iter_extensions().any(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => named == Some(id),
        _ => false,
    })
}

fn parse<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<X509Certificate<'a>> {
    certificates
        .iter()
        .filter_map(|encoded| Some(parse_x509_certificate(encoded).ok()?.1))
        .collect()
}

fn end(certificate: &X509Certificate<'_>) -> i64 {
    certificate.validity().not_after.timestamp()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use rcgen::{CertificateParams, DnType, Issuer, KeyPair};

    use super::*;

    type Holder = (CertificateParams, KeyPair);

    fn holder(name: &str) -> Holder {
        let mut parameters = CertificateParams::default();
        parameters.not_before = UNIX_EPOCH.into();
        parameters.distinguished_name.push(DnType::CommonName, name);
        (parameters, KeyPair::generate().unwrap())
    }

    fn issue((holder, issuer, end): &(&Holder, &Holder, u64)) -> CertificateDer<'static> {
        let mut parameters = holder.0.clone();
        parameters.not_after = (UNIX_EPOCH + Duration::from_secs(*end)).into();
        parameters.signed_by(&holder.1, &Issuer::from_params(&issuer.0, &issuer.1)).unwrap().into()
    }

    // Goal: exactly the certificates on the path count. Method: files with needed and spare ones.
    #[test]
    fn the_path_in_use_counts() {
        let [node, middle, root, namesake, former] =
            &["node", "middle", "root", "root", "former"].map(holder);
        let issuer = (middle, root, 70);
        let top = (root, root, 90);
        for (intermediates, authorities, expected) in [
            (vec![(middle, root, 85)], vec![top], 80),
            (vec![issuer], vec![top], 70),
            (vec![], vec![issuer], 70),
            (vec![], vec![issuer, top], 70),
            (vec![], vec![issuer, (root, root, 10)], 10),
            (vec![issuer], vec![(root, root, 10), (namesake, namesake, 90)], 10),
            (vec![issuer], vec![(root, root, 10), top], 70),
            (vec![issuer, top], vec![(root, root, 10)], 10),
            (vec![(middle, root, 10), issuer], vec![top], 70),
            (vec![issuer, (root, former, 10)], vec![top, (former, former, 5)], 70),
            (vec![issuer, (root, former, 10), (former, root, 5)], vec![(former, former, 90)], 10),
        ] {
            let chain: Vec<_> =
                [(node, middle, 80)].iter().chain(&intermediates).map(issue).collect();
            let authorities: Vec<_> = authorities.iter().map(issue).collect();
            assert_eq!(of_chain(&chain, &authorities, 0), expected);
        }
    }

    // Goal: a renewed issuer that is not valid yet does not hide the gap before it.
    #[test]
    fn a_gap_between_issuers_counts() {
        let [node, mut middle, root] = ["node", "middle", "root"].map(holder);
        let own = issue(&(&node, &middle, 80));
        let old = issue(&(&middle, &root, 10));
        for (start, now, expected) in [(20, 5, 10), (11, 5, 70), (20, 15, 10), (20, 20, 70)] {
            middle.0.not_before = (UNIX_EPOCH + Duration::from_secs(start)).into();
            let chain = [own.clone(), issue(&(&middle, &root, 70)), old.clone()];
            assert_eq!(of_chain(&chain, &[issue(&(&root, &root, 90))], now), expected);
        }
    }
}
