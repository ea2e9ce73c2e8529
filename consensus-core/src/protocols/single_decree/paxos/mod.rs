//! Basic Paxos: a group chooses one value, with crash faults and an unreliable network.
//!
//! After L. Lamport, "Paxos Made Simple" (2001); section numbers in this folder are of that paper.
//!
//! ```text
//!   Proposer                        Acceptors (a majority is enough)        Learners
//!      | 1a  Prepare b  ---------------> promises to reject earlier ballots     |
//!      | 1b  <--------------- Promise b, with its last accepted proposal        |
//!      | 2a  Accept (b, v)  -----------> accepts if it promised no later ballot |
//!      | 2b  <---------------------------- Accepted (b, v) -------------------> | majority: chosen
//!      |     <------------------------------------------------ Chosen --------- |
//! ```
//!
//! v is the value of the proposal with the highest ballot that the promising acceptors have
//! accepted. If they have accepted none, v is the proposer's own value. So if a value may already
//! be chosen, only that value is proposed again.
//!
//! Features: the three roles as three processes, which exchange messages even on the same node;
//! ballots made of rounds and node ids, durable before they are used; promises and acceptances that
//! are durable before they are sent, even to other roles on the same node; refusals; random pauses
//! that grow while proposers compete; learners that request what they missed; quorums of
//! configurable size, majorities by default; linearizable reads; restart.
//!
//! A caller submits a value to any proposer. The answer is the chosen value, the caller's own or
//! another one: [`Effect::ReadReady`](crate::Effect::ReadReady) at index [`CHOSEN`], which takes
//! effect once the node's learner has passed the value to the host by
//! [`Effect::Apply`](crate::Effect::Apply). A read, by [`Control::Read`], may also be answered at
//! index zero: nothing was chosen when it arrived.
//!
//! Deviations from the paper:
//! * An acceptor reports to all learners and to the proposer. The proposer also sends the chosen
//!   proposal to the learners, since a learner may miss all messages of the acceptors.
//! * A proposer keeps its ballot until it is refused. Without answers it repeats its request in the
//!   same ballot, since missing answers do not require a new one.
//! * There is no distinguished proposer (2.4). A refused proposer pauses for a random time, whose
//!   range doubles with each refusal.
//! * A learner stores only the proposal with the highest ballot of each acceptor, which bounds its
//!   memory. It may therefore miss that a value is chosen. Then it learns the value from other
//!   nodes, or has its node's proposer start another ballot, which proposes that value again (2.3,
//!   end).
//! * Quorums need not be majorities, as long as any phase-1 quorum intersects any phase-2 quorum.
//!
//! The set of acceptors never changes. An acceptor that has lost its disk may have promised or
//! accepted anything. It must not come back under its id, which its host must prevent.
//!
//! The protocol code never reads a clock and draws randomness only from its seed. It trusts no
//! message of a peer: any message may be stale, repeated, reordered or nonsense.

pub mod invariants;

mod acceptor;
mod config;
mod message;
mod mutant;
mod proposal;
mod proposer;
mod quorum;
mod record;
mod rules;
mod simulation;
mod wire;
#[cfg(feature = "mutants")]
mod wrong;

// These files are compiled for this protocol, with its own types.
#[path = "../common/acceptor_records.rs"]
mod acceptor_records;
#[path = "../common/disk_mirror.rs"]
mod disk_mirror;
#[path = "../common/learner.rs"]
mod learner;
#[path = "../common/observer.rs"]
mod observer;
#[path = "../common/peers.rs"]
mod peers;
#[path = "../common/proposer_calls.rs"]
mod proposer_calls;
#[path = "../common/proposer_rounds.rs"]
mod proposer_rounds;
#[path = "../common/record_wire.rs"]
mod record_wire;
#[path = "../common/role.rs"]
mod role;
#[path = "../common/simulated.rs"]
mod simulated;

pub use acceptor::Acceptor;
pub use config::{Builder, Config};
pub use learner::Learner;
pub use message::Message;
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
use proposal::Number;
pub use proposal::Proposal;
use proposer::Phase;
pub use proposer::Proposer;
pub use quorum::Quorums;
pub use record::Record;
pub use role::Role;
pub use rules::ConfigError;

pub use super::{ACCEPTOR, Ballot, CHOSEN, Control, LEARNER, PROPOSER, Round};
