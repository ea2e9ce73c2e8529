//! Tracks which peers this node is in contact with: it has a connection to them, and receives
//! frames from them.
//!
//! This is tracked once for each pair of nodes, whatever groups they share. A peer that has nothing
//! to send sends an empty frame now and then.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_core::NodeId;
use tokio::time::Instant;

use super::{Dispatch, GroupReceiver};
use crate::{clock::TickReceiver, sync::lock};

/// The contact with each peer. The links and the peer port share it.
#[derive(Clone)]
pub(crate) struct FailureDetector(Arc<Inner>);

struct Inner {
    /// How long a peer may send nothing and still count as present.
    silence_max: Duration,
    dispatch: Dispatch,
    contacts: Mutex<BTreeMap<NodeId, Contact>>,
}

/// The contact with a peer.
struct Contact {
    /// Whether there is a connection to the peer.
    has_link: bool,
    /// When the last frame came from the peer. `None` if the connection that it came by has ended.
    last_frame: Option<Instant>,
    /// The presence that was last reported to the groups.
    is_present: bool,
}

impl FailureDetector {
    /// Starts without any contact. A peer that sends nothing for `silence_max` counts as silent.
    pub(crate) fn new(silence_max: Duration) -> Self {
        let (dispatch, contacts) = (Dispatch::default(), Mutex::default());
        Self(Arc::new(Inner { silence_max, dispatch, contacts }))
    }

    /// Returns the groups that are informed which peers are present.
    pub(crate) fn dispatch(&self) -> Dispatch {
        self.0.dispatch.clone()
    }

    /// Returns how often a peer must be sent a frame, if only an empty one.
    pub(super) fn keep_alive_interval(&self) -> Duration {
        self.0.silence_max / 5
    }

    /// Returns how long a peer may send nothing and still count as present.
    pub(super) fn silence_max(&self) -> Duration {
        self.0.silence_max
    }

    /// Tells whether there is a connection to a peer.
    pub(super) fn has_link_to(&self, peer: NodeId) -> bool {
        lock(&self.0.contacts).get(&peer).is_some_and(|contact| contact.has_link)
    }

    /// Tells whether there is a connection to a peer, or a connection from it by which a frame
    /// came.
    pub(super) fn is_connected(&self, peer: NodeId) -> bool {
        let contacts = lock(&self.0.contacts);
        contacts.get(&peer).is_some_and(|contact| contact.has_link || contact.last_frame.is_some())
    }

    /// Records whether there is a connection to a peer.
    pub(super) fn record_link(&self, peer: NodeId, has_link: bool) {
        self.update(peer, |contact| contact.has_link = has_link);
    }

    /// Records that a frame came from a peer.
    pub(super) fn record_frame(&self, peer: NodeId) {
        self.update(peer, |contact| contact.last_frame = Some(Instant::now()));
    }

    /// Records that the connection from a peer ended or was replaced. The peer's process may have
    /// ended.
    pub(super) fn record_disconnect(&self, peer: NodeId) {
        self.update(peer, |contact| contact.last_frame = None);
    }

    /// Tells whether there is a connection to a peer, and a frame came from it lately.
    pub(crate) fn is_present(&self, peer: NodeId) -> bool {
        lock(&self.0.contacts).get(&peer).is_some_and(|contact| contact.is_present)
    }

    /// Tells whether this node was in contact with a peer, and is not any more.
    pub(crate) fn is_silent(&self, peer: NodeId) -> bool {
        lock(&self.0.contacts).get(&peer).is_some_and(|contact| !contact.is_present)
    }

    /// Returns how long ago the last frame came from a peer. Returns `None` if that connection has
    /// ended.
    pub(crate) fn last_frame_age(&self, peer: NodeId) -> Option<Duration> {
        Some(lock(&self.0.contacts).get(&peer)?.last_frame?.elapsed())
    }

    /// Informs a new group which peers are silent.
    pub(crate) fn report_silent_peers(&self, group: &dyn GroupReceiver) {
        let contacts = lock(&self.0.contacts);
        let silent = contacts.iter().filter(|(_, contact)| !contact.is_present);
        silent.for_each(|(peer, _)| group.set_presence(*peer, false));
    }

    fn update(&self, peer: NodeId, note: impl FnOnce(&mut Contact)) {
        let mut contacts = lock(&self.0.contacts);
        // Groups assume that a peer is present until they are informed that it is silent.
        let new = || Contact { has_link: false, last_frame: None, is_present: true };
        let contact = contacts.entry(peer).or_insert_with(new);
        note(contact);
        self.0.update_presence(peer, contact);
    }
}

impl Inner {
    fn update_presence(&self, peer: NodeId, contact: &mut Contact) {
        let is_heard = contact.last_frame.is_some_and(|last| last.elapsed() < self.silence_max);
        let is_present = contact.has_link && is_heard;
        if std::mem::replace(&mut contact.is_present, is_present) != is_present {
            tracing::debug!(%peer, present = is_present, "presence");
            self.dispatch.set_presence(peer, is_present);
        }
    }
}

impl TickReceiver for FailureDetector {
    fn tick(&self) {
        let mut contacts = lock(&self.0.contacts);
        contacts.iter_mut().for_each(|(peer, contact)| self.0.update_presence(*peer, contact));
    }
}
