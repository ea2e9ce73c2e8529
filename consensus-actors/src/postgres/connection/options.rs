//! What libpq's options and environment variables mean for a connection.

use std::{path::PathBuf, str::FromStr, time::Duration};

use tokio_postgres::{
    Config,
    config::{ChannelBinding, LoadBalanceHosts, SslMode, SslNegotiation},
};

use super::{
    connection_string::{self, Values},
    servers::{Server, Wanted, default_host},
    tls::{Check, TlsOptions},
};

/// The variables that fill the options that a string lacks.
const VARIABLES: [(&str, &str); 20] = [
    ("PGAPPNAME", "application_name"),
    ("PGCHANNELBINDING", "channel_binding"),
    ("PGCONNECT_TIMEOUT", "connect_timeout"),
    ("PGGSSENCMODE", "gssencmode"),
    ("PGLOADBALANCEHOSTS", "load_balance_hosts"),
    ("PGPASSFILE", "passfile"),
    ("PGPASSWORD", "password"),
    ("PGREQUIREAUTH", "require_auth"),
    ("PGREQUIREPEER", "requirepeer"),
    ("PGSSLCERT", "sslcert"),
    ("PGSSLCERTMODE", "sslcertmode"),
    ("PGSSLCRL", "sslcrl"),
    ("PGSSLCRLDIR", "sslcrldir"),
    ("PGSSLKEY", "sslkey"),
    ("PGSSLMAXPROTOCOLVERSION", "ssl_max_protocol_version"),
    ("PGSSLMINPROTOCOLVERSION", "ssl_min_protocol_version"),
    ("PGSSLMODE", "sslmode"),
    ("PGSSLNEGOTIATION", "sslnegotiation"),
    ("PGSSLROOTCERT", "sslrootcert"),
    ("PGSSLSNI", "sslsni"),
];

/// The variables that choose a database or a schema. They count only if the program names no host.
/// Otherwise a variable that is meant for `psql` could lead a node away from its prepared branches.
const DATABASE_VARIABLES: [(&str, &str); 8] = [
    ("PGDATABASE", "dbname"),
    ("PGHOST", "host"),
    ("PGHOSTADDR", "hostaddr"),
    ("PGOPTIONS", "options"),
    ("PGPORT", "port"),
    ("PGSERVICE", "service"),
    ("PGTARGETSESSIONATTRS", "target_session_attrs"),
    ("PGUSER", "user"),
];

pub(super) const DEFAULT_PORT: u16 = 5432;

/// The options of a connection string and of the environment.
#[derive(Default)]
pub(crate) struct Options {
    /// The options that `tokio_postgres` has too. A program may change them.
    pub(crate) config: Config,
    pub(super) wanted: Option<Wanted>,
    pub(super) tls: TlsOptions,
    pub(super) password_file: Option<PathBuf>,
}

/// Why an option is refused.
enum Refusal {
    Unknown,
    /// Has a description of the values that the option takes.
    Value(String),
}

impl Options {
    /// # Errors
    /// The reason, which names the option at fault. It never has a value, because of the password.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let values = connection_string::parse(text)?;
        let mut options = Self::default();
        for (name, value) in &values {
            options.set(name, value)?;
        }
        options.fill_from_environment(&values)?;
        Ok(options)
    }

    fn fill_from_environment(&mut self, given: &Values) -> Result<(), String> {
        for (variable, name) in VARIABLES {
            if !given.contains_key(name) && !read_variable(variable).is_empty() {
                self.set_from_variable(name, variable)?;
            }
        }
        let string_implies_mode =
            given.contains_key("sslrootcert") && !given.contains_key("sslmode");
        if self.tls.trusts_system() && (string_implies_mode || self.tls.check.is_none()) {
            self.set("sslmode", b"verify-full")?;
        }
        if self.tls.check.is_none() && read_variable("PGREQUIRESSL").starts_with(b"1") {
            self.set("sslmode", b"require")?;
        }
        Ok(())
    }

    /// Fills in the host and the user, after the program has had its turn to set them.
    pub(super) fn complete(&mut self) -> Result<(), String> {
        let names_host = self.has_host();
        for (variable, name) in DATABASE_VARIABLES {
            let is_given = match name {
                "dbname" => self.config.get_dbname().is_some(),
                "options" => self.config.get_options().is_some(),
                "port" => !self.config.get_ports().is_empty(),
                "target_session_attrs" => self.wanted.is_some(),
                "user" => self.config.get_user().is_some(),
                "host" => names_host,
                _ => false,
            };
            if is_given || read_variable(variable).is_empty() {
                continue;
            }
            if names_host {
                tracing::warn!(
                    "{variable} is ignored, because the connection string names a host; to use it, \
                     add the option `{name}` to the string"
                );
            } else {
                self.set_from_variable(name, variable)?;
            }
        }
        if !self.has_host() {
            self.config.host(default_host());
        }
        if self.config.get_user().is_none() {
            self.config.user(whoami::username().map_err(|_| "the option `user` is missing")?);
        }
        Ok(())
    }

    /// Chooses `verify-full` if there is no `sslmode`, and the password would leave this machine or
    /// `sslrootcert` shows that the server is to be checked. Returns whether it has.
    pub(super) fn imply_tls(&mut self) -> Result<bool, String> {
        let has_mode = self.tls.check.is_some() || self.config.get_ssl_mode() != SslMode::Prefer;
        let is_local = Server::list(&self.config)?.iter().all(Server::is_local);
        if has_mode || (is_local && self.tls.roots.is_none()) {
            return Ok(false);
        }
        self.set("sslmode", b"verify-full")?;
        Ok(true)
    }

    fn has_host(&self) -> bool {
        !self.config.get_hosts().is_empty() || !self.config.get_hostaddrs().is_empty()
    }

    fn set_from_variable(&mut self, name: &str, variable: &str) -> Result<(), String> {
        self.set(name, &read_variable(variable)).map_err(|reason| format!("{variable}: {reason}"))
    }

    fn set(&mut self, name: &str, value: &[u8]) -> Result<(), String> {
        // An empty value stands for the default. But a gap in a template must not turn checks off.
        if value.is_empty() && !matches!(name, "sslmode" | "sslrootcert") {
            return Ok(());
        }
        if name == "password" {
            self.config.password(value);
            return Ok(());
        }
        let outcome = match str::from_utf8(value) {
            Ok(value) if name.starts_with("ssl") => self.set_for_tls(name, value),
            Ok(value) => self.set_for_session(name, value),
            Err(_) => Err(Refusal::Value("text in UTF-8".to_owned())),
        };
        // A malformed URL ends up here as one long name, together with its password.
        let is_word = name.chars().all(|letter| letter.is_ascii_alphabetic() || letter == '_');
        outcome.map_err(|refusal| match refusal {
            _ if !is_word => "the name of an option is malformed".to_owned(),
            Refusal::Unknown => format!("the option `{name}` is unknown or not supported"),
            Refusal::Value(wanted) => format!("the option `{name}` takes only {wanted}"),
        })
    }

    fn set_for_session(&mut self, name: &str, value: &str) -> Result<(), Refusal> {
        let config = &mut self.config;
        match name {
            "user" => _ = config.user(value),
            "dbname" => _ = config.dbname(value),
            "options" => _ = config.options(value),
            "application_name" => _ = config.application_name(value),
            "fallback_application_name" => {
                if config.get_application_name().is_none() {
                    config.application_name(value);
                }
            }
            "passfile" => self.password_file = Some(value.into()),
            "target_session_attrs" => self.wanted = Some(choose(value, &Wanted::NAMES)?),
            "channel_binding" => {
                let choices = [
                    ("disable", ChannelBinding::Disable),
                    ("prefer", ChannelBinding::Prefer),
                    ("require", ChannelBinding::Require),
                ];
                config.channel_binding(choose(value, &choices)?);
            }
            // The server converts all text to UTF-8, which is what Rust's strings need.
            "client_encoding" => {}
            // These have no effect without GSSAPI, or with the only version of the protocol in use.
            "krbsrvname" | "gsslib" | "gssdelegation" | "max_protocol_version" => {}
            "gssencmode" => allow_only(value, ["disable", "prefer"])?,
            "min_protocol_version" => allow_only(value, ["3.0"])?,
            "replication" => allow_only(value, ["false", "off", "no", "0"])?,
            _ => return set_for_socket(config, name, value),
        }
        Ok(())
    }

    fn set_for_tls(&mut self, name: &str, value: &str) -> Result<(), Refusal> {
        let tls = &mut self.tls;
        match name {
            "sslmode" => {
                let choices = [
                    ("disable", (SslMode::Disable, Check::Nothing)),
                    ("allow", (SslMode::Prefer, Check::Nothing)),
                    ("prefer", (SslMode::Prefer, Check::Nothing)),
                    ("require", (SslMode::Require, Check::Nothing)),
                    ("verify-ca", (SslMode::Require, Check::Issuer)),
                    ("verify-full", (SslMode::Require, Check::IssuerAndName)),
                ];
                let (mode, check) = choose(value, &choices)?;
                self.config.ssl_mode(mode);
                tls.check = Some(check);
            }
            "sslnegotiation" => {
                let choices =
                    [("postgres", SslNegotiation::Postgres), ("direct", SslNegotiation::Direct)];
                self.config.ssl_negotiation(choose(value, &choices)?);
            }
            "sslrootcert" => tls.roots = Some(value.into()),
            "sslcrl" => tls.revocations = Some(value.into()),
            "sslcert" => tls.certificate = Some(value.into()),
            "sslkey" => tls.key = Some(value.into()),
            "sslcertmode" => {
                tls.omits_certificate = choose(value, &[("allow", false), ("disable", true)])?;
            }
            "sslsni" => tls.omits_server_name = !value.starts_with('1'),
            "ssl_min_protocol_version" => {
                allow_only(value, ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"])?;
                tls.omits_tls12 = value.ends_with(".3");
            }
            "ssl_max_protocol_version" => {
                tls.omits_tls13 = choose(value, &[("TLSv1.2", true), ("TLSv1.3", false)])?;
            }
            // No server compresses any more. An encrypted key is refused when it is read.
            "sslcompression" | "sslpassword" => {}
            _ => return Err(Refusal::Unknown),
        }
        Ok(())
    }
}

fn set_for_socket(config: &mut Config, name: &str, value: &str) -> Result<(), Refusal> {
    let items = value.split(',');
    match name {
        "host" => {
            for host in items {
                if host.starts_with('@') {
                    return Err(Refusal::Value("names, addresses and directories".to_owned()));
                }
                config.host(if host.is_empty() { default_host() } else { host });
            }
        }
        "hostaddr" => {
            for address in items {
                config.hostaddr(parse_as(address, "IP addresses")?);
            }
        }
        "port" => {
            for port in items {
                let is_default = port.is_empty();
                config.port(if is_default {
                    DEFAULT_PORT
                } else {
                    parse_as(port, "port numbers")?
                });
            }
        }
        "load_balance_hosts" => {
            let choices =
                [("disable", LoadBalanceHosts::Disable), ("random", LoadBalanceHosts::Random)];
            config.load_balance_hosts(choose(value, &choices)?);
        }
        "keepalives" => _ = config.keepalives(parse_as::<i64>(value, "0 or 1")? != 0),
        _ => return set_limit(config, name, value),
    }
    Ok(())
}

fn set_limit(config: &mut Config, name: &str, value: &str) -> Result<(), Refusal> {
    let set: fn(&mut Config, u32) -> &mut Config = match name {
        // This is libpq's least timeout up to its version 16.
        "connect_timeout" => |config, count| config.connect_timeout(seconds(count.max(2))),
        "keepalives_idle" => |config, count| config.keepalives_idle(seconds(count)),
        "keepalives_interval" => |config, count| config.keepalives_interval(seconds(count)),
        "keepalives_count" | "keepalives_retries" => Config::keepalives_retries,
        "tcp_user_timeout" => {
            |config, count| config.tcp_user_timeout(Duration::from_millis(count.into()))
        }
        _ => return Err(Refusal::Unknown),
    };
    let number: i64 = parse_as(value, "a whole number")?;
    // Zero and less stand for the default.
    if number > 0 {
        set(config, number.try_into().unwrap_or(u32::MAX));
    }
    Ok(())
}

fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}

fn read_variable(name: &str) -> Vec<u8> {
    std::env::var_os(name).unwrap_or_default().into_encoded_bytes()
}

fn parse_as<T: FromStr>(value: &str, description: &str) -> Result<T, Refusal> {
    value.trim().parse().map_err(|_| Refusal::Value(description.to_owned()))
}

fn choose<T: Copy>(value: &str, choices: &[(&str, T)]) -> Result<T, Refusal> {
    let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(value));
    let names = || Vec::from_iter(choices.iter().map(|(name, _)| *name)).join(", ");
    chosen.map(|(_, meaning)| *meaning).ok_or_else(|| Refusal::Value(names()))
}

fn allow_only<const N: usize>(value: &str, allowed: [&str; N]) -> Result<(), Refusal> {
    choose(value, &allowed.map(|name| (name, ())))
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: an error names the option at fault, and does not show the password.
    #[test]
    fn errors_name_the_option() {
        for option in ["sslmode", "port", "sslcrldir"] {
            let error = Options::parse(&format!("password=secret {option}=x")).err().unwrap();
            assert!(error.contains(&format!("`{option}`")) && !error.contains("secret"), "{error}");
        }
        for text in ["pg://u:secret@h", "pg://u:secret@h?a=b", "password=my secret host=h"] {
            assert!(!Options::parse(text).err().unwrap().contains("secret"), "{text}");
        }
    }

    // Goal: strings that `tokio_postgres` reads otherwise than libpq keep their meaning.
    #[test]
    fn strings_of_tokio_postgres_keep_their_meaning() {
        for text in [
            "host=a port=1 host=b port=2 keepalives_retries=3 tcp_user_timeout=999",
            "postgres://u:1/x?y@a:1,[::1]/db?host=%2Ftmp&port=2&options=-cx=y",
            "postgres://u:%ff%@a:1",
        ] {
            assert_eq!(Options::parse(text).unwrap().config, text.parse().unwrap(), "{text}");
        }
    }

    // Goal: a password leaves the machine unchecked only if the program has said so.
    #[test]
    fn remote_servers_are_verified_by_default() {
        let is_verified = |text| {
            let mut options = Options::parse(text).unwrap();
            options.imply_tls().unwrap();
            options.config.get_ssl_mode() == SslMode::Require
                && matches!(options.tls.check, Some(Check::IssuerAndName))
        };
        for text in [
            "host=db",
            "host=localhost,db",
            "host=localhost.example",
            "host=db hostaddr=127.0.0.1",
            "host=localhost hostaddr=10.0.0.1",
            "host=localhost sslrootcert=ca.pem",
            "postgres://10.0.0.1",
        ] {
            assert!(is_verified(text), "{text}");
        }
        for text in ["host=/tmp,LOCALHOST,127.0.0.2,::1", "hostaddr=::1", "host=db sslmode=prefer"]
        {
            assert!(!is_verified(text), "{text}");
        }
    }

    // Goal: `tcp_user_timeout` has libpq's unit.
    #[test]
    fn user_timeout_is_in_milliseconds() {
        let config = Options::parse("tcp_user_timeout=500").unwrap().config;
        assert_eq!(config.get_tcp_user_timeout(), Some(&Duration::from_millis(500)));
    }
}
