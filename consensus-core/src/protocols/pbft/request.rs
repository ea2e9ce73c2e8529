//! The requests of clients, and batches of them.

use std::sync::Arc;

use bytes::Bytes;

use super::keys::{Digest, KeyId, Signature};
use crate::base::{codec::Encode, time::WallTime};

/// The maximum size of a request, and of a batch: the longest command, and room for its envelope.
pub const REQUEST_BYTES_MAX: usize = (1 << 20) + (64 << 10);

/// The bytes that a request counts for without its operations.
const REQUEST_OVERHEAD: usize = 256;

/// The bytes that an operation counts for in addition to its length.
const OPERATION_OVERHEAD: usize = 64;

/// One run of a client. Several processes may share a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientId {
    /// The key that signs the requests.
    pub key: KeyId,
    /// A number that no other run with this key uses.
    pub instance: u64,
}

/// The calls that a client sends under one signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestBody {
    /// The client.
    pub client: ClientId,
    /// The number of the request, from 1. A client has one request in flight.
    pub number: u64,
    /// The client's clock when it signed the request, or the time in the log if that was later.
    pub time: WallTime,
    /// The commands, each in its envelope.
    pub commands: Vec<Bytes>,
    /// The queries of a remote client. All replicas answer them after the commands.
    pub queries: Vec<Bytes>,
    /// Whether a replica requests a checkpoint.
    pub wants_checkpoint: bool,
}

impl RequestBody {
    /// Creates a request without operations.
    pub fn new(client: ClientId, number: u64, time: WallTime) -> Self {
        Self {
            client,
            number,
            time,
            commands: Vec::new(),
            queries: Vec::new(),
            wants_checkpoint: false,
        }
    }

    /// Returns the digest.
    pub fn digest(&self) -> Digest {
        Digest::of("request", &[&self.encoded()])
    }

    /// Returns the size for limits. The encoding is shorter.
    pub(super) fn size(&self) -> usize {
        let operations = self.commands.iter().chain(&self.queries);
        let sizes = operations.map(|operation| operation.len() + OPERATION_OVERHEAD);
        REQUEST_OVERHEAD + sizes.sum::<usize>()
    }
}

/// Returns how many operations of these lengths fit into a request of `bytes_max`.
pub(super) fn count_fitting(lengths: impl IntoIterator<Item = usize>, bytes_max: usize) -> usize {
    let mut bytes = REQUEST_OVERHEAD;
    let fits = |length: &usize| {
        bytes += length + OPERATION_OVERHEAD;
        bytes <= bytes_max
    };
    lengths.into_iter().take_while(fits).count()
}

/// A request with its client's signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The request.
    pub body: Arc<RequestBody>,
    /// The signature.
    pub signature: Signature,
}

/// The requests at one position, in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The primary's clock. Commands see this time.
    pub time: WallTime,
    /// The requests.
    pub requests: Vec<Request>,
}

impl Batch {
    /// Returns the digest, which covers the time, the signed requests and their order (PBFT-P21).
    pub fn digest(&self) -> Digest {
        Digest::of("batch", &[&self.encoded()])
    }

    /// Returns the digest of the null request, which executes as nothing. No batch has it
    /// (PBFT-P18).
    pub fn null() -> Digest {
        Digest::of("null", &[])
    }

    pub(super) fn size(&self) -> usize {
        self.requests.iter().map(|request| request.body.size()).sum()
    }
}
