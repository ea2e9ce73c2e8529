//! A group on a node: the roles of its protocol, its replica, and the connections between them.
//!
//! * `raft.rs`, `multi_paxos.rs`, `pbft.rs`, `zab.rs`, `epaxos.rs`: the protocols' roles as actors
//! * `role/`, `role_slot.rs`: the actor of a role, and the delivery of inputs while roles change
//! * `split_roles.rs`: roles that run in several actors; `threads.rs`: their threads
//! * `registry.rs`: all groups and families of the node; `hosted.rs`: one group, as tools use it
//! * `replica/`: the actor that runs the group's server
//! * `wiring.rs`: the connections between the roles and the peers, the clock, the disk and the
//!   replica
//! * `containment/`: finds the user's code that ends or blocks the node
//! * `calls/`: the way of a call to the group that has its key
//! * `status.rs`: the state of the group, for operators and clients

pub(crate) mod activity;
pub(crate) mod calls;
pub(crate) mod containment;
pub(crate) mod delivery;
#[cfg(feature = "epaxos")]
pub(crate) mod epaxos;
pub(crate) mod eventual;
#[cfg(feature = "mutants")]
pub(crate) mod faulty;
pub(crate) mod hosted;
pub(crate) mod multi_paxos;
pub(crate) mod named_call;
mod output_queue;
pub(crate) mod pbft;
pub(crate) mod raft;
pub(crate) mod region;
pub(crate) mod registry;
pub(crate) mod replica;
pub(crate) mod role;
pub(crate) mod role_slot;
pub(crate) mod split_roles;
pub(crate) mod spool;
pub(crate) mod status;
pub(crate) mod streams;
pub(crate) mod tables;
pub(crate) mod threads;
pub(crate) mod wiring;
pub(crate) mod write_pause;
#[cfg(feature = "zab")]
pub(crate) mod zab;
