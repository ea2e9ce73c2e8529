//! The loop that drives a replica. It takes all waiting events, and then proposes, writes, sends
//! and applies once for all of them.

use std::collections::VecDeque;

use omnipaxos::{
    ClusterConfig, OmniPaxos, ServerConfig,
    messages::{
        Message,
        sequence_paxos::{PaxosMessage, PaxosMsg},
    },
};
use tokio::sync::{mpsc, oneshot};

use super::{LEADER, REPLICAS, TICKS_PER_HEARTBEAT, links::Links, log::Log, syncs::Syncs};
use crate::{
    Result,
    put::{Map, Put},
};

/// The maximum number of events taken at once. It is larger than the number of clients.
const EVENTS: usize = 8_192;

/// An event for a replica.
#[derive(Debug)]
pub(super) enum Event {
    /// A put of a client, and the channel for the answer.
    Put(Put, oneshot::Sender<()>),
    /// Messages from another replica.
    Messages(Vec<Message<Put>>),
    /// One more record is durable. It contains the log up to this number of entries.
    Synced(usize),
    /// Time has passed.
    Tick,
}

/// A replica: the OmniPaxos instance, its map, and the clients that wait for answers.
pub(super) struct Replica {
    id: u64,
    paxos: OmniPaxos<Put, Log>,
    log: Log,
    map: Map,
    applied: usize,
    inbox: mpsc::UnboundedReceiver<Event>,
    links: Links,
    /// The syncs of the log file, if the log is durable.
    syncs: Option<Syncs>,
    proposals: Vec<Put>,
    /// The answer channels of puts that are in the log but not applied, in the order of the log.
    answers: VecDeque<oneshot::Sender<()>>,
    outgoing: Vec<Message<Put>>,
}

impl Replica {
    /// Creates a replica. The intended leader starts an election.
    pub(super) fn new(
        id: u64,
        inbox: mpsc::UnboundedReceiver<Event>,
        links: Links,
        syncs: Option<Syncs>,
    ) -> Result<Self> {
        let cluster = ClusterConfig {
            configuration_id: 1,
            nodes: (1..=REPLICAS).collect(),
            flexible_quorum: None,
        };
        let server = ServerConfig {
            pid: id,
            election_tick_timeout: TICKS_PER_HEARTBEAT,
            leader_priority: u32::from(id == LEADER),
            buffer_size: EVENTS,
            // The loop already batches all waiting puts, so there is no need to wait for more.
            batch_size: 1,
            ..ServerConfig::default()
        };
        let log = if syncs.is_some() { Log::recorded() } else { Log::default() };
        let mut paxos = cluster
            .build_for_server(server, log.clone())
            .map_err(|error| format!("omnipaxos refused its configuration: {error:?}"))?;
        if id == LEADER {
            paxos.try_become_leader();
        }
        Ok(Self {
            id,
            paxos,
            log,
            map: Map::default(),
            applied: 0,
            inbox,
            links,
            syncs,
            proposals: Vec::new(),
            answers: VecDeque::new(),
            outgoing: Vec::new(),
        })
    }

    /// Runs until all senders of the inbox are dropped.
    pub(super) async fn run(mut self) {
        let mut events = Vec::with_capacity(EVENTS);
        while self.inbox.recv_many(&mut events, EVENTS).await > 0 {
            for event in events.drain(..) {
                self.take(event);
            }
            self.propose();
            self.write();
            self.send();
            self.apply();
        }
    }

    fn take(&mut self, event: Event) {
        match event {
            Event::Put(put, answer) => {
                self.proposals.push(put);
                self.answers.push_back(answer);
            }
            Event::Messages(messages) => self.handle(messages),
            Event::Synced(entries) => {
                let syncs = self.syncs.as_mut().expect("only a durable log is synced");
                syncs.synced(entries);
                let early = syncs.take_early();
                self.handle(early);
            }
            Event::Tick => self.paxos.tick(),
        }
    }

    fn handle(&mut self, messages: Vec<Message<Put>>) {
        for mut message in messages {
            if let Some(syncs) = &mut self.syncs {
                message = syncs.limit_to_durable(message);
            }
            self.paxos.handle_incoming(message);
        }
    }

    /// Proposes all waiting puts as one batch. `append` takes only one entry at a time, so this
    /// uses the message with which a follower forwards a batch to the leader.
    fn propose(&mut self) {
        if self.proposals.is_empty() {
            return;
        }
        let proposals = std::mem::take(&mut self.proposals);
        self.proposals.reserve(proposals.len());
        self.paxos.handle_incoming(Message::SequencePaxos(PaxosMessage {
            from: self.id,
            to: self.id,
            msg: PaxosMsg::ProposalForward(proposals),
        }));
    }

    /// Submits the log's changes to the file, if the log is durable.
    fn write(&mut self) {
        let Some(syncs) = &mut self.syncs else { return };
        let mut log = self.log.lock();
        if let Some(record) = log.take_record() {
            syncs.submit(record, log.entries.len());
        }
    }

    /// Sends all messages that may be sent now.
    fn send(&mut self) {
        self.paxos.take_outgoing_messages(&mut self.outgoing);
        if let Some(syncs) = &mut self.syncs {
            while let Some(message) = syncs.next_ready() {
                self.links.push(message);
            }
            let free = self.outgoing.drain(..).filter_map(|message| syncs.hold(message));
            free.for_each(|message| self.links.push(message));
        } else {
            self.outgoing.drain(..).for_each(|message| self.links.push(message));
        }
        self.links.flush();
    }

    /// Applies decided puts, and answers their clients.
    fn apply(&mut self) {
        let decided = self.paxos.get_decided_idx();
        let log = self.log.lock();
        for put in &log.entries[self.applied..decided] {
            self.map.apply(put);
            if let Some(answer) = self.answers.pop_front() {
                // A client that has finished does not wait for its last answer.
                let _ = answer.send(());
            }
        }
        self.applied = decided;
    }
}
