//! Known bugs, put back one at a time. Each is found by the test of the rule that it breaks.

use consensus_core::pbft::Mutant;

use crate::bug;

// Goal: each rule is tested by the test that its bug names, which fails if the rule is broken.
#[test]
fn tests_find_bugs() {
    for mutant in Mutant::ALL {
        let name = mutant.test();
        let test = test(*mutant);
        assert!(bug::with(None, test).is_ok(), "{name} passes");
        assert!(bug::with(Some(*mutant), test).is_err(), "{name} does not find {mutant:?}");
    }
}

/// Returns the test of the rule that a bug breaks.
fn test(mutant: Mutant) -> fn() {
    macro_rules! named {
        ($($file:ident::$test:ident),+ $(,)?) => {
            match mutant.test() {
                $(stringify!($test) => crate::$file::$test,)+
                other => panic!("{other} is no test"),
            }
        };
    }
    named!(
        agreement::quorums_share_a_correct_replica,
        agreement::forged_messages_are_ignored,
        agreement::forged_requests_are_not_executed,
        agreement::wrong_time_is_not_accepted,
        agreement::second_proposal_is_refused,
        agreement::votes_survive_a_restart,
        agreement::votes_for_decisions_wait_for_the_disk,
        agreement::batch_needs_a_quorum,
        agreement::decision_needs_a_quorum,
        agreement::proposals_wait_for_the_disk,
        agreement::fetched_decisions_are_verified,
        agreement::false_evidence_is_refused,
        checkpoints::watermark_needs_a_quorum,
        checkpoints::checkpoint_needs_a_quorum,
        checkpoints::wrong_state_is_not_restored,
        clients::harmful_commands_are_refused,
        clients::commands_share_no_entry,
        clients::replayed_requests_are_not_executed,
        clients::sessions_belong_to_their_clients,
        clients::key_digests_are_derived,
        clients::one_replica_raises_no_version,
        clients::reads_go_through_the_log,
        clients::reply_needs_a_correct_replica,
        epochs::stop_needs_a_quorum_of_approvals,
        epochs::one_member_changes_at_a_time,
        epochs::approval_follows_a_trial,
        epochs::first_stop_ends_the_epoch,
        epochs::calls_wait_for_the_next_epoch,
        epochs::epoch_survives_a_restart,
        epochs::votes_count_only_in_their_epoch,
        epochs::forged_proofs_are_refused,
        epochs::retired_keys_prove_nothing,
        epochs::outgoing_replica_stays_for_the_joint_phase,
        epochs::client_follows_the_proofs,
        views::decision_survives_a_view_change,
        views::latest_prepared_batch_is_kept,
        views::lying_new_view_is_refused,
        views::unproven_view_change_is_refused,
        views::one_replica_changes_no_view,
        views::view_changes_survive_a_restart,
        views::new_view_closes_earlier_positions,
    )
}
