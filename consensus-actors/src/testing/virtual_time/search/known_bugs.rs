//! The known bugs that the search must find, and the plans under which each can show.

use consensus_core::mutants::NodeMutant;

use super::{
    absence::Missed,
    callers::Work,
    careless::program::Change,
    mistakes::Mistake,
    operator::Action,
    plan::{Ending, Finale, Plan},
};
use crate::{
    base::known_bugs::KnownBug,
    config::{protocols::Protocol, sharding::Sharding},
    testing::virtual_time::faults::Fault,
};

pub(super) fn all() -> impl Iterator<Item = KnownBug> {
    let of_this_crate = [
        KnownBug::LostGroupBeginsAtZero,
        KnownBug::RecoverIgnoresDirectory,
        KnownBug::MapChangesUnsplit,
        KnownBug::LongItemsDropped,
        KnownBug::RegionsOnlyFromOwnDirectory,
        KnownBug::HandOverNeedsDirectory,
        KnownBug::NoReserve,
        KnownBug::NoDetours,
        KnownBug::StreamTrustsReplica,
        KnownBug::NewMemberRefused,
        KnownBug::ResumeMissesSplit,
        KnownBug::AnyNodeAbortsBranch,
        KnownBug::AbortedBranchVotesYes,
        KnownBug::CutOffPeersCount,
        KnownBug::DecisionsListedEarly,
        KnownBug::LocksOutlastWrongClock,
        KnownBug::LogTimeUnknown,
        KnownBug::RemovalSkipsDrain,
        KnownBug::PreparedBatchesLost,
        KnownBug::EmptyLogRecovered,
        KnownBug::BackupMissesSplit,
        KnownBug::RecoverMissesFamily,
        KnownBug::DeadRelayKept,
        KnownBug::VoteBeforeClaim,
        KnownBug::RefusalUnconfirmed,
        KnownBug::ProgramOnlyIgnored,
        KnownBug::AnyRangeAuthorized,
        KnownBug::CheckpointReportedEarly,
        KnownBug::ChangeDuringCommitLost,
        KnownBug::DeletedRowListed,
        KnownBug::CacheKeepsOldRow,
        KnownBug::SpillSurvivesRestart,
        KnownBug::SnapshotRemovedEarly,
        KnownBug::LateJobCounts,
        KnownBug::DoneBeforeNodeServes,
        KnownBug::EventualNodeLeavesEarly,
        KnownBug::SuccessorStaysLearner,
        KnownBug::MarginOfMajorities,
        KnownBug::AbandonedBranchWaits,
        KnownBug::PbftTimeStandsStill,
        KnownBug::UnhostedReplicaKeepsJournal,
        KnownBug::NewNodeWaitsInLastEpoch,
        KnownBug::OneApprovalSuffices,
        KnownBug::AbandonedEpochBlocks,
        KnownBug::ApprovalTakenBack,
        KnownBug::UnreadableCopyIsLost,
        KnownBug::AssumedMembersCount,
        KnownBug::EpochChangesDuringDeployment,
        KnownBug::LongerPromiseForgotten,
        KnownBug::FirstPhase1Forgotten,
        KnownBug::OwnQuorumsUsed,
    ];
    let of_core = NodeMutant::ALL.iter().copied();
    let of_core = of_core.filter(|mutant| is_hunted(*mutant));
    of_this_crate.into_iter().chain(of_core.map(KnownBug::OfCore))
}

/// Returns whether a mutant of the core names this search. The others have scripted tests.
fn is_hunted(mutant: NodeMutant) -> bool {
    mutant.test().ends_with("whole_nodes_show_known_bugs")
}

/// Returns the name by which `NODE_BUG` chooses a bug.
pub(super) fn name_of(bug: KnownBug) -> String {
    match bug {
        KnownBug::OfCore(mutant) => format!("{mutant:?}"),
        own => format!("{own:?}"),
    }
}

/// Returns the names of bugs, each with a seed that has caught it.
pub(super) fn last_catches() -> impl Iterator<Item = (&'static str, u64)> {
    let lines = include_str!("last_catches.txt").lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| {
        let (name, seed) = line.split_once(' ').expect("each line has a bug and a seed");
        (name, seed.parse().expect("a seed is a number"))
    })
}

/// Returns a seed that has caught a bug. A later change may have given that seed another run.
pub(super) fn last_catch(bug: KnownBug) -> Option<u64> {
    let wanted = name_of(bug);
    last_catches().find(|(name, _)| *name == wanted).map(|(_, seed)| seed)
}

/// Returns whether a plan has what a bug needs. The search for a bug skips all other seeds, which
/// saves time and changes no run.
pub(super) fn can_show(bug: KnownBug, plan: &Plan) -> bool {
    let is_sharded = plan.sharding != Sharding::Fixed;
    let has_long_bounds =
        plan.sharding == Sharding::Range && plan.has_long_keys && plan.has_many_regions;
    let misses = |missed| plan.finale == Finale::Absence(missed);
    // Under many faults, few groups are left that must serve.
    let has_few_faults = plan.faults.len() <= 5;
    match bug {
        KnownBug::LostGroupBeginsAtZero => {
            is_sharded && plan.nodes >= 5 && plan.ending == Ending::Recover
        }
        KnownBug::RecoverIgnoresDirectory => {
            misses(Missed::Split) && plan.ending == Ending::Recover && !plan.ends_during_join
        }
        KnownBug::MapChangesUnsplit => has_long_bounds && plan.ending != Ending::None,
        KnownBug::LongItemsDropped => has_long_bounds || plan.protocol == Protocol::Pbft,
        KnownBug::RegionsOnlyFromOwnDirectory => misses(Missed::Split) && plan.nodes >= 6,
        // The protocols repeat too seldom to fill a link, so a test of the queue shows this one.
        KnownBug::RepeatsQueued => false,
        KnownBug::HandOverNeedsDirectory => misses(Missed::Split),
        KnownBug::NoReserve => misses(Missed::Room),
        KnownBug::NoDetours => plan.freezes(Fault::OneLink),
        KnownBug::StreamTrustsReplica => misses(Missed::FullLeader),
        KnownBug::NewMemberRefused => plan.protocol == Protocol::Raft && misses(Missed::NewVoters),
        KnownBug::LocksOutlastWrongClock => {
            plan.faults.contains(&Fault::AllClocksAhead) && plan.work.contains(&Work::Transfer)
        }
        KnownBug::VoteBeforeClaim | KnownBug::RefusalUnconfirmed => {
            plan.work.contains(&Work::Transfer)
        }
        // `scenarios/exports.rs` shows this.
        KnownBug::ExportIgnoresSpans => false,
        // `scenarios/key_scopes.rs` shows these.
        KnownBug::TransitionSkipsFamily | KnownBug::ServiceRunsForRepeat => false,
        KnownBug::LogTimeUnknown => plan.has_wrong_clocks() && is_sharded && plan.nodes > 3,
        KnownBug::DecisionsListedEarly => {
            let changes_voters = [Action::Add, Action::Remove, Action::Replace]
                .iter()
                .any(|action| plan.actions.contains(action));
            changes_voters
                // A backup of regions waits for the directory.
                && !is_sharded
                && !plan.ends_during_join
                && plan.ending == Ending::Restore
        }
        KnownBug::AnyNodeAbortsBranch | KnownBug::AbortedBranchVotesYes => {
            plan.work.contains(&Work::Booking)
        }
        KnownBug::CutOffPeersCount => {
            plan.protocol == Protocol::Pbft && plan.liar.is_none() && misses(Missed::CutLink)
        }
        KnownBug::RemovalSkipsDrain => is_sharded && plan.actions.contains(&Action::Replace),
        KnownBug::ResumeMissesSplit => {
            let has_one_topic = plan.has_workflows || plan.has_people || plan.has_archive;
            is_sharded && !has_one_topic && plan.ending != Ending::None
        }
        KnownBug::PreparedBatchesLost => {
            plan.protocol == Protocol::Pbft && plan.ending == Ending::Recover
        }
        KnownBug::EmptyLogRecovered | KnownBug::RecoverMissesFamily => {
            is_sharded && plan.ends_during_join && plan.ending == Ending::Recover
        }
        KnownBug::BackupMissesSplit => {
            let has_splits = plan.has_many_regions || plan.actions.contains(&Action::Split);
            is_sharded && has_splits && plan.ends_during_join && plan.ending == Ending::Restore
        }
        KnownBug::DeadRelayKept => {
            has_few_faults
                && plan.freezes(Fault::OneLink)
                && plan.nodes > 3
                && plan.protocol != Protocol::Pbft
        }
        KnownBug::ProgramOnlyIgnored | KnownBug::AnyRangeAuthorized => {
            plan.work.contains(&Work::Connect)
        }
        KnownBug::CheckpointReportedEarly
        | KnownBug::ChangeDuringCommitLost
        | KnownBug::DeletedRowListed
        | KnownBug::CacheKeepsOldRow
        | KnownBug::SpillSurvivesRestart
        | KnownBug::SnapshotRemovedEarly
        | KnownBug::LateJobCounts => plan.storage_memory.is_some(),
        // These need an exact order of steps, which `disk_tests.rs` has.
        KnownBug::ExportIncludesSpill
        | KnownBug::DamagedFileKept
        | KnownBug::RewriteMissesCommit => false,
        // The tests of the engine try each page and each moment of a crash.
        KnownBug::ChecksumsUnchained
        | KnownBug::ChecksumsOverwritten
        | KnownBug::HeaderBeforeChecksums
        | KnownBug::RewriteIgnoresDamage => false,
        // `scenarios/row_files.rs` shows these.
        KnownBug::HangUnnoticed
        | KnownBug::HangingDiskTakesLeaders
        | KnownBug::RequestOvertakesReport
        | KnownBug::UnneededExportReported
        | KnownBug::ForeignRowsServed
        | KnownBug::ChainedBeforeRaise
        | KnownBug::ReadyBeforeReindexing
        | KnownBug::TailOfRegionInMemory => false,
        // `scenarios/tokens.rs` shows this one.
        KnownBug::PartsConfirmThemselves => false,
        // The operator adds only nodes of the current release, so a scenario shows this one.
        KnownBug::OutdatedNodeJoins => false,
        // No simulated node comes back without its disk, so a test of the peer table shows this one.
        KnownBug::IncarnationNotAwaited => false,
        // This needs a stall of half an hour, which `link_order.rs` has.
        KnownBug::GreetingOutlastsCaller => false,
        // The program of the search hosts its groups at once after a restart, unlike a scenario.
        KnownBug::EarlyReleaseDropped => false,
        // Few runs lose just the last report of a release, so a scenario does.
        KnownBug::ReleaseNotRepeated => false,
        // One run in a thousand takes a backup at the right moment of a join, so a scenario shows it.
        KnownBug::OldDirectoryIsCurrent => false,
        // This lasts for less than a tick, so a scenario looks more often than the search.
        KnownBug::MembersKnownLate => false,
        // This needs a cluster that has no directory yet, so a test in `survey.rs` shows it.
        KnownBug::ChangeMissesLateGroup => false,
        // Few overloads show this, so a scenario does.
        KnownBug::SilentNodeGetsRepeats => false,
        // Few runs write enough to show this one, so a test of the journal does.
        KnownBug::RoomRequestedOnce => false,
        // No simulated node is stolen, so a test in `peer_auth.rs` shows this one.
        KnownBug::RetiredKeyConnects => false,
        // Under PBFT, the operator replaces only dead nodes, so a scenario shows this one.
        KnownBug::RemovedNodeLeadsDirectory => false,
        // `scenarios/tokens.rs` shows these.
        KnownBug::OutdatedRoutesRefuseToken | KnownBug::RepeatDropsLeaseLevel => false,
        // `scenarios/members.rs` and `scenarios/repairs.rs` show these.
        KnownBug::ChangesTakeNoTurns
        | KnownBug::StoppedReplicaCounts
        | KnownBug::StalledDiskCounts
        | KnownBug::IdleDiskUnprobed => false,
        // `scenarios/updates.rs` shows this.
        KnownBug::SnapshotAnsweredUnrecorded => false,
        // `archive.rs` shows this.
        KnownBug::SnapshotPrunedWhileRead => false,
        // `scenarios/directories.rs` shows these.
        KnownBug::RefusedNodesElect
        | KnownBug::ReplacedClusterServes
        | KnownBug::WipedNodeServesAlone
        | KnownBug::EmptyNodesOutvoteRestore
        | KnownBug::OutdatedDiskVotes
        | KnownBug::VotesAfterGapLost
        | KnownBug::RecoverTrustsWipedDisk => false,
        // `scenarios/restores.rs` shows these.
        KnownBug::LateGroupBeginsAtZero
        | KnownBug::RenamedClusterForgetsSagas
        | KnownBug::JoinedNodeIgnoresRestore
        | KnownBug::RunningNodeNeverYields
        | KnownBug::ResumedProcessAccepted => false,
        // `scenarios/mixed_protocols.rs` shows this one.
        KnownBug::EventualNodeVotesForLog => false,
        // The tests of the journal show this one.
        KnownBug::FailedProbeCounts => false,
        // `scenarios/forced_decisions.rs` shows these.
        KnownBug::ForcedDecisionUnchecked
        | KnownBug::UnhostedHomeSeemsLost
        | KnownBug::PeerPassesOnNoDemand => false,
        // `scenarios/key_lifetime.rs` shows this one.
        KnownBug::CallOutlivesKey | KnownBug::WaitOutlivesKey => false,
        // `scenarios/overload.rs` shows these.
        KnownBug::AllCallsStart
        | KnownBug::EndsWaitBehindNewWork
        | KnownBug::TransactionsShareOneLane
        | KnownBug::GroupFloodsLink
        | KnownBug::SyncTimeUnreported
        | KnownBug::AbandonedTransactionRuns
        | KnownBug::RepeatAlwaysOvertakes => false,
        // `scenarios/pbft.rs` shows these.
        KnownBug::RestartApprovesUnchecked | KnownBug::LogTimeUnreported => false,
        // `scenarios/sinks.rs` shows these.
        KnownBug::TransactionOfSinkRefused
        | KnownBug::SinkCalledInVain
        | KnownBug::FailedReplyAcknowledged => false,
        KnownBug::NewNodeWaitsInLastEpoch
        | KnownBug::OneApprovalSuffices
        | KnownBug::AbandonedEpochBlocks
        | KnownBug::ApprovalTakenBack
        | KnownBug::UnreadableCopyIsLost
        | KnownBug::AssumedMembersCount
        | KnownBug::EpochChangesDuringDeployment => !plan.key_mistakes.is_empty(),
        KnownBug::OwnQuorumsUsed => plan.quorums.is_some(),
        KnownBug::FirstPhase1Forgotten => plan.quorums.is_some(),
        KnownBug::LongerPromiseForgotten => plan.is_lean && plan.has_leases,
        // All founders of a random run have the same list, so a scenario shows this one.
        KnownBug::OtherFoundersAccepted => false,
        // `scenarios/repairs.rs` shows these.
        KnownBug::RepairIgnoresTables
        | KnownBug::RepairMissesRegion
        | KnownBug::RepairTakesNoSnapshot => false,
        KnownBug::DoneBeforeNodeServes => {
            plan.has_eventual_family && plan.actions.contains(&Action::Add)
        }
        KnownBug::EventualNodeLeavesEarly => misses(Missed::Replacement) && plan.nodes == 3,
        KnownBug::SuccessorStaysLearner => {
            plan.mistakes.contains(&Mistake::ReplaceRemoved) && plan.nodes > 3
        }
        KnownBug::MarginOfMajorities => plan.quorums.is_some() && plan.nodes == 5,
        // `scenarios/members.rs` shows these.
        KnownBug::LeavingNodeWritesAlone | KnownBug::ChangeMissesGroup => false,
        // Few runs have this race, so a test of the peer table shows it.
        KnownBug::NewNodeRefusesTooEarly => false,
        KnownBug::UnhostedReplicaKeepsJournal => super::aftermath::can_move_dropped_family(plan),
        KnownBug::PbftTimeStandsStill => {
            plan.protocol == Protocol::Pbft && plan.faults.contains(&Fault::AllClocksAhead)
        }
        KnownBug::AbandonedBranchWaits => {
            plan.faults.contains(&Fault::AllClocksAhead) && plan.work.contains(&Work::Booking)
        }
        // Few runs remove a learner in the middle of a booking, so a scenario shows this one.
        KnownBug::RemovedLearnerLeavesBranch => false,
        // `scenarios/updates.rs` shows these.
        KnownBug::UnhostedGroupKeepsJournal | KnownBug::FieldTypesForgotten => false,
        // `workflows/rules.rs` shows these.
        KnownBug::OfWorkflows(_) => false,
        // `erasure/rules.rs` and `archives/rules.rs` show these.
        KnownBug::OfErasure(_) | KnownBug::OfArchive(_) => false,
        KnownBug::OfCore(mutant) => can_show_mutant(mutant, plan),
    }
}

fn can_show_mutant(mutant: NodeMutant, plan: &Plan) -> bool {
    let is_sharded = plan.sharding != Sharding::Fixed;
    let misses = |missed| plan.finale == Finale::Absence(missed);
    let fills_key_table =
        is_sharded && plan.idempotency_keys_max < 100 && plan.work.contains(&Work::NoteOnce);
    match mutant {
        NodeMutant::LookupIgnoresVersion | NodeMutant::LookupIgnoresFailure => {
            plan.work.contains(&Work::Scan)
        }
        NodeMutant::FailedCommandChangesState | NodeMutant::FailedCommandHasEffects => true,
        NodeMutant::UnbuiltIndexAnswers | NodeMutant::CheckpointAppliedAgain => {
            plan.storage_memory.is_some()
        }
        // A row that is cached hides the damage.
        NodeMutant::FailedReadAnswered | NodeMutant::FailedReadApplied => {
            plan.storage_memory.is_some_and(|bytes| bytes < 10_000)
        }
        NodeMutant::CorrectedClockWins => plan.has_eventual_family && plan.has_wrong_clocks(),
        NodeMutant::LostPastAwaited => plan.has_eventual_family && plan.ending == Ending::Restore,
        NodeMutant::ReplyAppliedAgain
        | NodeMutant::FullOutboxRefusesReply
        | NodeMutant::FullOutboxRefusesSink => plan.work.contains(&Work::Payment),
        NodeMutant::OtherBuildReplays | NodeMutant::ReceiptUnchecked => {
            plan.next_release == Some(Change::Fee)
        }
        NodeMutant::UpdateNotCompared => plan.has_meters,
        NodeMutant::FormerBoundForgotten => is_sharded,
        NodeMutant::LookupIgnoresLocks => {
            plan.work.contains(&Work::Scan) && plan.work.contains(&Work::Transfer)
        }
        NodeMutant::LookupIgnoresSpan => is_sharded && plan.work.contains(&Work::Scan),
        NodeMutant::FullNodeKept => plan.has_small_node && plan.large_states > 0,
        NodeMutant::FullKeyTableKept | NodeMutant::MovedKeysKept => fills_key_table,
        NodeMutant::LearnerKeepsLeader => {
            plan.protocol == Protocol::MultiPaxos && misses(Missed::Learner)
        }
        NodeMutant::SlowTimeNotLogged => {
            plan.finale == Finale::RollingRestarts && plan.has_wrong_clocks()
        }
        NodeMutant::FullLeaderStays => {
            plan.protocol == Protocol::MultiPaxos && misses(Missed::FullLeader)
        }
        NodeMutant::EmptyReplicaIsCurrent => {
            plan.protocol == Protocol::Raft && !is_sharded && plan.large_states > 0
        }
        NodeMutant::LaggingNodeServes => {
            plan.protocol == Protocol::EPaxos && misses(Missed::Growth)
        }
        _ => is_hunted(mutant),
    }
}
