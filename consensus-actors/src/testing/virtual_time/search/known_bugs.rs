//! The known bugs that the search must find, and the plans under which each can show.

use consensus_core::replica::Mutant;

use super::{
    absence::Missed,
    callers::Work,
    careless::program::Change,
    operator::Action,
    plan::{Ending, Finale, Plan},
};
use crate::{
    base::known_bugs::KnownBug, config::sharding::Sharding, testing::virtual_time::faults::Fault,
};

pub(super) fn all() -> impl Iterator<Item = KnownBug> {
    let of_this_crate = [
        KnownBug::LostGroupBeginsAtZero,
        KnownBug::NoReserve,
        KnownBug::NoDetours,
        KnownBug::StreamTrustsReplica,
        KnownBug::AbortedBranchVotesYes,
        KnownBug::LocksOutlastWrongClock,
        KnownBug::RemovalSkipsDrain,
        KnownBug::EmptyLogRecovered,
        KnownBug::VoteBeforeClaim,
        KnownBug::ProgramOnlyIgnored,
        KnownBug::CheckpointReportedEarly,
        KnownBug::CacheKeepsOldRow,
        KnownBug::DoneBeforeNodeServes,
        KnownBug::UnhostedReplicaKeepsJournal,
        KnownBug::OneApprovalSuffices,
        KnownBug::OwnQuorumsUsed,
    ];
    let of_core = Mutant::ALL.iter().copied().filter(|mutant| mutant.needs_whole_nodes());
    of_this_crate.into_iter().chain(of_core.map(KnownBug::OfCore))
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
    match bug {
        KnownBug::LostGroupBeginsAtZero => {
            is_sharded && plan.nodes >= 5 && plan.ending == Ending::Recover
        }
        KnownBug::NoReserve => plan.finale == Finale::Absence(Missed::Room),
        KnownBug::NoDetours => plan.freezes(Fault::OneLink),
        KnownBug::StreamTrustsReplica => plan.finale == Finale::Absence(Missed::FullLeader),
        KnownBug::LocksOutlastWrongClock => {
            plan.faults.contains(&Fault::AllClocksAhead) && plan.work.contains(&Work::Transfer)
        }
        KnownBug::VoteBeforeClaim => plan.work.contains(&Work::Transfer),
        KnownBug::AbortedBranchVotesYes => plan.work.contains(&Work::Booking),
        KnownBug::RemovalSkipsDrain => is_sharded && plan.actions.contains(&Action::Replace),
        KnownBug::EmptyLogRecovered => {
            is_sharded && plan.ends_during_join && plan.ending == Ending::Recover
        }
        KnownBug::ProgramOnlyIgnored => plan.work.contains(&Work::Connect),
        KnownBug::CheckpointReportedEarly | KnownBug::CacheKeepsOldRow => {
            plan.storage_memory.is_some()
        }
        KnownBug::OneApprovalSuffices => !plan.key_mistakes.is_empty(),
        KnownBug::OwnQuorumsUsed => plan.quorums.is_some(),
        KnownBug::DoneBeforeNodeServes => {
            plan.has_eventual_family && plan.actions.contains(&Action::Add)
        }
        KnownBug::UnhostedReplicaKeepsJournal => super::aftermath::can_move_dropped_family(plan),
        KnownBug::OfCore(mutant) => can_show_mutant(mutant, plan),
        // Scripted tests show these.
        KnownBug::ChecksumsUnchained
        | KnownBug::ChecksumsOverwritten
        | KnownBug::AllCallsStart
        | KnownBug::EndsWaitBehindNewWork
        | KnownBug::TransactionsShareOneLane
        | KnownBug::MomentIgnoresDoubt
        | KnownBug::OfWorkflows(_)
        | KnownBug::OfErasure(_)
        | KnownBug::OfArchive(_) => false,
    }
}

fn can_show_mutant(mutant: Mutant, plan: &Plan) -> bool {
    let has_scans = plan.work.contains(&Work::Scan);
    match mutant {
        Mutant::CheckpointAppliedAgain => plan.storage_memory.is_some(),
        // A row that is cached hides the damage.
        Mutant::FailedReadAnswered => plan.storage_memory.is_some_and(|bytes| bytes < 10_000),
        Mutant::ReplyAppliedAgain => plan.work.contains(&Work::Payment),
        Mutant::OtherBuildReplays => plan.next_release == Some(Change::Fee),
        Mutant::PredecessorsIgnored => {
            !plan.begins_outdated && plan.faults.contains(&Fault::BadNetwork)
        }
        Mutant::ProcedureIgnoresLocks | Mutant::ChangeUnrecorded => plan.has_keyspace,
        Mutant::ProcedureWritesUnnoted => plan.has_keyspace && plan.sharding != Sharding::Fixed,
        Mutant::UpdateNotCompared => plan.has_meters,
        Mutant::LookupIgnoresLocks => has_scans && plan.work.contains(&Work::Transfer),
        Mutant::LookupIgnoresSpan => has_scans && plan.sharding != Sharding::Fixed,
        _ => mutant.needs_whole_nodes(),
    }
}

/// Each line is a test that puts a bug back, with the sequence that then fails, and its message.
/// The first line names the variant of [`KnownBug`], and the type of its bugs.
macro_rules! found_bugs {
    (
        $kind:ident($bugs:ident);
        $($test:ident: $bug:ident in $sequence:ident, $message:literal;)+
    ) => {$(
        #[test]
        #[should_panic(expected = $message)]
        fn $test() {
            use $crate::base::known_bugs::KnownBug;
            KnownBug::put_back(Some(KnownBug::$kind($bugs::$bug)));
            $sequence();
        }
    )+};
}
pub(super) use found_bugs;
