//! A private certificate authority in a directory.
//!
//! ```text
//! authority.json   the secret key, the trusted authorities, and the holders of certificates
//! node-1/, admin/  for each holder: ca.crt, tls.crt and tls.key
//! ```

use std::{
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use consensus_core::sorted::SortedMap;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::credentials::{CA_FILE, CERTIFICATE_FILE, KEY_FILE};
use crate::{
    base::error::{Error, Result},
    storage::operator_files::{PUBLIC, SECRET, read_text, write_file},
};

const FILE: &str = "authority.json";

/// The lifetime of an authority, and the longest of a certificate.
pub(crate) const DAYS_MAX: u32 = 3_650;

const DAY: Duration = Duration::from_secs(86_400);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Authority {
    #[serde(skip)]
    directory: PathBuf,
    key: String,
    /// The certificates of the trusted authorities. The last one belongs to the key.
    trusted: Vec<String>,
    /// Whether some holders still have certificates of an earlier authority.
    needs_renewal: bool,
    /// The alternative names of each holder. A client has none.
    holders: SortedMap<String, Vec<String>>,
}

impl Authority {
    pub(crate) fn create(directory: &Path) -> Result<Self> {
        if directory.join(FILE).exists() {
            return Err(Error::of_file(
                directory,
                "it has an authority already; use `tls node`, `tls client` or `tls renew`",
            ));
        }
        let mut authority = Self { directory: directory.to_owned(), ..Self::default() };
        authority.replace_key()?;
        Ok(authority)
    }

    pub(crate) fn open(directory: &Path) -> Result<Self> {
        let path = directory.join(FILE);
        let read = serde_json::from_str(&read_text(&path, "name the directory of `tls init`")?);
        let read: Self = read.map_err(|_| Error::of_file(&path, "it is damaged; restore it"))?;
        Ok(Self { directory: directory.to_owned(), ..read })
    }

    /// Makes a new authority, which holders trust in addition to the earlier ones.
    pub(crate) fn replace_key(&mut self) -> Result {
        let key = KeyPair::generate().map_err(Error::application)?;
        self.trusted
            .push(authority_parameters(&key).self_signed(&key).map_err(Error::application)?.pem());
        self.key = key.serialize_pem();
        self.needs_renewal = !self.holders.is_empty();
        self.store()
    }

    pub(crate) fn distrust_earlier(&mut self) -> Result {
        if self.needs_renewal {
            return Err(Error::of_file(
                &self.directory,
                "its certificates are of the old authority; run `tls renew` and copy them first",
            ));
        }
        self.trusted = self.trusted.pop().into_iter().collect();
        self.store()
    }

    /// Makes a key and a certificate. With `hosts`, it is also valid for a server.
    pub(crate) fn issue(&mut self, name: &str, hosts: Vec<String>, days: u32) -> Result {
        let (key, certificate) = self.sign(name, &hosts, days).map_err(Error::application)?;
        write_file(&self.directory.join(name).join(KEY_FILE), &key, SECRET)?;
        write_file(&self.directory.join(name).join(CERTIFICATE_FILE), &certificate, PUBLIC)?;
        self.holders.insert(name.to_owned(), hosts);
        self.store()
    }

    pub(crate) fn renew(&mut self, days: u32) -> Result {
        for (name, hosts) in self.holders.clone() {
            self.issue(&name, hosts, days)?;
        }
        self.needs_renewal = false;
        self.store()
    }

    pub(crate) fn node_directories(&self) -> impl Iterator<Item = PathBuf> {
        self.holders
            .iter()
            .filter(|(_, hosts)| !hosts.is_empty())
            .map(|(name, _)| self.directory.join(name))
    }

    fn sign(
        &self,
        name: &str,
        hosts: &[String],
        days: u32,
    ) -> Result<(String, String), rcgen::Error> {
        let mut parameters = parameters(name, days);
        parameters.subject_alt_names = CertificateParams::new(hosts)?.subject_alt_names;
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.use_authority_key_identifier_extension = true;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !hosts.is_empty() {
            parameters.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = KeyPair::generate()?;
        let own_key = KeyPair::from_pem(&self.key)?;
        let issuer = Issuer::new(authority_parameters(&own_key), own_key);
        Ok((key.serialize_pem(), parameters.signed_by(&key, &issuer)?.pem()))
    }

    fn store(&self) -> Result {
        let json = serde_json::to_string_pretty(self).map_err(Error::application)?;
        write_file(&self.directory.join(FILE), &json, SECRET)?;
        let holders = self.holders.keys().map(|name| self.directory.join(name));
        holders.chain([self.directory.clone()]).try_for_each(|directory| {
            write_file(&directory.join(CA_FILE), &self.trusted.concat(), PUBLIC)
        })
    }
}

fn parameters(name: &str, days: u32) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    // The clock of another machine may be behind.
    parameters.not_before = (SystemTime::now() - DAY).into();
    parameters.not_after = (SystemTime::now() + DAY * days).into();
    parameters
}

fn authority_parameters(key: &KeyPair) -> CertificateParams {
    let name = format!("cluster authority {:016x}", XxHash3_64::oneshot(key.public_key_raw()));
    let mut parameters = parameters(&name, DAYS_MAX);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    parameters
}
