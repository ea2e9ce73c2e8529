//! Serves the requests that arrive at the peer port and concern the whole node.

mod client_admission;
mod client_requests;
pub(crate) mod peer_answers;
