//! Serves the requests that arrive at the peer port and concern the whole node.

mod client_admission;
mod client_requests;
mod client_routes;
pub(crate) mod peer_answers;
