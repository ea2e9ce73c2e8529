//! Bugs that tests put back, to prove that the checks of whole nodes can fail.
//!
//! The code that prevents a bug asks whether that bug is back. Outside of this crate's tests, the
//! answer is a constant `false`.

#[cfg(test)]
use std::cell::Cell;

#[cfg(test)]
use consensus_core::replica::Mutant;

/// Compiles a statement that calls a function in `wrong.rs`.
#[cfg(test)]
macro_rules! mutant {
    ($($statement:tt)*) => { $($statement)*; };
}

/// Drops the statement, since only this crate's tests put bugs back.
#[cfg(not(test))]
macro_rules! mutant {
    ($($statement:tt)*) => {};
}
pub(crate) use mutant;

/// A bug that can be put back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KnownBug {
    /// A group that `recover` has lost counts its numbers from zero again. Both the seed and the
    /// jump of the numbers prevent that, so this switches both off.
    LostGroupBeginsAtZero,
    /// A node cannot replace its small files while its disk is full.
    NoReserve,
    /// A node reaches a peer only directly.
    NoDetours,
    /// A stream reports progress without checking that its replica is current.
    StreamTrustsReplica,
    /// After a clock was ahead, the locks of a failed coordinator last for as long as it was ahead.
    LocksOutlastWrongClock,
    /// A node votes to commit a branch that it has aborted while the service's answer was late.
    AbortedBranchVotesYes,
    /// A node that has just joined removes a member without moving its replicas of regions.
    RemovalSkipsDrain,
    /// `recover` takes the empty log of a joining node for a copy of its group.
    EmptyLogRecovered,
    /// A bug in the erasure of deleted values.
    OfErasure(ErasureBug),
    /// A bug in continuous backups.
    OfArchive(ArchiveBug),
    /// An external client can call a `program_only` command.
    ProgramOnlyIgnored,
    /// The vote of a group counts although the claim of the idempotency key has failed.
    VoteBeforeClaim,
    /// A checkpoint is reported to the protocol before it is committed.
    #[cfg(test)]
    CheckpointReportedEarly,
    /// A change of a row does not reach the cache.
    CacheKeepsOldRow,
    /// A page of checksums is trusted without the checksum above it.
    #[cfg_attr(not(feature = "disk"), allow(dead_code))]
    ChecksumsUnchained,
    /// A page of checksums is overwritten while the durable header refers to it.
    #[cfg_attr(not(feature = "disk"), allow(dead_code))]
    ChecksumsOverwritten,
    /// Without a group under PBFT, one approval is enough for a change of members.
    OneApprovalSuffices,
    /// A Multi-Paxos node uses its own `phase1`, whatever the other nodes have.
    OwnQuorumsUsed,
    /// A change of members is reported as done as soon as the groups have committed it.
    DoneBeforeNodeServes,
    /// The journal keeps the records of a deleted replica whose family the node does not host.
    UnhostedReplicaKeepsJournal,
    /// Every call starts at once, however many run.
    AllCallsStart,
    /// The entries of running transactions wait at the gate among new commands.
    EndsWaitBehindNewWork,
    /// Transactions that hang keep others from starting.
    TransactionsShareOneLane,
    /// A moment pins a group in which a transaction is in doubt.
    MomentIgnoresDoubt,
    /// A bug of workflows.
    #[cfg(feature = "workflows")]
    OfWorkflows(WorkflowBug),
    /// A bug in `consensus-core`.
    #[cfg(test)]
    OfCore(Mutant),
}

/// The violation of a safety rule of workflows.
#[cfg(feature = "workflows")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WorkflowBug {
    /// A run starts its next step before the result of the last one is committed.
    #[cfg(test)]
    StepStartsBeforeCommit,
    /// Each attempt at a step has another idempotency key.
    #[cfg(test)]
    StepKeyChanges,
    /// A signal is dropped unless its run waits for it.
    EarlySignalLost,
}

#[cfg(feature = "workflows")]
impl WorkflowBug {
    #[inline(always)]
    pub(crate) fn is_back(self) -> bool {
        KnownBug::OfWorkflows(self).is_back()
    }
}

/// A bug in the erasure of deleted values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErasureBug {
    /// Old snapshots stay.
    SnapshotsKept,
    /// A file of rows is not rewritten.
    RowsNotRewritten,
    /// The journal's files stay.
    JournalKept,
}

/// A bug in continuous backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "archive"), expect(dead_code, reason = "most are in the archiver"))]
pub(crate) enum ArchiveBug {
    /// A cut is accepted while a transaction is in doubt.
    DoubtIgnored,
    /// A point is written although entries before its cut are missing.
    PointBeforeEntries,
    /// A restore applies the entries after its point too.
    ReplayPassesPoint,
}

impl ArchiveBug {
    #[inline(always)]
    pub(crate) fn is_back(self) -> bool {
        KnownBug::OfArchive(self).is_back()
    }
}

impl ErasureBug {
    #[inline(always)]
    pub(crate) fn is_back(self) -> bool {
        KnownBug::OfErasure(self).is_back()
    }
}

#[cfg(test)]
thread_local! {
    /// All simulated nodes of a run share one thread.
    static PUT_BACK: Cell<Option<KnownBug>> = const { Cell::new(None) };
}

#[cfg(not(test))]
impl KnownBug {
    /// Returns whether this bug was put back.
    #[inline(always)]
    pub(crate) const fn is_back(self) -> bool {
        false
    }
}

#[cfg(test)]
impl KnownBug {
    /// Returns whether this bug was put back.
    pub(crate) fn is_back(self) -> bool {
        PUT_BACK.get() == Some(self)
    }

    /// Puts a bug back on this thread, or none.
    pub(crate) fn put_back(bug: Option<Self>) {
        PUT_BACK.set(bug);
    }

    /// Returns the bug in `consensus-core` that was put back.
    pub(crate) fn of_core() -> Option<Mutant> {
        let Some(Self::OfCore(mutant)) = PUT_BACK.get() else { return None };
        Some(mutant)
    }
}
