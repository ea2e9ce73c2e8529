//! The network between nodes, for programs that replace it with
//! [`NodeBuilder::network`](crate::NodeBuilder::network).

pub use crate::surroundings::{
    Tcp,
    network::{Connection, Dialing, Listener, Network},
};
