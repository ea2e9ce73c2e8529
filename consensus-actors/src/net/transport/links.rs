//! The links to all peers. They are created and closed as the peer table changes.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use actix::Addr;
use consensus_core::{GroupId, NodeId, sorted::SortedMap};
use tokio::time::{Instant, sleep_until};

use super::{
    Dialer, Dispatch, FailureDetector, Item,
    handshake::Identity,
    link::{ChangeAddress, Close, ItemsWaiting, Link},
    queue::Queue,
};
use crate::base::sync::lock;

/// How long a link stays open after its peer was removed from the peer table. The leader still has
/// to inform the peer of its removal.
const LINGER: Duration = Duration::from_secs(10);

/// The links to all peers.
#[derive(Clone, Default)]
pub(crate) struct Links(Arc<Mutex<SortedMap<NodeId, Route>>>);

/// How items are sent to a peer.
enum Route {
    /// Over a connection.
    Link(LinkEntry),
    /// Directly, since the peer is in this process.
    InProcess { from: NodeId, dispatch: Dispatch },
}

/// A link, and when it is to be closed.
struct LinkEntry {
    link: Addr<Link>,
    queue: Arc<Queue>,
    address: String,
    close_at: Option<Instant>,
}

impl Links {
    /// Creates the links of `from` to the other nodes of the same process.
    pub(crate) fn in_process(from: NodeId, nodes: &SortedMap<NodeId, FailureDetector>) -> Self {
        let others = nodes.iter().filter(|(peer, _)| **peer != from);
        let routes = others.map(|(peer, failure_detector)| {
            (*peer, Route::InProcess { from, dispatch: failure_detector.dispatch() })
        });
        Self(Arc::new(Mutex::new(routes.collect())))
    }

    /// Passes a message to a peer in this process. Returns the message if it must be encoded.
    pub(super) fn try_send_decoded<M: 'static>(
        &self,
        to: NodeId,
        group: GroupId,
        message: M,
    ) -> Option<M> {
        let mut message = Some(message);
        if let Some(Route::InProcess { from, dispatch }) = lock(&self.0).get(&to) {
            dispatch.offer_decoded(*from, group, &mut message);
        }
        message
    }

    /// Sends items to a peer; they may be lost.
    pub(crate) fn send(&self, to: NodeId, items: Vec<Item>) {
        match lock(&self.0).get(&to) {
            Some(Route::Link(entry)) => {
                if entry.queue.push(items) {
                    entry.link.do_send(ItemsWaiting);
                }
            }
            Some(Route::InProcess { from, dispatch }) => {
                dispatch.deliver_items(*from, items).expect("what was encoded here decodes here");
            }
            None => tracing::debug!(%to, "no link to this node"),
        }
    }

    /// Creates and closes links as the peer table changes, until the task is dropped.
    pub(crate) async fn follow(self, network: Arc<Dialer>, identity: Identity) {
        loop {
            let next = self.sync(&network, &identity);
            let expiry = async {
                match next {
                    Some(next) => sleep_until(next).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = identity.peer_table.changed() => {}
                () = expiry => {}
            }
        }
    }

    /// Updates the links from the peer table. Returns when the next link is to be closed.
    pub(crate) fn sync(&self, network: &Arc<Dialer>, identity: &Identity) -> Option<Instant> {
        let wanted = identity.peer_table.reachable();
        let now = Instant::now();
        let mut routes = lock(&self.0);
        for (peer, address) in &wanted {
            match routes.get_mut(peer) {
                Some(Route::InProcess { .. }) => {}
                Some(Route::Link(entry)) => {
                    entry.close_at = None;
                    if entry.address != *address {
                        entry.address.clone_from(address);
                        entry.link.do_send(ChangeAddress(address.clone()));
                    }
                }
                None => {
                    let network = Arc::clone(network);
                    let identity = identity.clone();
                    let queue = Arc::new(Queue::new(&identity.limits));
                    let waiting = Arc::clone(&queue);
                    let link = Link::launch(network, identity, (*peer, address.clone()), waiting);
                    let address = address.clone();
                    let entry = LinkEntry { link, queue, address, close_at: None };
                    routes.insert(*peer, Route::Link(entry));
                }
            }
        }
        routes.retain(|peer, route| {
            let Route::Link(entry) = route else { return true };
            if wanted.contains_key(peer) {
                return true;
            }
            let close_at = *entry.close_at.get_or_insert(now + LINGER);
            if close_at <= now {
                entry.link.do_send(Close);
            }
            close_at > now
        });
        let close_at = |route: &Route| match route {
            Route::Link(entry) => entry.close_at,
            Route::InProcess { .. } => None,
        };
        routes.values().filter_map(close_at).min()
    }
}
