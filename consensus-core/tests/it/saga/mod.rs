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
    crashes::{s02_undo_runs_backwards, s06_intent_before_call, s08_gap_is_refused},
    nested_sagas::{
        s29_cancelled_saga_does_not_begin, s29_deadlock_is_refused, s29_keys_are_granted_in_order,
        s29_keys_are_held_during_undo, s29_keys_of_a_nested_saga_are_held_for_its_parent,
        s29_keys_stay_locked_after_the_parent_is_abandoned,
        s31_ended_nested_saga_is_kept_for_its_parent, s31_late_request_starts_no_saga,
        s31_refused_step_stays_refused, s31_repeated_request_starts_no_second_saga,
    },
    operators::{
        s24_pivot_waits_for_all, s25_cancel_before_pivot_only,
        s25_cancelled_saga_requests_no_more_steps,
    },
    outcomes::{
        s15_retry_has_the_same_key, s19_lost_step_is_undone, s19_unknown_is_resolved_first,
        s20_unknown_is_not_rejected,
    },
    participants::{
        s15_reply_lost_effect_once, s15_steps_of_running_sagas_are_remembered,
        s16_action_after_undo_is_refused, s17_undo_before_action_undoes_nothing,
        s34_replaced_executor_cannot_append, s34_replaced_executor_is_refused_by_participants,
    },
};
