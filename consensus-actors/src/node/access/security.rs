//! A node's certificates and access list, and their reloading.

use std::{
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    base::{
        error::{Error, Result},
        sync::lock,
    },
    config::{
        Settings,
        node_names::NodeNames,
        table::{ACCESS, PUBLIC_TLS_DIR, TLS_DIR, TLS_NODE_NAME},
    },
    net::{
        access::{
            Access,
            list::{ACCESS_FILE, AccessList},
        },
        tls::{PublicTls, RELOAD_EVERY, Tls, WARN_DAYS},
    },
};

/// How often the warning about an expiring certificate is repeated.
const WARN_EVERY: Duration = Duration::from_secs(3_600);

pub(crate) type Rule = Arc<dyn Fn(&Access<'_>) -> bool + Send + Sync>;

#[derive(Default)]
pub(crate) struct Security {
    pub(crate) tls: Option<Tls>,
    pub(crate) public_tls: Option<PublicTls>,
    /// The path of the access list, and whether the file must exist.
    access_file: Option<(PathBuf, bool)>,
    pub(crate) access_list: Mutex<AccessList>,
    pub(super) rule: Mutex<Option<Rule>>,
    /// Why the files on disk are not the ones in use.
    pub(crate) reload_error: Mutex<Option<Error>>,
}

impl Security {
    pub(crate) fn open(settings: &Settings) -> Result<Self> {
        let public_tls = settings.find(&PUBLIC_TLS_DIR).map(PublicTls::open).transpose()?;
        let Some(directory) = settings.find(&TLS_DIR) else {
            return Ok(Self { public_tls, ..Self::default() });
        };
        let names =
            NodeNames::parse(&settings.get(&TLS_NODE_NAME)).expect("the setting was checked");
        let mut tls = Tls::open(&directory, names, Some(settings.id))?;
        tls.mode = settings.tls_mode();
        let file = settings
            .find(&ACCESS)
            .map_or_else(|| (directory.join(ACCESS_FILE), false), |file| (file, true));
        let security =
            Self { tls: Some(tls), public_tls, access_file: Some(file), ..Self::default() };
        security.reload_access_list()?;
        Ok(security)
    }

    fn reload_access_list(&self) -> Result {
        let file =
            self.access_file.as_ref().filter(|(path, is_needed)| *is_needed || path.exists());
        let list = file.map(|(path, _)| AccessList::read(path)).transpose()?;
        *lock(&self.access_list) = list.unwrap_or_default();
        Ok(())
    }

    /// Reloads all files, even if one of them is invalid. Returns the first error.
    fn reload(&self) -> Result {
        let of_cluster = self.tls.as_ref().map_or(Ok(()), Tls::reload);
        let of_access_list = self.reload_access_list();
        let of_public = self.public_tls.as_ref().map_or(Ok(()), PublicTls::reload);
        of_cluster.and(of_access_list).and(of_public)
    }

    /// Reloads the files and warns of their expiry, until the task is dropped.
    pub(in crate::node) async fn watch(self: Arc<Self>) {
        if self.tls.is_none() && self.public_tls.is_none() {
            return;
        }
        let mut warned: Option<Instant> = None;
        loop {
            let days = self.tls.as_ref().map_or(f64::INFINITY, Tls::days_left);
            if days >= WARN_DAYS {
                warned = None;
            } else if warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
                tracing::warn!(
                    "this node's certificate expires in {days:.1} days, or an issuer of it does; \
                     run `tls renew`, or replace the issuer"
                );
                warned = Some(Instant::now());
            }
            tokio::time::sleep(RELOAD_EVERY).await;
            let this = Arc::clone(&self);
            let reload = move || this.reload().err();
            #[expect(clippy::disallowed_methods, reason = "TLS is not simulated")]
            let Ok(error) = tokio::task::spawn_blocking(reload).await else { return };
            let previous = std::mem::replace(&mut *lock(&self.reload_error), error.clone());
            if let Some(error) = error.filter(|error| previous.as_ref() != Some(error)) {
                tracing::error!(%error, "a changed file is not used; the node keeps the previous one");
            }
        }
    }
}
