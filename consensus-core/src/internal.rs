//! What only the framework's own crates and tests need.
//!
//! This module is not for users. Any release may change or remove its items.

#[cfg(feature = "epaxos")]
pub use crate::protocols::epaxos::stored_log::recover_open_instances;
pub use crate::{
    base::{
        backoff::{Backoff, Pauses},
        gate::{Demand, Ending, Gate, Permit, Turn},
        invariant::{Checked, Violation, assert_holds, require},
        panics::panic_message,
    },
    protocols::{
        eventual::{
            erasure::PulledChanges,
            field_types::{FieldTypes, check_field_types},
            invariants::check_eventual_indexes,
            rounds::pull_times,
        },
        multi_paxos::quorum_rule::{Phase1, QuorumRule, set_quorum_rule},
        pbft::{
            byzantine_config::withhold_approval,
            checkpoints::is_checkpoint_disputed,
            key_history::next_keyring,
            log_time::{log_time_of, report_log_time},
        },
        regions::invariants::{check_map, check_round},
        tail::{HasTail, Tail},
    },
    server::tickets::UNAWAITED_TICKET,
    state::{
        any_state::read_wholly,
        containment::{Danger, Hold, Place, Tracker},
        effects::{
            runs::{
                has_former_run_rules, keep_dead_letter, refuse_as_busy, send_ticket, send_to_run,
                trigger_of,
            },
            sinks::{INDIRECT_STARTS_FACTOR, SinkLimits},
        },
        history::{
            AddedField, Additions, Authority, Build, Builds, Claim, Description, Entropy, Replayed,
        },
        items::{Trigger, TriggerKind},
        keyed::read_map_length,
        keyspace::{
            Keyspace, KeyspaceType, TableType, TableVisitor, Tables, check_key, is_of_partition,
            partition_of, split_table, stored_key, stored_range, users_key, users_partition,
        },
        replica::{
            disk::{
                prediction::{rows_of_call, rows_of_entry},
                upkeep::StaleRows,
            },
            export::{ExportedState, SavedHead},
            inspection::{Inspection, TableDigests},
            invariants::{Checks, check_replica},
            keyed_commands::{UNTIL_DONE, repeats_until_done},
            pins::is_read_of_moment,
            repair::RepairStep,
            totals::Totals,
        },
        reply::is_encoded_error,
        request::without_key,
        scan::has_spent_read_budget,
        spans::invariants::check_hand_over,
        state_machine::FailedParts,
        transaction::{
            invariants::check_coordinator,
            key::yielding,
            scope::{KeptReplies, KeyTask, scoped_key},
        },
        undo::is_error_of_result,
    },
};

/// Returns whether a PBFT replica executes nothing more until its next epoch has begun.
pub fn is_pbft_paused(state: &crate::protocols::pbft::State) -> bool {
    state.has_executed_stop()
}

/// Returns whether an EPaxos replica executes nothing more until its next epoch has begun.
#[cfg(feature = "epaxos")]
pub fn is_epaxos_paused(state: &crate::protocols::epaxos::State) -> bool {
    state.has_reached_stop()
}
