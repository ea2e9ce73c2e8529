//! The network of this machine.

use std::{
    io,
    net::SocketAddr,
    task::{Context, Poll, ready},
    time::Duration,
};

use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::BufReader,
    net::{TcpListener, TcpStream},
};

use super::network::{Connection, Dialing, Listener, Network};

/// The size of the read buffer. Many frames are short, and reading a header should not need a
/// system call.
const READ_BYTES: usize = 32 << 10;

/// The kernel takes no more data while so much is unsent. Otherwise megabytes could wait there,
/// where no heartbeat can pass them. Data in transit does not count.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 8 << 10;

/// A connection to a machine that is gone ends after a minute.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

/// TCP, which is the default [`Network`]. A host name is resolved at each attempt to connect, since
/// it may have come to mean another machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tcp;

impl Network for Tcp {
    fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>> {
        let bound = std::net::TcpListener::bind(address)?;
        bound.set_nonblocking(true)?;
        Ok(Box::new(TcpPort::Bound(bound)))
    }

    fn dial(&self, address: &str) -> Dialing {
        let address = address.to_owned();
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(into_connection(stream))
        })
    }
}

/// A port is bound before the node's runtime exists, and registers with it at its first use.
enum TcpPort {
    Bound(std::net::TcpListener),
    Registered(TcpListener),
}

impl Listener for TcpPort {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connection, SocketAddr)>> {
        let listener = match self {
            Self::Registered(listener) => listener,
            Self::Bound(bound) => {
                *self = Self::Registered(TcpListener::from_std(bound.try_clone()?)?);
                return self.poll_accept(cx);
            }
        };
        let (stream, address) = ready!(listener.poll_accept(cx))?;
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%address, %error, "cannot set TCP_NODELAY");
        }
        Poll::Ready(Ok((into_connection(stream), address)))
    }
}

fn into_connection(stream: TcpStream) -> Connection {
    keep_alive(&stream);
    #[cfg(target_os = "linux")]
    if let Err(error) = SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX) {
        tracing::debug!(%error, "cannot set TCP_NOTSENT_LOWAT");
    }
    let (read, write) = stream.into_split();
    Connection::new(BufReader::with_capacity(READ_BYTES, read), write)
}

/// Turns TCP keepalive on.
pub(crate) fn keep_alive(stream: &TcpStream) {
    if let Err(error) = SockRef::from(stream).set_tcp_keepalive(&KEEPALIVE) {
        tracing::debug!(%error, "cannot set TCP keepalive");
    }
}
