//! Keeps a new release from changing the results of earlier commands.
//!
//! The log has commands, and not their results. A release with another fee would replay an old
//! payment with the new fee. So the log also says whose results count: its [`Authority`]. The
//! leader sets that with a [`Claim`], before its first command and whenever it must change.
//!
//! * Usually the authority is one **build**. No other build runs those commands. A replica with
//!   another build stops, and fetches a snapshot from a peer.
//! * While a node is replaced, any build runs the commands, and the authority is the leader's
//!   **receipts**. After each round of commands, the leader logs hashes of their results
//!   (`results.rs`). No caller gets an answer before that. A replica with other results stops.
//!
//! A node that shuts down waits for the change to receipts, and then saves a snapshot. So its next
//! release finds only commands that it may run.
//!
//! Claims also bring the group's schema (`schema.rs`), and the secret for its random numbers.
//! `replica/claims.rs` applies them, and `server/claims/` decides when they are due.

mod hashing;
mod results;
mod schema;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use self::schema::{AddedField, Additions, Description};
pub(crate) use self::{
    hashing::ValueHasher,
    results::{Receipt, StateHashes, Unconfirmed},
    schema::Recorded,
};
use super::secret::Secret;
pub use super::{build::Build, secret::Entropy};

/// Whose results count for the commands in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Authority {
    /// Those of any build: before the first claim, under PBFT, and in memory.
    #[default]
    Any,
    /// Those of one build.
    Build {
        /// The build.
        build: Build,
        /// Its version of the program. Later versions imitate it.
        program: u32,
    },
    /// Those in the leader's receipts.
    Receipts {
        /// The lowest version of the program among the running members. Later versions imitate it.
        oldest_program: u32,
    },
}

impl Authority {
    /// Returns the earliest version of the program that runs the commands, if that is known.
    pub(crate) fn oldest_program(self) -> Option<u32> {
        match self {
            Self::Any => None,
            Self::Build { program, .. } => Some(program),
            Self::Receipts { oldest_program } => Some(oldest_program),
        }
    }
}

/// An entry with which a leader confirms results, and says whose results count from now on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The leader's build.
    pub(crate) by: Option<Build>,
    /// The leader's results of the entries that are unconfirmed.
    pub(crate) receipt: Option<Receipt>,
    /// It takes effect only if no entry stays unconfirmed.
    pub(crate) next: Authority,
    /// It becomes the group's secret, unless that has one.
    pub(crate) entropy: Option<Entropy>,
    /// The schema of the program that all members run.
    pub(crate) schema: Option<Bytes>,
}

impl Claim {
    /// The second byte of its encoding as a command.
    pub(super) const TAG: u8 = 19;
}

/// What the claims so far have left. Snapshots have it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct History {
    pub(crate) authority: Authority,
    /// The build that has made the last claim.
    pub(crate) claimed_by: Option<Build>,
    pub(crate) unconfirmed: Unconfirmed,
    pub(crate) secret: Option<Secret>,
    pub(crate) schema: Option<Recorded>,
}

/// The build of a node, and the others whose commands it may run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Builds {
    /// The node's own build.
    pub own: Build,
    /// The others.
    pub replayed: Replayed,
}

/// The builds whose commands a node runs again, whatever the results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Replayed {
    /// Those that an operator has named; usually none.
    From(Vec<Build>),
    /// All, during development.
    All,
}

impl Builds {
    /// Returns whether the node replays the commands of another build, whatever the results.
    pub(crate) fn replays(&self, other: Option<Build>) -> bool {
        match &self.replayed {
            Replayed::From(named) => other.is_some_and(|other| named.contains(&other)),
            Replayed::All => true,
        }
    }

    pub(crate) fn replays_any(&self) -> bool {
        self.replayed != Replayed::From(Vec::new())
    }
}
