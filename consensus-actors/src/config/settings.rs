//! The checked settings with which a node is started.

use std::{
    collections::BTreeMap,
    net::{SocketAddr, ToSocketAddrs},
    path::PathBuf,
    sync::Arc,
};

use consensus_core::internal::Replayed;
use consensus_core::{NodeId, sorted::SortedMap};
use rustls::pki_types::DnsName;

use super::{
    key::{Scope, Setting},
    kind::{Address, Addresses, Typed},
    layers::{Layers, Origin, Selector, Sourced},
    rules,
    table::{
        ACCESS, ADVERTISE, CLUSTER, DATA, HTTP, HTTP_TLS, ID, JOIN, KEYS, LISTEN, PEERS, PROTOCOL,
        PUBLIC_HTTP, PUBLIC_TLS_DIR, TABLE, TLS_DIR, TLS_MODE,
    },
    variation::Differ,
};
use crate::{
    base::error::{Code, Error, Result},
    config::{choices::TlsMode, protocols::Protocol},
    surroundings::{DiskPath, Surroundings},
};

/// The settings of a node. They are always valid.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) id: NodeId,
    /// The founders of the cluster, if they are set.
    pub(crate) peers: BTreeMap<NodeId, String>,
    /// Peer ports of a cluster to join.
    pub(crate) join: Vec<String>,
    /// The address on which the node listens to peers, if it is set.
    pub(crate) listen: Option<SocketAddr>,
    /// The address at which peers reach this node, if it is set.
    pub(crate) address: Option<String>,
    pub(crate) http: Option<SocketAddr>,
    pub(crate) public_http: Option<SocketAddr>,
    pub(crate) data: PathBuf,
    pub(crate) cluster: String,
    /// Whether an empty data directory founds a cluster without the mark of `init`.
    pub(crate) founds_if_empty: bool,
    layers: Arc<Layers>,
}

/// The settings of a group on a node.
#[derive(Clone, Debug)]
pub(crate) struct GroupSettings<'a> {
    node: &'a Settings,
    name: &'a str,
}

impl Settings {
    /// Checks the values and creates the settings.
    ///
    /// # Errors
    /// [`Code::Config`] with the rule that values break, [`Code::NotLoopback`], and
    /// [`Code::AddressInUse`] if the name of an address to listen on cannot be looked up.
    pub(crate) fn new(layers: Layers) -> Result<Self> {
        Self::within(layers, &Surroundings::of_this_machine())
    }

    /// As [`Settings::new`], for a node whose data directory is on the disk of `surroundings`.
    pub(crate) fn within(layers: Layers, surroundings: &Surroundings) -> Result<Self> {
        let number = require(&layers, &ID, Selector::default())?.value;
        let id = node_id(number)?;
        let selector = Selector { node: Some(number), group: None };
        rules::check(&layers, selector)?;
        for group in layers.groups() {
            rules::check(&layers, Selector { group: Some(&group), ..selector })?;
        }
        let data: PathBuf = require(&layers, &DATA, selector)?.value;
        let peers = founders(&layers.peers())?;
        let join = find(&layers, &JOIN, selector);
        let is_founder = peers.contains_key(&id);
        if is_founder && join.is_some() {
            return Err(config_error(format!(
                "node {number} cannot both create a cluster and join one; remove it from {}, or do \
                 not set join",
                peers_source(&layers)
            )));
        }
        // All nodes may use a file that lists the founders. A node that joined later is not in this
        // list.
        if !peers.is_empty()
            && !is_founder
            && join.is_none()
            && !has_joined(&surroundings.path(&data))
        {
            return Err(config_error(format!(
                "node {number} is not listed in {}; add {number}=HOST:PORT, or set --id to one of: \
                 {}",
                peers_source(&layers),
                peers.keys().map(|id| id.number().to_string()).collect::<Vec<_>>().join(", ")
            )));
        }
        let (listen, address) = own_addresses(&layers, selector, peers.get(&id))?;
        let join = addresses(join)?;
        if !join.is_empty() && listen.is_none() {
            return Err(config_error(
                "a node that joins a cluster needs an address for its peers; set --listen \
                 HOST:PORT",
            ));
        }
        let http = http_address(&layers, selector, listen)?;
        let public_http = public_address(&layers, selector, [listen, http])?;
        let settings = Self {
            id,
            peers,
            join,
            listen,
            address,
            http,
            public_http,
            data,
            cluster: require(&layers, &CLUSTER, selector)?.value,
            founds_if_empty: layers.is_dev,
            layers: Arc::new(layers),
        };
        settings.check_exposure(listen)?;
        Ok(settings)
    }

    pub(crate) fn tls_mode(&self) -> TlsMode {
        let default = if self.find(&TLS_DIR).is_some() { TlsMode::Required } else { TlsMode::Off };
        self.find(&TLS_MODE).unwrap_or(default)
    }

    pub(crate) fn serves_https(&self) -> bool {
        let on_loopback =
            self.find(&HTTP_TLS).unwrap_or_else(|| self.tls_mode() == TlsMode::Required);
        on_loopback || self.http.is_some_and(|http| !http.ip().is_loopback())
    }

    /// Checks that other machines reach the node only by TLS. `listen` is the peer address.
    pub(crate) fn check_exposure(&self, listen: Option<SocketAddr>) -> Result {
        if self.tls_mode() != TlsMode::Required {
            check_loopback("peer", listen)?;
        }
        if self.find(&TLS_DIR).is_none() {
            check_loopback("HTTP", self.http)?;
            if self.tls_mode() != TlsMode::Off
                || self.serves_https()
                || self.find(&ACCESS).is_some()
            {
                return Err(config_error(
                    "tls.mode, http_tls and access need certificates; run `tls init`, set --tls-dir",
                ));
            }
        }
        match self.address.as_ref().and_then(|text| text.parse::<SocketAddr>().ok()) {
            Some(address) if address.ip().is_unspecified() => Err(config_error(format!(
                "peers cannot reach this node at {address}; set --advertise HOST:PORT"
            ))),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the founders of the cluster with their addresses. If none are set, this node is the
    /// only founder.
    pub(crate) fn founders(&self) -> BTreeMap<NodeId, String> {
        if self.peers.is_empty() {
            return BTreeMap::from([(self.id, self.address.clone().unwrap_or_default())]);
        }
        self.peers.clone()
    }

    /// Returns the value of a setting that has a default.
    pub(crate) fn get<T: Typed>(&self, setting: &'static Setting<T>) -> T {
        self.find(setting).expect("a setting without a default is asked for with `find`")
    }

    /// Returns the value of a setting, if there is one.
    pub(crate) fn find<T: Typed>(&self, setting: &'static Setting<T>) -> Option<T> {
        Some(find(&self.layers, setting, self.selector(None))?.value)
    }

    /// Returns whether no source sets a setting.
    pub(crate) fn is_default<T: Typed>(&self, setting: &'static Setting<T>) -> bool {
        let found = find(&self.layers, setting, self.selector(None));
        found.is_none_or(|found| found.origin == Origin::Default)
    }

    /// Returns the effective settings, as [`Layers::json`] does.
    pub(crate) fn shown(&self) -> super::effective::ShownSettings {
        self.layers.shown()
    }

    /// Returns the values that `doctor` compares between nodes: those of a group, or of the node.
    pub(crate) fn compared(&self, group: Option<&str>) -> SortedMap<String, String> {
        let scope = if group.is_some() { Scope::Group } else { Scope::Node };
        let mut values = SortedMap::new();
        for key in TABLE {
            if key.scope == scope && matches!(key.differ, Differ::Tolerated(_)) {
                let found = self.layers.find(key, self.selector(group));
                let value = found.map_or_else(|| "unset".into(), |found| found.value.to_string());
                values.insert(key.name.to_owned(), value);
            }
        }
        values
    }

    /// Returns the groups that have settings of their own but are not in `known`, with the first
    /// source that names each.
    pub(crate) fn unknown_groups(&self, known: &[&str]) -> Vec<(String, Origin)> {
        self.layers.unknown_groups(known)
    }

    /// See [`Layers::misspelled_group`].
    pub(crate) fn misspelled_group(&self, hosted: &[&str]) -> Option<(String, Origin, String)> {
        self.layers.misspelled_group(hosted)
    }

    /// Adds the settings that the program's code makes for a group.
    ///
    /// # Errors
    /// [`Code::Config`] with the rule that values break.
    pub(crate) fn add(&mut self, group: &str, group_layers: Layers) -> Result {
        let mut layers = Layers::clone(&self.layers);
        layers.extend(group_layers);
        rules::check(&layers, self.selector(Some(group)))?;
        self.layers = Arc::new(layers);
        Ok(())
    }

    /// Returns whether the cluster has signing keys.
    pub(crate) fn has_keys(&self) -> bool {
        self.find(&KEYS).is_some()
    }

    /// Returns the groups and families that have settings of their own.
    pub(crate) fn named_groups(&self) -> Vec<String> {
        self.layers.groups()
    }

    /// Returns whether `dev` has started the node.
    pub(crate) fn is_dev(&self) -> bool {
        self.layers.is_dev
    }

    /// Returns the other builds whose commands this node runs again.
    pub(crate) fn replayed_builds(&self) -> Replayed {
        if self.is_dev() {
            return Replayed::All;
        }
        let named = self.find(&super::table::REPLAY_FROM).unwrap_or_default();
        Replayed::From(named.split(',').filter_map(|build| build.trim().parse().ok()).collect())
    }

    /// Returns the settings of a group.
    pub(crate) fn group<'a>(&'a self, name: &'a str) -> GroupSettings<'a> {
        GroupSettings { node: self, name }
    }

    fn selector<'a>(&self, group: Option<&'a str>) -> Selector<'a> {
        Selector { node: Some(self.id.number()), group }
    }
}

fn http_address(
    layers: &Layers,
    selector: Selector<'_>,
    listen: Option<SocketAddr>,
) -> Result<Option<SocketAddr>> {
    let Some(given) = find(layers, &HTTP, selector) else { return Ok(None) };
    let http = resolve(&given.value.0, &given.origin, "HTTP")?;
    if listen == Some(http) {
        return Err(config_error(format!(
            "the peer address and the HTTP address are both {http}; give each its own port"
        )));
    }
    Ok(Some(http))
}

/// Returns the address of the public listener. `taken` has the node's other addresses.
fn public_address(
    layers: &Layers,
    selector: Selector<'_>,
    taken: [Option<SocketAddr>; 2],
) -> Result<Option<SocketAddr>> {
    let Some(given) = find(layers, &PUBLIC_HTTP, selector) else {
        if find(layers, &PUBLIC_TLS_DIR, selector).is_some() {
            let message = "public_tls_dir needs a public address; set --public-http HOST:PORT";
            return Err(config_error(message));
        }
        return Ok(None);
    };
    let public = resolve(&given.value.0, &given.origin, "public HTTP")?;
    // With port 0, the system chooses another port for each listener.
    if public.port() != 0 && taken.contains(&Some(public)) {
        return Err(config_error(format!(
            "the public address {public} ({}) is also the peer address or the HTTP address; give \
             each its own port",
            given.origin
        )));
    }
    Ok(Some(public))
}

impl Layers {
    /// Returns the default protocol, and those that are set for single groups.
    pub(crate) fn protocols(&self) -> Vec<Protocol> {
        let groups = self.groups();
        let groups = groups.iter().map(|group| Some(group.as_str())).chain([None]);
        groups
            .filter_map(|group| Some(find(self, &PROTOCOL, Selector { node: None, group })?.value))
            .collect()
    }
}

impl GroupSettings<'_> {
    /// Returns the value of a setting that has a default.
    pub(crate) fn get<T: Typed>(&self, setting: &'static Setting<T>) -> T {
        self.find(setting).expect("a setting without a default is asked for with `find`")
    }

    /// Returns the value of a setting, if there is one.
    pub(crate) fn find<T: Typed>(&self, setting: &'static Setting<T>) -> Option<T> {
        Some(find(&self.node.layers, setting, self.node.selector(Some(self.name)))?.value)
    }

    /// Returns whether no source sets a setting.
    pub(crate) fn is_default<T: Typed>(&self, setting: &'static Setting<T>) -> bool {
        let found = find(&self.node.layers, setting, self.node.selector(Some(self.name)));
        found.is_none_or(|found| found.origin == Origin::Default)
    }
}

fn find<T: Typed>(
    layers: &Layers,
    setting: &'static Setting<T>,
    selector: Selector<'_>,
) -> Option<Sourced<T>> {
    let Sourced { value, origin } = layers.find(&setting.key, selector)?;
    let value = T::from_value(value).expect("a value is of its setting's kind");
    Some(Sourced { value, origin })
}

fn require<T: Typed>(
    layers: &Layers,
    setting: &'static Setting<T>,
    selector: Selector<'_>,
) -> Result<Sourced<T>> {
    let missing = || super::missing_error(&[&setting.key], selector.node);
    find(layers, setting, selector).ok_or_else(missing)
}

/// Checks the founders of the cluster. Host names are resolved only when a connection is made,
/// because a node may start before the names of others exist.
fn founders(given: &[(u64, Sourced<String>)]) -> Result<BTreeMap<NodeId, String>> {
    let mut peers = BTreeMap::new();
    let mut by_address = SortedMap::new();
    for (number, Sourced { value: text, origin }) in given {
        let source = peers_source_name(origin);
        check_address(text, origin, "peer")?;
        if peers.insert(node_id(*number)?, text.clone()).is_some() {
            return Err(config_error(format!(
                "node {number} is listed twice in {source}; list each node once"
            )));
        }
        if let Some(other) = by_address.insert(text, number) {
            return Err(config_error(format!(
                "nodes {other} and {number} have the same address {text} in {source}; give each \
                 its own"
            )));
        }
    }
    Ok(peers)
}

/// Returns the address on which to listen to peers, and the address at which they reach this node.
fn own_addresses(
    layers: &Layers,
    selector: Selector<'_>,
    founder_address: Option<&String>,
) -> Result<(Option<SocketAddr>, Option<String>)> {
    let listen = find(layers, &LISTEN, selector);
    let advertise = find(layers, &ADVERTISE, selector);
    if let Some(Sourced { value: Address(text), origin }) = &advertise {
        check_address(text, origin, "peer")?;
    }
    let own = || {
        let value = Address(founder_address?.clone());
        Some(Sourced { value, origin: Origin::Default })
    };
    let bound = listen.clone().or_else(own).or_else(|| advertise.clone());
    let bound =
        bound.map(|setting| resolve(&setting.value.0, &setting.origin, "peer")).transpose()?;
    let address = advertise.map(|setting| setting.value.0).or_else(|| founder_address.cloned());
    Ok((bound, address.or_else(|| listen.map(|setting| setting.value.0))))
}

fn addresses(given: Option<Sourced<Addresses>>) -> Result<Vec<String>> {
    let Some(Sourced { value: Addresses(addresses), origin }) = given else {
        return Ok(Vec::new());
    };
    for text in &addresses {
        check_address(text, &origin, "peer")?;
    }
    Ok(addresses)
}

/// Checks that a text has the form of an address. The host name need not be resolvable yet.
fn check_address(text: &str, origin: &Origin, what: &str) -> Result {
    let parts = text.rsplit_once(':');
    let parts = parts.map(|(host, port)| (host, port.parse::<u16>().is_ok_and(|port| port != 0)));
    if parts.is_some_and(|(host, has_port)| has_port && !host.is_empty()) {
        return Ok(());
    }
    Err(config_error(format!(
        "{text:?} ({origin}) is not a valid {what} address; write HOST:PORT, such as 127.0.0.1:4801"
    )))
}

/// Refuses an address that can be reached from other machines.
fn check_loopback(what: &str, address: Option<SocketAddr>) -> Result {
    let Some(address) = address.filter(|address| !address.ip().is_loopback()) else {
        return Ok(());
    };
    let message = format!(
        "the {what} address {address} can be reached from other machines, but requires no TLS yet, \
         so anyone could read and change all data; run `tls init` and set --tls-dir, with \
         `tls.mode` unset or required, or use a 127.0.0.1 address"
    );
    Err(Error::new(Code::NotLoopback, message))
}

/// Returns whether a data directory is that of a node that has joined: it lists no founders.
fn has_joined(data: &DiskPath) -> bool {
    let identity = data.join("identity.json").read().unwrap_or_default();
    serde_json::from_slice::<serde_json::Value>(&identity)
        .is_ok_and(|stored| stored["founders"].as_object().is_none_or(serde_json::Map::is_empty))
}

fn peers_source(layers: &Layers) -> String {
    let peers = layers.peers();
    peers.first().map_or_else(String::new, |(_, peer)| peers_source_name(&peer.origin))
}

/// Returns the option, variable or section of a file that sets the peers.
fn peers_source_name(origin: &Origin) -> String {
    match origin {
        Origin::File { path, .. } => format!("[{}] of {path}", PEERS.key.name),
        Origin::Flag(name) | Origin::Environment(name) => name.clone(),
        Origin::Code | Origin::Attribute | Origin::Default => format!("--{}", PEERS.key.flag()),
    }
}

fn config_error(message: impl Into<String>) -> Error {
    Error::new(Code::Config, message)
}

fn node_id(number: u64) -> Result<NodeId> {
    NodeId::new(number).ok_or_else(|| config_error("0 is not a node id; ids start at 1"))
}

/// Resolves an address to listen on. A failed lookup is no error of the configuration: the name may
/// exist a moment later, so a supervisor must start the node again.
fn resolve(text: &str, origin: &Origin, what: &str) -> Result<SocketAddr> {
    let reason = match text.to_socket_addrs().map(|mut all| all.next()) {
        Ok(Some(address)) => return Ok(address),
        Ok(None) => "it has no address".to_owned(),
        Err(error) => error.to_string(),
    };
    let is_well_formed = text
        .rsplit_once(':')
        .is_some_and(|(host, port)| DnsName::try_from(host).is_ok() && port.parse::<u16>().is_ok());
    if is_well_formed {
        let message = format!(
            "cannot look up the {what} address {text:?} ({origin}): {reason}; check the name, or \
             start the node again once it resolves"
        );
        return Err(Error::new(Code::AddressInUse, message));
    }
    Err(config_error(format!(
        "{text:?} ({origin}) is not a valid {what} address ({reason}); write HOST:PORT, such as \
         127.0.0.1:4801"
    )))
}
