//! The task of a remote client under PBFT. It has a connection to every replica, since it needs
//! replies from several. So it sends each request to all, and a silent primary cannot hide it.
//!
//! When the members change, it follows the proofs, and connects to the new replicas too.

use std::{sync::Arc, time::Duration};

use consensus_core::{
    NodeId,
    client::{Attempted, Client, ClientEffect, ClusterInfo, OrderedBy, Request, Response},
    codec::Encode,
    pbft::{Keyring, RemoteClient},
    sorted::{self, SortedMap, SortedSet},
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::{MissedTickBehavior, interval, timeout},
};

use super::{
    config::{Caller, ClientConfig, TIME_LIMIT, limit_to_key_lifetime},
    connection::ConnectError,
    replica_link::{LinkEvent, ReplicaLink},
};
use crate::{
    base::error::Result,
    group::calls::{
        call::Answer,
        call_gate::{CallGate, ending_of},
        pending_call::CallReceiver,
    },
    net::{
        keys::{Keys, signed_calls::attempt_of_epoch},
        transport::client_handshake::{Host, NamedKeys},
    },
};

pub(super) struct SigningTask {
    config: Arc<ClientConfig>,
    keys: Keys,
    client: Client<Caller>,
    gate: CallGate,
    hosts: SortedMap<String, Host>,
    /// The lifetime of idempotency keys, once enough nodes have reported one.
    key_lifetime: Option<Duration>,
    errors: SortedMap<String, ConnectError>,
    /// The members' addresses, as the node at each connected address has last reported them.
    reports: SortedMap<String, ClusterInfo>,
    /// The replicas that have a link. The caller has given the addresses of the first ones.
    linked: SortedSet<NodeId>,
    requests: watch::Sender<Option<Attempted>>,
    event_sender: mpsc::Sender<LinkEvent>,
    events: mpsc::Receiver<LinkEvent>,
    /// Dropping this ends the links.
    links: JoinSet<()>,
    responses: Vec<Response>,
    effects: Vec<ClientEffect<Caller>>,
}

impl SigningTask {
    /// Begins to connect to all addresses.
    pub(super) fn new(mut config: ClientConfig, keys: Keys) -> Self {
        let client = keys.secret.public().to_bytes();
        let keyring = *keys.keyring.digest().as_bytes();
        config.greeting.keys = Some(NamedKeys { client, keyring, follows_proofs: true });
        let config = Arc::new(config);
        let (event_sender, events) = mpsc::channel(config.seeds.len());
        let seeds = config.seeds.clone();
        let mut task = Self {
            links: JoinSet::new(),
            linked: keys.keyring.replicas().collect(),
            reports: SortedMap::new(),
            config,
            keys,
            client: Client::new(TIME_LIMIT),
            gate: CallGate::default(),
            hosts: SortedMap::new(),
            key_lifetime: None,
            errors: SortedMap::new(),
            requests: watch::Sender::default(),
            event_sender,
            events,
            responses: Vec::new(),
            effects: Vec::new(),
        };
        // No single replica can be trusted to say that all of them can read predecessors.
        task.client.set_ordered_by(OrderedBy::Host);
        for address in seeds {
            task.start_link(address);
        }
        task
    }

    fn start_link(&mut self, address: String) {
        let mut requests = self.requests.subscribe();
        // The request in flight goes to a new replica too.
        requests.mark_changed();
        let config = Arc::clone(&self.config);
        let link = ReplicaLink { config, address, requests, events: self.event_sender.clone() };
        self.links.spawn(link.run());
    }

    /// Connects to each new replica of `keyring` whose address a correct node is known to report.
    fn link_new_replicas(&mut self, keyring: &Keyring) {
        for replica in keyring.replicas() {
            let reported = || self.reports.values().filter_map(|info| info.members.get(&replica));
            let is_confirmed = |address: &&String| {
                reported().filter(|other| other == address).count() >= keyring.one_correct()
            };
            let Some(address) = reported().find(is_confirmed).cloned() else { continue };
            // A new node may listen at the address of the one that it has replaced.
            let has_link = self.hosts.contains_key(&address) || self.errors.contains_key(&address);
            if self.linked.insert(replica) && !has_link {
                self.start_link(address);
            }
        }
    }

    /// Handles calls until all clones of the client are dropped and all calls are answered, or
    /// until the group was not found in time.
    pub(super) async fn run(
        mut self,
        mut calls: CallReceiver,
        (found, deadline): (oneshot::Sender<Result>, Duration),
    ) {
        let Ok(Some(cluster)) = timeout(deadline, self.find_cluster()).await else {
            found.send(Err(self.config.not_found(&self.errors))).ok();
            return;
        };
        found.send(Ok(())).ok();
        let mut signing =
            RemoteClient::new(self.keys.signer(&cluster, self.config.group), self.config.seed);
        let mut ticks = interval(self.config.tick);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut open = true;
        while open || !self.client.is_quiet() {
            tokio::select! {
                biased;
                _ = ticks.tick(), if !self.client.is_quiet() => {
                    self.client.tick(self.config.clock.now(), &mut self.effects);
                }
                call = calls.recv(), if open => {
                    open = call.is_some();
                    if let Some((call, _permit)) = call {
                        let Self { config, client, gate, key_lifetime, .. } = &mut self;
                        let pass = &mut |call| Some(limit_to_key_lifetime(call, *key_lifetime));
                        config.start_calls(client, gate, call, &mut calls, false, pass);
                    }
                }
                Some(event) = self.events.recv() => {
                    if let LinkEvent::Reply(reply) = &event {
                        signing.on_reply(reply, &mut self.responses);
                    } else {
                        if let LinkEvent::Proofs(proofs) = &event {
                            signing.follow(&proofs.0);
                        }
                        self.record_link(event, signing.keyring());
                        self.link_new_replicas(signing.keyring());
                    }
                }
            }
            self.flush(&mut signing);
            while self.config.release_calls(&mut self.client, &mut self.gate) {
                self.flush(&mut signing);
            }
        }
    }

    /// Returns the cluster's name once a correct node is among those that report it. Returns `None`
    /// if all nodes refuse the client.
    async fn find_cluster(&mut self) -> Option<String> {
        while self.errors.values().filter(|error| error.is_permanent).count()
            < self.config.seeds.len()
        {
            let event = self.events.recv().await?;
            self.record_link(event, &Arc::clone(&self.keys.keyring));
            let names = || self.hosts.values().map(|host| &host.cluster);
            let is_confirmed = |name: &&String| {
                names().filter(|reported| reported == name).count()
                    >= self.keys.keyring.one_correct()
            };
            if let Some(name) = names().find(is_confirmed) {
                return Some(name.clone());
            }
        }
        None
    }

    /// Records the state of a connection, and what its node reports about the members.
    fn record_link(&mut self, event: LinkEvent, keyring: &Keyring) {
        match event {
            LinkEvent::Reply(_) | LinkEvent::Proofs(_) => {}
            LinkEvent::Members(address, info) => {
                self.reports.insert(address, info);
            }
            LinkEvent::Connected(address, host) => {
                self.errors.remove(&address);
                self.hosts.insert(address, host);
            }
            LinkEvent::Failed(address, error) => {
                self.hosts.remove(&address);
                self.reports.remove(&address);
                self.errors.insert(address, error);
            }
        }
        // Faulty nodes can never make the lifetime seem longer, and once a quorum has reported it,
        // they cannot make it seem shorter either.
        let mut lifetimes =
            Vec::from_iter(self.hosts.values().filter_map(|host| host.key_lifetime));
        sorted::sort(&mut lifetimes);
        let vouched = lifetimes.get(lifetimes.len().saturating_sub(keyring.one_correct()));
        self.key_lifetime = vouched.copied().or(self.key_lifetime);
        // Calls wait while too few replicas could reply. Any replica stands for all as the target.
        let target = if self.hosts.len() >= keyring.one_correct() {
            self.keys.keyring.replicas().next()
        } else {
            None
        };
        if target != self.client.leader() {
            self.client.route(target);
        }
    }

    fn flush(&mut self, signing: &mut RemoteClient) {
        let ClientConfig { clock, group, name, .. } = &*self.config;
        let now = clock.now();
        let wall = clock.wall();
        for Response { attempt, result } in self.responses.drain(..) {
            self.client.answered(now, attempt, result, &mut self.effects);
        }
        if signing.is_idle() {
            self.client.flush(now, wall, &mut self.effects);
        }
        for effect in self.effects.drain(..) {
            match effect {
                ClientEffect::Request { attempt, request, .. } => {
                    signing.push(Attempted { attempt, request })
                }
                ClientEffect::Finish { mut caller, result, .. } => {
                    self.gate.finish(now, &mut caller, ending_of(&result));
                    caller.send(Answer::from_result(result, *group, name))
                }
            }
        }
        let attempt = attempt_of_epoch(signing.keyring().epoch());
        if let Some(signed) = signing.poll(now, wall, &mut self.responses) {
            let request = Request::Propose(signed.encoded().into());
            self.requests.send_replace(Some(Attempted { attempt, request }));
        }
    }
}
