//! Known bugs, put back one at a time. The tests find each bug at the rule that it breaks.
//!
//! `cargo test -p consensus-core --features mutants --test it mutants`

use std::collections::BTreeSet;

use consensus_core::{
    client, fast_paxos,
    mutants::{Bug, NodeMutant, UnknownBug},
    paxos, raft, replica,
};

use crate::{
    bug,
    kv_host::KvHost,
    multi_paxos::MultiPaxos,
    paxos::host::DecisionHost,
    runner::{self, Ending, Host},
};

// Goal: each bug has its own name, is found by that name, and breaks its own rule.
#[test]
fn names_and_rules_of_bugs_are_unique() {
    let names: BTreeSet<_> = Bug::all().map(Bug::name).collect();
    assert_eq!(names.len(), Bug::all().count());
    let rules: BTreeSet<_> = Bug::all().map(Bug::rule).collect();
    assert_eq!(rules.len(), Bug::all().count(), "each breaks a rule of its own");
    for bug in Bug::all() {
        assert_eq!(bug.name().parse(), Ok(bug));
        assert_eq!(bug.to_string(), bug.name());
    }
    assert_eq!("x".parse::<Bug>(), Err(UnknownBug { name: "x".into() }));
}

// Goal: each of Raft's rules is tested by a golden script, which fails if the rule is broken.
// Method: with the bug put back, the script leaves another trace, or an invariant fails.
#[test]
fn scripts_find_raft_bugs() {
    find_all::<KvHost<raft::Raft>>("raft", raft::Mutant::ALL.iter().copied().map(Bug::Raft));
}

// Goal: so is each rule by which a follower reads in one round trip.
#[test]
fn scripts_find_bugs_of_quick_reads() {
    for (mutant, script) in [
        (NodeMutant::ReadPairOfNewVoters, "read_follower_joint.txt"),
        (NodeMutant::ReadReplyCoversLater, "read_follower_batch.txt"),
        (NodeMutant::ReadIndexCommitsUnmatched, "read_follower_other_log.txt"),
    ] {
        find::<KvHost<raft::Raft>>("raft", script, Bug::Node(mutant));
    }
}

// Goal: each of Paxos's rules is tested by a golden script, which fails if the rule is broken.
// Method: as for Raft's rules.
#[test]
fn scripts_find_paxos_bugs() {
    find_all::<DecisionHost<paxos::Role>>("paxos", Bug::of_paxos());
}

// Goal: each of Fast Paxos's rules is tested by a golden script, which fails if the rule is broken.
// Method: as for Raft's rules.
#[test]
fn scripts_find_fast_paxos_bugs() {
    find_all::<DecisionHost<fast_paxos::Role>>("fast_paxos", Bug::of_fast_paxos());
}

// Goal: each of Multi-Paxos's rules is tested by a golden script, which fails if the rule is
// broken.
// Method: as for Raft's rules.
#[test]
fn scripts_find_multi_paxos_bugs() {
    find_all::<KvHost<MultiPaxos>>("multi_paxos", Bug::of_multi_paxos());
}

// Goal: so is the rule by which a learner waits longer on a slow link.
#[test]
fn script_finds_an_impatient_learner() {
    let bug = Bug::Node(NodeMutant::LearnerImpatient);
    find::<KvHost<MultiPaxos>>("multi_paxos", bug.pinned_by(), bug);
}

fn find_all<H: Host>(folder: &str, bugs: impl Iterator<Item = Bug>) {
    bugs.for_each(|bug| find::<H>(folder, bug.pinned_by(), bug));
}

/// Checks that a script fails with the bug, and passes without it.
fn find<H: Host>(folder: &str, script: &str, bug: Bug) {
    let ending = runner::run_with_bug::<H>(folder, script, bug);
    assert_ne!(ending, Ending::SameTrace, "{script} does not find {bug}");
}

// Goal: each rule of replicas, clients, sagas and transactions is tested by a test, which fails if
// the rule is broken.
#[test]
fn tests_find_bugs() {
    let others = Bug::of_raft().filter(|bug| !matches!(bug, Bug::Raft(_)));
    for other in others.chain(Bug::of_sagas()).chain(Bug::of_transactions()) {
        let name = other.pinned_by();
        let test = test(other);
        assert!(bug::with(None, test).is_ok(), "{name} passes");
        assert!(bug::with(Some(other), test).is_err(), "{name} does not find {other}");
    }
}

/// Returns the test of the rule that a bug breaks.
fn test(bug: Bug) -> fn() {
    macro_rules! named {
        ($name:expr, $($part:ident { $($test:ident),+ $(,)? }),+) => {
            match $name {
                $($(stringify!($test) => crate::$part::$test,)+)+
                other => panic!("{other} is no test of {}", stringify!($($part),+)),
            }
        };
    }
    match bug {
        Bug::Raft(_)
        | Bug::Paxos(_)
        | Bug::MultiPaxos(_)
        | Bug::FastPaxos(_)
        | Bug::Zab(_)
        | Bug::EPaxos(_) => {
            panic!("scripts pin the rules of protocols")
        }
        Bug::Eventual(_) => panic!("`tests/eventual` finds the bugs of eventual groups"),
        Bug::Regions(_) | Bug::Ranges(_) => panic!("`regions` finds the bugs of regions"),
        Bug::Node(_) => panic!("the test that such a bug names puts it back itself"),
        Bug::Directory(_) => panic!("`directory` finds the bugs of the directory"),
        Bug::Pbft(_) => panic!("`tests/pbft` finds the bugs of PBFT"),
        Bug::PaxosCommit(_) | Bug::ThreePhaseCommit(_) => {
            panic!("`tests/atomic_commit` finds the bugs of atomic commit")
        }
        Bug::Saga(mutant) => named!(
            mutant.test(),
            saga {
                intent_before_call,
                steps_of_running_sagas_are_remembered,
                replaced_executor_cannot_append,
                gap_is_refused,
                unknown_is_resolved_first,
                lost_step_is_undone,
                undo_runs_backwards,
                cancel_before_pivot_only,
                cancelled_saga_requests_no_more_steps,
                pivot_waits_for_all,
                retry_has_the_same_key,
                unknown_is_not_rejected,
                reply_lost_effect_once,
                replaced_executor_is_refused_by_participants,
                action_after_undo_is_refused,
                undo_before_action_undoes_nothing,
                deadlock_is_refused,
                keys_are_held_during_undo,
                keys_of_a_nested_saga_are_held_for_its_parent,
                keys_stay_locked_after_the_parent_is_abandoned,
                keys_are_granted_in_order,
                cancelled_saga_does_not_begin,
                ended_nested_saga_is_kept_for_its_parent,
                late_request_starts_no_saga,
                repeated_request_starts_no_second_saga,
                refused_step_stays_refused,
            }
        ),
        Bug::Transaction(mutant) => named!(
            mutant.test(),
            effects { transaction_has_effects_only_at_its_commit },
            transactions {
                locked_part_is_refused_or_waited_for,
                command_waits_for_the_decision,
                query_waits_for_the_decision,
                prepared_branch_has_no_effect,
                prepared_branch_never_decides_alone,
                snapshot_contains_prepared_branches,
                refused_call_changes_nothing,
                read_before_a_restore_counts_as_changed,
                operators_decision_is_kept_until_it_is_forgotten,
                expired_transaction_never_commits,
                abort_is_presumed_after_expiry_only,
                snapshot_contains_decisions,
                demand_ends_a_transaction_early,
                later_attempt_supersedes_earlier_ones,
                unreadable_branch_stops_the_replica,
                key_stays_at_the_home_where_it_began,
                former_homes_are_checked_for_a_day,
                participants_commit_after_the_decision_is_stored,
                each_participant_votes_once,
                decision_is_forgotten_after_all_answers,
                locks_are_taken_in_order_after_a_conflict,
                commit_waits_only_at_the_last_group,
                late_vote_changes_nothing,
                transaction_without_a_record_may_be_committed,
                home_is_locked_before_reads_are_checked,
                reads_are_checked_before_the_decision,
                locked_read_counts_as_changed,
            }
        ),
        Bug::Replica(
            mutant @ (replica::Mutant::OwnClockStamped | replica::Mutant::AdvanceAgesKeys),
        ) => named!(
            mutant.test(),
            clocks { time_never_passes_a_majority_of_clocks, corrected_clocks_let_nothing_expire }
        ),
        Bug::Replica(mutant @ replica::Mutant::BatchPassesLock) => {
            named!(mutant.test(), transactions { batch_ends_at_a_locked_command })
        }
        Bug::Replica(
            replica::Mutant::BatchBeforeRaise
            | replica::Mutant::IndexShared
            | replica::Mutant::BatchReplyUnbounded,
        )
        | Bug::Client(client::Mutant::DoubtfulBatchSplit) => named!(
            bug.pinned_by(),
            batches {
                batch_needs_all_members,
                batch_ends_after_long_replies,
                command_that_reads_its_index_has_its_own_entry,
                batch_with_unknown_outcome_is_not_split,
            }
        ),
        Bug::Replica(
            mutant @ (replica::Mutant::KeyGoesWithReply
            | replica::Mutant::BatchIgnoresKeys
            | replica::Mutant::KeyedBatchBeforeRaise
            | replica::Mutant::KeyLifetimeNotSaved
            | replica::Mutant::LeaderAloneSetsKeyLifetime),
        ) => {
            named!(
                mutant.test(),
                keys {
                    key_outlives_its_reply,
                    keys_count_in_batches,
                    new_entries_need_all_members,
                    keys_expire_by_the_lifetime_in_the_log,
                    key_lifetime_changes_when_members_agree
                }
            )
        }
        Bug::Replica(mutant) => named!(
            mutant.test(),
            commuting { order_of_keys_changes_nothing },
            replica {
                time_never_goes_back,
                sessions_do_not_depend_on_the_receiving_replica,
                request_of_a_session_applies_once,
                refused_requests_change_nothing,
                reply_is_kept_until_it_is_acknowledged,
                session_expires_by_the_time_in_the_log,
                panic_is_the_result_of_the_command,
                key_is_valid_for_one_command,
                snapshot_contains_the_sessions,
                snapshot_contains_the_keys,
            },
            server {
                read_waits_for_its_index,
                calls_wait_for_a_lent_state,
                commands_wait_for_a_backup,
                new_keys_are_refused_at_the_limit,
                diverged_replica_serves_nothing,
                first_entry_follows_the_clocks_of_the_voters,
            },
            effects {
                effects_wait_for_all_members,
                timer_survives_its_leader_and_restarts,
                stalled_leader_cannot_expire_a_renewed_lease,
                cancelled_timer_never_fires,
                timer_waits_for_a_lock,
                waiting_renewal_precedes_the_expiry,
                deleted_key_has_no_state_and_no_timers,
                pages_of_events_have_no_gaps,
                dropped_events_are_reported,
                restore_raises_numbers_and_suspends,
                old_token_is_refused,
                message_is_applied_once_although_answers_are_lost,
                failed_delivery_is_repeated,
                senders_are_told_apart,
                delivery_stops_at_a_lock,
                refused_message_becomes_a_dead_letter,
                only_the_leader_calls_sinks,
            },
            releases {
                unreadable_command_stops_the_replica,
                older_program_stops_where_the_group_is_raised,
                behaviour_changes_at_one_entry,
                group_is_raised_when_all_members_know_the_version,
                conversion_ends_without_a_lost_member,
                command_unknown_to_a_member_is_refused,
                snapshot_is_taken_when_all_members_can_read_it,
            }
        ),
        Bug::Snapshot(mutant) => named!(
            mutant.test(),
            snapshot {
                part_of_another_snapshot_is_refused,
                state_that_reads_back_differently_is_not_saved,
                whole_snapshot_survives_a_crash,
            }
        ),
        Bug::Identity(mutant) => named!(
            mutant.test(),
            identity {
                old_disk_is_refused,
                second_process_is_refused_while_the_first_is_live,
                newest_segment_has_its_length,
            }
        ),
        Bug::Client(mutant) => named!(
            mutant.test(),
            client {
                answer_to_previous_run_is_ignored,
                deadline_error_has_the_right_outcome,
                busy_is_reported_unless_an_attempt_is_open,
                refusal_by_the_window_is_retried,
                command_of_expired_session_with_open_attempt_is_unknown,
                new_leader_gets_the_same_request,
            }
        ),
    }
}

// Goal: a user's `match` on a released enum of bugs keeps compiling.
// Method: compare the number of variants with that of the release.
#[test]
fn released_enums_gain_no_variant() {
    use consensus_core::{
        atomic_commit, directory, divergence, epaxos, eventual, identity, multi_paxos,
        mutants::NodeMutant, pbft, regions, saga, snapshot, spans, transaction, zab,
    };

    const ADVICE: &str = "a released enum is exhaustive, so its variants must not change; add a \
                          new mutant to `NodeMutant` in base/node_mutant.rs";
    let counts = [
        ("raft", raft::Mutant::ALL.len(), 96),
        ("replica", replica::Mutant::ALL.len(), 58),
        ("client", client::Mutant::ALL.len(), 7),
        ("snapshot", snapshot::Mutant::ALL.len(), 3),
        ("paxos", paxos::Mutant::ALL.len(), 24),
        ("multi_paxos", multi_paxos::Mutant::ALL.len(), 45),
        ("fast_paxos", fast_paxos::Mutant::ALL.len(), 38),
        ("saga", saga::Mutant::ALL.len(), 26),
        ("identity", identity::Mutant::ALL.len(), 3),
        ("transaction", transaction::Mutant::ALL.len(), 29),
        ("paxos_commit", atomic_commit::paxos_commit::Mutant::ALL.len(), 13),
        ("three_phase", atomic_commit::three_phase::Mutant::ALL.len(), 9),
        ("pbft", pbft::Mutant::ALL.len(), 48),
        ("eventual", eventual::Mutant::ALL.len(), 40),
        ("directory", directory::Mutant::ALL.len(), 11),
        ("regions", regions::Mutant::ALL.len(), 10),
        ("spans", spans::Mutant::ALL.len(), 22),
        ("zab", zab::Mutant::ALL.len(), 20),
        ("epaxos", epaxos::Mutant::ALL.len(), 35),
    ];
    for (part, count, released_count) in counts {
        assert_eq!(count, released_count, "{part}::Mutant: {ADVICE}");
    }
    // `Bug` has no variant for this part.
    assert_eq!(divergence::Mutant::ALL.len(), 2, "divergence::Mutant: {ADVICE}");

    let released_total: usize = counts.iter().map(|(_, _, count)| count).sum();
    assert_eq!(Bug::all().count(), released_total + NodeMutant::ALL.len(), "Bug: {ADVICE}");
}
