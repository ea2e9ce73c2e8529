//! Each mistake with keys on its own. A test that must panic shows that the one above it finds its
//! bug.

use super::run;
use crate::{
    base::known_bugs::KnownBug,
    config::protocols::Protocol,
    testing::virtual_time::search::{
        key_mistakes::{KeyMistake, make_mistakes, recover_with_wrong_keys},
        plan::Plan,
    },
};

fn play(protocol: Protocol, mistake: KeyMistake) {
    let plan = Plan { protocol, keys: 1, key_mistakes: vec![mistake], ..Plan::calm(4) };
    run(plan, async |service, mut random| make_mistakes(&service, &mut random).await);
}

// Goal: no node becomes a member while running members would refuse its key.
#[test]
fn one_approval_is_not_enough_without_pbft() {
    play(Protocol::Raft, KeyMistake::TooFewApprovals);
}

#[test]
#[should_panic(expected = "a refusal")]
fn one_approval_would_be_enough() {
    KnownBug::put_back(Some(KnownBug::OneApprovalSuffices));
    one_approval_is_not_enough_without_pbft();
}

// Goal: each new node serves at once, although its file lists a later epoch.
#[test]
fn file_with_two_replacements_works() {
    play(Protocol::Pbft, KeyMistake::SeveralEpochs);
}

// Goal: another node can take the place of an approved one that never joined.
#[test]
fn lost_successor_is_skipped() {
    play(Protocol::Pbft, KeyMistake::SuccessorLost);
}

// Goal: a refusal names the request that lets the other groups follow those under PBFT.
#[test]
fn successor_that_is_lost_halfway_is_replaced() {
    play(Protocol::Pbft, KeyMistake::SuccessorLostHalfway);
}

// Goal: one request leads groups in different epochs to the same members.
#[test]
fn successor_that_only_one_group_has_is_replaced() {
    play(Protocol::Pbft, KeyMistake::SuccessorLostInOneGroup);
}

// Goal: a new node does not take a group that has not added it for one that is yet to begin.
#[test]
fn successor_reports_no_change_that_a_group_lacks() {
    play(Protocol::Pbft, KeyMistake::RequestAtSuccessor);
}

// Goal: owners can give up a change, but not by taking back their approvals.
#[test]
fn addition_is_abandoned_by_a_further_epoch() {
    play(Protocol::Pbft, KeyMistake::AdditionAbandoned);
}

// Goal: a node whose new key is lost votes again with a third key, and not with its first.
#[test]
fn withheld_key_is_rotated_again() {
    play(Protocol::Pbft, KeyMistake::KeyWithheld);
}

// Goal: the replicas of a new group do not begin in different epochs.
#[test]
fn rotation_waits_for_a_new_group() {
    play(Protocol::Pbft, KeyMistake::RotationDuringDeployment);
}

// Goal: `recover` does not count a copy as lost because it lacks the keys, and needs no secret.
#[test]
fn recover_asks_for_the_right_keys() {
    let plan = Plan { protocol: Protocol::Pbft, keys: 1, ..Plan::calm(4) };
    run(plan, async |service, _| recover_with_wrong_keys(&service));
}
