//! The settings of a running node, and the release of its program.

use std::{
    sync::{Mutex, MutexGuard, OnceLock},
    time::Duration,
};

use crate::{
    base::{error::Result, sync::lock},
    config::{
        Layers, Settings,
        table::{DEADLINE, HTTP_HOSTS},
    },
};

/// The version of the program's package, if it uses the framework's command line.
pub(crate) static PROGRAM_RELEASE: OnceLock<&str> = OnceLock::new();

/// All settings, including those that code sets for hosted groups.
pub(crate) struct NodeSettings(Mutex<Settings>);

impl NodeSettings {
    pub(super) fn new(settings: Settings) -> Self {
        Self(Mutex::new(settings))
    }

    /// Gives access to the settings without copying them.
    pub(super) fn lock(&self) -> MutexGuard<'_, Settings> {
        lock(&self.0)
    }

    /// Returns a copy of the settings in use.
    pub(crate) fn current(&self) -> Settings {
        lock(&self.0).clone()
    }

    /// Adds the settings that code sets for a hosted group.
    pub(super) fn configure(&self, group: &str, layers: Layers) -> Result {
        lock(&self.0).add(group, layers)
    }

    /// Returns the deadline of calls that have none of their own.
    pub(super) fn deadline(&self) -> Duration {
        lock(&self.0).get(&DEADLINE)
    }

    /// Returns the deadline of calls to a group that have none of their own.
    pub(crate) fn deadline_of(&self, group: &str) -> Duration {
        lock(&self.0).group(group).get(&DEADLINE)
    }

    /// Returns the host names under which a reverse proxy forwards requests.
    pub(crate) fn http_hosts(&self) -> Vec<String> {
        let hosts = lock(&self.0).find(&HTTP_HOSTS).unwrap_or_default();
        hosts.split(',').map(|host| host.trim().to_lowercase()).collect()
    }
}
