//! Eventual consistency: every replica takes commands, and replicas merge what they have.
//!
//! # Records
//!
//! A key's state is a record: items, each under a path and a *dot*, and a version vector of all
//! dots that the record has seen (Preguiça et al., dotted version vectors). A dot is a *writer* and
//! a number. Each start of a node is a new writer, so no dot is used twice, whatever the disk has
//! forgotten. A merge keeps an item unless the other record has seen its dot and lacks it. Records
//! have no type, so a node merges fields that its program does not know.
//!
//! A command runs on the user's struct, which is built from the record. Its changes are written
//! back as items (`field.rs`). The whole record is then sent to the other replicas.
//!
//! # Rounds
//!
//! In a round, every replica pulls from every other one by comparing hash trees. The small log
//! beside the data numbers the rounds, and lists the dots that were known some rounds ago. These
//! dots are *stable*: all replicas have them, and all changes that are concurrent with them. A
//! replica that has finished a round counts the stable dots as seen by all its records. So it can
//! drop the marks of deletes, and a deleted item still cannot return. A writer whose dots are all
//! stable and whose process has ended is *closed*. One number then replaces all closed writers in a
//! version vector. No timeout is involved: while a replica is down, marks stay.
//!
//! # Sessions
//!
//! A session token is a version vector too. It gives its caller causal order across keys
//! (`sessions.rs`). For that, each replica tracks up to which dots it has the changes to all keys
//! (`completeness.rs`). Changes that no member has are dropped from a token (`lost_past.rs`).
//!
//! # Views
//!
//! The same log has the view: the replicas of the data. It follows the log's own membership, one
//! voter at a time, and only after a majority has pulled under the present view. Each message
//! carries its sender's view, so a quorum of an old view always meets a replica with the new one.

mod anti_entropy;
mod call;
mod checkpoint;
mod completeness;
mod counter;
mod counting;
pub(crate) mod erasure;
mod execution;
mod field;
pub(crate) mod field_types;
mod hints;
pub(crate) mod host;
mod indexes;
pub(crate) mod invariants;
mod journal;
mod last_write;
mod listing;
mod lost_past;
mod machine;
mod map;
mod message;
mod metadata;
mod mutant;
mod reading;
mod record;
mod repeats;
mod replica;
pub(crate) mod rounds;
mod sessions;
mod set;
mod store;
mod sweep;
mod token;
mod versions;
mod view;
mod watching;
mod writing;
#[cfg(feature = "mutants")]
mod wrong;

pub use call::{
    Action, Answered, Failure, KEY_BYTES_MAX, Level, RECORD_BYTES_MAX, RemoteAnswer, Request,
};
pub use counter::Counter;
pub use field::{FieldError, FieldReader, FieldWriter, LawCheck, Merge, Mergeable};
pub use host::{Config, Effect, Input, Status};
pub use journal::JournalRecord;
pub use last_write::LastWrite;
pub use machine::Machine;
pub use map::AddWinsMap;
pub use message::Message;
pub(crate) use message::RequestId;
pub use metadata::{Metadata, MetadataCommand};
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
#[cfg(not(feature = "mutants"))]
pub(crate) use mutant::Mutant;
pub(crate) use record::Record;
pub use replica::Replica;
pub use set::AddWinsSet;
pub use token::{InvalidSessionToken, SessionToken};
pub use versions::{Siblings, VersionContext, Versions};
pub use view::{Members, View};

pub use crate::state::dot::{Context, Dot, Writer};
