//! Tests of sagas: numbered scenarios, and random runs.

mod crashes;
mod harness;
mod nested_sagas;
mod operators;
mod outcomes;
mod participants;
mod random;

#[cfg(feature = "mutants")]
pub(crate) use self::{
    crashes::{gap_is_refused, intent_before_call, undo_runs_backwards},
    nested_sagas::{
        cancelled_saga_does_not_begin, deadlock_is_refused,
        ended_nested_saga_is_kept_for_its_parent, keys_are_granted_in_order,
        keys_are_held_during_undo, keys_of_a_nested_saga_are_held_for_its_parent,
        keys_stay_locked_after_the_parent_is_abandoned, late_request_starts_no_saga,
        refused_step_stays_refused, repeated_request_starts_no_second_saga,
    },
    operators::{
        cancel_before_pivot_only, cancelled_saga_requests_no_more_steps, pivot_waits_for_all,
    },
    outcomes::{
        lost_step_is_undone, retry_has_the_same_key, unknown_is_not_rejected,
        unknown_is_resolved_first,
    },
    participants::{
        action_after_undo_is_refused, replaced_executor_cannot_append,
        replaced_executor_is_refused_by_participants, reply_lost_effect_once,
        steps_of_running_sagas_are_remembered, undo_before_action_undoes_nothing,
    },
};
