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
    client::timeouts::expire_calls,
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
    server::{
        invariants::set_checks,
        repair::{end_divergence, hold_for_repair},
        sink_calls::{set_call_from_sink, set_outbox_shrunk},
        tickets::UNAWAITED_TICKET,
    },
    state::{
        effects::{
            runs::{
                has_former_run_rules, keep_dead_letter, refuse_as_busy, send_ticket, trigger_of,
            },
            sinks::{INDIRECT_STARTS_FACTOR, SinkLimits},
        },
        history::{
            AddedField, Additions, Authority, Build, Builds, Claim, Description, Entropy, Replayed,
        },
        items::{Trigger, TriggerKind},
        keyed::read_map_length,
        replica::{
            disk::{
                head::deleted_bytes,
                prediction::{rows_of_call, rows_of_entry},
                upkeep::StaleRows,
            },
            export::{ExportedState, SavedHead},
            inspection::{Inspection, TableDigests},
            invariants::{Checks, check_replica},
            keyed_commands::{UNTIL_DONE, repeats_until_done},
            repair::RepairStep,
        },
        reply::is_encoded_error,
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
use crate::{
    contract::log::Index,
    state::transaction::{Answer, TransactionCommand},
    storage::{
        journal::{Disk, DiskError, Journal, JournalError},
        snapshot::Store,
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

/// Encodes an entry of a transaction that may have a task for an idempotency key.
pub fn request_with(command: &TransactionCommand, task: Option<&KeyTask>) -> bytes::Bytes {
    command.to_request_with(task)
}

/// Turns an answer to `Resolve` into the decision, and the task for the `Finish` that follows.
pub fn split_off_replies(answer: Answer) -> (Answer, Option<KeyTask>) {
    answer.split_off_replies()
}

/// Has all further records of a journal go to a new segment, and returns its number.
///
/// # Errors
/// Those of [`Journal::commit`].
pub fn seal_segment(journal: &mut Journal<impl Disk>) -> Result<u64, JournalError> {
    journal.seal()
}

/// Removes the files of all snapshots before `first`.
///
/// # Errors
/// [`DiskError`].
pub fn remove_snapshots_before(
    store: &mut Store<impl Disk>,
    first: Index,
) -> Result<(), DiskError> {
    store.remove_before(first)
}
