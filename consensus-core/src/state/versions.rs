//! The versions of the framework and of the program that the replicas of a group agree on.
//!
//! Other modules ask for a rule by its name, and compare no version with a number.

/// The versions that all replicas of a group use. They change at an entry of the log.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
#[non_exhaustive]
pub struct Versions {
    /// The version of this framework. It determines which encodings of entries and snapshots, and
    /// which rules, the group may use.
    pub framework: u32,
    /// The version of the program: [`StateMachine::VERSION`](crate::StateMachine::VERSION).
    pub program: u32,
}

impl Versions {
    /// The versions of a new group.
    pub const FIRST: Self = Self::of_framework(0);

    /// The versions that every member knows: those of release 0.1.4. An older node is refused.
    pub const FLOOR: Self = Self::of_framework(8);

    /// Returns the versions that this build of the framework supports, with a program of version
    /// `program`.
    pub const fn known(program: u32) -> Self {
        Self { framework: FRAMEWORK_VERSION, program }
    }

    /// Returns this version of the framework, with the first version of the program.
    pub const fn of_framework(framework: u32) -> Self {
        Self { framework, program: 1 }
    }

    /// Returns the lower framework version and the lower program version: those that both nodes
    /// support.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            framework: self.framework.min(other.framework),
            program: self.program.min(other.program),
        }
    }
}

/// The rules that are new in this release. A group uses them once all its members know them.
impl Versions {
    /// Returns whether a command that fails is undone, and a timer that fails leaves a dead letter.
    pub fn undoes_failures(self) -> bool {
        self.framework >= 9
    }

    /// Returns whether the log records which build runs its commands, the schema of the program,
    /// and the secret for random numbers.
    pub fn has_claims(self) -> bool {
        self.framework >= 9
    }

    /// Returns whether no member can still scan integer keys in the order of their texts.
    pub fn orders_keys_by_value(self) -> bool {
        self.framework >= 9
    }

    /// Returns whether the refusal of a transaction is stored under its idempotency key.
    pub fn keeps_refusals(self) -> bool {
        self.framework >= 9
    }

    /// Returns whether fencing tokens also cover deletions, and the singletons of other groups.
    pub fn fences_everything(self) -> bool {
        self.framework >= 9
    }

    /// Returns whether a prepared branch can be tried again at a later time.
    pub fn retimes_branches(self) -> bool {
        self.framework >= 9
    }

    /// Returns whether the runs of workflows still follow the rules of release 0.1.4, and messages
    /// that start them do not name their trigger.
    pub fn has_former_run_rules(self) -> bool {
        self.framework < 9
    }

    /// Returns whether an entry may name the earlier requests of its client that it must follow.
    pub fn orders_commands(self) -> bool {
        self.framework >= 9
    }

    /// Returns whether an idempotency key keeps its age when it moves to another region.
    pub fn keeps_age_of_keys(self) -> bool {
        self.framework >= 9
    }

    /// Returns whether the long replies in sessions have a budget.
    pub fn bounds_session_replies(self) -> bool {
        self.framework >= 9
    }

    /// Returns whether messages count their hops, and the group brakes a storm of them.
    pub fn counts_hops(self) -> bool {
        self.framework >= 9
    }

    /// Returns whether a replica on disk stores a large state in pieces.
    pub fn stores_pieces(self) -> bool {
        self.framework >= 9
    }

    /// Returns whether the group can be one of a keyspace.
    pub fn has_keyspaces(self) -> bool {
        self.framework >= 9
    }

    /// Returns whether the group stores the logs of states, and can have a feed of changes.
    pub fn has_logs(self) -> bool {
        self.framework >= 9
    }

    /// Returns whether the group can fail a call that ends its replicas, and has a quarantine.
    pub fn has_quarantine(self) -> bool {
        self.framework >= 9
    }
}

/// The rules that every running node knows. They stay for good, because stored entries and
/// snapshots are applied by the rules of their time.
impl Versions {
    /// Returns whether every idempotency key is kept for its whole day, with or without quotes. Before,
    /// a new key replaced the oldest one at the limit.
    pub fn keeps_keys_for_a_day(self) -> bool {
        self.framework >= 1
    }

    /// Returns whether a reply is refused if it would decode to another value. Before, it was accepted.
    pub fn checks_replies(self) -> bool {
        self.framework >= 1
    }

    /// Returns whether the group takes part in transactions. Earlier snapshots have no table for them.
    pub fn has_transactions(self) -> bool {
        self.framework >= 2
    }

    /// Returns whether an entry may have several commands.
    pub fn has_batches(self) -> bool {
        self.framework >= 3
    }

    /// Returns whether an idempotency key counts for one state of a family, and chooses the home of its
    /// transaction. Before, it counted for the whole group.
    pub fn scopes_keys(self) -> bool {
        self.framework >= 4
    }

    /// Returns whether the group has a key lifetime of its own, and batches have keys. Before, keys
    /// lasted for a day.
    pub fn has_key_settings(self) -> bool {
        self.framework >= 5
    }

    /// Returns whether the group has timers, events, messages and hand-overs.
    pub fn has_effects(self) -> bool {
        self.framework >= 5
    }

    /// Returns whether a region records the bounds that merges remove, which short cursors need.
    pub fn records_former_bounds(self) -> bool {
        self.framework >= 6
    }

    /// Returns whether a region removes the idempotency keys that it has handed over. Before, they
    /// stayed until they expired.
    pub fn removes_moved_keys(self) -> bool {
        self.framework >= 6
    }

    /// Returns whether a home may be out of the order of locks. Before, a commit could wait for a
    /// hand-over that was waiting for the commit.
    pub fn allows_busy_homes(self) -> bool {
        self.framework >= 6
    }

    /// Returns whether a participant can demand the decision of a transaction. Earlier snapshots have
    /// no table of such demands.
    pub fn takes_demands(self) -> bool {
        self.framework >= 6
    }

    /// Returns whether eventual replicas tell each other how complete they are. Before, a session token
    /// counted for one key.
    pub fn reports_completeness(self) -> bool {
        self.framework >= 7
    }

    /// Returns whether the claim of a transaction's key can yield to a running attempt. Before, it
    /// always overtook that attempt.
    pub fn lets_claims_yield(self) -> bool {
        self.framework >= 8
    }

    /// Returns whether the key of a transaction can have a scope. Earlier snapshots have no keys in
    /// prepared branches.
    pub fn has_scopes(self) -> bool {
        self.framework >= 8
    }

    /// Returns whether a restored region drops the prepared calls for keys that it has lost. A node may
    /// rebuild its state from an older seed, and must then get the same state as before.
    pub fn settles_branches(self) -> bool {
        self.framework >= 8
    }

    /// Returns whether a group that is new in a restored cluster lets its numbers jump. Before, it
    /// counted from zero.
    pub fn jumps_numbers(self) -> bool {
        self.framework >= 8
    }

    /// Returns whether PBFT replicas vouch for times. Before, the time in the log stood still while it
    /// was ahead.
    pub fn vouches_for_time(self) -> bool {
        self.framework >= 8
    }

    /// Returns whether the group has been raised at all.
    pub fn is_raised(self) -> bool {
        self.framework >= 1
    }

    /// Returns the lowest version of the framework to which a raise may lead from these versions.
    pub(crate) fn lowest_raised_framework(self) -> u32 {
        self.framework.max(1)
    }

    /// Returns these versions, raised as far as a region needs.
    #[must_use]
    pub(crate) fn with_effects(self) -> Self {
        if self.has_effects() { self } else { Self { framework: 5, ..self } }
    }

    /// Returns whether the log may have all entries of release 0.1.4, such as repairs and the
    /// replies of sinks.
    pub fn reaches_floor(self) -> bool {
        self.framework >= Self::FLOOR.framework
    }
}

/// The version of this framework's entries, snapshots and rules.
///
/// A group uses a new version only when all its members support it: see
/// [`GroupCommand::Raise`](crate::replica::GroupCommand).
pub const FRAMEWORK_VERSION: u32 = 9;
