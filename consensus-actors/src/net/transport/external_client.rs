//! Connections of external clients. Each client is admitted to one group, and its use of memory is
//! limited.
//!
//! The requests of a client that have no answer yet may not weigh more than
//! [`REQUESTS_WEIGHT_MAX`], and its unread answers may not exceed one frame. Beyond that, the node
//! stops reading from the client, and TCP makes the client wait. A client that does not read in
//! time loses its connection. So an external client uses a limited amount of a node's memory. It
//! uses none of the connections of peers, which have a limit of their own.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    GroupId,
    client::{Attempted, ClusterInfo, Response},
    codec::{Decode, Encode},
    replica::FRAMEWORK_VERSION,
};
use tokio::{
    sync::{
        OwnedSemaphorePermit, Semaphore,
        broadcast::{self, error::RecvError},
        mpsc,
    },
    time::{Instant, sleep_until},
};

use super::{
    Item, Kind,
    client_handshake::{Greeting, Refusal},
    framed_connection::{Event, FramedConnection},
    put_item,
    stream::Stream,
};
use crate::net::tls::{PeerCertificate, Tls};

/// The greatest number of external clients of a node.
pub(crate) const CLIENTS_MAX: usize = 256;

/// The largest body of a frame from a client: the largest request, with room for its other fields.
pub(crate) const REQUESTS_BYTES_MAX: usize = 2 << 20;

/// The greatest number of requests in a frame from a client.
pub(crate) const REQUESTS_MAX: usize = 4_096;

/// The length at which a frame is full, in both directions. A larger item is sent in a frame of its
/// own.
pub(crate) const BATCH_BYTES: usize = 1 << 20;

/// The weight of a request in addition to its bytes. It stands for the request's entries in tables.
const REQUEST_WEIGHT: usize = 512;

/// The greatest weight of one client's requests without an answer: two frames of the largest size.
const REQUESTS_WEIGHT_MAX: usize = 2 * (REQUESTS_BYTES_MAX + REQUESTS_MAX * REQUEST_WEIGHT);

/// How many bytes of answers may wait to be written: to one client, and to all. Further answers are
/// dropped, as a network would drop them, and clients ask again.
const ANSWERS_BYTES_MAX: (usize, usize) = (64 << 20, 256 << 20);

/// How long a client may send nothing. A client without requests regularly asks where the leader
/// is.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// How long a client may take to read a frame.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The limit for the number of external clients of a node. Clones share the same limit.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionLimit(Arc<Semaphore>);

impl Default for ConnectionLimit {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(CLIENTS_MAX)))
    }
}

impl ConnectionLimit {
    /// Takes a place for a client, or returns `None` if all are taken. Dropping the permit frees
    /// the place.
    pub(super) fn take(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0).try_acquire_owned().ok()
    }

    /// Returns how many places are taken.
    pub(crate) fn count(&self) -> usize {
        CLIENTS_MAX - self.0.available_permits()
    }
}

/// Admits external clients.
pub(crate) trait ClientAcceptor: Send + Sync {
    /// Returns the limit for the number of external clients.
    fn client_limit(&self) -> &ConnectionLimit;

    /// Returns the credentials of the peer port.
    fn tls(&self) -> Option<&Tls>;

    /// Finds the group that a client wants, and checks that it has the type that the client
    /// expects.
    ///
    /// # Errors
    /// [`Refusal`] with the reason.
    fn accept(
        self: Arc<Self>,
        greeting: &Greeting,
        certificate: Option<&PeerCertificate>,
    ) -> Result<Arc<dyn ClientEndpoint>, Refusal>;
}

/// Serves the external clients of a group.
pub(crate) trait ClientEndpoint: Send + Sync {
    /// Takes the requests of one frame, in order.
    fn handle_requests(&self, client: ExternalClient, requests: Vec<Attempted>);

    /// Returns whether the group is an eventual one, whose requests have another form.
    fn is_eventual(&self) -> bool;

    /// Returns the number of groups, if the client has named a family with logs.
    fn family_size(&self) -> usize {
        0
    }

    /// Returns for how long the group keeps an idempotency key.
    fn key_lifetime(&self) -> Option<Duration> {
        None
    }

    /// Returns the version of the framework that the group uses.
    fn framework_version(&self) -> u32;

    /// Returns how long a call should expect a sync to take, or zero if the disks are quick.
    fn sync_time_ms(&self) -> u16;

    /// Returns the leader, and the addresses of the members.
    fn cluster_info(&self) -> ClusterInfo;

    /// Returns a receiver that is notified when the leader or the members change. The client is
    /// then informed of them again.
    fn follow(&self) -> broadcast::Receiver<()>;
}

/// What a client learns from a [`Kind::Release`].
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Conditions {
    framework_version: u32,
    sync_time_ms: u32,
    /// The version that this node can read. A client of release 0.1.4 ignores it.
    known_version: u32,
}

impl Conditions {
    fn of(endpoint: &dyn ClientEndpoint) -> Self {
        Self {
            framework_version: endpoint.framework_version(),
            sync_time_ms: endpoint.sync_time_ms().into(),
            known_version: FRAMEWORK_VERSION,
        }
    }
}

impl Encode for Conditions {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.framework_version.to_le_bytes());
        out.extend(self.sync_time_ms.to_le_bytes());
        out.extend(self.known_version.to_le_bytes());
    }
}

/// The external client that a request came from, as the receiver of its answer.
#[derive(Clone)]
pub(crate) struct ExternalClient {
    answer_queue: Arc<AnswerQueue>,
    /// The weight of the requests of one frame. It is released when all of them are answered.
    _weight: Option<Arc<OwnedSemaphorePermit>>,
}

impl ExternalClient {
    /// Returns the receiver for a request that waits long, and must not keep its frame's weight.
    pub(crate) fn without_weight(&self) -> Self {
        Self { answer_queue: Arc::clone(&self.answer_queue), _weight: None }
    }

    pub(crate) fn is_connected(&self) -> bool {
        !self.answer_queue.answers.is_closed()
    }

    /// Returns whether both use the same connection.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.answer_queue, &other.answer_queue)
    }

    /// Sends an answer, which may be lost.
    pub(crate) fn answer(&self, response: Response) {
        self.answer_queue.send(response);
    }
}

/// The queue of answers to a client.
struct AnswerQueue {
    answers: mpsc::UnboundedSender<Response>,
    /// The bytes that wait to be written: to this client, and to all clients.
    waiting: AtomicUsize,
    of_all: Arc<AtomicUsize>,
}

/// Returns how many bytes a waiting answer counts for.
fn weight(response: &Response) -> usize {
    64 + response.result.as_ref().map_or(0, |answered| answered.reply.len())
}

impl AnswerQueue {
    fn send(&self, response: Response) {
        let weight = weight(&response);
        let all = self.of_all.fetch_add(weight, Ordering::Relaxed) + weight;
        let own = self.waiting.fetch_add(weight, Ordering::Relaxed) + weight;
        let fits = own <= ANSWERS_BYTES_MAX.0 && all <= ANSWERS_BYTES_MAX.1;
        if !fits || self.answers.send(response).is_err() {
            tracing::debug!(own, all, "an answer to a client is dropped");
            self.release(weight);
        }
    }

    fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    fn release(&self, weight: usize) {
        self.waiting.fetch_sub(weight, Ordering::Relaxed);
        self.of_all.fetch_sub(weight, Ordering::Relaxed);
    }
}

/// One client's connection.
pub(super) struct ClientConnection {
    connection: FramedConnection,
    endpoint: Arc<dyn ClientEndpoint>,
    group: GroupId,
    /// What the client was last told. `None` if it wants no such items.
    known_conditions: Option<Conditions>,
    membership_changes: broadcast::Receiver<()>,
    answer_queue: Arc<AnswerQueue>,
    answers: mpsc::UnboundedReceiver<Response>,
    /// How much weight is left for further requests of the client.
    free_weight: Arc<Semaphore>,
    /// Requests that wait until there is enough weight left for them, with their weight. Until
    /// then, nothing more is read.
    blocked_requests: Option<(Vec<Attempted>, u32)>,
    /// When the node last did not read from the client.
    last_pause: Instant,
    /// The answer that is written next.
    next: Option<Response>,
    /// Whether the leader and the members are written next.
    sends_cluster_info: bool,
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        self.answers.close();
        let left = std::iter::from_fn(|| self.answers.try_recv().ok());
        for response in self.next.take().into_iter().chain(left) {
            self.answer_queue.release(weight(&response));
        }
    }
}

impl ClientConnection {
    /// Begins to serve a client that was admitted to `group`.
    pub(super) fn new(
        stream: Stream,
        greeting: &Greeting,
        endpoint: Arc<dyn ClientEndpoint>,
        of_all: Arc<AtomicUsize>,
    ) -> Self {
        let (sender, answers) = mpsc::unbounded_channel();
        let answer_queue = AnswerQueue { answers: sender, waiting: AtomicUsize::new(0), of_all };
        let known_conditions =
            (greeting.knows_versions() && !endpoint.is_eventual()).then(Conditions::default);
        Self {
            connection: FramedConnection::new(stream, REQUESTS_BYTES_MAX),
            membership_changes: endpoint.follow(),
            endpoint,
            group: GroupId::named(&greeting.group),
            known_conditions,
            answer_queue: Arc::new(answer_queue),
            answers,
            free_weight: Arc::new(Semaphore::new(REQUESTS_WEIGHT_MAX)),
            blocked_requests: None,
            last_pause: Instant::now(),
            next: None,
            sends_cluster_info: true,
        }
    }

    /// Serves the client until it closes the connection.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if the client sends something invalid,
    /// [`io::ErrorKind::TimedOut`] if it sends nothing or does not read for too long, and any error
    /// of the socket.
    pub(super) async fn serve(mut self) -> io::Result<()> {
        loop {
            self.write();
            let is_reading =
                self.blocked_requests.is_none() && self.answer_queue.waiting() <= BATCH_BYTES;
            if !is_reading {
                // The client cannot be blamed for its silence while the node does not read.
                self.last_pause = Instant::now();
            }
            let until = self.idle_until();
            let is_blocked = self.blocked_requests.is_some();
            let weight = self.blocked_requests.as_ref().map_or(0, |(_, weight)| *weight);
            let Self { connection, membership_changes, answers, free_weight, .. } = &mut self;
            let writing = connection.is_writing();
            let free_weight = Arc::clone(free_weight);
            tokio::select! {
                biased;
                event = connection.next(is_reading) => match event? {
                    Event::Received(frame) => self.on_frame(&frame)?,
                    Event::Written => {}
                    Event::Ended => return Ok(()),
                },
                Some(answer) = answers.recv(), if !writing => self.next = Some(answer),
                changed = membership_changes.recv() => match changed {
                    Ok(()) | Err(RecvError::Lagged(_)) => self.sends_cluster_info = true,
                    // The group has ended, and with it all requests.
                    Err(RecvError::Closed) => return Ok(()),
                },
                Ok(permit) = free_weight.acquire_many_owned(weight), if is_blocked => {
                    self.deliver(permit);
                }
                () = sleep_until(until) => return Err(io::ErrorKind::TimedOut.into()),
            }
        }
    }

    /// Returns when the client will have sent nothing, or not read, for too long.
    fn idle_until(&self) -> Instant {
        let silent_until = self.connection.last_received().max(self.last_pause) + SILENCE_MAX;
        if self.connection.is_writing() {
            silent_until.min(self.connection.write_started() + WRITE_TIMEOUT)
        } else {
            silent_until
        }
    }

    fn on_frame(&mut self, frame: &Bytes) -> io::Result<()> {
        if frame.is_empty() {
            self.sends_cluster_info = true;
            return Ok(());
        }
        let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
        let mut requests = Vec::new();
        let mut rest = frame.clone();
        while !rest.is_empty() {
            let item = Item::decode(&mut rest).map_err(|error| invalid(error.to_string()))?;
            if item.group != self.group || item.kind != Kind::Request {
                let reason = "an item that is not a request to the client's group";
                return Err(invalid(reason.to_owned()));
            }
            if requests.len() == REQUESTS_MAX {
                return Err(invalid(format!("more than {REQUESTS_MAX} requests in a frame")));
            }
            let attempted = Attempted::decode_all(detach(item.bytes, frame));
            requests.push(attempted.map_err(|error| invalid(error.to_string()))?);
        }
        let weight = frame.len() + requests.len() * REQUEST_WEIGHT;
        let weight = u32::try_from(weight).map_err(|error| invalid(error.to_string()))?;
        self.blocked_requests = Some((requests, weight));
        if let Ok(permit) = Arc::clone(&self.free_weight).try_acquire_many_owned(weight) {
            self.deliver(permit);
        }
        Ok(())
    }

    fn deliver(&mut self, permit: OwnedSemaphorePermit) {
        if let Some((requests, _)) = self.blocked_requests.take() {
            let answer_queue = Arc::clone(&self.answer_queue);
            let client = ExternalClient { answer_queue, _weight: Some(Arc::new(permit)) };
            self.endpoint.handle_requests(client, requests);
        }
    }

    /// Starts a frame with the waiting answers, unless the last frame is still being written.
    fn write(&mut self) {
        if self.connection.is_writing() {
            return;
        }
        let Self { connection, endpoint, group, answer_queue, answers, known_conditions, .. } =
            self;
        let sends_cluster_info = std::mem::take(&mut self.sends_cluster_info);
        let cluster_info = sends_cluster_info.then(|| endpoint.cluster_info());
        let mut next = self.next.take().or_else(|| answers.try_recv().ok());
        if cluster_info.is_none() && next.is_none() {
            return;
        }
        connection.write_frame(|body| {
            if let Some(known) = known_conditions
                && let present = Conditions::of(&**endpoint)
                && std::mem::replace(known, present) != present
            {
                put_item(body, *group, Kind::Release, &present);
            }
            let empty = body.len();
            if let Some(info) = cluster_info {
                put_item(body, *group, Kind::ClusterInfo, &info);
            }
            while let Some(response) = next.take_if(|response| {
                body.len() == empty || body.len() + weight(response) <= BATCH_BYTES
            }) {
                answer_queue.release(weight(&response));
                let response = response.for_external_client();
                put_item(body, *group, Kind::Response, &response);
                next = answers.try_recv().ok();
            }
        });
        self.next = next;
    }
}

/// Returns the bytes of an item. They are copied, unless they are a large part of their frame: they
/// may stay in the log for long, and must not keep the rest of the frame in memory.
fn detach(bytes: Bytes, frame: &Bytes) -> Bytes {
    const SHORT: usize = 4 << 10;
    let is_much = frame.len() <= SHORT || bytes.len() >= frame.len() / 4;
    if is_much { bytes } else { Bytes::copy_from_slice(&bytes) }
}
