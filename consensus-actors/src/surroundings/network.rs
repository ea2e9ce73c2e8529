//! The interface through which nodes and clients connect to each other.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite};

/// A network that carries the connections between nodes, and those of clients from `connect`.
///
/// Give one to [`NodeBuilder::network`](crate::NodeBuilder::network) and to
/// [`Connecting::network`](crate::Connecting::network) to use a tunnel, to keep a cluster in one
/// process, or to inject faults. The default is [`Tcp`](super::Tcp). The HTTP port does not use
/// this network.
///
/// A connection must deliver its bytes in order and without gaps, but it may end or stall at any
/// moment. The node notices that by its own timeouts, and connects again. If TLS is configured, the
/// node runs it on top of each connection, so the network sees only encrypted bytes.
pub trait Network: Send + Sync + 'static {
    /// Opens the node's peer port. It is called once, when the node starts, and possibly outside
    /// of a tokio runtime. The port must be free again when the listener is dropped.
    fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>>;

    /// Connects to the node at `address`, which is `HOST:PORT` as that node advertises it. The
    /// future runs on a tokio runtime. It need not time out, and may be dropped at any moment.
    fn dial(&self, address: &str) -> Dialing;
}

/// An attempt to connect.
pub type Dialing = Pin<Box<dyn Future<Output = io::Result<Connection>> + Send>>;

/// An open port of a [`Network`].
pub trait Listener: Send {
    /// Accepts the next connection, and returns it with the address that it comes from. That
    /// address appears only in the log. The method is called on the node's tokio runtime. After an
    /// error, it is called again.
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connection, SocketAddr)>>;
}

/// One end of a connection.
pub struct Connection {
    pub(crate) read: Box<dyn AsyncRead + Send + Unpin>,
    pub(crate) write: Box<dyn AsyncWrite + Send + Unpin>,
}

impl Connection {
    /// Creates a connection from its two directions. The other end must read the end of the stream,
    /// or get an error, once both are dropped. `read` should be buffered, because many reads are
    /// only a few bytes long.
    pub fn new(
        read: impl AsyncRead + Send + Unpin + 'static,
        write: impl AsyncWrite + Send + Unpin + 'static,
    ) -> Self {
        Self { read: Box::new(read), write: Box::new(write) }
    }

    /// Returns the two directions, so that a network can wrap the connections of another one.
    pub fn into_parts(self) -> (impl AsyncRead + Send + Unpin, impl AsyncWrite + Send + Unpin) {
        (self.read, self.write)
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

/// The network of a cluster in one process, whose nodes need no connections.
pub(crate) struct NoNetwork;

impl Network for NoNetwork {
    fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn dial(&self, address: &str) -> Dialing {
        let reason = format!("{address} cannot be reached: this cluster runs in one process");
        Box::pin(std::future::ready(Err(io::Error::new(io::ErrorKind::Unsupported, reason))))
    }
}
