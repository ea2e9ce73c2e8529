//! A minimal client that only sends puts. A gRPC call is a POST over HTTP/2. Its body is a zero
//! byte for "not compressed", a length, and a message of Protocol Buffers.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use http::{HeaderMap, Method, Request, Version};
use tokio::net::TcpStream;

use crate::{Result, load::KEY_BYTES, put::Put};

/// The maximum number of clients per connection. With 64, etcd is a tenth slower.
const CLIENTS_PER_CONNECTION: usize = 256;

/// The maximum number of concurrent calls per connection, until the server sends its own limit.
const MAX_CALLS: usize = 8_192;

/// The maximum number of bytes in unread, almost empty frames. Answers are such frames. The limit
/// is more than all clients can cause. The default of `h2` is lower, as a protection against
/// attacks.
const DATA_FRAME_BUDGET: usize = 1 << 30;

/// The tags of the key and the value in `PutRequest`: fields 1 and 2, each with a length.
const KEY: u8 = 0x0a;
const VALUE: u8 = 0x12;

/// The connections to a server, and the request head that all calls use.
#[derive(Clone)]
pub(super) struct Client {
    connections: Arc<[SendRequest<Bytes>]>,
    next: Arc<AtomicUsize>,
    head: Request<()>,
}

/// A connection, for one call.
pub(super) struct Call {
    connection: SendRequest<Bytes>,
    head: Request<()>,
}

impl Client {
    /// Connects to a server, with enough connections for this number of clients.
    ///
    /// # Errors
    /// If the server does not speak HTTP/2.
    pub(super) async fn connect(server: SocketAddr, clients: usize) -> Result<Self> {
        let mut connections = Vec::new();
        for _ in 0..clients.div_ceil(CLIENTS_PER_CONNECTION) {
            let stream = TcpStream::connect(server).await?;
            stream.set_nodelay(true)?;
            let mut builder = Builder::new();
            builder.data_frame_budget(DATA_FRAME_BUDGET).initial_max_send_streams(MAX_CALLS);
            let (connection, driver) = builder.handshake(stream).await?;
            tokio::spawn(driver);
            connections.push(connection);
        }
        let head = Request::builder()
            .version(Version::HTTP_2)
            .method(Method::POST)
            .uri(format!("http://{server}/etcdserverpb.KV/Put"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        Ok(Self { connections: connections.into(), next: Arc::default(), head })
    }

    /// Returns a connection for the next call. The connections take turns.
    pub(super) fn next(&self) -> Call {
        let number = self.next.fetch_add(1, Ordering::Relaxed) % self.connections.len();
        Call { connection: self.connections[number].clone(), head: self.head.clone() }
    }
}

impl Call {
    /// Sends a put, and waits for the answer.
    ///
    /// # Errors
    /// If the connection is lost, or etcd refuses the put.
    pub(super) async fn put(self, put: &Put) -> Result {
        let mut connection = self.connection.ready().await?;
        let (answer, mut body) = connection.send_request(self.head, false)?;
        body.send_data(message(put), true)?;
        let (head, mut body) = answer.await?.into_parts();
        while let Some(bytes) = body.data().await {
            body.flow_control().release_capacity(bytes?.len())?;
        }
        // The answer to a refused call has no body. Its status is in the head.
        let trailers = body.trailers().await?.unwrap_or(head.headers);
        check_status(&trailers)
    }
}

fn check_status(trailers: &HeaderMap) -> Result {
    match trailers.get("grpc-status") {
        Some(status) if status == "0" => Ok(()),
        _ => Err(format!("etcd refused a put: {trailers:?}").into()),
    }
}

/// Returns the body of a call.
fn message(put: &Put) -> Bytes {
    let (key, value) = put.0.split_at(KEY_BYTES);
    let length = 2 + key.len() + 2 + value.len();
    let mut bytes = Vec::with_capacity(5 + length);
    bytes.push(0);
    bytes.extend_from_slice(&(length as u32).to_be_bytes());
    for (field, content) in [(KEY, key), (VALUE, value)] {
        // Lengths below 128 take one byte.
        bytes.extend_from_slice(&[field, content.len() as u8]);
        bytes.extend_from_slice(content);
    }
    bytes.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the body of a call is a valid `PutRequest` of Protocol Buffers.
    /// Method: decode it by hand.
    #[test]
    fn message_is_a_put_request() {
        let put = Put::of(7);
        let bytes = message(&put);
        assert_eq!(bytes[..5], [0, 0, 0, 0, 84]);
        assert_eq!(bytes[5..7], [KEY, 16]);
        assert_eq!(bytes[7..23], put.0[..16]);
        assert_eq!(bytes[23..25], [VALUE, 64]);
        assert_eq!(bytes[25..], put.0[16..]);
    }
}
