//! Zab: ZooKeeper's atomic broadcast, for crash faults and an unreliable network.
//!
//! After F. Junqueira, B. Reed and M. Serafini, "Zab: High-performance broadcast for primary-backup
//! systems" (DSN 2011), with the fast leader election of A. Medeiros, "ZooKeeper's atomic broadcast
//! protocol: Theory and practice" (2012).
//!
//! ```text
//!   election          Looking nodes spread the best vote, until a quorum has the same
//!   discovery         FollowerInfo -> NewEpoch -> AckEpoch
//!   synchronization   diff, truncation or snapshot, then NEWLEADER
//!   broadcast         proposals, acknowledgements, commits
//! ```
//!
//! The last two phases run on Raft's log, progress of followers and transfer of snapshots. So do
//! reads and changes of members. A term there is the accepted epoch here.
//!
//! Deviations from the papers:
//! * NEWLEADER is the first entry of its epoch, and the current epoch is that of the last entry. So
//!   the current epoch cannot become durable before the history.
//! * The counter of a zxid is the index in the log. It has 64 bits, and does not restart.
//! * Channels need no order. Each proposal names the zxid before it, and is sent again after a gap.
//! * Only the candidate counts votes. The other nodes follow when it says that it leads.
//! * A leader never fetches a history. It does not count a follower that has a later one.
//! * Members change by joint consensus.

mod broadcast;
mod discovery;
mod following;
mod invariants;
mod leading;
mod log_protocol;
mod looking;
mod message;
mod mutant;
mod state;
#[cfg(feature = "mutants")]
mod wrong;

use std::hash::{Hash, Hasher};

pub use following::Following;
pub use invariants::Observer;
pub use leading::Leading;
pub use looking::Looking;
pub use message::{Message, Notification, Record, Standing, Vote, Zxid};
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
pub use state::{Config, State};

use crate::{
    base::time::Time,
    contract::{
        error::RecoverError,
        process::{Effects, Input, Process, Status, Token},
        role::{self, Seated},
    },
    protocols::raft::{self, Raft},
};

/// A replica: the state that all roles share, and the current role.
#[derive(Clone, Debug)]
pub struct Zab {
    state: State,
    role: Role,
}

/// The roles. A replica has one at a time.
#[derive(Clone, Debug)]
pub enum Role {
    /// Takes part in an election.
    Looking(Looking),
    /// Follows a leader, or a node that is about to lead.
    Following(Following),
    /// Has won an election.
    Leading(Leading),
}

impl Zab {
    /// Hashes all that decides what this replica will do, but not when, for a search of all states.
    pub fn fingerprint(&self, out: &mut impl Hasher) {
        self.state.fingerprint(out);
        std::mem::discriminant(&self.role).hash(out);
        match &self.role {
            Role::Looking(role) => role.fingerprint(out),
            Role::Following(role) => role.fingerprint(out),
            Role::Leading(role) => role.fingerprint(out),
        }
    }
}

impl Process for Zab {
    type Config = Config;
    type Message = Message;
    type Record = Record;
    type Control = raft::Control;

    fn recover(
        config: Config,
        now: Time,
        records: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let state = State::recover(config, now, records)?;
        Ok(Self { role: Looking::new(&state, now, 1).into(), state })
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Effects<Self>) {
        if let Some(successor) = role::advance(&mut self.role, &mut self.state, now, input, out) {
            self.role = successor;
        }
    }
}

impl Seated for Zab {
    type State = State;
    type Role = Role;

    fn into_parts(self) -> (State, Role) {
        (self.state, self.role)
    }

    /// Follows a leader whose epoch a quorum has accepted, whatever this node has voted.
    ///
    /// This runs before any role sees the input, and lets a node that has missed or lost an
    /// election join the working leader. The returned role then handles the `NewEpoch`. With
    /// `None`, the present role handles the input.
    fn preempt(
        state: &mut State,
        now: Time,
        input: &Input<Self>,
        _: &mut Effects<Self>,
    ) -> Option<Role> {
        let Input::Receive { from, message: Message::NewEpoch { epoch, has_quorum: true } } = input
        else {
            return None;
        };
        let is_new = *epoch >= state.epoch() && state.followed != Some(*from);
        if !is_new {
            return None;
        }
        Some(Following::new(state, now, *from).into())
    }

    fn status(state: &State, role: &'static str) -> Status {
        Status { leader: state.route(), ..Raft::status(&state.log, role) }
    }

    fn is_idle(state: &State) -> bool {
        state.log.is_at_rest()
    }
}

role::exclusive_roles!(Zab, Role { Looking, Following, Leading });
