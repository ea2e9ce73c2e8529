//! Requests from one node to another, and their answers. Either may be lost.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{GroupId, NodeId, codec::DecodeError, msgpack::read_value, sorted::SortedMap};
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use tokio::{sync::oneshot, time::timeout};

use super::{Item, Kind, Links};
use crate::base::sync::lock;

/// A request or an answer with the number that connects them.
#[derive(Serialize, Deserialize)]
struct Numbered<T> {
    number: u64,
    content: T,
}

/// The requests that nodes send under one id.
pub(crate) struct Requests {
    address: GroupId,
    links: Links,
    numbers: AtomicU64,
    waiting: Mutex<SortedMap<(u64, NodeId), oneshot::Sender<Bytes>>>,
}

/// The way back to the sender of a request.
pub(crate) struct ReplyTo {
    address: GroupId,
    links: Links,
    peer: NodeId,
    number: u64,
}

/// Removes a request whose caller has given up.
struct Waiting<'a>(&'a Requests, (u64, NodeId));

impl Requests {
    /// `first_number` must differ from the numbers of the node's former processes.
    pub(crate) fn new(address: GroupId, links: Links, first_number: u64) -> Self {
        Self { address, links, numbers: AtomicU64::new(first_number), waiting: Mutex::default() }
    }

    /// Sends a request once, and waits for the answer without a limit. Returns `None` if the answer
    /// cannot be read.
    pub(crate) async fn ask<A: DeserializeOwned>(
        &self,
        peer: NodeId,
        request: &impl Serialize,
    ) -> Option<A> {
        Some(read(&self.exchange(peer, request).await?).ok()?.content)
    }

    /// Does what [`Self::ask`] does, but also returns `None` if no answer arrives within `limit`.
    pub(crate) async fn ask_within<A: DeserializeOwned>(
        &self,
        peer: NodeId,
        request: &impl Serialize,
        limit: Duration,
    ) -> Option<A> {
        let answer = timeout(limit, self.exchange(peer, request)).await.ok()??;
        Some(read(&answer).ok()?.content)
    }

    /// Sends a request that needs no answer.
    pub(crate) fn tell(&self, peer: NodeId, request: &impl Serialize) {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        self.links.send(peer, vec![item(self.address, Kind::Request, number, request)]);
    }

    /// Returns the encoded answer, so that the waiting is not compiled for each type of answer.
    async fn exchange(&self, peer: NodeId, request: &impl Serialize) -> Option<Bytes> {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        let (answer, answered) = oneshot::channel();
        lock(&self.waiting).insert((number, peer), answer);
        let _waiting = Waiting(self, (number, peer));
        self.links.send(peer, vec![item(self.address, Kind::Request, number, request)]);
        answered.await.ok()
    }

    /// Takes an item of a peer. Passes an answer to its caller, and returns a request.
    pub(crate) fn receive<R: DeserializeOwned>(
        &self,
        peer: NodeId,
        Item { kind, bytes, .. }: Item,
    ) -> Result<Option<(R, ReplyTo)>, DecodeError> {
        if kind == Kind::Request {
            let Numbered { number, content } = read(&bytes)?;
            let address = self.address;
            let links = self.links.clone();
            return Ok(Some((content, ReplyTo { address, links, peer, number })));
        }
        if kind != Kind::Response {
            return Err(DecodeError::Invalid("item of a peer"));
        }
        let number = read::<IgnoredAny>(&bytes)?.number;
        if let Some(answer) = lock(&self.waiting).remove(&(number, peer)) {
            answer.send(bytes).ok();
        }
        Ok(None)
    }
}

impl ReplyTo {
    pub(crate) fn send(self, answer: &impl Serialize) {
        self.links.send(self.peer, vec![item(self.address, Kind::Response, self.number, answer)]);
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        lock(&self.0.waiting).remove(&self.1);
    }
}

fn item(group: GroupId, kind: Kind, number: u64, content: &impl Serialize) -> Item {
    let bytes = rmp_serde::to_vec_named(&Numbered { number, content });
    Item { group, kind, bytes: bytes.expect("these types can be encoded").into() }
}

fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<Numbered<T>, DecodeError> {
    read_value(bytes).map_err(|_| DecodeError::Invalid("request or answer of a peer"))
}
