//! A client's connection to a node: connecting, receiving, and noticing that the node hangs.
//!
//! A *probe* is an empty frame, which a node answers with what it knows of the cluster.

use std::{io, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::codec::DecodeError;
use tokio::time::{Instant, timeout};

use super::config::ClientConfig;
use crate::{
    base::error::Code,
    config::constants::FRAME_BYTES_MAX,
    net::transport::{
        Dialer, client_handshake,
        client_handshake::{Greeting, Host, Refusal},
        framed_connection,
        framed_connection::FramedConnection,
    },
};

/// How long a node may take to accept the connection and to answer the greeting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the node may be silent while callers wait, before it is probed.
pub(super) const PROBE_AFTER: Duration = Duration::from_millis(500);

/// How long the node may take to answer a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection to one node at a time.
#[derive(Default)]
pub(super) struct Connection {
    state: State,
    /// Whether a probe waits to be written.
    is_probe_due: bool,
    /// When the node was found to be silent, if it has sent nothing since.
    suspected_at: Option<Instant>,
}

#[derive(Default)]
#[allow(clippy::large_enum_variant, reason = "a connection is mostly up")]
enum State {
    #[default]
    Down,
    /// The client is connecting to a node and greeting it.
    Connecting(ConnectFuture),
    /// The node has accepted the client.
    Up(FramedConnection, Host),
}

/// A connection attempt in progress.
pub(super) type ConnectFuture =
    Pin<Box<dyn Future<Output = Result<(FramedConnection, Host), ConnectError>> + Send>>;

/// The reason why a client is not connected to a node.
#[derive(Clone, Debug)]
pub(super) struct ConnectError {
    pub(super) code: Code,
    /// Whether another attempt would fail for the same reason.
    pub(super) is_permanent: bool,
    pub(super) reason: String,
}

/// An event on the connection.
pub(super) enum Event {
    Connected(Host),
    ConnectFailed(ConnectError),
    Received(Bytes),
    /// The next frame may be written.
    Written,
    Lost(ConnectError),
}

impl Connection {
    /// Takes over a connection that a node has accepted.
    pub(super) fn established(framed: FramedConnection, host: Host) -> Self {
        Self { state: State::Up(framed, host), ..Self::default() }
    }

    /// Ends the present connection, and begins to connect to `address`.
    pub(super) fn open(&mut self, config: &ClientConfig, address: String) {
        *self = Self { state: State::Connecting(connect(config, address)), ..Self::default() };
    }

    pub(super) fn close(&mut self) {
        *self = Self::default();
    }

    pub(super) fn is_closed(&self) -> bool {
        matches!(self.state, State::Down)
    }

    /// Returns the connected node.
    pub(super) fn host(&self) -> Option<&Host> {
        match &self.state {
            State::Up(_, host) => Some(host),
            State::Down | State::Connecting(_) => None,
        }
    }

    /// Waits for the next event. The returned future can be dropped without losing an event.
    pub(super) async fn next(&mut self) -> Event {
        let event = match &mut self.state {
            State::Down => std::future::pending().await,
            State::Connecting(attempt) => match attempt.await {
                Ok((framed, host)) => {
                    *self = Self::established(framed, host.clone());
                    Event::Connected(host)
                }
                Err(error) => Event::ConnectFailed(error),
            },
            State::Up(framed, _) => match framed.next(true).await {
                Ok(framed_connection::Event::Received(frame)) => Event::Received(frame),
                Ok(framed_connection::Event::Written) => Event::Written,
                Ok(framed_connection::Event::Ended) => {
                    Event::Lost(ConnectError::unreachable(&io::ErrorKind::ConnectionReset.into()))
                }
                Err(error) => Event::Lost(ConnectError::unreachable(&error)),
            },
        };
        match &event {
            Event::Received(_) => self.suspected_at = None,
            Event::ConnectFailed(_) | Event::Lost(_) => self.close(),
            Event::Connected(_) | Event::Written => {}
        }
        event
    }

    /// Returns the connection if a frame may be written to it.
    pub(super) fn writable(&mut self) -> Option<&mut FramedConnection> {
        match &mut self.state {
            State::Up(framed, _) if !framed.is_writing() => Some(framed),
            State::Up(..) | State::Down | State::Connecting(_) => None,
        }
    }

    /// Asks for a probe once the node has been silent for `silence_max`, and fails if it then stays
    /// silent. The time also runs if the probe cannot be written, since a node that hangs stops reading.
    pub(super) fn check_silence(&mut self, silence_max: Duration) -> Result<(), ConnectError> {
        let State::Up(framed, _) = &mut self.state else { return Ok(()) };
        let has_progress = framed.take_progress();
        match self.suspected_at {
            // On a slow link, the probe or its answer may wait behind a large frame.
            Some(_) if has_progress => self.suspected_at = Some(Instant::now()),
            Some(since) if since.elapsed() > PROBE_TIMEOUT => {
                return Err(ConnectError::unreachable(&io::ErrorKind::TimedOut.into()));
            }
            None if framed.last_received().elapsed() > silence_max => {
                self.suspected_at = Some(Instant::now());
                self.request_probe();
            }
            Some(_) | None => {}
        }
        Ok(())
    }

    /// Returns whether the node has been silent for so long that it was probed, and still is.
    pub(super) fn is_silent(&self) -> bool {
        matches!(self.state, State::Up(..)) && self.suspected_at.is_some()
    }

    pub(super) fn request_probe(&mut self) {
        self.is_probe_due = true;
    }

    /// Writes the requested probe, unless another frame is being written.
    pub(super) fn write_due_probe(&mut self) {
        if self.is_probe_due
            && let Some(framed) = self.writable()
        {
            framed.write_frame(|_| {});
            self.is_probe_due = false;
        }
    }
}

/// Connects to the node at `address` and greets it.
pub(super) fn connect(config: &ClientConfig, address: String) -> ConnectFuture {
    let network = Arc::clone(&config.network);
    let greeting = config.greeting.clone();
    Box::pin(async move {
        let result = timeout(CONNECT_TIMEOUT, greet(network.as_ref(), &address, &greeting)).await;
        match result {
            Ok(Ok(Ok((framed, host)))) => Ok((framed, host)),
            Ok(Ok(Err(refusal))) => Err(ConnectError::refused(refusal)),
            Ok(Err(error)) => Err(ConnectError::unreachable(&error)),
            Err(_) => Err(ConnectError::unreachable(&io::ErrorKind::TimedOut.into())),
        }
    })
}

async fn greet(
    network: &Dialer,
    address: &str,
    greeting: &Greeting,
) -> io::Result<Result<(FramedConnection, Host), Refusal>> {
    let mut stream = network.dial(address).await?;
    let host = client_handshake::call(&mut stream, greeting).await?;
    Ok(host.map(|host| (FramedConnection::new(stream, FRAME_BYTES_MAX), host)))
}

impl ConnectError {
    fn refused(refusal: Refusal) -> Self {
        let Refusal { ground, reason } = refusal;
        Self { code: ground.code(), is_permanent: ground.is_permanent(), reason }
    }

    /// Returns the error for a node that could not be reached, or whose connection was lost.
    fn unreachable(error: &io::Error) -> Self {
        let reason = match error.kind() {
            _ if error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>()) => {
                format!("the node refuses the client's certificate ({error})")
            }
            io::ErrorKind::TimedOut => "it did not answer in time".to_owned(),
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                format!("this is not the peer port of a node ({error}), or it needs `.tls(..)`")
            }
            _ => error.to_string(),
        };
        Self { code: Code::Unreachable, is_permanent: false, reason }
    }
}

impl From<DecodeError> for ConnectError {
    fn from(error: DecodeError) -> Self {
        Self::unreachable(&io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

#[cfg(test)]
mod tests {
    use consensus_core::NodeId;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex, split},
        time::sleep,
    };

    use super::*;
    use crate::surroundings::network;

    const TICK: Duration = Duration::from_millis(100);

    /// A link carries this much in each tick, so a large frame takes ten seconds.
    const SOCKET_BYTES: usize = 10_000;
    const LARGE_BYTES: usize = 100 * SOCKET_BYTES;

    fn framed(socket: DuplexStream) -> FramedConnection {
        let (read, write) = split(socket);
        FramedConnection::new(network::Connection::new(read, write).into(), LARGE_BYTES)
    }

    fn client_on(socket: DuplexStream) -> Connection {
        let host = Host {
            cluster: "test".to_owned(),
            node: NodeId::new(1).unwrap(),
            is_eventual: false,
            family_size: 0,
            key_lifetime: None,
        };
        Connection::established(framed(socket), host)
    }

    /// Returns the two ends of a slow link that carries bytes from the first to the second.
    fn slow_link() -> (DuplexStream, DuplexStream) {
        let (sender, mut input) = duplex(SOCKET_BYTES);
        let (mut output, receiver) = duplex(2 * LARGE_BYTES);
        tokio::spawn(async move {
            let mut buffer = vec![0; SOCKET_BYTES];
            while let Ok(length @ 1..) = input.read(&mut buffer).await {
                output.write_all(&buffer[..length]).await.ok();
                sleep(TICK).await;
            }
        });
        (sender, receiver)
    }

    /// Returns `None` if the client gives the node up before the next event.
    async fn next_event(client: &mut Connection) -> Option<Event> {
        loop {
            client.check_silence(PROBE_AFTER).ok()?;
            if let Ok(event) = timeout(TICK, client.next()).await {
                return Some(event);
            }
        }
    }

    // Goal: a node is not given up while a large request is on its way to it.
    #[tokio::test(start_paused = true)]
    async fn slow_request_is_written() {
        let (socket, _node) = slow_link();
        let mut client = client_on(socket);
        client.writable().unwrap().write_frame(|body| body.resize(LARGE_BYTES, 0));
        assert!(matches!(next_event(&mut client).await, Some(Event::Written)));
    }

    // Goal: a node is not given up while its large answer arrives.
    #[tokio::test(start_paused = true)]
    async fn slow_answer_is_received() {
        let (of_node, socket) = slow_link();
        let mut client = client_on(socket);
        let mut node = framed(of_node);
        node.write_frame(|body| body.resize(LARGE_BYTES, 0));
        tokio::spawn(async move { node.next(false).await });
        assert!(matches!(next_event(&mut client).await, Some(Event::Received(_))));
    }

    // Goal: a node that reads nothing is given up in time, whether or not the requests fill the socket.
    #[tokio::test(start_paused = true)]
    async fn frozen_node_is_given_up() {
        for request_bytes in [100, LARGE_BYTES] {
            let (socket, _node) = duplex(SOCKET_BYTES);
            let mut client = client_on(socket);
            let began = Instant::now();
            loop {
                client.writable().unwrap().write_frame(|body| body.resize(request_bytes, 0));
                if next_event(&mut client).await.is_none() {
                    break;
                }
                sleep(TICK).await;
            }
            assert!(began.elapsed() <= PROBE_AFTER + PROBE_TIMEOUT + 3 * TICK);
        }
    }
}
