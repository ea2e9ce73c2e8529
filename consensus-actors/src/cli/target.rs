//! The address of the node that a command calls.

use super::options::Target;
use crate::{
    config::{
        self, Selector, Sources,
        table::{ADDR, HTTP},
    },
    error::Result,
};

/// The default HTTP address of a node.
pub(super) const DEFAULT_ADDRESS: &str = "127.0.0.1:4701";

impl Target {
    /// Returns the address of the node to call: from the command line, the environment or the
    /// configuration file.
    ///
    /// # Errors
    /// [`Code::Config`](crate::Code::Config) if the configuration file is needed and cannot be
    /// read.
    pub(super) fn address(&self) -> Result<String> {
        if let Some(address) = &self.addr {
            return Ok(address.clone());
        }
        // With an address in the environment, the configuration file is not needed and may be
        // invalid.
        if let Ok(address) = std::env::var(ADDR.key.variable()) {
            return Ok(address);
        }
        let sources = Sources { file: self.configured.config.clone(), flags: Vec::new() };
        let layers = sources.read().map_err(config::first_error)?;
        let http = |node| layers.find(&HTTP.key, Selector { node, group: None });
        let found = layers
            .find(&ADDR.key, Selector::default())
            .or_else(|| http(None))
            .or_else(|| layers.nodes().into_iter().find_map(|id| http(Some(id))));
        Ok(found.map_or_else(|| DEFAULT_ADDRESS.to_owned(), |found| found.value.to_string()))
    }
}
