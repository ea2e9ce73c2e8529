//! The rules for a change of the members and their keys.
//!
//! In these tests, node 5 replaces node 4, unless a test says otherwise.

use std::sync::Arc;

use consensus_core::{
    Change, ChangeError, Effect, Input, LogProtocol, Read, ReadLevel, SubmitError, Ticket, Time,
    client::{Attempt, Attempted, Request as ClientRequest},
    mutants::Bug,
    pbft::{
        Approval, Checkpoint, Commit, CommitProof, Config, Control, Decision, Digest, Executed,
        Keyring, Message, Pbft, Progress, RemoteClient, Sequence, Signed, Stop, Succession,
        Transition, View,
    },
    snapshot::{Cut, Order, Report, Saved, SnapshotId},
};

use crate::{
    active_bug,
    checkpoints::read_parts,
    group::{
        CLIENT, NOW, TIMEOUT, batch, batch_of, command, config, config_with_history, decision,
        history, id, keyring, proposal, request_with, signer,
    },
    replica::Replica,
};

fn next_keyring() -> Arc<Keyring> {
    keyring(2, &[1, 2, 3, 5])
}

/// Returns the configuration with which a replica signs in the second epoch.
fn next_config(number: u64) -> Config {
    config_with_history(number, &[next_keyring()])
}

/// Returns a stop that these replicas of the first epoch have approved.
fn stop(next: &Keyring, approvers: &[u64]) -> Stop {
    let approve = |approver: &u64| config(*approver).sign(Approval(next.digest()));
    Stop { next: next.without_clients(), approvals: approvers.iter().map(approve).collect() }
}

/// Returns a decision without a batch, of the first epoch.
fn decision_of(sequence: u64, digest: Digest) -> Decision {
    let vote = |from| config(from).sign(Commit(proposal(0, sequence, digest)));
    Decision { proof: CommitProof { commits: [1, 3, 4].map(vote).into() }, batch: None }
}

/// Lets a replica execute a stop at its next position.
fn execute_stop(replica: &mut Replica, next: &Keyring) {
    let stop = stop(next, &[1, 3, 4]);
    let sequence = replica.process.state().executed().0 + 1;
    let decision = decision_of(sequence, stop.digest());
    replica.receive(1, Transition::Stop(stop).into());
    replica.receive(1, Message::Decisions(vec![decision]));
}

/// Saves the snapshot that the replica has just ordered. Returns the checkpoint that it signs.
fn save_snapshot(replica: &mut Replica) -> Checkpoint {
    let ordered = replica.effects.iter().find_map(|effect| match effect {
        Effect::Snapshot(Order::Take(cut)) => Some(cut.clone()),
        _ => None,
    });
    let cut: Cut = ordered.expect("a snapshot is ordered");
    let id = SnapshotId { index: cut.index, term: cut.term, digest: 7 };
    replica.input(Input::Snapshot(Report::Saved(Saved { id, cut, parts: 2, length: 5 })));
    read_parts(replica);
    let vote = replica.sent().into_iter().find_map(|(message, _)| match message {
        Message::Checkpoint(vote) => Some(vote.body),
        _ => None,
    });
    vote.expect("the replica signs its checkpoint")
}

/// Lets two other replicas of the first epoch sign a checkpoint.
fn confirm(replica: &mut Replica, checkpoint: Checkpoint) {
    for from in [1, 3] {
        replica.receive(from, Message::Checkpoint(config(from).sign(checkpoint)));
    }
}

/// Returns a replica that has gone through the change, although its owner has not approved it.
fn switched(number: u64, next: &Keyring) -> Replica {
    let mut replica = Replica::new(number);
    execute_stop(&mut replica, next);
    let checkpoint = save_snapshot(&mut replica);
    confirm(&mut replica, checkpoint);
    replica
}

/// Returns what a replica sends to a peer that has executed nothing.
fn succession_of(replica: &mut Replica) -> Succession {
    let start = Sequence(0);
    let progress = Progress {
        view: View(0),
        has_begun: true,
        executed: start,
        watermark: start,
        stable: start,
    };
    replica.receive(3, Message::Progress(progress));
    let succession = replica.sent().into_iter().find_map(|(message, _)| {
        match Transition::in_message(&message)? {
            Transition::Succession(succession) => Some(succession),
            _ => None,
        }
    });
    succession.expect("the replica has changed its epoch")
}

fn epoch(replica: &Replica) -> u64 {
    replica.process.signer().expect("pbft signs").verifier().keyring().epoch()
}

fn members(replica: &Replica) -> String {
    replica.process.status().membership.describe()
}

fn approve(replica: &mut Replica, number: u64, next: Arc<Keyring>) {
    replica.input(Pbft::keys(history(number, &[keyring(1, &[1, 2, 3, 4]), next])));
}

fn request_replacement(replica: &mut Replica) {
    let change = Change::Replace { old: id(4), new: id(5), contact: String::new() };
    replica.input(Input::Control(Control::Change(Ticket(1), change)));
}

fn has_approved(replica: &Replica) -> bool {
    replica.has_sent(|sent| matches!(Transition::in_message(sent), Some(Transition::Approval(_))))
}

// Goal: faulty replicas alone cause no change, and a primary cannot prevent one.
#[test]
fn stop_needs_a_quorum_of_approvals() {
    let mut replica = Replica::new(2);
    let next = next_keyring();
    let mut for_other_keys = stop(&keyring(2, &[1, 2, 3, 6]), &[1, 3, 4]);
    for_other_keys.next = next.without_clients();
    let for_same_epoch = stop(&keyring(1, &[1, 2, 3, 5]), &[1, 3, 4]);
    for invalid in [stop(&next, &[1]), stop(&next, &[1, 1, 1]), for_other_keys, for_same_epoch] {
        let proposed = config(1).sign(proposal(0, 1, invalid.digest()));
        replica.receive(1, Transition::Stop(invalid).into());
        replica.receive(1, Message::PrePrepare(proposed, None));
        assert!(!replica.has_voted());
    }
    let valid = stop(&next, &[1, 3, 4]);
    replica.receive(3, Transition::Stop(valid.clone()).into());
    let mut ignored = replica.clone();
    ignored.wait(TIMEOUT);
    assert!(ignored.has_suspected());
    replica.receive(1, Message::PrePrepare(config(1).sign(proposal(0, 1, valid.digest())), None));
    assert!(replica.has_voted());
}

// Goal: a replica approves only what its owner has approved, and only after a trial checkpoint.
#[test]
fn approval_follows_a_trial() {
    let mut replica = Replica::new(2);
    request_replacement(&mut replica);
    let error = SubmitError::from(ChangeError::NotApproved);
    assert!(matches!(&replica.effects[0], Effect::Answer { error: got, .. } if *got == error));

    approve(&mut replica, 2, next_keyring());
    request_replacement(&mut replica);
    assert!(!has_approved(&replica));
    replica.decide(batch_of(request_with(1, |body| body.wants_checkpoint = true)));
    let checkpoint = save_snapshot(&mut replica);
    assert!(!has_approved(&replica));
    confirm(&mut replica, checkpoint);
    assert!(has_approved(&replica));

    for from in [1, 3] {
        replica.receive(
            from,
            Transition::Approval(config(from).sign(Approval(next_keyring().digest()))).into(),
        );
    }
    assert!(
        replica.has_sent(|sent| matches!(Transition::in_message(sent), Some(Transition::Stop(_))))
    );
}

// Goal: a replica approves no keyring that changes several members, even if its owner lists one.
#[test]
fn one_member_changes_at_a_time() {
    for (members, is_approved) in [([1, 2, 3, 5], true), ([1, 2, 5, 6], false)] {
        let mut replica = Replica::new(2);
        approve(&mut replica, 2, keyring(2, &members));
        assert_eq!(replica.process.state().approved().is_some(), is_approved);
    }
}

// Goal: after the owners have abandoned a change, groups agree on the next keyring, whether or not
// they have made that change.
#[test]
fn abandoned_keyring_is_skipped() {
    let intended = keyring(3, &[1, 2, 3, 6]);
    let listed = [keyring(1, &[1, 2, 3, 4]), next_keyring(), Arc::clone(&intended)];
    for mut replica in [Replica::new(2), switched(2, &next_keyring())] {
        replica.input(Pbft::keys(history(2, &listed)));
        assert_eq!(replica.process.state().approved(), Some(&intended));
    }
}

// Goal: a new replica follows a group that has skipped the keyring in which the replica waits.
#[test]
fn new_replica_follows_past_its_keyring() {
    let succession = succession_of(&mut switched(2, &keyring(3, &[1, 2, 3, 5])));
    let mut new = Replica::joining(5, &[keyring(1, &[1, 2, 3, 4]), keyring(2, &[1, 2, 3, 4, 5])]);
    new.receive(1, Transition::Succession(succession).into());
    assert_eq!(epoch(&new), 3);
}

// Goal: a replica does not help to rotate its key to one whose secret it lacks.
#[test]
fn rotation_to_a_missing_secret_is_not_approved() {
    let first = keyring(1, &[1, 2, 3, 4]);
    let with_new_key = |rotated: u64| {
        let key_of = |number| signer(if number == rotated { 20 } else { number }).public();
        let replicas = (1..=4).map(|number| (id(number), key_of(number))).collect();
        Arc::new(
            Keyring::new(2, replicas, &Vec::from_iter(first.remote_clients().copied())).unwrap(),
        )
    };
    for (rotated, is_approved) in [(3, true), (2, false)] {
        let mut replica = Replica::new(2);
        approve(&mut replica, 2, with_new_key(rotated));
        replica.decide(batch_of(request_with(1, |body| body.wants_checkpoint = true)));
        let checkpoint = save_snapshot(&mut replica);
        confirm(&mut replica, checkpoint);
        assert_eq!(has_approved(&replica), is_approved);
    }
}

// Goal: of two competing keyrings, the first one in the log counts. Nothing after it is executed.
#[test]
fn first_stop_ends_the_epoch() {
    let mut replica = Replica::new(2);
    let competing = keyring(2, &[1, 2, 3, 6]);
    approve(&mut replica, 2, Arc::clone(&competing));
    execute_stop(&mut replica, &next_keyring());
    let checkpoint = save_snapshot(&mut replica);
    assert_eq!(replica.decide(batch("a")), []);
    execute_stop(&mut replica, &competing);
    assert_eq!(replica.process.state().executed(), Sequence(1));
    confirm(&mut replica, checkpoint);
    assert_eq!(members(&replica), "1 2 3 5 <- 1 2 3 4");
}

// Goal: a stopped replica answers no read, and suspects no primary. It signs its calls again in the
// next epoch.
#[test]
fn calls_wait_for_the_next_epoch() {
    let mut replica = Replica::new(2);
    execute_stop(&mut replica, &next_keyring());
    let checkpoint = save_snapshot(&mut replica);
    replica.input(Pbft::read(vec![Read { ticket: Ticket(1), level: ReadLevel::Linearizable }]));
    assert!(!replica.effects.iter().any(|effect| matches!(effect, Effect::ReadReady { .. })));
    replica.wait(TIMEOUT * 2);
    assert!(!replica.has_suspected());
    confirm(&mut replica, checkpoint);
    let next = next_config(1);
    let is_signed = |request| next.signer().verifier().is_signed_request(request);
    let sent = replica.sent();
    assert!(sent.iter().any(|(sent, _)| matches!(sent, Message::Request(own) if is_signed(own))));
}

// Goal: a replica that has voted in an epoch never returns to the one before it.
#[test]
fn epoch_survives_a_restart() {
    let mut replica = switched(2, &next_keyring());
    replica.crash_after(|message| matches!(message, Message::Executed(_)));
    assert_eq!(epoch(&replica), 2);
    replica.persist_all();
    replica.restart();
    assert_eq!(epoch(&replica), 2);
}

// Goal: what an epoch has decided after its stop, or decides later, does not count in the next one.
#[test]
fn votes_count_only_in_their_epoch() {
    let mut replica = Replica::new(2);
    execute_stop(&mut replica, &next_keyring());
    let checkpoint = save_snapshot(&mut replica);
    let null = consensus_core::pbft::Batch::null();
    replica.receive(1, Message::Decisions(vec![decision_of(2, null)]));
    confirm(&mut replica, checkpoint);
    replica.receive(1, Message::Decisions(vec![decision(2, batch("a"))]));
    assert_eq!(replica.process.state().executed(), Sequence(1));

    let vote = |from| next_config(from).sign(Commit(proposal(0, 2, null)));
    let proof = CommitProof { commits: [1, 3, 5].map(vote).into() };
    replica.receive(1, Message::Decisions(vec![Decision { proof, batch: None }]));
    assert_eq!(replica.process.state().executed(), Sequence(2));
}

/// Returns wrong copies of a succession with one proof.
fn forgeries(valid: &Succession) -> Vec<Succession> {
    let with_votes = |votes: Vec<Signed<Checkpoint>>| {
        let mut forged = valid.clone();
        forged.proofs[0].checkpoints.clone_from(&votes);
        forged.checkpoint.checkpoints = votes;
        forged
    };
    let votes = &valid.proofs[0].checkpoints;
    let of_next_epoch = [1, 2, 5].map(|from| next_config(from).sign(votes[0].body));
    let mut other_members = valid.clone();
    other_members.proofs[0].next = keyring(2, &[1, 2, 3, 6]).without_clients();
    vec![with_votes(votes[..2].to_vec()), with_votes(of_next_epoch.into()), other_members]
}

// Goal: a replica that has missed a change, and a new one, follow only a proof that a quorum of the
// previous epoch has signed.
#[test]
fn forged_proofs_are_refused() {
    let valid = succession_of(&mut switched(2, &next_keyring()));
    let new = Replica::joining(5, &[keyring(1, &[1, 2, 3, 4]), next_keyring()]);
    for mut replica in [Replica::new(3), new] {
        let before = members(&replica);
        for forged in forgeries(&valid) {
            replica.receive(1, Transition::Succession(forged).into());
            assert_eq!(members(&replica), before);
        }
        replica.receive(1, Transition::Succession(valid.clone()).into());
        assert_eq!(members(&replica), "1 2 3 5 <- 1 2 3 4");
        assert!(replica.has_sent(|sent| matches!(sent, Message::FetchState(..))));
    }
}

// Goal: the thief of all keys of an epoch that has ended cannot give a replica another state.
#[test]
fn retired_keys_prove_nothing() {
    let latest = keyring(3, &[1, 2, 5, 6]);
    let forged = succession_of(&mut switched(2, &latest));
    let mut new = Replica::joining(6, &[keyring(1, &[1, 2, 3, 4]), next_keyring(), latest]);
    new.receive(1, Transition::Succession(forged).into());
    assert!(new.process.status().membership.is_empty());

    let mut replica = switched(2, &next_keyring());
    approve(&mut replica, 2, next_keyring());
    let mut thief = Replica::new(2);
    thief.decide(batch("a"));
    execute_stop(&mut thief, &next_keyring());
    let checkpoint = save_snapshot(&mut thief);
    confirm(&mut thief, checkpoint);
    let own = succession_of(&mut replica);
    replica.receive(1, Transition::Succession(succession_of(&mut thief)).into());
    assert_eq!(succession_of(&mut replica), own);
}

// Goal: a change is done only when a quorum of the new replicas has the state. Until then, the
// outgoing replica is a member that serves its snapshot, but does not vote.
#[test]
fn outgoing_replica_stays_for_the_joint_phase() {
    let mut outgoing = switched(4, &next_keyring());
    assert!(!outgoing.has_sent(|sent| matches!(sent, Message::Executed(_))));
    let snapshot = outgoing.process.state().stable().checkpoint().expect("it is sealed").snapshot;
    outgoing.receive(5, Message::FetchState(snapshot, 0));
    read_parts(&mut outgoing);
    assert!(outgoing.has_sent(|sent| matches!(sent, Message::StatePart(_))));

    let mut replica = switched(2, &next_keyring());
    request_replacement(&mut replica);
    for from in [1, 5] {
        assert_eq!(members(&replica), "1 2 3 5 <- 1 2 3 4");
        replica.receive(from, Message::Executed(next_config(from).sign(Executed(Sequence(1)))));
    }
    assert_eq!(members(&replica), "1 2 3 5");
    assert!(replica.effects.iter().any(|effect| matches!(effect, Effect::Done { .. })));
}

// Goal: a remote client follows a valid proof and no other, and signs its waiting request again.
#[test]
pub(crate) fn client_follows_the_proofs() {
    let valid = succession_of(&mut switched(2, &next_keyring()));
    let mut client = RemoteClient::new(signer(CLIENT), 7);
    if let Some(Bug::Pbft(mutant)) = active_bug::current() {
        client = client.with_mutant(mutant);
    }
    client.push(Attempted { attempt: Attempt(1), request: ClientRequest::Propose(command("a")) });
    let first = client.poll(Time::ZERO, NOW, &mut Vec::new()).cloned().expect("it is due");
    for forged in forgeries(&valid) {
        client.follow(&forged.proofs);
        assert_eq!(client.keyring().epoch(), 1);
    }
    client.follow(&valid.proofs);
    let again = client.poll(Time::ZERO, NOW, &mut Vec::new()).expect("it is due again");
    assert_eq!(again.body, first.body);
    assert!(next_config(1).signer().verifier().is_signed_request(again));
}

// Goal: a replica that has begun a new group with an outdated keyring joins the others once its
// owner has given it their keyring.
#[test]
fn outdated_first_keyring_is_corrected() {
    let mut replica = Replica::new(2);
    replica.propose(&batch("a"));
    let mut stable = crate::checkpoints::with_checkpoint().process.state().stable().clone();
    let checkpoint = *stable.checkpoint().expect("it is stable");
    stable.checkpoints = [1, 3, 5].map(|from| next_config(from).sign(checkpoint)).into();
    replica.receive(1, Message::Stable(stable.clone()));
    assert_eq!(epoch(&replica), 1);
    approve(&mut replica, 2, next_keyring());
    replica.receive(1, Message::Stable(stable));
    assert_eq!(members(&replica), "1 2 3 5");
}

/// Returns a message of each kind that a change adds.
pub(crate) fn messages() -> Vec<Message> {
    let stop = stop(&next_keyring(), &[1, 3, 4]);
    vec![
        Transition::Approval(stop.approvals[0].clone()).into(),
        Transition::Stop(stop).into(),
        Transition::Succession(succession_of(&mut switched(2, &next_keyring()))).into(),
    ]
}
