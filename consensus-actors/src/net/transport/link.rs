//! The link to one peer: connects, reconnects, and writes the waiting items in frames.

use std::{io, sync::Arc, time::Duration};

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, Message, WrapFuture,
};
use consensus_core::{
    NodeId,
    internal::{Backoff, Pauses},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::{Instant, sleep, timeout},
};

use super::{
    Dialer,
    detour::{Route, RouteSearch},
    disk_check::SENT_BEFORE_DISK_CHECK,
    frame, handshake,
    handshake::Identity,
    outage::Outage,
    peer_rejection::{Cause, PeerRejection},
    peer_table::Standing,
    queue::Queue,
    tls_stream,
};
use crate::base::{abort::AbortOnPanic, runtime};

/// Items wait for the peer.
pub(crate) struct ItemsWaiting;

impl Message for ItemsWaiting {
    type Result = ();
}

/// The peer has a new address.
pub(super) struct ChangeAddress(pub(super) String);

impl Message for ChangeAddress {
    type Result = ();
}

/// The link is no longer needed.
pub(super) struct Close;

impl Message for Close {
    type Result = ();
}

/// Time to send an empty frame, if nothing else was sent.
struct KeepAlive;

impl Message for KeepAlive {
    type Result = ();
}

/// The pauses before the attempts to reconnect.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// The pause after a refusal that only an operator can change.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

/// If a peer reads nothing for so long, its connection is closed, and the waiting items are dropped.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a connection attempt may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The actor of the connection to one peer.
pub(crate) struct Link {
    network: Arc<Dialer>,
    identity: Identity,
    peer: NodeId,
    address: String,
    /// How many attempts to connect have failed since the last connection.
    attempts: usize,
    outage: Outage,
    queue: Arc<Queue>,
    connection: Connection,
    /// The node that relays the connection, unless it is direct.
    relay: Option<NodeId>,
    route_search: RouteSearch,
    /// Whether anything was written since the last [`KeepAlive`].
    has_written: bool,
    backoff: Pauses,
    /// The number of the current connection. Events of a former connection are ignored.
    generation: u64,
}

enum Connection {
    Down,
    /// Nothing is being written. Has the stream, and the buffer of the last frame.
    Idle(Box<dyn AsyncWrite + Send + Unpin>, Vec<u8>),
    Writing,
}

impl Link {
    /// Starts the link to `peer`, which listens on `address`. Items for the peer wait in `queue`.
    pub(crate) fn launch(
        network: Arc<Dialer>,
        identity: Identity,
        (peer, address): (NodeId, String),
        queue: Arc<Queue>,
    ) -> Addr<Self> {
        runtime::start_actor(Self {
            network,
            identity,
            peer,
            address,
            attempts: 0,
            outage: Outage::begin(),
            queue,
            connection: Connection::Down,
            relay: None,
            route_search: RouteSearch::new(),
            has_written: false,
            backoff: BACKOFF.pauses(),
            generation: 0,
        })
    }

    fn connect(&mut self, ctx: &mut Context<Self>) {
        self.generation += 1;
        let identity = self.identity.clone();
        let peer = self.peer;
        // If the peer does not answer at its last address, its other possible addresses are tried
        // in turn.
        let mut addresses = identity.peer_table.addresses(peer);
        let address = match addresses.len() {
            0 => self.address.clone(),
            known => addresses.swap_remove(self.attempts % known),
        };
        let network = Arc::clone(&self.network);
        let dialed = address.clone();
        let connect = async move {
            let mut stream = timeout(CONNECT_TIMEOUT, network.dial(&dialed)).await??;
            handshake::call(&mut stream, &identity, peer, None).await?;
            io::Result::Ok(stream)
        };
        let generation = self.generation;
        ctx.spawn(connect.into_actor(self).map(move |connected, link, ctx| {
            if link.generation != generation {
                return;
            }
            match connected {
                Ok(stream) => link.on_connected(Route { stream, address, relay: None }, ctx),
                Err(error) => {
                    link.attempts += 1;
                    link.on_unreachable(&address, &error);
                    link.on_lost(&error, ctx);
                }
            }
        }));
    }

    /// Records that the peer cannot be reached, and logs each reason once. Does nothing if the peer
    /// was reached and one of the nodes refused the other.
    fn on_unreachable(&mut self, address: &str, error: &io::Error) {
        if PeerRejection::find(error).is_some() {
            return;
        }
        self.identity.disk_check.record_unreachable(self.peer);
        self.identity.peer_table.record_unreachable(self.peer);
        if self.outage.should_log(format!("{address}: {error}")) {
            tracing::warn!(
                node = %self.identity.node, peer = %self.peer, %address, %error,
                "the peer cannot be reached; this node tries again until it answers"
            );
        }
    }

    /// Looks for a detour if the peer is out of reach, and for the direct route if it has one.
    fn look_for_route(&mut self, ctx: &mut Context<Self>) {
        // A relay that has lost its power does not close the connection, so nothing else ends it.
        let detector = &self.identity.failure_detector;
        let is_relay_lost =
            detector.relay_to(self.peer).is_some_and(|relay| !detector.is_direct(relay));
        if is_relay_lost {
            self.on_lost(&io::Error::other("the relay is out of reach"), ctx);
        }
        let search = self.route_search.begin_if_due(&self.network, &self.identity, self.peer);
        let Some(search) = search else { return };
        ctx.spawn(search.into_actor(self).map(|found, link, ctx| {
            link.route_search.on_ended();
            if let Some(route) = found {
                // The peer closes the former connection when it accepts the new one.
                link.generation += 1;
                link.on_connected(route, ctx);
            }
        }));
    }

    fn on_connected(&mut self, Route { stream, address, relay }: Route, ctx: &mut Context<Self>) {
        let _guard = AbortOnPanic("link");
        let Identity { node, peer_table, .. } = &self.identity;
        if let Some(relay) = relay {
            tracing::warn!(
                %node, peer = %self.peer, %relay,
                "the peer can be reached only through another node; check the network between them"
            );
        } else if self.outage.has_logged() || self.relay.is_some() {
            tracing::info!(%node, peer = %self.peer, %address, "the peer can be reached again");
        } else {
            tracing::debug!(%node, peer = %self.peer, "connected");
        }
        self.relay = relay;
        self.backoff = BACKOFF.pauses();
        self.attempts = 0;
        // A relay has used the address that it knows, so this one may be outdated.
        peer_table.record_connected(self.peer, if relay.is_some() { "" } else { &address });
        self.identity.disk_check.record_answer(self.peer, None, peer_table);
        // The queue opens first: groups on other threads send as soon as they learn of the link.
        self.queue.open();
        self.identity.failure_detector.record_link(self.peer, relay);
        let distrusted = tls_stream::distrusted(&stream);
        self.connection = Connection::Idle(stream.write, Vec::new());
        self.watch_for_end(stream.read, distrusted, ctx);
        // This first frame shows the peer that the node is running.
        self.write(ctx);
    }

    /// Waits for the end of the connection. The peer sends nothing on it.
    fn watch_for_end(
        &self,
        mut read: impl AsyncRead + Unpin + 'static,
        distrusted: impl Future<Output = io::Error> + 'static,
        ctx: &mut Context<Self>,
    ) {
        let generation = self.generation;
        let end = async move {
            match read.read(&mut [0]).await {
                Ok(_) => io::Error::new(io::ErrorKind::ConnectionReset, "the peer closed"),
                Err(error) => error,
            }
        };
        let end = async {
            tokio::select! {
                biased;
                error = end => error,
                error = distrusted => error,
            }
        };
        ctx.spawn(end.into_actor(self).map(move |end, link, ctx| {
            if link.generation == generation {
                link.on_lost(&end, ctx);
            }
        }));
    }

    fn on_lost(&mut self, error: &io::Error, ctx: &mut Context<Self>) {
        let _guard = AbortOnPanic("link");
        let node = self.identity.node;
        let peer = self.peer;
        let refusal = PeerRejection::find(error);
        // A refusal that repeats at every attempt is logged once. A node that waits to be added
        // does not log it, since it has already logged what it waits for.
        let peer_table = &self.identity.peer_table;
        let waits = refusal.is_some_and(|refusal| refusal.cause == Cause::Unknown)
            && peer_table.standing() == Standing::Waiting;
        if refusal.is_some_and(|refusal| peer_table.record_refusal(peer, refusal)) && !waits {
            tracing::error!(%node, %peer, reason = %error, "refused");
        } else {
            tracing::debug!(%node, %peer, %error, "not connected");
        }
        if let Some(refusal) = refusal {
            self.identity.disk_check.record_answer(peer, Some(refusal), peer_table);
            if refusal.is_by_peer && refusal.cause == Cause::OldDisk {
                peer_table.retire(&refusal.reason);
            }
        }
        if !matches!(self.connection, Connection::Down) {
            self.outage = Outage::begin();
        }
        self.connection = Connection::Down;
        self.generation += 1;
        self.queue.close();
        self.identity.failure_detector.record_lost_link(peer);
        let is_final = refusal.is_some_and(|refusal| match refusal.cause {
            Cause::Wiped | Cause::Removed | Cause::OldDisk => true,
            Cause::Mistaken
            | Cause::Unknown
            | Cause::Copy
            | Cause::RivalFounders
            | Cause::Superseded => false,
        });
        let next_pause = self.backoff.next_pause();
        let pause = if is_final { REFUSED_PAUSE } else { next_pause };
        let generation = self.generation;
        ctx.spawn(sleep(pause).into_actor(self).map(move |(), link, ctx| {
            // If the peer has moved, a newer attempt was made without this pause.
            if link.generation == generation {
                link.connect(ctx);
            }
        }));
    }

    /// Writes the waiting items, unless a frame is being written. In that case they go into the
    /// next frame.
    fn write_waiting(&mut self, ctx: &mut Context<Self>) {
        // Until the peers have checked this node's disk, only items of this kind are sent.
        let kind = (!self.identity.disk_check.is_given()).then_some(SENT_BEFORE_DISK_CHECK);
        if matches!(self.connection, Connection::Idle(..)) && self.queue.has_waiting(kind) {
            self.write(ctx);
        }
    }

    /// Writes one frame with as many waiting items as fit. An empty frame shows that this node is
    /// running.
    fn write(&mut self, ctx: &mut Context<Self>) {
        let _guard = AbortOnPanic("link");
        let Connection::Idle(mut stream, mut frame) =
            std::mem::replace(&mut self.connection, Connection::Writing)
        else {
            unreachable!("only an idle connection is written to");
        };
        self.has_written = true;
        frame.clear();
        frame::begin(&mut frame);
        if self.identity.disk_check.is_given() {
            self.queue.fill(&mut frame)
        } else {
            self.queue.fill_with(SENT_BEFORE_DISK_CHECK, &mut frame)
        }
        if self.relay.is_none() && self.identity.failure_detector.is_cut_by_dev(self.peer) {
            self.connection = Connection::Idle(stream, frame);
            return self.write_waiting(ctx);
        }
        // The report comes last, so that its count of durable batches includes all that the items
        // before it depend on.

        self.identity.reports.append_to(&mut frame, self.peer, self.identity.hearing());

        frame::finish(&mut frame);

        let generation = self.generation;
        let write = async move {
            let began = Instant::now();
            write_frame(&mut *stream, &frame).await?;
            io::Result::Ok((stream, frame, began.elapsed()))
        };
        ctx.spawn(write.into_actor(self).map(move |written, link, ctx| {
            if link.generation != generation {
                return;
            }
            match written {
                Ok((stream, frame, took)) => {
                    link.queue.note_written(frame.len(), took);
                    link.connection = Connection::Idle(stream, frame);
                    link.write_waiting(ctx);
                }
                Err(error) => link.on_lost(&error, ctx),
            }
        }));
    }
}

/// Writes a frame. On a slow link that may take any time, as long as the peer goes on reading.
async fn write_frame(stream: &mut (dyn AsyncWrite + Send + Unpin), frame: &[u8]) -> io::Result<()> {
    let mut rest = frame;
    while !rest.is_empty() {
        let written = timeout(WRITE_TIMEOUT, stream.write(rest)).await??;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        rest = &rest[written..];
    }
    timeout(WRITE_TIMEOUT, stream.flush()).await?
}

impl Actor for Link {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if !runtime::is_running() {
            return;
        }
        self.connect(ctx);
        let link = ctx.address().downgrade();
        let disk_check = self.identity.disk_check.clone();
        runtime::spawn(async move {
            disk_check.given().await;
            if let Some(link) = link.upgrade() {
                link.do_send(ItemsWaiting);
            }
        });
        // This is a task of its own, since an actor's timers wait until its mailbox is empty.
        let link = ctx.address().downgrade();
        let pause = self.identity.failure_detector.keep_alive_interval();
        runtime::spawn(async move {
            loop {
                sleep(pause).await;
                let Some(link) = link.upgrade() else { return };
                link.do_send(KeepAlive);
            }
        });
    }
}

impl Handler<ItemsWaiting> for Link {
    type Result = ();

    fn handle(&mut self, _: ItemsWaiting, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("link");
        self.write_waiting(ctx);
    }
}

impl Handler<KeepAlive> for Link {
    type Result = ();

    fn handle(&mut self, _: KeepAlive, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("link");
        if !std::mem::take(&mut self.has_written) && matches!(self.connection, Connection::Idle(..))
        {
            self.write(ctx);
            self.has_written = false;
        }
        self.look_for_route(ctx);
    }
}

impl Handler<ChangeAddress> for Link {
    type Result = ();

    fn handle(&mut self, ChangeAddress(address): ChangeAddress, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("link");
        self.address = address;
        self.backoff = BACKOFF.pauses();
        self.attempts = 0;
        // An existing connection remains valid: it leads to the peer, whatever its address is now.
        if matches!(self.connection, Connection::Down) {
            self.connect(ctx);
        }
    }
}

impl Handler<Close> for Link {
    type Result = ();

    fn handle(&mut self, _: Close, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("link");
        self.queue.close();
        self.identity.failure_detector.record_lost_link(self.peer);
        ctx.stop();
    }
}
