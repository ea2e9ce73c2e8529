//! Finds the node that a command calls, and the credentials for it.

use std::{
    net::{Ipv4Addr, SocketAddr, ToSocketAddrs},
    path::PathBuf,
};

use super::{endpoint::Endpoint, options::Target};
use crate::{
    base::error::{Code, Error, Result},
    config,
    config::{
        Key, Layers, Selector, Sources,
        table::{ADDR, HTTP, HTTP_TLS, TLS_DIR, TLS_MODE, TOKEN_FILE},
    },
};

/// The default HTTP address of a node.
pub(super) const DEFAULT_ADDRESS: &str = "127.0.0.1:4701";

impl Target {
    /// Returns the node to call: from the command line, the environment or the configuration file.
    pub(super) fn address(&self) -> Result<Endpoint> {
        self.endpoint(self.given_address())
    }

    /// Returns the node once it has answered. A wrong address is thus noticed at once, although later
    /// requests wait for a node that restarts.
    pub(super) fn reach(&self) -> Result<Endpoint> {
        let node = self.address()?;
        super::http::get(&node, "/v1/groups", &[])?;
        Ok(node)
    }

    /// Returns the nodes to call, for a subcommand that takes a list with commas.
    pub(super) fn addresses(&self) -> Result<Vec<Endpoint>> {
        let Some(list) = self.given_address() else { return Ok(vec![self.endpoint(None)?]) };
        list.split(',').map(|address| self.endpoint(Some(address.trim().to_owned()))).collect()
    }

    fn given_address(&self) -> Option<String> {
        self.addr.clone().or_else(|| std::env::var(ADDR.key.variable()).ok())
    }

    fn endpoint(&self, given: Option<String>) -> Result<Endpoint> {
        let sources = Sources { file: self.configured.config.clone(), flags: Vec::new() };
        let layers = match sources.read() {
            Ok(layers) => layers,
            // With an address, the configuration file is not needed and may be invalid.
            Err(_) if given.is_some() => Layers::default(),
            Err(problems) => return Err(config::first_error(problems)),
        };
        let find = |key: &Key| {
            let mut nodes = [layers.id()].into_iter().chain(layers.nodes().into_iter().map(Some));
            let found = nodes.find_map(|node| layers.find(key, Selector { node, group: None }));
            found
                .map(|setting| setting.value.to_string())
                .or_else(|| std::env::var(key.variable()).ok())
        };
        let path =
            |flag: &Option<PathBuf>, key| flag.clone().or_else(|| find(key).map(PathBuf::from));
        let directory = path(&self.tls_dir, &TLS_DIR.key);
        let token_file = path(&self.token_file, &TOKEN_FILE.key);
        let written = given.or_else(|| find(&ADDR.key)).or_else(|| find(&HTTP.key));
        let written = written.as_deref().unwrap_or(DEFAULT_ADDRESS).trim_end_matches('/');

        let (is_secure, address) = match written.split_once("://") {
            Some(("https", address)) => (true, address),
            Some(("http", address)) => (false, address),
            _ => {
                let needs_tls = || {
                    let is_required = find(&TLS_MODE.key).is_none_or(|mode| mode == "required");
                    find(&HTTP_TLS.key).map_or(is_required, |setting| setting == "true")
                        || !is_loopback(written)
                        || find(&HTTP.key).is_some_and(|http| !is_loopback(&http))
                };
                (
                    self.tls_dir.is_some()
                        || token_file.is_some()
                        || directory.is_some() && needs_tls(),
                    written,
                )
            }
        };
        let address = match address.parse::<SocketAddr>() {
            Ok(all) if all.ip().is_unspecified() => {
                format!("{}:{}", Ipv4Addr::LOCALHOST, all.port())
            }
            _ => address.to_owned(),
        };
        match (is_secure, directory) {
            (false, _) => Ok(Endpoint::plain(address)),
            (true, Some(directory)) => Endpoint::secure(address, &directory, token_file.as_deref()),
            (true, None) => Err(Error::new(
                Code::Config,
                "HTTPS needs ca.crt; name its directory with --tls-dir",
            )),
        }
    }
}

fn is_loopback(address: &str) -> bool {
    address.to_socket_addrs().is_ok_and(|mut all| all.all(|resolved| resolved.ip().is_loopback()))
}
