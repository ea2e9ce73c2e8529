//! The task of a remote client under PBFT. It has a connection to every replica, since it needs
//! replies from several. So it sends each request to all, and a silent primary cannot hide it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    client::{Attempted, Client, ClientEffect, Response},
    codec::Encode,
    pbft::{RemoteClient, Reply, Signed},
    sorted::SortedMap,
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::{MissedTickBehavior, interval, timeout},
};

use super::{
    config::{Caller, ClientConfig, TIME_LIMIT},
    connection::ConnectError,
    replica_link::{LinkEvent, ReplicaLink},
};
use crate::{
    base::error::Result,
    group::calls::{call::Answer, pending_call::CallReceiver},
    net::{
        keys::Keys,
        transport::client_handshake::{Host, NamedKeys},
    },
};

pub(super) struct SigningTask {
    config: Arc<ClientConfig>,
    keys: Keys,
    client: Client<Caller>,
    hosts: SortedMap<String, Host>,
    errors: SortedMap<String, ConnectError>,
    requests: watch::Sender<Bytes>,
    events: mpsc::Receiver<LinkEvent>,
    /// Dropping this ends the links.
    _links: JoinSet<()>,
    responses: Vec<Response>,
    effects: Vec<ClientEffect<Caller>>,
}

impl SigningTask {
    /// Begins to connect to all addresses.
    pub(super) fn new(mut config: ClientConfig, keys: Keys) -> Self {
        let client = keys.secret.public().to_bytes();
        let keyring = *keys.keyring.digest().as_bytes();
        config.greeting.keys = Some(NamedKeys { client, keyring });
        let config = Arc::new(config);
        let requests = watch::Sender::default();
        let (sender, events) = mpsc::channel(config.seeds.len());
        let link = |address: &String| ReplicaLink {
            config: Arc::clone(&config),
            address: address.clone(),
            requests: requests.subscribe(),
            events: sender.clone(),
        };
        Self {
            _links: config.seeds.iter().map(|address| link(address).run()).collect(),
            config,
            keys,
            client: Client::new(TIME_LIMIT),
            hosts: SortedMap::new(),
            errors: SortedMap::new(),
            requests,
            events,
            responses: Vec::new(),
            effects: Vec::new(),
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
                        let Self { config, client, .. } = &mut self;
                        config.start_calls(client, call, &mut calls, false, &mut Some);
                    }
                }
                Some(event) = self.events.recv() => {
                    if let Some(reply) = self.on_event(event) {
                        signing.on_reply(&reply, &mut self.responses);
                    }
                }
            }
            self.flush(&mut signing);
        }
    }

    /// Returns the cluster's name once a correct node is among those that report it. Returns `None`
    /// if all nodes refuse the client.
    async fn find_cluster(&mut self) -> Option<String> {
        while self.errors.values().filter(|error| error.is_permanent).count()
            < self.config.seeds.len()
        {
            let event = self.events.recv().await?;
            self.on_event(event);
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

    /// Records the state of a connection, or returns a reply.
    fn on_event(&mut self, event: LinkEvent) -> Option<Signed<Reply>> {
        match event {
            LinkEvent::Reply(reply) => return Some(reply),
            LinkEvent::Connected(address, host) => {
                self.errors.remove(&address);
                self.hosts.insert(address, host);
            }
            LinkEvent::Failed(address, error) => {
                self.hosts.remove(&address);
                self.errors.insert(address, error);
            }
        }
        // Calls wait while too few replicas could reply. Any replica stands for all as the target.
        let keyring = &self.keys.keyring;
        let target = if self.hosts.len() >= keyring.one_correct() {
            keyring.replicas().next()
        } else {
            None
        };
        if target != self.client.leader() {
            self.client.route(target);
        }
        None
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
                ClientEffect::Finish { caller, result, .. } => {
                    caller.send(Answer::from_result(result, *group, name))
                }
            }
        }
        if let Some(request) = signing.poll(now, wall, &mut self.responses) {
            self.requests.send_replace(request.encoded().into());
        }
    }
}
