//! A client's connection to a node: connecting, greeting and receiving.

use std::{io, pin::Pin, sync::Arc, time::Duration};

use tokio::time::timeout;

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

/// The client's connection. There is one at a time.
#[allow(clippy::large_enum_variant, reason = "a client has one, and it is mostly up")]
pub(super) enum Connection {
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
    Connected(Box<FramedConnection>, Host),
    ConnectFailed(ConnectError),
    Io(io::Result<framed_connection::Event>),
}

impl Connection {
    /// Waits for the next event. The returned future can be dropped without losing an event.
    pub(super) async fn next(&mut self) -> Event {
        match self {
            Self::Down => std::future::pending().await,
            Self::Connecting(attempt) => match attempt.await {
                Ok((framed, host)) => Event::Connected(Box::new(framed), host),
                Err(error) => Event::ConnectFailed(error),
            },
            Self::Up(framed, _) => Event::Io(framed.next(true).await),
        }
    }

    /// Returns the connection if a frame may be written to it.
    pub(super) fn writable(&mut self) -> Option<&mut FramedConnection> {
        match self {
            Self::Up(framed, _) if !framed.is_writing() => Some(framed),
            Self::Up(..) | Self::Down | Self::Connecting(_) => None,
        }
    }
}

/// Connects to the node at `address` and greets it.
pub(super) fn connect(
    network: &Arc<Dialer>,
    address: String,
    greeting: &Greeting,
) -> ConnectFuture {
    let network = Arc::clone(network);
    let greeting = greeting.clone();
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
    pub(super) fn unreachable(error: &io::Error) -> Self {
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
