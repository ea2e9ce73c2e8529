//! Puts TLS on a connection, before the handshake of nodes or clients.

use std::{
    io::{self, Cursor},
    sync::Arc,
    time::Duration,
};

use rustls::{Side, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, join, split},
    time::{sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::stream::Stream;
use crate::{
    config::choices::TlsMode,
    net::tls::{RELOAD_EVERY, Tls},
    surroundings::network::{Connection, Network},
};

/// How long a caller may take for the handshake of TLS.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to nodes over a network, with TLS if the process has credentials.
pub(crate) struct Dialer {
    network: Arc<dyn Network>,
    tls: Option<Tls>,
}

impl Dialer {
    pub(crate) fn new(network: Arc<dyn Network>, tls: Option<&Tls>) -> Arc<Self> {
        let tls = tls.filter(|tls| tls.mode != TlsMode::Off).cloned();
        Arc::new(Self { network, tls })
    }

    /// Connects to the node that listens on `address`, which is `HOST:PORT`.
    pub(crate) async fn dial(&self, address: &str) -> io::Result<Stream> {
        self.secure(|| self.network.dial(address)).await
    }

    /// Connects for another node, which runs its own TLS over the connection.
    pub(super) async fn dial_without_tls(&self, address: &str) -> io::Result<Connection> {
        self.network.dial(address).await
    }

    /// Runs TLS over the connection that `connect` makes, if the process has credentials.
    pub(super) async fn secure<F>(&self, connect: impl Fn() -> F) -> io::Result<Stream>
    where
        F: Future<Output = io::Result<Connection>>,
    {
        let connection = connect().await?;
        let Some(tls) = &self.tls else { return Ok(connection.into()) };
        // Clients have no task that watches the files. Nodes report the error in theirs.
        tls.reload().ok();
        let name = ServerName::try_from("node").expect("this is a DNS name");
        let connector = TlsConnector::from(Arc::new(tls.client_config()));
        let Connection { read, write } = connection;
        match connector.connect(name, join(read, write)).await {
            Ok(stream) => into_stream(stream.into(), tls, Side::Server),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                Err(io::Error::other(format!("TLS: {error}; compare ca.crt on both sides")))
            }
            // A node without TLS closes the connection.
            Err(_) if tls.mode == TlsMode::Optional => Ok(connect().await?.into()),
            Err(error) => {
                Err(io::Error::other(format!("no answer to TLS ({error}); set `tls.dir` there")))
            }
        }
    }
}

/// Completes the handshake of TLS if the caller begins one.
pub(super) async fn accept(stream: Stream, tls: Option<&Tls>) -> io::Result<Stream> {
    let Some(tls) = tls.filter(|tls| tls.mode != TlsMode::Off) else { return Ok(stream) };
    let Stream { mut read, write, .. } = stream;
    let accepted = async {
        let mut first = [0; 3];
        read.read_exact(&mut first).await?;
        let read = Cursor::new(first).chain(read);
        // A plain greeting begins with its length, whose third byte is zero.
        match (first, tls.mode) {
            ([0x16, 3, 1..=4], _) => {
                let acceptor = TlsAcceptor::from(Arc::new(tls.server_config(true)));
                into_stream(acceptor.accept(join(read, write)).await?.into(), tls, Side::Client)
            }
            (_, TlsMode::Required) => {
                Err(io::Error::other("the caller does not use TLS; set `tls.dir` there"))
            }
            (_, TlsMode::Optional | TlsMode::Off) => {
                Ok(Stream { read: Box::new(read), write, secured: None })
            }
        }
    };
    timeout(HANDSHAKE_TIMEOUT, accepted).await?
}

fn into_stream(
    stream: TlsStream<impl AsyncRead + AsyncWrite + Send + Unpin + 'static>,
    tls: &Tls,
    other_side: Side,
) -> io::Result<Stream> {
    let certificate =
        stream.get_ref().1.peer_certificates().and_then(|chain| tls.identify(chain, other_side));
    let certificate =
        certificate.ok_or_else(|| io::Error::other("its certificate cannot be read"))?;
    if other_side == Side::Server && certificate.node.is_none() {
        return Err(io::Error::other("its certificate names no node; check `tls.node_name`"));
    }
    let (read, write) = split(stream);
    Ok(Stream {
        read: Box::new(read),
        write: Box::new(write),
        secured: Some(Arc::new((tls.clone(), certificate))),
    })
}

/// Returns a future that ends when the certificate of the other end is no longer trusted.
pub(super) fn distrusted(stream: &Stream) -> impl Future<Output = io::Error> + use<> {
    let secured = stream.secured.clone();
    async move {
        let Some((tls, certificate)) = secured.as_deref() else {
            return std::future::pending().await;
        };
        while tls.trusts(certificate) {
            sleep(RELOAD_EVERY).await;
        }
        io::Error::other("its certificate has expired, or its authority is no longer trusted")
    }
}
