//! `tls`: a private certificate authority, and the roles of clients. It works on files.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::{Args, Subcommand};
use consensus_core::NodeId;
use rustls::pki_types::ServerName;

use super::say;
use crate::{
    base::error::{Error, Result},
    net::{
        access::{
            Role,
            list::{ACCESS_FILE, AccessList},
        },
        tls::authority::{Authority, DAYS_MAX},
    },
    storage::operator_files::{PUBLIC, SECRET, write_file},
};

#[derive(Debug, Subcommand)]
pub(super) enum TlsVerb {
    /// Creates a certificate authority (CA), a certificate for each node, and a client certificate
    /// for the operator `admin`.
    Init {
        /// The directory for the CA. Do not store it on the nodes.
        #[arg(default_value = "tls")]
        dir: PathBuf,
        /// The nodes, each with the names and addresses at which callers reach it by HTTPS, such as
        /// `1=n1 2=n2 3=n3`.
        #[arg(value_name = "ID=HOST,..", value_parser = node, default_values = ["1", "2", "3"])]
        nodes: Vec<NodeHosts>,
        #[command(flatten)]
        lifetime: Lifetime,
    },
    /// Creates a certificate for a new node, or for a node whose addresses have changed.
    Node {
        /// The directory that `tls init` created.
        dir: PathBuf,
        /// The node, with the names and addresses at which callers reach it by HTTPS, such as
        /// `4=n4,10.0.0.4`.
        #[arg(value_name = "ID=HOST,..", value_parser = node)]
        node: NodeHosts,
        #[command(flatten)]
        lifetime: Lifetime,
    },
    /// Creates a client certificate in DIR/NAME, and gives it a role.
    Client {
        #[command(flatten)]
        grant: Grant,
        #[command(flatten)]
        lifetime: Lifetime,
    },
    /// Creates a token for HTTPS in DIR/NAME.token, and gives it a role.
    Token(Grant),
    /// Revokes the access of a client certificate or token by removing its role.
    Revoke {
        /// The directory that `tls init` created.
        dir: PathBuf,
        /// The name of the client or token.
        name: String,
    },
    /// Creates new keys and certificates for all nodes and clients.
    Renew {
        /// The directory that `tls init` created.
        dir: PathBuf,
        #[command(flatten)]
        lifetime: Lifetime,
    },
    /// Creates a new CA, which is trusted in addition to the old one.
    NewCa {
        /// The directory that `tls init` created.
        dir: PathBuf,
    },
    /// Stops trusting all CAs except the newest.
    DropOldCa {
        /// The directory that `tls init` created.
        dir: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(super) struct Lifetime {
    /// For how many days certificates are valid.
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=i64::from(DAYS_MAX)))]
    days: u32,
}

#[derive(Debug, Args)]
pub(super) struct Grant {
    /// The directory that `tls init` created.
    dir: PathBuf,
    /// The caller's name, as logs show it.
    #[arg(value_parser = caller_name)]
    name: String,
    /// The caller's role: read, write or operate.
    #[arg(long, value_enum)]
    role: Role,
}

/// The name of a node, and all names in its certificate.
type NodeHosts = (String, Vec<String>);

fn node(text: &str) -> Result<NodeHosts, String> {
    let (id, hosts) = text.split_once('=').unwrap_or((text, ""));
    let id = id.parse().ok().and_then(NodeId::new).ok_or("write a node as 1=10.0.0.1")?;
    let name = format!("node-{}", id.number());
    let mut all =
        vec![name.clone(), "localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned()];
    for host in hosts.split_terminator(',').map(str::trim) {
        ServerName::try_from(host).map_err(|_| {
            format!("{host:?} is not a host; leave out the port, and put spaces between nodes")
        })?;
        all.push(host.to_owned());
    }
    Ok((name, all))
}

fn caller_name(name: &str) -> Result<String, &'static str> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_plain && (1..=64).contains(&name.len()) && !name.to_lowercase().starts_with("node-") {
        return Ok(name.to_owned());
    }
    Err("use up to 64 letters, digits, '-' and '_', and do not begin with node-")
}

const COPY_ALL: &str = "Copy each subdirectory to its node or client. Nodes need no restart.";

pub(super) fn tls(verb: TlsVerb) -> Result<ExitCode> {
    match verb {
        TlsVerb::Init { dir, nodes, lifetime: Lifetime { days } } => {
            let mut authority = Authority::create(&dir)?;
            for (name, hosts) in nodes.into_iter().chain([("admin".to_owned(), Vec::new())]) {
                authority.issue(&name, hosts, days)?;
                say(dir.join(name).display());
            }
            let mut list = AccessList::default();
            list.grant("admin", Role::Operate, None);
            distribute(&dir, &list)?;
            say(
                "Give each node its own directory, and name that in `tls.dir`. Keep the rest secret.",
            );
        }
        TlsVerb::Node { dir, node: (name, hosts), lifetime } => {
            Authority::open(&dir)?.issue(&name, hosts, lifetime.days)?;
            distribute(&dir, &AccessList::read(&dir.join(ACCESS_FILE))?)?;
            say(dir.join(name).display());
        }
        TlsVerb::Client { grant, lifetime } => {
            Authority::open(&grant.dir)?.issue(&grant.name, Vec::new(), lifetime.days)?;
            grant.store(None, &grant.dir.join(&grant.name))?;
        }
        TlsVerb::Token(grant) => {
            if AccessList::read(&grant.dir.join(ACCESS_FILE))?
                .find_certificate(&grant.name)
                .is_some()
            {
                return Err(Error::of_file(
                    &grant.dir,
                    "a client certificate has this name; use another",
                ));
            }
            let mut random = [0; 32];
            getrandom::fill(&mut random).map_err(Error::application)?;
            let token = hex::encode(random);
            let path = grant.dir.join(format!("{}.token", grant.name));
            write_file(&path, &token, SECRET)?;
            grant.store(Some(&token), &path)?;
        }
        TlsVerb::Revoke { dir, name } => {
            let path = dir.join(ACCESS_FILE);
            let mut list = AccessList::read(&path)?;
            if !list.revoke(&name) {
                return Err(Error::of_file(&path, format_args!("it does not list {name:?}")));
            }
            distribute(&dir, &list)?;
            say(format_args!("Copy {} to all nodes.", path.display()));
        }
        TlsVerb::Renew { dir, lifetime } => {
            Authority::open(&dir)?.renew(lifetime.days)?;
            say(COPY_ALL);
        }
        TlsVerb::NewCa { dir } => {
            Authority::open(&dir)?.replace_key()?;
            say(format_args!("{COPY_ALL} Then run `tls renew`."));
        }
        TlsVerb::DropOldCa { dir } => {
            Authority::open(&dir)?.distrust_earlier()?;
            say(COPY_ALL);
        }
    }
    Ok(ExitCode::SUCCESS)
}

impl Grant {
    fn store(&self, token: Option<&str>, secret: &Path) -> Result {
        let path = self.dir.join(ACCESS_FILE);
        let mut list = AccessList::read(&path)?;
        list.grant(&self.name, self.role, token);
        distribute(&self.dir, &list)?;
        say(format_args!(
            "Give {} to {}, and copy {} to all nodes.",
            secret.display(),
            self.name,
            path.display()
        ));
        Ok(())
    }
}

/// Writes the access list to the authority's directory and to those of its nodes.
fn distribute(dir: &Path, list: &AccessList) -> Result {
    let authority = Authority::open(dir)?;
    let mut directories = authority.node_directories().chain([dir.to_owned()]);
    directories
        .try_for_each(|directory| write_file(&directory.join(ACCESS_FILE), &list.to_toml(), PUBLIC))
}
