//! The network between nodes, for programs that replace it with
//! [`NodeBuilder::network`](crate::NodeBuilder::network).
//!
//! A node uses [`Tcp`] by default. This network wraps it, and prints each attempt to connect:
//!
//! ```no_run
//! use std::{io, net::SocketAddr};
//!
//! use consensus_actors::{
//!     Node,
//!     network::{Dialing, Listener, Network, Tcp},
//! };
//!
//! struct Verbose;
//!
//! impl Network for Verbose {
//!     fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>> {
//!         Tcp.listen(address)
//!     }
//!
//!     fn dial(&self, address: &str) -> Dialing {
//!         println!("connecting to {address}");
//!         Tcp.dial(address)
//!     }
//! }
//!
//! fn start() -> consensus_actors::Result<Node> {
//!     Node::builder().network(Verbose).start()
//! }
//! ```

pub use crate::surroundings::{
    Tcp,
    network::{Connection, Dialing, Listener, Network},
};
