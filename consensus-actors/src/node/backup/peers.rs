//! What a node that takes a backup asks of its peers.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_core::{
    GroupId, NodeId,
    codec::DecodeError,
    decisions::{DECISIONS_MAX, Name},
    msgpack::read_value,
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use crate::{
    base::sync::lock,
    group::write_pause::{PAUSE_DEFAULT, PAUSE_MAX, WritePause},
    net::transport::{Feature, GroupReceiver, Identity, Item, Kind, Links},
    node::AcceptorSets,
};

/// The names of decisions in one message. They fit into a frame.
const NAMES_MAX: usize = 4_096;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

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
pub(crate) struct Inventory {
    pub(crate) groups: BTreeSet<GroupId>,
    pub(crate) decisions: BTreeSet<Name>,
    /// The peers that are up and have not answered.
    pub(crate) silent: BTreeSet<NodeId>,
}

pub(crate) struct BackupPeers {
    identity: Identity,
    links: Links,
    pub(crate) pause: Arc<WritePause>,
    pub(crate) pins: super::copies::Pins,
    decisions: Arc<AcceptorSets>,
    answers: Mutex<Option<mpsc::Sender<(NodeId, Message)>>>,
    /// Held while a backup looks for its cut.
    pub(crate) turn: tokio::sync::Mutex<()>,
}

impl BackupPeers {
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
        self.present().for_each(|peer| self.send(peer, &Message::Pause(limit)));
    }

    pub(crate) fn resume_all(&self) {
        self.pause.end();
        self.present().for_each(|peer| self.send(peer, &Message::Resume));
    }

    pub(crate) async fn inventory(&self) -> Inventory {
        // A node that has just started gets the names of earlier decisions from the directory.
        let until = Instant::now() + ANSWER_TIMEOUT;
        while self.decisions.names().is_none() && Instant::now() < until {
            sleep(Duration::from_millis(50)).await;
        }
        let own = self.decisions.names();
        let mut all = Inventory {
            groups: BTreeSet::new(),
            decisions: own.iter().flatten().cloned().collect(),
            silent: self.present().collect(),
        };
        let (sender, mut answers) =
            mpsc::channel((all.silent.len() + 1) * (DECISIONS_MAX / NAMES_MAX + 1));
        *lock(&self.answers) = Some(sender);
        all.silent.iter().for_each(|peer| self.send(*peer, &Message::List));
        let collect = async {
            while !all.silent.is_empty()
                && let Some((peer, answer)) = answers.recv().await
            {
                match answer {
                    Message::Decisions(names) if all.decisions.len() < DECISIONS_MAX => {
                        all.decisions.extend(names)
                    }
                    Message::Groups(groups) if all.silent.remove(&peer) => {
                        all.groups.extend(groups)
                    }
                    _ => {}
                }
            }
        };
        timeout(ANSWER_TIMEOUT, collect).await.ok();
        all.silent.extend(own.is_none().then_some(self.identity.node));
        all
    }

    fn present(&self) -> impl Iterator<Item = NodeId> {
        self.identity
            .features
            .peers()
            .filter(|peer| self.identity.failure_detector.is_present(*peer))
    }

    fn send(&self, peer: NodeId, message: &Message) {
        if self.identity.features.has(peer, Feature::Backups) == Some(true) {
            let bytes = rmp_serde::to_vec_named(message).expect("it has plain values").into();
            self.links
                .send(peer, vec![Item { group: Self::address(), kind: Kind::Message, bytes }]);
        }
    }

    fn on_message(&self, from: NodeId, message: Message) {
        match message {
            Message::Pause(limit) => self.pause.begin(limit.min(self.pause_max())),
            Message::Resume => self.pause.end(),
            Message::List => {
                for names in self.decisions.names().unwrap_or_default().chunks(NAMES_MAX) {
                    self.send(from, &Message::Decisions(names.to_vec()));
                }
                self.send(from, &Message::Groups(self.identity.peer_table.groups()));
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
            let message = read_value(&item.bytes);
            peers.on_message(from, message.map_err(|_| DecodeError::Invalid("backup message"))?);
        }
        Ok(())
    }

    fn set_presence(&self, _: NodeId, _: bool) {}
}
