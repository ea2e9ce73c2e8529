//! The settings of each node of `dev`: those that `dev` chooses, and those that it passes on.
//!
//! Only flags have to be passed on. The nodes inherit the environment and the working directory, so
//! they read the same variables and the same file as `dev`.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use crate::{
    api::cli::{options::Dev, serve},
    base::error::{Code, Error, Result},
    config,
    config::{
        Flag, Key, Layers, Settings, Sources,
        constants::NODES_MIN,
        table::{
            ADVERTISE, CLUSTER, DATA, HTTP, ID, JOIN, KEYS, LISTEN, PEERS, PUBLIC_HTTP, STORAGE,
            TABLE,
        },
    },
    node::{
        data_directory::{identity_file::IdentityFile, seed::Seed},
        lifecycle::preflight,
    },
    surroundings::DiskPath,
};

/// What all nodes of the cluster have in common.
pub(super) struct Plan {
    /// The user's flags and configuration file.
    given: Sources,
    pub(super) base_port: u16,
    /// The number of nodes that `dev` starts.
    pub(super) count: u16,
    /// Whether the protocols allow one more node.
    pub(super) can_grow: bool,
    pub(super) data: PathBuf,
    /// The directory with the keys, if the protocol needs them.
    pub(super) keys: Option<PathBuf>,
}

impl Plan {
    /// Plans a cluster that keeps its files in `data`. It does not create them.
    pub(super) fn new(options: &Dev, data: PathBuf) -> Result<Self> {
        if data.to_str().is_none() {
            let message = format!("{} is not valid UTF-8; choose another --data", data.display());
            return Err(Error::new(Code::Config, message));
        }
        let protocols = read_settings(options)?.protocols();
        let is_byzantine = protocols.iter().any(|protocol| protocol.is_byzantine());
        let count = options.nodes.unwrap_or(if is_byzantine { NODES_MIN as u16 } else { 3 });
        let can_grow = protocols.iter().all(|protocol| usize::from(count) < protocol.voters_max());
        for protocol in protocols {
            protocol
                .check_group(count.into(), None)
                .map_err(|reason| Error::new(Code::Config, reason))?;
        }
        check_data(&data, count)?;
        let keys = is_byzantine.then(|| data.join("keys"));
        let given = options.settings.0.clone();
        Ok(Self { given, base_port: options.base_port, count, can_grow, data, keys })
    }

    pub(super) fn http(&self, id: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base_port + id).into()
    }

    pub(super) fn peer(&self, id: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base_port + 100 + id).into()
    }

    pub(super) fn usual_public_address(&self, id: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base_port + 50 + id).into()
    }

    /// Returns the flags of a node. A node beyond `count` joins the others.
    pub(super) fn sources(&self, id: u16, public: SocketAddr) -> Sources {
        let membership = if id <= self.count {
            let peers = (1..=self.count).map(|peer| format!("{peer}={}", self.peer(peer)));
            Flag::ForKey(&PEERS.key, Vec::from_iter(peers).join(","))
        } else {
            Flag::ForKey(&JOIN.key, self.peer(1).to_string())
        };
        let data = self.data.join(format!("node-{id}"));
        let mut flags = vec![
            Flag::ForKey(&ID.key, id.to_string()),
            membership,
            Flag::ForKey(&LISTEN.key, self.peer(id).to_string()),
            Flag::ForKey(&ADVERTISE.key, self.peer(id).to_string()),
            Flag::ForKey(&HTTP.key, self.http(id).to_string()),
            Flag::ForKey(&PUBLIC_HTTP.key, public.to_string()),
            Flag::ForKey(&CLUSTER.key, "dev".to_owned()),
            Flag::ForKey(&DATA.key, data.display().to_string()),
        ];
        if let Some(keys) = &self.keys {
            flags.push(Flag::ForKey(&KEYS.key, keys.display().to_string()));
        }
        flags.extend_from_slice(&self.given.flags);
        Sources { file: self.given.file.clone(), flags }
    }

    /// Returns the settings that a node will have, or the error with which it would refuse them.
    pub(super) fn settings(&self, id: u16, public: SocketAddr) -> Result<Settings> {
        let mut layers = self.sources(id, public).read().map_err(config::first_error)?;
        layers.set_dev_defaults();
        // Only the program knows whether it has a family, but `--storage` has no other purpose.
        let has_family = layers.has_flag(&STORAGE.key);
        let settings = serve::complete(layers)?;
        preflight::check_groups(&settings, has_family)?;
        preflight::check_certificates(&settings)?;
        Ok(settings)
    }

    /// Returns the shell command that starts one more node.
    pub(super) fn command_of_next_node(&self, program: &str) -> String {
        let mut words = Vec::new();
        // The user runs the command in another terminal, which may lack these variables.
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy();
            if name.starts_with(config::VARIABLE_PREFIX) {
                words.push(format!("{name}={}", shell_word(&value.to_string_lossy())));
            }
        }
        words.push(format!("{program} serve --dev-defaults"));
        let id = self.count + 1;
        let arguments = self.sources(id, self.usual_public_address(id)).arguments();
        words.extend(arguments.iter().map(|argument| shell_word(&argument.to_string_lossy())));
        words.join(" ")
    }
}

/// Refuses a directory that does not hold a cluster of `count` nodes, unless it is new. The nodes
/// report files that they cannot read themselves.
fn check_data(data: &Path, count: u16) -> Result {
    let path = data.display();
    let directory = DiskPath::local(data);
    let is_restored = matches!(Seed::open(&directory), Ok(Some(_)));
    let is_of_node = matches!(IdentityFile::read(&directory), Ok(Some(_)));
    let message = match IdentityFile::read(&directory.join("node-1")) {
        Ok(Some(identity)) if identity.founders.len() != usize::from(count) => {
            let founders = identity.founders.len();
            format!(
                "the cluster in {path} was created with {founders} nodes; give --nodes {founders}, \
                 or choose another --data"
            )
        }
        Ok(None) if is_restored || is_of_node => format!(
            "{path} has the data of a single node, and `dev` would start an empty cluster beside \
             it; use `serve`, or give --data a directory with a subdirectory for each node, named \
             node-1, node-2 and so on"
        ),
        Ok(_) | Err(_) => return Ok(()),
    };
    Err(Error::new(Code::Config, message))
}

/// Reads the user's settings, and refuses flags for those that `dev` chooses. In a file or a
/// variable, all but `join` are accepted, so that `dev` can use the file of a real cluster.
pub(in crate::api::cli) fn read_settings(options: &Dev) -> Result<Layers> {
    let layers = options.settings.0.read().map_err(config::first_error)?;
    for key in TABLE.iter().filter(|key| layers.has_flag(key)) {
        if let Key { name, advice_for_dev: Some(advice), .. } = key {
            let message = format!("`dev` chooses the setting `{name}` itself; {advice}");
            return Err(Error::new(Code::Config, message));
        }
    }
    Ok(layers)
}

/// Quotes a text if a shell would otherwise split or expand it.
fn shell_word(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_=.,:/".contains(&byte);
    if text.bytes().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
