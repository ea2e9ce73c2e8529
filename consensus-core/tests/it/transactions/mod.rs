//! Tests of transactions across groups: numbered scenarios, the parts that take part in them, and
//! random runs.

mod checks;
mod coordinators;
mod encodings;
mod groups;
mod harness;
mod homes;
mod keys;
mod lock_queue;
mod random;
mod scenarios;
mod scopes;

#[cfg(feature = "mutants")]
pub(crate) use self::{
    coordinators::{
        commit_waits_only_at_the_last_group, decision_is_forgotten_after_all_answers,
        each_participant_votes_once, home_is_locked_before_reads_are_checked,
        late_vote_changes_nothing, locks_are_taken_in_order_after_a_conflict,
        participants_commit_after_the_decision_is_stored, reads_are_checked_before_the_decision,
        transaction_without_a_record_may_be_committed,
    },
    groups::{
        batch_ends_at_a_locked_command, command_waits_for_the_decision,
        locked_part_is_refused_or_waited_for, locked_read_counts_as_changed,
        operators_decision_is_kept_until_it_is_forgotten, prepared_branch_has_no_effect,
        prepared_branch_never_decides_alone, query_waits_for_the_decision,
        read_before_a_restore_counts_as_changed, refused_call_changes_nothing,
        snapshot_contains_prepared_branches, unreadable_branch_stops_the_replica,
    },
    homes::{
        abort_is_presumed_after_expiry_only, demand_ends_a_transaction_early,
        expired_transaction_never_commits, later_attempt_supersedes_earlier_ones,
        snapshot_contains_decisions,
    },
    keys::{former_homes_are_checked_for_a_day, key_stays_at_the_home_where_it_began},
};
