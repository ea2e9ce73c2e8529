//! The connection of a signing client to one replica. It sends the latest request, passes replies
//! on, and connects again after a failure.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    client::{Attempt, Attempted, Request, Response},
    codec::{Decode, DecodeError},
    pbft::{Reply, Signed},
};
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};

use super::{
    config::ClientConfig,
    connection::{ConnectError, connect},
};
use crate::net::transport::{
    Item, Kind,
    client_handshake::Host,
    framed_connection::{Event, FramedConnection},
    put_item,
};

/// The pause before the next attempt to connect.
const RECONNECT_AFTER: Duration = Duration::from_millis(250);

/// The interval of empty frames, which keep the connection open. The node answers each.
const PROBE_EVERY: Duration = Duration::from_secs(5);

pub(super) enum LinkEvent {
    Connected(String, Host),
    Failed(String, ConnectError),
    Reply(Signed<Reply>),
}

pub(super) struct ReplicaLink {
    pub(super) config: Arc<ClientConfig>,
    pub(super) address: String,
    pub(super) requests: watch::Receiver<Bytes>,
    pub(super) events: mpsc::Sender<LinkEvent>,
}

impl ReplicaLink {
    /// Runs until the client's task aborts it.
    pub(super) async fn run(mut self) {
        loop {
            let error =
                match connect(&self.config.network, self.address.clone(), &self.config.greeting)
                    .await
                {
                    Ok((framed, host)) => {
                        self.events
                            .send(LinkEvent::Connected(self.address.clone(), host))
                            .await
                            .ok();
                        ConnectError::unreachable(&self.serve(framed).await)
                    }
                    Err(error) => error,
                };
            self.events.send(LinkEvent::Failed(self.address.clone(), error)).await.ok();
            sleep(RECONNECT_AFTER).await;
        }
    }

    /// Uses a connection until it fails.
    async fn serve(&mut self, mut framed: FramedConnection) -> io::Error {
        let mut probes = tokio::time::interval(PROBE_EVERY);
        loop {
            let is_writing = framed.is_writing();
            tokio::select! {
                biased;
                Ok(()) = self.requests.changed(), if !is_writing => {
                    let request = Request::Propose(self.requests.borrow_and_update().clone());
                    let group = self.config.group;
                    let item = Attempted { attempt: Attempt(0), request };
                    framed.write_frame(|body| put_item(body, group, Kind::Request, &item));
                }
                event = framed.next(true) => match event {
                    Ok(Event::Received(frame)) => {
                        if let Err(error) = self.on_frame(frame).await {
                            return io::Error::new(io::ErrorKind::InvalidData, error);
                        }
                    }
                    Ok(Event::Written) => {}
                    Ok(Event::Ended) => return io::ErrorKind::ConnectionReset.into(),
                    Err(error) => return error,
                },
                _ = probes.tick() => {
                    if framed.last_received().elapsed() > 2 * PROBE_EVERY {
                        return io::ErrorKind::TimedOut.into();
                    }
                    if !framed.is_writing() {
                        framed.write_frame(|_| {});
                    }
                }
            }
        }
    }

    /// Passes on the replies in a frame. All that a single node says without a signature is
    /// ignored.
    async fn on_frame(&self, mut frame: Bytes) -> Result<(), DecodeError> {
        while !frame.is_empty() {
            let item = Item::decode(&mut frame)?;
            if item.kind == Kind::Response
                && let Ok(answered) = Response::decode_all(item.bytes)?.result
            {
                self.events.send(LinkEvent::Reply(Signed::decode_all(answered.reply)?)).await.ok();
            }
        }
        Ok(())
    }
}
