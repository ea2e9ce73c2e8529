//! Known bugs, put back one at a time. Each is found by the test of the rule that it breaks.

use consensus_core::{mutants::Bug, pbft::Mutant};

use crate::{active_bug, agreement, epochs, views};

// Goal: each rule is tested by the test that its bug names, which fails if the rule is broken.
#[test]
fn tests_find_bugs() {
    for mutant in Mutant::ALL {
        let name = mutant.test();
        let test = test(*mutant);
        assert!(active_bug::with(None, test).is_ok(), "{name} passes");
        assert!(
            active_bug::with(Some(Bug::Pbft(*mutant)), test).is_err(),
            "{name} does not find {mutant:?}"
        );
    }
}

/// Returns the test of the rule that a bug breaks.
fn test(mutant: Mutant) -> fn() {
    match mutant.test() {
        "forged_messages_are_ignored" => agreement::forged_messages_are_ignored,
        "second_proposal_is_refused" => agreement::second_proposal_is_refused,
        "client_follows_the_proofs" => epochs::client_follows_the_proofs,
        "decision_survives_a_view_change" => views::decision_survives_a_view_change,
        "lying_new_view_is_refused" => views::lying_new_view_is_refused,
        other => panic!("{other} is no test"),
    }
}
