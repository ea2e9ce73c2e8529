//! The servers that a connection string names, and which of them it asks for.

use std::{borrow::Cow, fmt, io, net::IpAddr, path::Path};

use tokio::net::lookup_host;
use tokio_postgres::{
    Client, Config,
    config::{Host, SslMode, TargetSessionAttrs},
};

use super::{options::DEFAULT_PORT, password_file::PasswordFile};
use crate::postgres::statements::SessionMode;

/// One server of a connection string.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Server {
    pub(super) host: Host,
    /// `None` for a Unix socket, and for a name that has yet to be resolved.
    pub(super) address: Option<IpAddr>,
    pub(super) port: u16,
}

/// Returns the directory of the socket. Linux distributions have changed PostgreSQL's own default.
pub(super) fn default_host() -> &'static str {
    const OF_DISTRIBUTIONS: &str = "/var/run/postgresql";
    if Path::new(OF_DISTRIBUTIONS).is_dir() { OF_DISTRIBUTIONS } else { "/tmp" }
}

impl Server {
    pub(super) fn list(config: &Config) -> Result<Vec<Self>, String> {
        let hosts = config.get_hosts();
        let addresses = config.get_hostaddrs();
        let ports = config.get_ports();
        let count = hosts.len().max(addresses.len());
        if !hosts.is_empty() && !addresses.is_empty() && hosts.len() != addresses.len() {
            return Err("the option `hostaddr` needs one address for each host".to_owned());
        }
        if ports.len() > 1 && ports.len() != count {
            return Err("the option `port` needs one number, or one for each host".to_owned());
        }
        let server = |place: usize| {
            let address = addresses.get(place).copied();
            let host = match (hosts.get(place), address) {
                // `tokio_postgres` needs a name for TLS.
                (None | Some(Host::Unix(_)), Some(address)) => Host::Tcp(address.to_string()),
                _ => hosts[place].clone(),
            };
            let port = ports.get(place).or_else(|| ports.first()).copied().unwrap_or(DEFAULT_PORT);
            Self { host, address, port }
        };
        Ok((0..count).map(server).collect())
    }

    pub(super) fn is_socket(&self) -> bool {
        matches!(self.host, Host::Unix(_))
    }

    /// Returns whether the options say that this server is on this machine. What a name resolves
    /// to does not count, because an attacker could forge that too.
    pub(super) fn is_local(&self) -> bool {
        let Host::Tcp(name) = &self.host else { return true };
        let is_loopback = |address: IpAddr| address.is_loopback();
        let has_local_name =
            name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(is_loopback);
        has_local_name && self.address.is_none_or(is_loopback)
    }

    /// Returns a server for each address of this one's name.
    pub(super) async fn resolve(&self) -> io::Result<Vec<Self>> {
        let (Host::Tcp(name), None) = (&self.host, self.address) else {
            return Ok(vec![self.clone()]);
        };
        let mut servers = Vec::new();
        for found in lookup_host((name.as_str(), self.port)).await? {
            servers.push(Self { address: Some(found.ip()), ..self.clone() });
        }
        Ok(servers)
    }

    /// Returns `shared` with this server as its only one. A `Config` cannot forget hosts, so all
    /// else is copied.
    pub(super) fn config(&self, shared: &Config, passwords: &PasswordFile) -> Config {
        let mut own = Config::new();
        match &self.host {
            Host::Tcp(name) => own.host(name).ssl_mode(shared.get_ssl_mode()),
            Host::Unix(directory) => own.host_path(directory).ssl_mode(SslMode::Disable),
        };
        let user = shared.get_user().unwrap_or_default();
        let database = shared.get_dbname().unwrap_or(user);
        own.port(self.port).user(user).dbname(database);
        own.ssl_negotiation(shared.get_ssl_negotiation());
        own.channel_binding(shared.get_channel_binding());
        own.keepalives(shared.get_keepalives()).keepalives_idle(shared.get_keepalives_idle());
        if let Some(address) = self.address {
            own.hostaddr(address);
        }
        if let Some(options) = shared.get_options() {
            own.options(options);
        }
        if let Some(name) = shared.get_application_name() {
            own.application_name(name);
        }
        if let Some(timeout) = shared.get_tcp_user_timeout() {
            own.tcp_user_timeout(*timeout);
        }
        if let Some(interval) = shared.get_keepalives_interval() {
            own.keepalives_interval(interval);
        }
        if let Some(count) = shared.get_keepalives_retries() {
            own.keepalives_retries(count);
        }

        let name = self.name();
        let host = if name == default_host() { "localhost" } else { &name };
        let from_file = passwords.find([host, &self.port.to_string(), database, user]);
        if let Some(password) =
            shared.get_password().or_else(|| from_file.as_deref().map(str::as_bytes))
        {
            own.password(password);
        }
        own
    }

    fn name(&self) -> Cow<'_, str> {
        match &self.host {
            Host::Tcp(name) => name.into(),
            Host::Unix(directory) => directory.to_string_lossy(),
        }
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, port {}", self.name(), self.port)
    }
}

/// The values of `target_session_attrs`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    /// Prefers a server that takes writes, as sagas and transactions need.
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
    PreferStandby,
}

impl Wanted {
    pub(super) const NAMES: [(&str, Self); 6] = [
        ("any", Self::Any),
        ("read-write", Self::ReadWrite),
        ("read-only", Self::ReadOnly),
        ("primary", Self::Primary),
        ("standby", Self::Standby),
        ("prefer-standby", Self::PreferStandby),
    ];

    /// Returns what a program has set in its code.
    pub(super) fn of_config(config: &Config) -> Option<Self> {
        match config.get_target_session_attrs() {
            TargetSessionAttrs::ReadWrite => Some(Self::ReadWrite),
            TargetSessionAttrs::ReadOnly => Some(Self::ReadOnly),
            _ => None,
        }
    }

    /// Returns whether any server will do if none fits.
    pub(super) fn is_preference(self) -> bool {
        matches!(self, Self::Any | Self::PreferStandby)
    }

    /// Returns why the server of this client does not fit.
    pub(super) async fn mismatch(
        self,
        client: &Client,
    ) -> Result<Option<&'static str>, tokio_postgres::Error> {
        let SessionMode { is_standby, is_read_only } = SessionMode::of(client).await?;
        Ok(match self {
            Self::Primary => is_standby.then_some("it is a standby"),
            Self::Standby | Self::PreferStandby => (!is_standby).then_some("it is no standby"),
            Self::Any | Self::ReadWrite => is_read_only.then_some("it is read-only"),
            Self::ReadOnly => (!is_read_only).then_some("it is not read-only"),
        })
    }
}
