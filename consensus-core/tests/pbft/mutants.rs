//! Known bugs, put back one at a time. Each is found by the test of the rule that it breaks.

use consensus_core::pbft::Mutant;

use crate::{bug, rules};

// Goal: each rule is tested by the test that its bug names, which fails if the rule is broken.
#[test]
fn tests_find_bugs() {
    for mutant in Mutant::ALL {
        let (name, test) = (mutant.test(), test(*mutant));
        assert!(bug::with(None, test).is_ok(), "{name} passes");
        assert!(bug::with(Some(*mutant), test).is_err(), "{name} does not find {mutant:?}");
    }
}

/// Returns the test of the rule that a bug breaks.
fn test(mutant: Mutant) -> fn() {
    macro_rules! named {
        ($($test:ident),+ $(,)?) => {
            match mutant.test() {
                $(stringify!($test) => rules::$test,)+
                other => panic!("{other} is no test"),
            }
        };
    }
    named!(
        quorums_share_a_correct_replica,
        forged_messages_are_ignored,
        forged_requests_are_not_executed,
        wrong_time_is_not_accepted,
        second_proposal_is_refused,
        votes_survive_a_restart,
        votes_for_decisions_wait_for_the_disk,
        batch_needs_a_quorum,
        decision_needs_a_quorum,
        decision_survives_a_view_change,
        latest_prepared_batch_is_kept,
        lying_new_view_is_refused,
        unproven_view_change_is_refused,
        one_replica_changes_no_view,
        checkpoint_needs_a_quorum,
        wrong_state_is_not_restored,
    )
}
