//! Tracks which peers this node is in contact with: it has a connection to them, and receives
//! frames from them.
//!
//! This is tracked once for each pair of nodes, whatever groups they share. A peer that has nothing
//! to send sends an empty frame now and then. A peer is silent when its connection has ended, or
//! when both a minimum time has passed and phi, the level of suspicion, is high. So a peer whose
//! frames come irregularly gets more time. No decision about safety depends on this.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_core::{
    NodeId,
    phi_accrual::{PHI_MAX, PhiAccrual},
    sorted::SortedMap,
};
use tokio::time::Instant;

use super::{Dispatch, GroupReceiver};
use crate::base::{clock::TickReceiver, sync::lock};

/// The phi from which on a peer is silent, in hundredths.
const PHI_SILENT: u32 = 800;

/// The contact with each peer. The links and the peer port share it.
#[derive(Clone)]
pub(crate) struct FailureDetector(Arc<Inner>);

struct Inner {
    /// How long a peer may always send nothing and still count as present.
    silence_max: Duration,
    dispatch: Dispatch,
    contacts: Mutex<SortedMap<NodeId, Contact>>,
    /// The peers whose frames are dropped, after `dev cut`.
    cut: Mutex<BTreeSet<NodeId>>,
}

/// The contact with a peer.
struct Contact {
    /// Whether there is a connection to the peer.
    has_link: bool,
    /// The node that relays that connection.
    relay: Option<NodeId>,
    /// Whether some node relays the peer's connection to this one.
    is_relayed_here: bool,
    /// When the last frame came from the peer. `None` if the connection that it came by has ended.
    last_frame: Option<Instant>,
    intervals: PhiAccrual,
    /// How often a connection in either direction was replaced.
    renewals: u64,
    /// The presence that was last reported to the groups.
    is_present: bool,
}

impl FailureDetector {
    /// Starts without any contact. A peer that sends nothing for `silence_max` counts as silent.
    pub(crate) fn new(silence_max: Duration) -> Self {
        let dispatch = Dispatch::default();
        let contacts = Mutex::default();
        Self(Arc::new(Inner { silence_max, dispatch, contacts, cut: Mutex::default() }))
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

    /// Records that there is a connection to a peer, and which node relays it.
    pub(super) fn record_link(&self, peer: NodeId, relay: Option<NodeId>) {
        self.update(peer, |contact| {
            // What was under way on a former connection may be lost, such as the reports of releases.
            // Groups send those again when they are told that the peer is present.
            if contact.has_link && contact.is_present {
                self.0.dispatch.set_presence(peer, true);
            }
            contact.has_link = true;
            contact.renewals += 1;
            contact.relay = relay;
        });
    }

    /// Records that there is no connection to a peer.
    pub(super) fn record_lost_link(&self, peer: NodeId) {
        self.update(peer, |contact| {
            contact.has_link = false;
            contact.relay = None;
        });
    }

    /// Records that a frame came from a peer. Returns false if the frame is to be dropped.
    pub(super) fn record_frame(&self, peer: NodeId, is_relayed: bool) -> bool {
        if self.is_cut_by_dev(peer) && !is_relayed {
            return false;
        }
        let now = Instant::now();
        self.update(peer, |contact| {
            contact.is_relayed_here = is_relayed;
            if let Some(last) = contact.last_frame.replace(now) {
                contact.intervals.record(now - last);
            }
        });
        true
    }

    /// Returns the node that relays the connection to a peer.
    pub(crate) fn relay_to(&self, peer: NodeId) -> Option<NodeId> {
        lock(&self.0.contacts).get(&peer)?.relay
    }

    /// Tells whether a peer is present, without a detour in either direction.
    pub(super) fn is_direct(&self, peer: NodeId) -> bool {
        let contacts = lock(&self.0.contacts);
        let Some(contact) = contacts.get(&peer) else { return false };
        contact.is_present && contact.relay.is_none() && !contact.is_relayed_here
    }

    /// Sets the peers whose direct connections drop all frames.
    pub(crate) fn set_cut(&self, peers: BTreeSet<NodeId>) {
        *lock(&self.0.cut) = peers;
    }

    pub(crate) fn is_cut_by_dev(&self, peer: NodeId) -> bool {
        lock(&self.0.cut).contains(&peer)
    }

    /// Returns the level of suspicion, phi, of each peer.
    pub(crate) fn suspicion(&self) -> SortedMap<NodeId, f64> {
        let phi = |contact: &Contact| {
            contact.last_frame.map_or(PHI_MAX, |last| contact.intervals.phi(last.elapsed()))
        };
        lock(&self.0.contacts)
            .iter()
            .map(|(peer, contact)| (*peer, f64::from(phi(contact)) / 100.0))
            .collect()
    }

    /// Records that the connection from a peer ended or was replaced. The peer's process may have
    /// ended.
    pub(super) fn record_disconnect(&self, peer: NodeId) {
        // The intervals of an earlier process say nothing about the next one (PHI-P06).
        let intervals = PhiAccrual::new(self.keep_alive_interval());
        self.update(peer, |contact| {
            contact.last_frame = None;
            contact.intervals = intervals;
            contact.renewals += 1;
        });
    }

    /// Returns a number that changes whenever what was under way to or from a peer may be lost.
    pub(crate) fn renewals(&self, peer: NodeId) -> u64 {
        lock(&self.0.contacts).get(&peer).map_or(0, |contact| contact.renewals)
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
        for (peer, _) in silent {
            group.set_presence(*peer, false);
        }
    }

    fn update(&self, peer: NodeId, note: impl FnOnce(&mut Contact)) {
        let mut contacts = lock(&self.0.contacts);
        // Groups assume that a peer is present until they are informed that it is silent.
        let new = || Contact {
            has_link: false,
            relay: None,
            is_relayed_here: false,
            last_frame: None,
            intervals: PhiAccrual::new(self.keep_alive_interval()),
            renewals: 0,
            is_present: true,
        };
        let contact = contacts.entry(peer).or_insert_with(new);
        note(contact);
        self.0.update_presence(peer, contact);
    }
}

impl Inner {
    fn update_presence(&self, peer: NodeId, contact: &mut Contact) {
        let is_heard = contact.last_frame.map(|last| last.elapsed()).is_some_and(|silence| {
            silence < self.silence_max || contact.intervals.phi(silence) < PHI_SILENT
        });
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
        for (peer, contact) in contacts.iter_mut() {
            self.0.update_presence(*peer, contact);
        }
    }
}

#[cfg(test)]
mod tests {
    use consensus_core::{GroupId, codec::DecodeError};

    use super::*;
    use crate::net::transport::Item;

    const SILENCE_MAX: Duration = Duration::from_millis(500);

    /// Lets frames arrive at these intervals. Returns whether the peer outlasts the usual silence.
    async fn outlasts_silence(detector: &FailureDetector, peer: NodeId, intervals: &[u64]) -> bool {
        for interval in intervals.iter().cycle().take(40) {
            tokio::time::advance(Duration::from_millis(*interval)).await;
            detector.record_frame(peer, false);
            assert!(detector.is_present(peer));
        }
        tokio::time::advance(SILENCE_MAX).await;
        detector.tick();
        detector.is_present(peer)
    }

    #[derive(Default)]
    struct Presences(Mutex<Vec<bool>>);

    impl GroupReceiver for Presences {
        fn deliver(&self, _: NodeId, _: Vec<Item>) -> Result<(), DecodeError> {
            Ok(())
        }

        fn set_presence(&self, _: NodeId, present: bool) {
            lock(&self.0).push(present);
        }
    }

    // Goal: groups learn of a new route to a peer, without taking that peer for silent.
    #[tokio::test(start_paused = true)]
    async fn new_route_is_announced() {
        let detector = FailureDetector::new(SILENCE_MAX);
        let peer = NodeId::new(2).unwrap();
        detector.record_frame(peer, false);
        let group = Arc::new(Presences::default());
        detector.dispatch().add(GroupId(7), group.clone());
        detector.record_link(peer, None);
        detector.record_link(peer, NodeId::new(3));
        assert_eq!(*lock(&group.0), [true, true]);
    }

    // Goal: an irregular peer gets more time, but not after its restart (PHI-P06). Any frame
    // counts, so none waits behind bulk data (PHI-P07). A link in one direction is no contact
    // (PHI-P08).
    #[tokio::test(start_paused = true)]
    async fn irregular_peers_get_more_time() {
        let detector = FailureDetector::new(SILENCE_MAX);
        let peer = NodeId::new(2).unwrap();
        detector.record_frame(peer, false);
        assert!(detector.is_silent(peer));
        detector.record_link(peer, None);
        assert!(!outlasts_silence(&detector, peer, &[100, 1, 1]).await);
        assert!(detector.suspicion()[&peer] >= 8.0);
        assert!(outlasts_silence(&detector, peer, &[100, 400]).await);
        detector.record_disconnect(peer);
        assert!(!outlasts_silence(&detector, peer, &[1]).await);
    }
}
