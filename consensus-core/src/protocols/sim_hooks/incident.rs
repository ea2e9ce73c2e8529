//! Incidents, which are events of normal operation besides faults: releases of the program, old
//! images of disks, clocks that run ahead. The lies of faulty replicas count as incidents, too.
//! More kinds may be added.

use std::{fmt, str::FromStr};

use crate::base::time::Time;

/// A kind of incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Incident {
    /// A node is restarted with the later release of the program.
    Update,
    /// A node returns to the earlier release, before the group uses the later version.
    Rollback,
    /// A node returns to the earlier release after the group has begun to use the later version.
    /// Its replica stops.
    LateRollback,
    /// A group uses the later version from some entry of its log on.
    Raise,
    /// A command is refused because not all members know it.
    UnknownCommand,
    /// A node's disk is replaced by an older copy, and its peers refuse the node.
    OldDisk,
    /// A clock runs ahead by days.
    ClockAhead,
    /// A faulty replica sends nothing for a while.
    Silence,
    /// A faulty replica omits messages at random.
    Omission,
    /// A faulty replica sends nothing to some replicas.
    TargetedOmission,
    /// A faulty replica sends messages late.
    Withholding,
    /// A faulty replica repeats old messages, also those of other replicas.
    Replay,
    /// A faulty replica proposes or votes for different batches. The faulty replicas collude.
    Equivocation,
    /// A faulty replica signs under the name of a client or another replica.
    Forgery,
    /// A faulty replica changes one value of a message.
    Mutation,
    /// A faulty replica hides or invents batches in a view change or a new view.
    BadViewChange,
    /// A faulty replica sends a wrong checkpoint or snapshot.
    CorruptState,
    /// A faulty replica repeats a request, misuses a session, or sends a harmful command.
    BadRequest,
    /// Several commands share an entry of the log.
    Batch,
    /// A leader refuses a new idempotency key, because the group keeps too many.
    KeyLimit,
    /// A backup holds back new commands.
    WritePause,
    /// A replica compares the digest of its state with those of its peers.
    Digest,
    /// A replica without memory for a copy pauses while its snapshot is written.
    LentState,
}

impl Incident {
    /// All kinds.
    pub const ALL: &'static [Self] = &[
        Self::Update,
        Self::Rollback,
        Self::LateRollback,
        Self::Raise,
        Self::UnknownCommand,
        Self::OldDisk,
        Self::ClockAhead,
        Self::Silence,
        Self::Omission,
        Self::TargetedOmission,
        Self::Withholding,
        Self::Replay,
        Self::Equivocation,
        Self::Forgery,
        Self::Mutation,
        Self::BadViewChange,
        Self::CorruptState,
        Self::BadRequest,
        Self::Batch,
        Self::KeyLimit,
        Self::WritePause,
        Self::Digest,
        Self::LentState,
    ];

    /// Returns its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Update => "update",
            Self::Rollback => "rollback",
            Self::LateRollback => "late-rollback",
            Self::Raise => "raise",
            Self::UnknownCommand => "unknown-command",
            Self::OldDisk => "old-disk",
            Self::ClockAhead => "clock-ahead",
            Self::Silence => "silence",
            Self::Omission => "omission",
            Self::TargetedOmission => "targeted-omission",
            Self::Withholding => "withholding",
            Self::Replay => "replay",
            Self::Equivocation => "equivocation",
            Self::Forgery => "forgery",
            Self::Mutation => "mutation",
            Self::BadViewChange => "bad-view-change",
            Self::CorruptState => "corrupt-state",
            Self::BadRequest => "bad-request",
            Self::Batch => "batch",
            Self::KeyLimit => "key-limit",
            Self::WritePause => "write-pause",
            Self::Digest => "digest",
            Self::LentState => "lent-state",
        }
    }

    /// Returns whether only a protocol for replicas that may lie tolerates it.
    pub fn is_lie(self) -> bool {
        (Self::Silence..=Self::BadRequest).contains(&self)
    }

    /// Returns its place among all kinds.
    pub(crate) fn place(self) -> usize {
        Self::ALL.iter().position(|incident| *incident == self).unwrap_or_default()
    }
}

impl fmt::Display for Incident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Incident {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Self::ALL.iter().copied().find(|incident| incident.name() == text).ok_or(())
    }
}

/// A planned incident.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedIncident {
    pub(crate) at: Time,
    pub(crate) incident: Incident,
    /// The number of the node that it concerns.
    pub(crate) node: u64,
    /// Random bits for all other choices.
    pub(crate) pick: u64,
}
