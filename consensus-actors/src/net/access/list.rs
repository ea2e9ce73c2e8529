//! `access.toml`: the role of each client certificate and token.

use std::path::Path;

use consensus_core::sorted::SortedMap;
use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::{Principal, Role};
use crate::{
    base::error::{Error, Result},
    config::toml_string,
    storage::operator_files::read_text,
};

pub(crate) const ACCESS_FILE: &str = "access.toml";

/// The callers, by name.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct AccessList(SortedMap<String, Grant>);

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Grant {
    role: Role,
    /// Without it, the caller has a certificate.
    token_sha256: Option<String>,
}

fn hash(token: &str) -> String {
    hex::encode(Sha256::digest(token))
}

impl AccessList {
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let text = read_text(path, "create it as docs/tls.md shows")?;
        let list: Self = toml::from_str(&text).map_err(|error| {
            // The error's own text quotes the line, in which a token may stand by mistake.
            let line = text
                .bytes()
                .take(error.span().unwrap_or_default().start)
                .filter(|byte| *byte == b'\n')
                .count()
                + 1;
            Error::of_file(path, format_args!("line {line}: {}", error.message()))
        })?;
        let is_wrong = |hash: &String| !hex::decode(hash).is_ok_and(|bytes| bytes.len() == 32);
        match list.0.iter().find(|(_, grant)| grant.token_sha256.as_ref().is_some_and(is_wrong)) {
            Some((name, _)) => Err(Error::of_file(
                path,
                format_args!("token_sha256 of {name:?} must have 64 hexadecimal digits"),
            )),
            None => Ok(list),
        }
    }

    pub(crate) fn grant(&mut self, name: &str, role: Role, token: Option<&str>) {
        self.0.insert(name.to_owned(), Grant { role, token_sha256: token.map(hash) });
    }

    /// Removes a caller. Returns whether it was listed.
    pub(crate) fn revoke(&mut self, name: &str) -> bool {
        self.0.remove(name).is_some()
    }

    pub(crate) fn find_certificate(&self, name: &str) -> Option<Principal> {
        let grant = self.0.get(name).filter(|grant| grant.token_sha256.is_none())?;
        Some(Principal { name: Some(name.to_owned()), role: grant.role })
    }

    /// Compares hashes, so the time of the comparison shows nothing about a token.
    pub(crate) fn find_token(&self, token: &str) -> Option<Principal> {
        let hash = hash(token);
        let (name, grant) = self.0.iter().find(|(_, grant)| {
            grant.token_sha256.as_ref().is_some_and(|listed| listed.eq_ignore_ascii_case(&hash))
        })?;
        Some(Principal { name: Some(name.clone()), role: grant.role })
    }

    pub(crate) fn to_toml(&self) -> String {
        let sections = self.0.iter().map(|(name, Grant { role, token_sha256 })| {
            let token = token_sha256.as_ref().map(|hash| format!("token_sha256 = \"{hash}\"\n"));
            format!("[{}]\nrole = \"{role}\"\n{}", toml_string(name), token.unwrap_or_default())
        });
        sections.collect::<Vec<_>>().join("\n")
    }
}
