//! Connects to a PostgreSQL database as libpq does.
//!
//! `tokio_postgres` speaks the protocol. This module reads the options and tries the servers in
//! turn, because that library knows fewer options, and waits for ever for a server that hangs.

mod certificates;
mod connection_string;
mod options;
mod password_file;
mod pool;
mod servers;
mod session;
mod tls;
mod transaction_watch;

use std::{
    error::Error as _,
    io,
    path::PathBuf,
    sync::{Arc, Mutex, Once},
    time::Duration,
};

use actix::ArbiterHandle;
use consensus_core::sorted;
use tokio::{
    runtime::Handle,
    sync::{Semaphore, oneshot},
    task::spawn_blocking,
    time::timeout,
};
use tokio_postgres::{
    Config, NoTls,
    config::{LoadBalanceHosts, SslMode, SslNegotiation},
    error::SqlState,
};

pub(crate) use self::{
    options::Options,
    pool::{Lease, Open, Pool},
    session::{Connector, Session},
    transaction_watch::SET_MARK,
};
use self::{
    password_file::PasswordFile,
    servers::{Server, Wanted},
    tls::TlsFiles,
};
use super::statements::full_message;
use crate::base::{runtime::spawn_on, sync::lock};

/// How long a server may take to accept a session, unless `connect_timeout` is set. If there are
/// several servers, each gets half of this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The most connections that are being opened at once. It bounds the sockets to a server that hangs.
const OPENING_MAX: usize = 16;

const STOPPING: &str = "the program is stopping";

/// Opens the connections to one database.
pub(crate) struct Dialer {
    config: Config,
    servers: Vec<Server>,
    wanted: Wanted,
    time_limit: Duration,
    encryption: Encryption,
    /// Whether the options lack an `sslmode`, and `verify-full` is the default for them.
    is_tls_implied: bool,
    password_file: PathBuf,
    /// The server that has fitted last. It is tried first, so that a failed one costs time only once.
    last_server: Mutex<Option<Server>>,
    opening: Arc<Semaphore>,
    plain_text_warning: Once,
}

enum Encryption {
    /// The program's own library, or none.
    Fixed(Arc<dyn Connector>),
    BuiltIn(TlsFiles),
}

/// What the files have that are read for each connection.
struct Credentials {
    connector: Arc<dyn Connector>,
    passwords: PasswordFile,
}

impl Dialer {
    /// # Errors
    /// Why the options or their files cannot be used.
    pub(crate) fn new(
        mut options: Options,
        own_tls: Option<Arc<dyn Connector>>,
    ) -> Result<Arc<Self>, String> {
        options.complete()?;
        let is_tls_implied = options.imply_tls()?;
        let Options { config, wanted, tls, password_file } = options;
        let servers = Server::list(&config)?;
        let mode = config.get_ssl_mode();
        if mode == SslMode::Prefer && config.get_ssl_negotiation() == SslNegotiation::Direct {
            return Err("this `sslnegotiation` needs at least sslmode=require".to_owned());
        }
        let is_plain = mode == SslMode::Disable || servers.iter().all(Server::is_socket);
        let encryption = match own_tls {
            Some(connector) => Encryption::Fixed(connector),
            None if is_plain => Encryption::Fixed(Arc::new(NoTls)),
            None => {
                let files = TlsFiles::open(tls, &config);
                Encryption::BuiltIn(files.map_err(|reason| with_hint(reason, is_tls_implied))?)
            }
        };
        let default_limit = if servers.len() > 1 { CONNECT_TIMEOUT / 2 } else { CONNECT_TIMEOUT };
        Ok(Arc::new(Self {
            wanted: Wanted::of_config(&config).or(wanted).unwrap_or(Wanted::Any),
            time_limit: config.get_connect_timeout().copied().unwrap_or(default_limit),
            config,
            servers,
            encryption,
            is_tls_implied,
            password_file: password_file.unwrap_or_else(|| in_home(".pgpass")),
            last_server: Mutex::default(),
            plain_text_warning: Once::new(),
            opening: Arc::new(Semaphore::new(OPENING_MAX)),
        }))
    }

    /// Returns how long it takes to try all servers if they hang.
    pub(crate) fn search_time(&self) -> Duration {
        self.time_limit.saturating_mul(self.servers.len() as u32)
    }

    /// Opens a connection that belongs to `arbiter`, or else to the caller's runtime.
    ///
    /// The search goes on if the caller gives up. Otherwise callers with less time than
    /// `connect_timeout` would never get past a server that hangs.
    ///
    /// # Errors
    /// Why each server has failed.
    pub(crate) async fn connect(
        self: &Arc<Self>,
        arbiter: Option<&ArbiterHandle>,
    ) -> Result<Session, String> {
        let permit = Arc::clone(&self.opening).acquire_owned().await;
        let (answer, answered) = oneshot::channel();
        let dialer = Arc::clone(self);
        let search = async move {
            answer.send(dialer.search().await).ok();
            drop(permit);
        };
        match arbiter {
            Some(arbiter) => _ = arbiter.spawn(search),
            None => drop(spawn_on(&Handle::current(), search)),
        }
        answered.await.map_err(|_| STOPPING)?
    }

    async fn search(self: Arc<Self>) -> Result<Session, String> {
        let dialer = Arc::clone(&self);
        let credentials =
            spawn_blocking(move || dialer.read_files()).await.map_err(|_| STOPPING)?;
        let mut failures = Vec::new();
        let mut second_choice = None;
        for named in self.in_order(self.servers.clone()) {
            let resolving = async { named.resolve().await.map_err(|error| error.to_string()) };
            let resolved = self.in_time(resolving).await.unwrap_or_else(|reason| {
                failures.push(format!("{named}: {reason}"));
                Vec::new()
            });
            for server in self.in_order(resolved) {
                match self.in_time(self.try_server(&server, &credentials)).await {
                    Ok((connection, None)) => {
                        *lock(&self.last_server) = Some(server);
                        return Ok(connection);
                    }
                    Ok((connection, Some(mismatch))) => {
                        failures.push(format!("{server}: {mismatch}"));
                        second_choice.get_or_insert(connection);
                    }
                    Err(reason) => failures.push(format!("{server}: {reason}")),
                }
            }
        }
        failures.dedup();
        second_choice.filter(|_| self.wanted.is_preference()).ok_or_else(|| failures.join("; "))
    }

    fn read_files(&self) -> Credentials {
        let connector = match &self.encryption {
            Encryption::Fixed(connector) => Arc::clone(connector),
            Encryption::BuiltIn(files) => Arc::new(files.read_again()),
        };
        let passwords = match self.config.get_password() {
            Some(_) => PasswordFile::default(),
            None => PasswordFile::read(&self.password_file),
        };
        Credentials { connector, passwords }
    }

    fn in_order(&self, mut servers: Vec<Server>) -> Vec<Server> {
        if self.config.get_load_balance_hosts() == LoadBalanceHosts::Random {
            servers.sort_by_cached_key(|_| getrandom::u32().unwrap_or_default());
        } else if let Some(last) = &*lock(&self.last_server) {
            let unresolved = Server { address: None, ..last.clone() };
            sorted::sort_by_key(&mut servers, |server| server != last && *server != unresolved);
        }
        servers
    }

    /// Opens a session. Also returns why the server is not the wanted one.
    async fn try_server(
        &self,
        server: &Server,
        Credentials { connector, passwords }: &Credentials,
    ) -> Result<(Session, Option<&'static str>), String> {
        let mut config = server.config(&self.config, passwords);
        // A program that brings its own library relies on its checks, whatever the mode is.
        let may_be_plain = config.get_ssl_mode() == SslMode::Prefer
            && matches!(self.encryption, Encryption::BuiltIn(_));
        let connection = match connector.connect(&config).await {
            Ok(connection) => connection,
            Err(error) if may_be_plain && may_be_due_to_tls(&error) => {
                let plain = connector.connect(config.ssl_mode(SslMode::Disable)).await;
                if plain.is_ok() {
                    self.plain_text_warning.call_once(|| {
                        let error = full_message(&error);
                        tracing::warn!(%server, %error, "TLS has failed, so the database gets plain text");
                    });
                }
                plain.map_err(|second_error| {
                    let mut reasons = vec![full_message(&error), full_message(&second_error)];
                    reasons.dedup();
                    reasons.join(", and without TLS: ")
                })?
            }
            Err(error) => {
                let needs_hint =
                    self.is_tls_implied && error.code().is_none() && may_be_due_to_tls(&error);
                return Err(with_hint(full_message(&error), needs_hint));
            }
        };
        let mismatch = self.wanted.mismatch(&connection).await;
        Ok((connection, mismatch.map_err(|error| full_message(&error))?))
    }

    async fn in_time<T>(&self, work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
        let limit = self.time_limit;
        timeout(limit, work).await.unwrap_or_else(|_| Err(format!("no answer within {limit:?}")))
    }
}

/// Returns whether the handshake may have failed, or `pg_hba.conf` may have other rules without TLS.
fn may_be_due_to_tls(error: &tokio_postgres::Error) -> bool {
    let of_login = [SqlState::INVALID_AUTHORIZATION_SPECIFICATION, SqlState::INVALID_PASSWORD];
    let of_socket = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    let is_down = of_socket.is_some_and(|cause| cause.kind() == io::ErrorKind::ConnectionRefused);
    !is_down && error.code().is_none_or(|code| of_login.contains(code))
}

/// Adds to an error what to do if the default for TLS is its cause.
fn with_hint(reason: String, is_needed: bool) -> String {
    if !is_needed {
        return reason;
    }
    format!(
        "{reason} (without `sslmode`, this server must prove its name by TLS: set `sslrootcert` \
         to the file of its authority, or choose plain text with `sslmode=disable`)"
    )
}

fn in_home(file: &str) -> PathBuf {
    std::env::home_dir().unwrap_or_else(|| "/".into()).join(file)
}
