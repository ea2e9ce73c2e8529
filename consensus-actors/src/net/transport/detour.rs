//! Connections through a third node, for two nodes whose own link is cut.
//!
//! The caller asks a peer that it still reaches to relay a connection. That peer connects to the
//! target, and then copies bytes in both directions. TLS and the handshake run from end to end, so
//! the two nodes check each other as usual, and no layer above the transport knows of the detour.
//!
//! A node relays only between two peers that it reaches directly, so a detour has one hop. Nodes
//! with keys do not trust each other, and use no detours.

use std::{io, sync::Arc, time::Duration};

use consensus_core::{
    NodeId,
    internal::{Backoff, Pauses},
};
use tokio::{
    io::copy,
    time::{Instant, sleep, timeout},
};

use super::{
    Dialer, PeerRejection,
    discovery::query_address,
    handshake::{self, Identity},
    stream::Stream,
};
use crate::{base::known_bugs::KnownBug, surroundings::network::Connection};

/// The first and the longest pause before a link looks for a better route. It doubles in between.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// How many peers are asked to relay in one search. The next search asks other ones.
const RELAYS_MAX: usize = 3;

/// How long it may take to connect over one route.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(3);

/// A connection to a peer whose handshake is done.
pub(super) struct Route {
    pub(super) stream: Stream,
    /// The peer's own address.
    pub(super) address: String,
    /// The node that relays the connection, unless it is direct.
    pub(super) relay: Option<NodeId>,
}

/// Decides when the link to one peer looks for a better route.
pub(super) struct RouteSearch {
    /// When the next search may begin. `None` while one is under way.
    due: Option<Instant>,
    pauses: Pauses,
    /// How many searches have begun.
    count: usize,
}

impl RouteSearch {
    pub(super) fn new() -> Self {
        let pauses = Backoff::new(PAUSE_MIN, PAUSE_MAX).pauses();
        Self { due: Some(Instant::now() + PAUSE_MIN), pauses, count: 0 }
    }

    /// Begins a search if the peer has not been reached directly for some time. The link calls this
    /// regularly, and [`Self::on_ended`] when the future has ended.
    pub(super) fn begin_if_due(
        &mut self,
        dialer: &Arc<Dialer>,
        identity: &Identity,
        peer: NodeId,
    ) -> Option<impl Future<Output = Option<Route>> + use<>> {
        let due = self.due?;
        if identity.failure_detector.is_direct(peer) {
            *self = Self { count: self.count, ..Self::new() };
            return None;
        }
        if Instant::now() < due || !uses_detours(identity) {
            return None;
        }
        let address = identity.peer_table.address(peer)?;
        let relays = choose_relays(identity, self.count);
        self.due = None;
        self.count += 1;
        let dialer = Arc::clone(dialer);
        let identity = identity.clone();
        Some(async move {
            let is_on_detour = identity.failure_detector.relay_to(peer).is_some();
            if is_on_detour {
                connect_directly(&dialer, &identity, peer, address).await
            } else {
                find_detour(&dialer, &identity, peer, address, relays).await
            }
        })
    }

    pub(super) fn on_ended(&mut self) {
        self.due = Some(Instant::now() + self.pauses.next_pause());
    }
}

fn uses_detours(identity: &Identity) -> bool {
    identity.auth.is_none() && !KnownBug::NoDetours.is_back()
}

/// Returns the peers that the search with this number asks to relay.
fn choose_relays(identity: &Identity, search: usize) -> Vec<NodeId> {
    let can_relay = |peer: &NodeId| identity.failure_detector.is_direct(*peer);
    let mut relays = Vec::from_iter(identity.greeted.peers().filter(can_relay));
    let first = (search * RELAYS_MAX).checked_rem(relays.len()).unwrap_or_default();
    relays.rotate_left(first);
    relays.truncate(RELAYS_MAX);
    relays
}

/// Tries whether a link that was cut works again.
async fn connect_directly(
    dialer: &Dialer,
    identity: &Identity,
    peer: NodeId,
    address: String,
) -> Option<Route> {
    if identity.failure_detector.is_cut_by_dev(peer) {
        return None;
    }
    let mut stream = timeout(ROUTE_TIMEOUT, dialer.dial(&address)).await.ok()?.ok()?;
    handshake::call(&mut stream, identity, peer, None).await.ok()?;
    Some(Route { stream, address, relay: None })
}

/// Connects through one of `relays`, unless the peer can be reached directly.
async fn find_detour(
    dialer: &Arc<Dialer>,
    identity: &Identity,
    peer: NodeId,
    address: String,
    relays: Vec<NodeId>,
) -> Option<Route> {
    if relays.is_empty() {
        return None;
    }
    // A peer may seem silent only because its link is slow. A detour would not help then.
    if !identity.failure_detector.is_cut_by_dev(peer) {
        let answer = query_address(dialer, identity, &address).await;
        let is_reachable = match answer {
            Ok(_) => true,
            Err(error) => PeerRejection::find(&error).is_some(),
        };
        if is_reachable {
            return None;
        }
    }
    for relay in relays {
        let connect = async {
            let mut stream = dialer.secure(|| open_tunnel(dialer, identity, relay, peer)).await?;
            handshake::call(&mut stream, identity, peer, Some(relay)).await?;
            io::Result::Ok(stream)
        };
        if let Ok(Ok(stream)) = timeout(ROUTE_TIMEOUT, connect).await {
            return Some(Route { stream, address, relay: Some(relay) });
        }
    }
    None
}

/// Returns a connection whose bytes `relay` passes on to `peer`.
async fn open_tunnel(
    dialer: &Dialer,
    identity: &Identity,
    relay: NodeId,
    peer: NodeId,
) -> io::Result<Connection> {
    let address = identity.peer_table.address(relay).ok_or(io::ErrorKind::NotConnected)?;
    let mut stream = dialer.dial(&address).await?;
    handshake::ask_to_relay(&mut stream, identity, relay, peer).await?;
    Ok(Connection { read: stream.read, write: stream.write })
}

/// Relays a connection of the member `caller` to `target`, until either is out of direct reach.
pub(super) async fn relay(
    dialer: &Dialer,
    identity: &Identity,
    mut stream: Stream,
    caller: NodeId,
    target: NodeId,
) -> io::Result<()> {
    let detector = &identity.failure_detector;
    let reaches_both = || detector.is_direct(caller) && detector.is_direct(target);
    let address = identity.peer_table.address(target);
    let address = address.filter(|_| reaches_both() && uses_detours(identity));
    let address = address.ok_or(io::ErrorKind::HostUnreachable)?;
    let mut onward = timeout(ROUTE_TIMEOUT, dialer.dial_without_tls(&address)).await??;
    handshake::agree_to_relay(&mut stream).await?;
    // The caller only writes, so it would not notice that its bytes get no further.
    let lose_contact = async {
        while reaches_both() {
            sleep(detector.keep_alive_interval()).await;
        }
    };
    tokio::select! {
        biased;
        () = lose_contact => Ok(()),
        copied = copy(&mut onward.read, &mut stream.write) => copied.map(drop),
        copied = copy(&mut stream.read, &mut onward.write) => copied.map(drop),
    }
}
