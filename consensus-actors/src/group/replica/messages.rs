//! Messages to the actor of a replica. Their actix result is always `()`.

use actix::Message;
use consensus_core::{
    Index, NodeId,
    client::{Attempted, Response},
};
use tokio::sync::oneshot;

use super::requester::Origin;
use crate::group::role::Decision;

/// Requests how far the log of each follower is known to match.
pub(crate) struct FollowerProgress(pub(crate) oneshot::Sender<Vec<(NodeId, Index)>>);

/// Decisions of the protocol, in order.
pub(crate) struct Decisions(pub(crate) Vec<Decision>);

/// Requests of callers outside this node.
pub(crate) struct Requests(pub(crate) Origin, pub(crate) Vec<Attempted>);

/// Answers to requests that were sent to a peer.
pub(crate) struct Responses(pub(crate) Vec<Response>);

/// A tick of the clock.
pub(crate) struct Tick;

/// The trace context of a command that a peer has taken.
pub(crate) struct TraceContext(pub(crate) bytes::Bytes);

/// Starts the calls that came as messages. The actor sends this message to itself, so messages that
/// already wait are handled first.
pub(super) struct StartCalls;

macro_rules! messages {
    ($($message:ty),+ $(,)?) => {
        $(impl Message for $message {
            type Result = ();
        })+
    };
}

pub(super) use messages;

messages!(TraceContext, Decisions, FollowerProgress, Requests, Responses, Tick, StartCalls);
