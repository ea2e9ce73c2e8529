//! What a node that takes a backup asks of its peers.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_core::{
    GroupId, Members, NodeId,
    codec::DecodeError,
    decisions::{DECISIONS_MAX, Name},
    msgpack::read_value,
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout_at},
};

use crate::{
    base::sync::lock,
    group::write_pause::{PAUSE_DEFAULT, PAUSE_MAX, WritePause},
    net::transport::{GroupReceiver, Identity, Item, Kind, Links},
    node::decisions::acceptor_sets::AcceptorSets,
};

/// The names of decisions in one message. They fit into a frame.
const NAMES_MAX: usize = 4_096;

/// How long peers may take to list what they have, and how often they are asked meanwhile.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
const ASK_EVERY: Duration = Duration::from_millis(500);

#[derive(Serialize, Deserialize)]
enum Message {
    Pause(Duration),
    Resume,
    List,
    Decisions(Vec<Name>),
    /// The last answer to `List`.
    Groups(BTreeSet<GroupId>),
}

/// What the nodes of a cluster have.
#[derive(Default)]
pub(crate) struct Inventory {
    pub(crate) groups: BTreeSet<GroupId>,
    pub(crate) decisions: BTreeSet<Name>,
    /// The peers that are up and have not answered.
    pub(crate) silent: BTreeSet<NodeId>,
    /// Whether so few acceptors have answered that `decisions` may be incomplete.
    pub(crate) lacks_acceptors: bool,
}

pub(crate) struct BackupPeers {
    identity: Identity,
    links: Links,
    pause: Arc<WritePause>,
    pub(crate) pins: super::copies::Pins,
    /// Each copy of a state on this node holds a clone of this.
    pub(super) local_copies: Arc<()>,
    /// The archivers that the audit log has named lately, and the uptime at which it has.
    pub(super) audited_archivers: Mutex<Vec<(String, Duration)>>,
    decisions: Arc<AcceptorSets>,
    answers: Mutex<Option<mpsc::Sender<(NodeId, Message)>>>,
    /// Held while a backup looks for its cut.
    pub(crate) turn: tokio::sync::Mutex<()>,
}

impl BackupPeers {
    /// Creates this node's end of the messages about backups. It uses `pause` to hold back local
    /// writes, and `decisions` to list the names of decisions, for its own backups and for a
    /// peer's.
    pub(crate) fn new(
        identity: Identity,
        links: Links,
        pause: Arc<WritePause>,
        decisions: Arc<AcceptorSets>,
    ) -> Self {
        Self {
            identity,
            links,
            pause,
            decisions,
            answers: Mutex::default(),
            pins: Default::default(),
            local_copies: Arc::default(),
            audited_archivers: Mutex::default(),
            turn: Default::default(),
        }
    }

    /// Returns the id under which the messages are sent. No group has this name.
    pub(crate) fn address() -> GroupId {
        GroupId::named("/backup")
    }

    /// Returns the longest pause. A node that does not trust its peers grants only a short one.
    pub(crate) fn pause_max(&self) -> Duration {
        if self.identity.auth.is_some() { PAUSE_DEFAULT } else { PAUSE_MAX }
    }

    pub(crate) fn pause_all(&self, limit: Duration) {
        self.pause.begin(limit);
        for peer in self.identity.present_peers() {
            self.send(peer, &Message::Pause(limit));
        }
    }

    pub(crate) fn resume_all(&self) {
        self.pause.end();
        for peer in self.identity.present_peers() {
            self.send(peer, &Message::Resume);
        }
    }

    /// Asks all peers that are up for their groups and the names of their decisions. The backup
    /// uses these to check that it omits no group, and to know which decisions to read.
    ///
    /// Each decision is known to a majority of the `acceptors`, so the list has all of them if such
    /// a majority answers. After a timeout, the result says which answers are missing.
    pub(crate) async fn inventory(&self, acceptors: &Members) -> Inventory {
        let own_id = self.identity.node;
        let peers = self.identity.greeted.peers().count();
        let rounds = (ANSWER_TIMEOUT.as_millis() / ASK_EVERY.as_millis()) as usize;
        let messages_per_answer = DECISIONS_MAX / NAMES_MAX + 1;
        // `on_message` drops what does not fit, so there is room for the answers of all rounds.
        let (sender, mut answers) = mpsc::channel(rounds * (peers + 1) * messages_per_answer);
        *lock(&self.answers) = Some(sender);

        let mut inventory = Inventory::default();
        let mut answered = BTreeSet::new();
        let until = Instant::now() + ANSWER_TIMEOUT;
        let mut ask_at = Instant::now();
        loop {
            if !answered.contains(&own_id)
                && let Some(names) = self.decisions.names()
            {
                inventory.decisions.extend(names);
                answered.insert(own_id);
            }
            let asked = self.identity.present_peers().into_iter().chain([own_id]);
            inventory.silent = asked.filter(|node| !answered.contains(node)).collect();
            let answering = acceptors.voters().filter(|node| answered.contains(node)).count();
            inventory.lacks_acceptors = answering < acceptors.majority();
            let is_complete = inventory.silent.is_empty() && !inventory.lacks_acceptors;
            if is_complete || Instant::now() >= until {
                return inventory;
            }
            if Instant::now() >= ask_at {
                ask_at = Instant::now() + ASK_EVERY;
                for peer in inventory.silent.iter().filter(|node| **node != own_id) {
                    self.send(*peer, &Message::List);
                }
            }
            let Ok(Some((peer, answer))) = timeout_at(ask_at, answers.recv()).await else {
                continue;
            };
            match answer {
                Message::Decisions(names) => {
                    if inventory.decisions.len() < DECISIONS_MAX {
                        inventory.decisions.extend(names);
                    }
                }
                Message::Groups(groups) => {
                    // This message ends a peer's answer, so all its decisions have arrived.
                    let is_first_answer = answered.insert(peer);
                    if is_first_answer {
                        inventory.groups.extend(groups);
                    }
                }
                Message::Pause(_) | Message::Resume | Message::List => {}
            }
        }
    }

    fn send(&self, peer: NodeId, message: &Message) {
        self.send_together(peer, std::slice::from_ref(message));
    }

    /// Sends messages over one connection, so that none arrives without those before it.
    fn send_together(&self, peer: NodeId, messages: &[Message]) {
        let item = |message| {
            let bytes = rmp_serde::to_vec_named(message).expect("it has plain values").into();
            Item { group: Self::address(), kind: Kind::Message, bytes }
        };

        self.links.send(peer, messages.iter().map(item).collect());
    }

    /// Serves a peer that takes a backup, by pausing or resuming local writes, or by listing this
    /// node's decisions and groups. Answers to this node's own `List` are passed to `inventory`.
    fn on_message(&self, from: NodeId, message: Message) {
        match message {
            Message::Pause(limit) => self.pause.begin(limit.min(self.pause_max())),
            Message::Resume => self.pause.end(),
            Message::List => {
                // A node that has just started learns the decisions of earlier acceptors from the
                // directory. Until then its list is incomplete, so it waits to be asked again.
                let Some(all_names) = self.decisions.names() else { return };
                let decisions =
                    all_names.chunks(NAMES_MAX).map(|names| Message::Decisions(names.to_vec()));
                let groups = Message::Groups(self.identity.peer_table.groups());
                self.send_together(from, &Vec::from_iter(decisions.chain([groups])));
            }
            Message::Decisions(_) | Message::Groups(_) => {
                if let Some(answers) = &*lock(&self.answers) {
                    answers.try_send((from, message)).ok();
                }
            }
        }
    }
}

/// The reference is weak, because the identity holds the receivers.
impl GroupReceiver for std::sync::Weak<BackupPeers> {
    fn deliver(&self, from: NodeId, items: Vec<Item>) -> Result<(), DecodeError> {
        let Some(peers) = self.upgrade() else { return Ok(()) };
        for item in items {
            let message =
                read_value(&item.bytes).map_err(|_| DecodeError::Invalid("backup message"))?;
            peers.on_message(from, message);
        }
        Ok(())
    }

    fn set_presence(&self, _: NodeId, _: bool) {}
}
