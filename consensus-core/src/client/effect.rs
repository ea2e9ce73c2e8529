//! The effects of a client, which its host carries out.

use super::{Answered, Attempt, CallError, CallId, Request};
use crate::contract::membership::voters::NodeId;

/// An action that the client's host must carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientEffect<W = ()> {
    /// Send a request to the replica on `to`, which may be the local one.
    Request {
        /// The node.
        to: NodeId,
        /// The id that the answer repeats.
        attempt: Attempt,
        /// The call of this attempt. It may be the client's own one, which opens a session.
        call: CallId,
        /// The request.
        request: Request,
    },
    /// Answer the caller. The call is over.
    Finish {
        /// The call.
        call: CallId,
        /// The caller.
        caller: W,
        /// The reply, or the reason why there is none.
        result: Result<Answered, CallError>,
    },
}
