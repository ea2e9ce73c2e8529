//! The HTTP ports of a node whose data directory is empty. The node is alive, so that no supervisor
//! restarts it while an operator runs `init`, but it is not ready.

use std::{io, net::SocketAddr, time::Duration};

use actix_web::http::StatusCode;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

use super::{
    deadline::{READ_TIME_LIMIT, Stream},
    problem,
    server::https_acceptor,
};
use crate::{
    base::{
        error::{Code, Error, Result},
        runtime,
    },
    config::Settings,
    node::{
        access::security::Security,
        data_directory::founding,
        lifecycle::launch::{bind_error, bind_http},
    },
    surroundings::Surroundings,
};

/// How often the node looks whether its data or the mark of `init` has appeared.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// How much of a request is read.
const REQUEST_BYTES_MAX: u64 = 4 << 20;

/// Returns as soon as the node has data, or may found a cluster. It writes no file until then.
pub(crate) fn wait_for_data(settings: &Settings, surroundings: &Surroundings) -> Result {
    let directory = surroundings.path(&settings.data);
    let advice = format!("run `init --data {}` once", directory.display());
    let check = || founding::check(settings, &directory, &advice);
    let refusal = match check() {
        Err(refusal) if refusal.code() == Code::Config => refusal,
        checked => return checked,
    };
    let security = Security::open(settings)?;
    let reason = refusal.message();
    actix_rt::System::new().block_on(async {
        if let Some(address) = settings.http {
            let tls = security.tls.as_ref().filter(|_| settings.serves_https());
            listen(address, tls.map(|tls| https_acceptor(tls.server_config(false))), reason)?;
        }
        if let Some(address) = settings.public_http {
            let tls = security.public_tls.as_ref();
            let acceptor = tls.map(|tls| https_acceptor(tls.server_config()));
            listen(address, acceptor, "the node has not started")?;
        }
        tracing::error!(node = %settings.id, "the node waits, because {reason}");
        while check().is_err() {
            sleep(CHECK_INTERVAL).await;
        }
        Ok(())
    })
}

/// Answers the requests to a port, until the runtime ends.
fn listen(address: SocketAddr, tls: Option<TlsAcceptor>, reason: &str) -> Result {
    let listener = bind_http(address).and_then(TcpListener::from_std);
    let listener = listener.map_err(|error| bind_error(address, "HTTP", &error))?;
    let reason = reason.to_owned();
    runtime::spawn(async move {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                sleep(CHECK_INTERVAL).await;
                continue;
            };
            let answered = timeout(READ_TIME_LIMIT, answer(stream, tls.clone(), reason.clone()));
            runtime::spawn(async { drop(answered.await) });
        }
    });
    Ok(())
}

async fn answer(stream: TcpStream, tls: Option<TlsAcceptor>, reason: String) -> io::Result<()> {
    let stream: std::pin::Pin<Box<dyn Stream>> = match tls {
        Some(acceptor) => Box::pin(acceptor.accept(stream).await?),
        None => Box::pin(stream),
    };
    let mut stream = BufReader::new(stream.take(REQUEST_BYTES_MAX));
    let mut request_line = String::new();
    stream.read_line(&mut request_line).await?;
    let unavailable = StatusCode::SERVICE_UNAVAILABLE;
    let (status, content_type, body) = match request_line.split([' ', '?']).nth(1) {
        Some("/livez") => (StatusCode::OK, "text/plain", "ok\n".to_owned()),
        Some("/readyz") => (unavailable, "text/plain", format!("not ready: {reason}\n")),
        Some(_) | None => {
            let document = problem::document(&Error::new(Code::Starting, reason), unavailable);
            (unavailable, "application/problem+json", document)
        }
    };
    let length = body.len();
    let response = format!(
        "HTTP/1.1 {status}\r\ncontent-type: {content_type}\r\ncontent-length: {length}\r\n\
         connection: close\r\n\r\n{body}"
    );
    let writer = stream.get_mut().get_mut();
    writer.write_all(response.as_bytes()).await?;
    writer.shutdown().await?;
    // Closing a socket with unread bytes would reset it, and the client could lose the response.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}
