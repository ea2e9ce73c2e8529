//! The connection of a signing client to one replica. It sends the latest request, passes replies
//! on, and connects again after a failure.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    client::{Attempted, ClusterInfo, Response},
    codec::{Decode, DecodeError},
    pbft::{EpochProofs, Reply, Signed},
};
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};

use super::{
    config::ClientConfig,
    connection::{ConnectError, connect},
};
use crate::net::{
    keys::signed_calls::PROOFS_ATTEMPT,
    transport::{
        Item, Kind,
        client_handshake::Host,
        framed_connection::{Event, FramedConnection},
        put_item,
    },
};

/// The pause before the next attempt to connect.
const RECONNECT_AFTER: Duration = Duration::from_millis(250);

/// The interval of empty frames, which keep the connection open. The node answers each.
const PROBE_EVERY: Duration = Duration::from_secs(5);

pub(super) enum LinkEvent {
    Connected(String, Host),
    Failed(String, ConnectError),
    Reply(Signed<Reply>),
    Proofs(EpochProofs),
    /// The node at this address reports the addresses of the members.
    Members(String, ClusterInfo),
}

pub(super) struct ReplicaLink {
    pub(super) config: Arc<ClientConfig>,
    pub(super) address: String,
    pub(super) requests: watch::Receiver<Option<Attempted>>,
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
                    let Some(item) = self.requests.borrow_and_update().clone() else { continue };
                    let group = self.config.group;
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

    /// Passes on the replies, proofs and addresses in a frame. A node's refusals are ignored, since
    /// they have no signature.
    async fn on_frame(&self, mut frame: Bytes) -> Result<(), DecodeError> {
        while !frame.is_empty() {
            let item = Item::decode(&mut frame)?;
            let event = if item.kind == Kind::ClusterInfo {
                LinkEvent::Members(self.address.clone(), ClusterInfo::decode_all(item.bytes)?)
            } else if item.kind == Kind::Response
                && let Response { attempt, result: Ok(answered) } =
                    Response::decode_all(item.bytes)?
            {
                if attempt == PROOFS_ATTEMPT {
                    LinkEvent::Proofs(EpochProofs::decode_all(answered.reply)?)
                } else {
                    LinkEvent::Reply(Signed::decode_all(answered.reply)?)
                }
            } else {
                continue;
            };
            self.events.send(event).await.ok();
        }
        Ok(())
    }
}
