//! Fast Paxos: a group chooses one value, in two message delays if no other value is proposed at
//! the same time.
//!
//! After L. Lamport, "Fast Paxos" (2006); section numbers in this folder are of that paper.
//! Ballots, role ids, the requests of callers and their answers are the same as in [Basic
//! Paxos](crate::paxos).
//!
//! ```text
//!   Coordinator                    Acceptors                               Learners
//!      | 1a  Prepare b  --------------> promises to reject earlier ballots     |
//!      | 1b  <-------------- Promise b, with its last vote                     |
//!      | 2a  Any b  ------------------> may vote for the first value it gets   |
//!   Proposer                            |                                      |
//!      |     Propose v  --------------> votes once in this round               |
//!   Coordinator                         |                                      |
//!      | 2b  <--------------------------- Accepted (b fast, v) --------------> | quorum: chosen
//!      |                                                                       |
//!      | collision: no value can get a fast quorum any more                    |
//!      | 2a  Accept (b classic, v)  --> votes, unless it promised a later one  |
//!      | 2b  <--------------------------- Accepted (b classic, v) -----------> | quorum: chosen
//! ```
//!
//! Prepare, Promise and Any are exchanged before a value is proposed, so a caller's value takes two
//! message delays. The first ballot does not need them: its fast round is open from the start, and
//! all nodes know whose ballot it is ([`Config::first`]). This is safe for two reasons:
//! * Phase 1 finds out what may have been chosen in earlier rounds, and keeps acceptors from voting
//!   in them. The first ballot has no earlier rounds, since every acceptor starts as if it had
//!   promised that ballot.
//! * In the first fast round, as in any other, an acceptor votes once, for the first value that it
//!   receives. After a restart it finds its vote in its journal. If the vote is not there, it was
//!   never sent.
//!
//! A round is fast or classic, and its number shows which ([`Round`]). Each ballot has one round of
//! each kind. After phase 1, the coordinator decides by the last votes of a quorum:
//! * If a value may already be chosen, it proposes that value in the classic round.
//! * If no acceptor has voted, it opens the fast round. If fast rounds have already failed for a
//!   caller of its node, it proposes that caller's value in the classic round instead.
//! * If votes collided, it may propose any value. It proposes its caller's value, or else one of
//!   those that were voted for.
//!
//! Features: proposers, acceptors and learners as three processes, with the node's coordinator as a
//! part of its proposer; fast rounds that are opened in advance; collisions that are detected as
//! soon as they are certain, or after a timeout; coordinated recovery; classic rounds if fast ones
//! fail; quorums of configurable size; linearizable reads; restart. The first ballot belongs to the
//! acceptor with the lowest id. Any node starts another ballot if its callers' value, a read or its
//! learner waits too long. A coordinator whose ballot is refused pauses for a random time that
//! grows with each attempt.
//!
//! Callers are answered as in Basic Paxos. The answer is the chosen value, the caller's own or
//! another one: [`Effect::ReadReady`](crate::Effect::ReadReady) at index [`CHOSEN`], which takes
//! effect once the node's learner has passed the value to the host by
//! [`Effect::Apply`](crate::Effect::Apply). A read may also be answered at index zero.
//!
//! Deviations from the paper:
//! * A round is a pair of a ballot and a kind, so that the classic round of a ballot directly
//!   follows its fast one. In the paper, rounds are numbers: a coordinator that owns the rounds `i`
//!   and `i + 1` may count votes in `i` as promises for `i + 1`, since no round lies between them.
//! * A promise is for a ballot, and covers both of its rounds: no acceptor votes in a fast round
//!   that the coordinator has not opened. So a value that phase 1 finds is proposed in the classic
//!   round, which needs fewer votes. A fast round always starts with the value "any".
//! * An acceptor stores only the first value that it cannot vote for yet. In the paper it stores
//!   all messages.
//! * A coordinator does not persist its proposals (3.2 requires that a repeated message has the
//!   same value). After a restart it starts another ballot instead. The first ballot has no phase 1
//!   and so no record, so its coordinator persists a record before it starts the classic round.
//! * Recovery is coordinated (3.2). Acceptors do not recover on their own.
//! * Acceptors send their votes to all learners and to the round's coordinator. Coordinators also
//!   send the chosen value to the learners. A learner stores only the last vote of each acceptor,
//!   which bounds its memory, and requests what it missed.
//! * Fast and classic quorums need not intersect. It is enough that phase 1 finds any value that
//!   may be chosen ([`Quorums`]).
//!
//! The set of acceptors never changes. An acceptor that has lost its disk may have given any
//! promise or vote. It must not come back under its id, which its host must prevent.
//!
//! The protocol code never reads a clock and draws randomness only from its seed. It trusts no
//! message of a peer: any message may be stale, repeated, reordered or nonsense.

pub mod invariants;

mod acceptor;
mod choice;
mod config;
mod coordinator;
mod message;
mod mutant;
mod proposer;
mod quorum;
mod record;
mod round;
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
use coordinator::Phase;
pub use learner::Learner;
pub use message::Message;
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
pub use proposer::Proposer;
pub use quorum::Quorums;
pub use record::Record;
pub use role::Role;
use round::Number;
pub use round::{Kind, Proposal, Round};
pub use rules::ConfigError;

pub use super::{ACCEPTOR, Ballot, CHOSEN, Control, LEARNER, PROPOSER};
