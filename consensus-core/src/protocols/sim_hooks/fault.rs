//! The kinds of fault that a run may have, the profiles that group them, and how often each
//! happened.

use std::{fmt, str::FromStr};

use super::incident::Incident;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fault {
    /// A message is lost.
    Loss,
    /// A link holds messages back for a while.
    Delay,
    /// A message arrives twice.
    Duplication,
    /// A message overtakes others.
    Reordering,
    /// The nodes are divided into two groups that cannot exchange messages.
    Partition,
    /// All messages from a node are lost, or all messages to it.
    OneWay,
    /// Two groups cannot exchange messages, but one node can reach both.
    Bridge,
    /// A leader reaches only a minority, or no other node.
    LeaderCutOff,
    /// A process ends before any effect of a step is carried out.
    CrashBefore,
    /// A process ends between two effects of a step, or within a write or sync.
    CrashBetween,
    /// A process ends when its records are durable, but before it is notified.
    CrashAfter,
    /// All processes end at once.
    CrashAll,
    /// A process stops for a while and continues as if nothing had happened.
    Pause,
    /// For a while, a replica has more entries to apply than is allowed.
    Backlog,
    /// A disk is emptied. The node returns as another incarnation, which its peers refuse.
    WipedDisk,
    /// A disk is moved to another machine, with another clock.
    Replacement,
    /// A crash loses records that were handed over but not synced.
    LostSuffix,
    /// A crash keeps some sectors of a write and loses others.
    TornWrite,
    /// A bit on a disk changes after it was written.
    BitRot,
    /// A write goes to another place of the file than it was meant for.
    MisdirectedWrite,
    /// A disk has no room for another segment.
    DiskFull,
    /// A write fails.
    WriteError,
    /// A sync fails, and the data that it should have written is dropped.
    SyncError,
    /// Syncs take many times as long.
    SlowDisk,
    /// Notifications that records are durable come late and out of order.
    LateCompletion,
    /// A clock runs faster or slower than others.
    Drift,
    /// A wall clock is set forward or back.
    ClockJump,
    /// An operator requests that another node lead, and the transfer succeeds.
    Transfer,
    /// A group becomes quiescent: its leader sends no more heartbeats.
    Rest,
    /// The leader of a quiescent group is paused, or a quiescent replica no longer receives
    /// heartbeats from the leader's node.
    Unrest,
    /// Voters are led to break the promises on which a leader's lease depends. They restart while a
    /// node campaigns that the leader does not reach, or a request to campaign arrives late.
    Temptation,
    /// The membership changes at the request of an operator.
    MembershipChange,
    /// A leader transfers the leadership to a node with a higher priority.
    Takeover,
    /// A leader transfers the leadership because its disk stalls.
    DiskStall,
    /// A process is asked to shut down, transfers its leadership, and ends.
    Retirement,
    /// A replica takes a snapshot while it continues, and truncates its log.
    SnapshotTaken,
    /// A replica installs the snapshot of another replica.
    SnapshotInstalled,
    /// A witness, which stores no commands, truncates its log or is sent a point to continue from.
    WitnessLetGo,
}

const KINDS: usize = 38;

impl Fault {
    /// All kinds.
    pub const ALL: [Self; KINDS] = [
        Self::Loss,
        Self::Delay,
        Self::Duplication,
        Self::Reordering,
        Self::Partition,
        Self::OneWay,
        Self::Bridge,
        Self::LeaderCutOff,
        Self::CrashBefore,
        Self::CrashBetween,
        Self::CrashAfter,
        Self::CrashAll,
        Self::Pause,
        Self::Backlog,
        Self::WipedDisk,
        Self::Replacement,
        Self::LostSuffix,
        Self::TornWrite,
        Self::BitRot,
        Self::MisdirectedWrite,
        Self::DiskFull,
        Self::WriteError,
        Self::SyncError,
        Self::SlowDisk,
        Self::LateCompletion,
        Self::Drift,
        Self::ClockJump,
        Self::Transfer,
        Self::Rest,
        Self::Unrest,
        Self::Temptation,
        Self::MembershipChange,
        Self::Takeover,
        Self::DiskStall,
        Self::Retirement,
        Self::SnapshotTaken,
        Self::SnapshotInstalled,
        Self::WitnessLetGo,
    ];

    /// Returns its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Loss => "loss",
            Self::Delay => "delay",
            Self::Duplication => "duplication",
            Self::Reordering => "reordering",
            Self::Partition => "partition",
            Self::OneWay => "one-way",
            Self::Bridge => "bridge",
            Self::LeaderCutOff => "leader-cut-off",
            Self::CrashBefore => "crash-before",
            Self::CrashBetween => "crash-between",
            Self::CrashAfter => "crash-after",
            Self::CrashAll => "crash-all",
            Self::Pause => "pause",
            Self::Backlog => "backlog",
            Self::WipedDisk => "wiped-disk",
            Self::Replacement => "replacement",
            Self::LostSuffix => "lost-suffix",
            Self::TornWrite => "torn-write",
            Self::BitRot => "bit-rot",
            Self::MisdirectedWrite => "misdirected-write",
            Self::DiskFull => "disk-full",
            Self::WriteError => "write-error",
            Self::SyncError => "sync-error",
            Self::SlowDisk => "slow-disk",
            Self::LateCompletion => "late-completion",
            Self::Drift => "drift",
            Self::ClockJump => "clock-jump",
            Self::Transfer => "transfer",
            Self::Rest => "rest",
            Self::Unrest => "unrest",
            Self::Temptation => "temptation",
            Self::MembershipChange => "membership-change",
            Self::Takeover => "takeover",
            Self::DiskStall => "disk-stall",
            Self::Retirement => "retirement",
            Self::SnapshotTaken => "snapshot-taken",
            Self::SnapshotInstalled => "snapshot-installed",
            Self::WitnessLetGo => "witness-let-go",
        }
    }

    fn place(self) -> usize {
        Self::ALL.iter().position(|fault| *fault == self).unwrap_or_default()
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Fault {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Self::ALL.into_iter().find(|fault| fault.name() == text).ok_or(())
    }
}

/// A set of faults, and of [incidents](Incident).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults(u64);

/// The faults by which a node may lose its disk.
pub(crate) const DISK_LOSSES: [Fault; 3] =
    [Fault::WipedDisk, Fault::BitRot, Fault::MisdirectedWrite];

/// The bit of the first incident. The bits below it are for faults.
const FIRST_INCIDENT: usize = 40;

impl Faults {
    /// No fault.
    pub const NONE: Self = Self(0);

    /// Returns all kinds of lie. No [`Profile`] has them.
    pub fn lies() -> Self {
        let lies = Incident::ALL.iter().copied().filter(|incident| incident.is_lie());
        lies.fold(Self::NONE, Self::with_incident)
    }

    /// Returns all lies, and all faults that lose no disk. A replica without its disk counts as
    /// faulty, so in these runs as many replicas lie as the protocol tolerates.
    pub fn byzantine() -> Self {
        DISK_LOSSES.into_iter().fold(Profile::All.faults(), Self::without).union(Self::lies())
    }

    /// Returns the set with `fault` in it.
    #[must_use]
    pub fn with(self, fault: Fault) -> Self {
        Self(self.0 | 1 << fault.place())
    }

    /// Returns the set without `fault`.
    #[must_use]
    pub fn without(self, fault: Fault) -> Self {
        Self(self.0 & !(1 << fault.place()))
    }

    /// Returns the set with `incident` in it.
    #[must_use]
    pub fn with_incident(self, incident: Incident) -> Self {
        Self(self.0 | 1 << (FIRST_INCIDENT + incident.place()))
    }

    /// Returns the set without `incident`.
    #[must_use]
    pub fn without_incident(self, incident: Incident) -> Self {
        Self(self.0 & !(1 << (FIRST_INCIDENT + incident.place())))
    }

    /// Tells whether `incident` is in the set.
    pub fn has_incident(self, incident: Incident) -> bool {
        self.0 & 1 << (FIRST_INCIDENT + incident.place()) != 0
    }

    /// Returns the incidents of the set.
    pub fn incidents(self) -> impl Iterator<Item = Incident> {
        Incident::ALL.iter().copied().filter(move |incident| self.has_incident(*incident))
    }

    /// Returns those that are in either set.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns those that are in both sets.
    #[must_use]
    pub fn within(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Tells whether `fault` is in the set.
    pub fn has(self, fault: Fault) -> bool {
        self.0 & 1 << fault.place() != 0
    }

    /// Returns the faults of the set.
    pub fn iter(self) -> impl Iterator<Item = Fault> {
        Fault::ALL.into_iter().filter(move |fault| self.has(*fault))
    }
}

impl FromIterator<Fault> for Faults {
    fn from_iter<T: IntoIterator<Item = Fault>>(faults: T) -> Self {
        faults.into_iter().fold(Self::NONE, Self::with)
    }
}

/// A named set of faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Profile {
    /// No faults.
    Calm,
    /// Faults of the network.
    Network,
    /// Faults of processes.
    Crash,
    /// Faults of disks, and the crashes that reveal them.
    Disk,
    /// Faults of clocks.
    Clock,
    /// All faults.
    #[default]
    All,
}

impl Profile {
    /// All profiles.
    pub const ALL: [Self; 6] =
        [Self::Calm, Self::Network, Self::Crash, Self::Disk, Self::Clock, Self::All];

    /// Returns its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Calm => "calm",
            Self::Network => "network",
            Self::Crash => "crash",
            Self::Disk => "disk",
            Self::Clock => "clock",
            Self::All => "all",
        }
    }

    /// Returns the faults of the profile.
    pub fn faults(self) -> Faults {
        let range = |first: Fault, last: Fault| {
            Fault::ALL.into_iter().filter(move |fault| (first..=last).contains(fault)).collect()
        };
        match self {
            Self::Calm => Faults::NONE,
            Self::Network => range(Fault::Loss, Fault::LeaderCutOff),
            Self::Crash => range(Fault::CrashBefore, Fault::LostSuffix),
            Self::Disk => {
                let disk: Faults = range(Fault::LostSuffix, Fault::LateCompletion);
                let disk = disk.with(Fault::CrashBetween).with(Fault::CrashAll);
                disk.with_incident(Incident::OldDisk)
            }
            Self::Clock => {
                let clock: Faults = range(Fault::Drift, Fault::ClockJump);
                clock.with_incident(Incident::ClockAhead)
            }
            Self::All => {
                let all: Faults = range(Fault::Loss, Fault::WitnessLetGo);
                Incident::ALL
                    .iter()
                    .copied()
                    .filter(|incident| !incident.is_lie())
                    .fold(all, Faults::with_incident)
            }
        }
    }
}

impl FromStr for Profile {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Self::ALL.into_iter().find(|profile| profile.name() == text).ok_or(())
    }
}

/// How many faults and incidents of each kind there were.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts {
    faults: [u64; KINDS],
    incidents: [u64; Incident::ALL.len()],
}

impl Default for Counts {
    fn default() -> Self {
        Self { faults: [0; KINDS], incidents: [0; Incident::ALL.len()] }
    }
}

impl Counts {
    /// Counts a fault.
    pub(crate) fn count(&mut self, fault: Fault) {
        if let Some(count) = self.faults.get_mut(fault.place()) {
            *count += 1;
        }
    }

    /// Counts an incident.
    pub(crate) fn count_incident(&mut self, incident: Incident) {
        if let Some(count) = self.incidents.get_mut(incident.place()) {
            *count += 1;
        }
    }

    /// Returns how many there were of a kind.
    pub fn of(&self, fault: Fault) -> u64 {
        self.faults.get(fault.place()).copied().unwrap_or_default()
    }

    /// Returns how many incidents there were of a kind.
    pub fn of_incident(&self, incident: Incident) -> u64 {
        self.incidents.get(incident.place()).copied().unwrap_or_default()
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (mine, theirs) in self.faults.iter_mut().zip(other.faults) {
            *mine += theirs;
        }
        for (mine, theirs) in self.incidents.iter_mut().zip(other.incidents) {
            *mine += theirs;
        }
    }

    /// Returns the kinds of `promised` that happened less than once in ten runs, and so were hardly
    /// tested. Returns none for fewer than ten runs.
    pub fn missing(&self, promised: Faults, runs: u64) -> Vec<Fault> {
        promised.iter().filter(|fault| self.of(*fault) < runs / 10).collect()
    }

    /// Returns the incidents of `promised` that happened less than once in twenty runs. Returns
    /// none for fewer than twenty runs.
    pub fn missing_incidents(&self, promised: Faults, runs: u64) -> Vec<Incident> {
        promised.incidents().filter(|incident| self.of_incident(*incident) < runs / 20).collect()
    }
}
