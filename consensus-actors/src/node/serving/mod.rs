//! Serves the requests that arrive at the peer port and concern the whole node.

pub(crate) mod client_admission;
pub(crate) mod client_requests;
pub(crate) mod peer_answers;
