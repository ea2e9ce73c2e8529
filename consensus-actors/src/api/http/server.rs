//! Accepts HTTP connections. actix-web's `HttpServer` is not used, because it cannot close a
//! connection that has stalled.

use std::{io, net::TcpListener, pin::Pin, rc::Rc, sync::Arc, time::Duration};

use actix_http::{HttpService, Protocol};
use actix_service::{ServiceFactoryExt, fn_factory, fn_service};
use actix_web::{
    HttpRequest,
    dev::{Extensions, Server},
    web,
};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsAcceptor;

use super::{
    auth,
    connections::HttpConnections,
    deadline::{READ_TIME_LIMIT, Stream, TimedStream},
    origin,
    user_routes::{AppData, Router},
};
use crate::{config::table::HTTP_WORKERS, net::tls::Tls, node::Shared, surroundings::keep_alive};

/// How long a TLS handshake may take.
const HANDSHAKE_TIME_LIMIT: Duration = Duration::from_secs(3);

/// The time for each step of a connection beyond the limit. Health checks need its place.
const SURPLUS_TIME_LIMIT: Duration = Duration::from_secs(1);

/// How long a client may go on sending after its last answer.
const CLOSE_TIME_LIMIT: Duration = Duration::from_secs(1);

/// Marks a connection without TLS.
struct Plain;

/// Returns whether a request has come over TLS.
pub(super) fn is_secure(request: &HttpRequest) -> bool {
    request.conn_data::<Plain>().is_none()
}

/// Serves HTTP for a node on `listener`, with up to `connections` connections at once.
pub(crate) fn serve(
    listener: TcpListener,
    connections: usize,
    node: Arc<Shared>,
) -> io::Result<Server> {
    let tls = match node.security.tls.clone() {
        Some(tls) if node.settings.current().serves_https() => {
            let mut config = tls.server_config(false);
            config.alpn_protocols = vec![b"http/1.1".to_vec()];
            Some((tls, TlsAcceptor::from(Arc::new(config))))
        }
        Some(_) | None => None,
    };
    let hosts = Arc::new(origin::Hosts(node.settings.http_hosts()));
    let permits = web::Data::new(HttpConnections::new(connections));
    let workers = node
        .settings
        .current()
        .find(&HTTP_WORKERS)
        .map_or_else(default_workers, |workers| workers as usize);
    let data = AppData { node, hosts, permits: permits.clone() };
    let acceptor = Arc::new(Acceptor { tls, permits });
    let service = move || {
        let data = data.clone();
        let http = HttpService::build()
            .client_disconnect_timeout(CLOSE_TIME_LIMIT)
            .on_connect_ext(|stream: &TimedStream, data| {
                *data = stream.data.take();
                data.insert(Rc::clone(&stream.deadline));
            })
            .finish(fn_factory(move || Router::new(data.clone())));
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
    Ok(server.listen("http", listener, service)?.run())
}

fn default_workers() -> usize {
    std::thread::available_parallelism().map_or(1, |cores| cores.get().min(16))
}

struct Acceptor {
    tls: Option<(Tls, TlsAcceptor)>,
    permits: web::Data<HttpConnections>,
}

impl Acceptor {
    async fn accept(&self, stream: TcpStream) -> io::Result<TimedStream> {
        keep_alive(&stream);
        stream.set_nodelay(true).ok();
        let mut data = Extensions::new();
        let time_limit =
            if self.permits.assign(&mut data) { READ_TIME_LIMIT } else { SURPLUS_TIME_LIMIT };
        let stream: Pin<Box<dyn Stream>> = match &self.tls {
            Some((tls, acceptor)) => {
                let handshake =
                    timeout(time_limit.min(HANDSHAKE_TIME_LIMIT), acceptor.accept(stream));
                let stream = handshake.await??;
                auth::note_certificate(tls, stream.get_ref().1, &mut data);
                Box::pin(stream)
            }
            None => {
                data.insert(Plain);
                Box::pin(stream)
            }
        };
        let stream = TimedStream::new(stream, time_limit);
        stream.data.set(data);
        Ok(stream)
    }
}
