//! Accepts HTTP connections. actix-web's `HttpServer` is not used, because it cannot close a
//! connection that has stalled.

use std::{
    io,
    net::TcpListener,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use actix_http::{HttpService, Protocol};
use actix_service::{ServiceFactoryExt, fn_factory, fn_service};
use actix_web::{
    HttpRequest,
    dev::{Extensions, Server},
};
use rustls::ServerConfig;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsAcceptor;

use super::{
    auth,
    connections::{AllConnections, HttpConnections},
    deadline::{READ_TIME_LIMIT, Stream, TimedStream},
    origin,
    user_routes::{AppData, Router},
};
use crate::{
    config::table::HTTP_WORKERS,
    net::tls::Tls,
    node::{Shared, lifecycle::launch::HttpPorts},
    surroundings::keep_alive,
};

/// How long a TLS handshake may take.
const HANDSHAKE_TIME_LIMIT: Duration = Duration::from_secs(3);

/// Each step of a connection beyond the limit times out quickly, to leave room for health checks.
const SURPLUS_TIME_LIMIT: Duration = Duration::from_secs(1);

/// How long a client may go on sending after its last answer.
const CLOSE_TIME_LIMIT: Duration = Duration::from_secs(1);

/// Marks a connection to the cluster's listener without TLS, which is possible only on loopback.
struct Local;

/// Marks a connection to the public listener.
struct Public;

/// Returns whether a request is trusted for coming from this machine.
pub(super) fn is_local(request: &HttpRequest) -> bool {
    request.conn_data::<Local>().is_some()
}

pub(super) fn is_public(request: &HttpRequest) -> bool {
    request.conn_data::<Public>().is_some()
}

/// Serves HTTP for a node. Each port gets a server with its own threads and connections.
pub(crate) fn serve(ports: HttpPorts, node: Arc<Shared>) -> io::Result<Vec<Server>> {
    let connections = Arc::new(AllConnections {
        cluster: HttpConnections::new(ports.connections),
        public: HttpConnections::new(ports.connections),
    });
    let hosts = Arc::new(origin::Hosts(node.settings.http_hosts()));
    let data = AppData { node: node.into(), hosts, connections, is_public: false };
    let mut servers = Vec::new();
    if let Some(listener) = ports.cluster {
        servers.push(serve_on(listener, Acceptor::for_cluster(&data), data.clone())?);
    }
    if let Some(listener) = ports.public {
        let data = AppData { is_public: true, ..data };
        servers.push(serve_on(listener, Acceptor::for_public(&data), data)?);
    }
    Ok(servers)
}

fn serve_on(listener: TcpListener, acceptor: Acceptor, data: AppData) -> io::Result<Server> {
    let workers = data.node.settings.current().find(&HTTP_WORKERS);
    let workers = workers.map_or_else(default_workers, |workers| workers as usize);
    let connections = acceptor.permits.limit;
    let has_tls =
        matches!(acceptor.kind, ListenerKind::ClusterWithTls(..) | ListenerKind::PublicWithTls(_));
    let acceptor = Arc::new(acceptor);
    let service = move || {
        let data = data.clone();
        let http = HttpService::build()
            .client_disconnect_timeout(CLOSE_TIME_LIMIT)
            .on_connect_ext(|stream: &TimedStream, extensions| {
                *extensions = stream.data.take();
                extensions.insert(Rc::clone(&stream.deadline));
                extensions.insert(stream.hangup());
            })
            .finish(fn_factory(move || Router::new(data.clone(), has_tls)));
        let acceptor = Arc::clone(&acceptor);
        let accept = fn_service(move |stream: TcpStream| {
            let acceptor = Arc::clone(&acceptor);
            let peer = stream.peer_addr().ok();
            async move { Ok((acceptor.accept(stream).await?, Protocol::Http1, peer)) }
        });
        accept.and_then(http)
    };
    let server = Server::build().workers(workers).disable_signals().shutdown_timeout(2);
    // Some more connections are accepted, so that their requests can be refused with a message.
    let server =
        server.max_concurrent_connections((connections + connections / 8 + 1).div_ceil(workers));
    let mut server = server.listen("http", listener, service)?.run();
    // The first poll starts the server's threads. It must not wait for its turn on this thread,
    // where loading a restored state may take long.
    if let Poll::Ready(ended) = Pin::new(&mut server).poll(&mut Context::from_waker(Waker::noop()))
    {
        return Err(ended.err().unwrap_or_else(|| io::Error::other("the HTTP server has ended")));
    }
    Ok(server)
}

fn default_workers() -> usize {
    std::thread::available_parallelism().map_or(1, |cores| cores.get().min(16))
}

pub(super) fn https_acceptor(mut config: ServerConfig) -> TlsAcceptor {
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    TlsAcceptor::from(Arc::new(config))
}

struct Acceptor {
    kind: ListenerKind,
    permits: HttpConnections,
}

enum ListenerKind {
    Cluster,
    ClusterWithTls(Tls, TlsAcceptor),
    Public,
    PublicWithTls(TlsAcceptor),
}

impl Acceptor {
    fn for_cluster(AppData { node, connections, .. }: &AppData) -> Self {
        let kind = match &node.security.tls {
            Some(tls) if node.settings.current().serves_https() => {
                ListenerKind::ClusterWithTls(tls.clone(), https_acceptor(tls.server_config(false)))
            }
            Some(_) | None => ListenerKind::Cluster,
        };
        Self { kind, permits: connections.cluster.clone() }
    }

    fn for_public(AppData { node, connections, .. }: &AppData) -> Self {
        let kind = match &node.security.public_tls {
            Some(tls) => ListenerKind::PublicWithTls(https_acceptor(tls.server_config())),
            None => ListenerKind::Public,
        };
        Self { kind, permits: connections.public.clone() }
    }

    async fn accept(&self, stream: TcpStream) -> io::Result<TimedStream> {
        keep_alive(&stream);
        stream.set_nodelay(true).ok();
        let mut data = Extensions::new();
        let time_limit =
            if self.permits.assign(&mut data) { READ_TIME_LIMIT } else { SURPLUS_TIME_LIMIT };
        let handshake_limit = time_limit.min(HANDSHAKE_TIME_LIMIT);
        let stream: Pin<Box<dyn Stream>> = match &self.kind {
            ListenerKind::Cluster => {
                data.insert(Local);
                Box::pin(stream)
            }
            ListenerKind::ClusterWithTls(tls, acceptor) => {
                let stream = timeout(handshake_limit, acceptor.accept(stream)).await??;
                auth::note_certificate(tls, stream.get_ref().1, &mut data);
                Box::pin(stream)
            }
            ListenerKind::Public => {
                data.insert(Public);
                Box::pin(stream)
            }
            ListenerKind::PublicWithTls(acceptor) => {
                data.insert(Public);
                Box::pin(timeout(handshake_limit, acceptor.accept(stream)).await??)
            }
        };
        let stream = TimedStream::new(stream, time_limit);
        stream.data.set(data);
        Ok(stream)
    }
}
