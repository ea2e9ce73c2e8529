//! The source of connections: TCP, or a network in memory in tests.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use consensus_core::NodeId;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncWrite, BufReader},
    net::{TcpListener, TcpStream},
};

use super::peer_rejection::{Cause, PeerRejection};
use crate::net::tls::{PeerCertificate, Tls};

/// A connection. Its two halves are used separately.
pub(crate) struct Stream {
    pub(crate) read: Box<dyn AsyncRead + Send + Unpin>,
    pub(crate) write: Box<dyn AsyncWrite + Send + Unpin>,
    /// With TLS: the credentials of this end, and the certificate of the other.
    pub(crate) secured: Option<Arc<(Tls, PeerCertificate)>>,
}

impl Stream {
    pub(super) fn certificate(&self) -> Option<&PeerCertificate> {
        self.secured.as_deref().map(|(_, certificate)| certificate)
    }

    /// Checks that the other end is the node that it claims to be, if it has a certificate.
    pub(super) fn check_node(&self, claimed: NodeId) -> Result<(), PeerRejection> {
        let Some(other) = self.certificate().filter(|it| it.node != Some(claimed)) else {
            return Ok(());
        };
        let reason = format!(
            "the certificate of {:?} does not name {claimed}; check --peers and `tls.dir`",
            other.name()
        );
        Err(PeerRejection::new(Cause::Mistaken, reason))
    }
}

/// A connection attempt.
pub(crate) type Dialing = Pin<Box<dyn Future<Output = io::Result<Stream>> + Send>>;

/// Connects to peers.
pub(crate) trait Network: Send + Sync {
    /// Connects to the peer that listens on `address`, as HOST:PORT. A host name is resolved at
    /// each attempt, since it may have come to mean another machine.
    fn dial(&self, address: &str) -> Dialing;
}

/// The incoming connections of peers.
pub(crate) trait Incoming: Send {
    /// Accepts the next connection. Returns it with the address that it comes from.
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, SocketAddr)>>;
}

/// No network: every connection attempt fails.
pub(crate) struct NoNetwork;

impl Network for NoNetwork {
    fn dial(&self, address: &str) -> Dialing {
        let reason = format!("{address} cannot be reached: this cluster runs in one process");
        Box::pin(std::future::ready(Err(io::Error::new(io::ErrorKind::Unsupported, reason))))
    }
}

/// The operating system's network.
pub(crate) struct Tcp;

impl Network for Tcp {
    fn dial(&self, address: &str) -> Dialing {
        let address = address.to_owned();
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(split(stream))
        })
    }
}

impl Incoming for TcpListener {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, SocketAddr)>> {
        let (stream, address) = ready!(Self::poll_accept(self, cx))?;
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%address, %error, "cannot set TCP_NODELAY");
        }
        Poll::Ready(Ok((split(stream), address)))
    }
}

/// The size of the read buffer. Many frames are short, and reading a header should not need a
/// system call.
const READ_BYTES: usize = 32 << 10;

fn split(stream: TcpStream) -> Stream {
    keep_alive(&stream);
    let (read, write) = stream.into_split();
    Stream {
        read: Box::new(BufReader::with_capacity(READ_BYTES, read)),
        write: Box::new(write),
        secured: None,
    }
}

/// A connection to a machine that is gone ends after a minute.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

/// Turns TCP keepalive on.
pub(crate) fn keep_alive(stream: &TcpStream) {
    if let Err(error) = SockRef::from(stream).set_tcp_keepalive(&KEEPALIVE) {
        tracing::debug!(%error, "cannot set TCP keepalive");
    }
}
