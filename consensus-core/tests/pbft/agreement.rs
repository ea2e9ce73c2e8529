//! The rules of proposals, votes and decisions.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use consensus_core::{
    Effect, LogProtocol, Process, RecoverError, StoredLog, Time, Token, WallTime,
    pbft::{
        Batch, CommitProof, Decision, Evidence, Message, NewView, Pbft, PrePrepare, Record,
        Request, Sequence, Signed, View,
    },
};

use crate::{
    group::{
        NOW, batch, command, commit, config, config_in, decision, id, prepare, proposal, propose,
        request, signer, verifier, watermark,
    },
    replica::Replica,
};

// Goal: whatever the number of replicas, two quorums share more replicas than can be faulty. The
// correct replicas are a quorum (PBFT-P01).
#[test]
fn quorums_share_a_correct_replica() {
    for replicas in 1..=16 {
        let config = config_in(1, verifier(replicas, 1, "tests", "map"));
        let all = replicas as usize;
        let quorum = config.quorum();
        let faulty = (replicas as usize - 1) / 3;
        assert!(2 * quorum - all > faulty, "{replicas}");
        assert!(quorum <= all - faulty, "{replicas}");
    }
}

// Goal: a vote with the signature of another replica, or for another type, group, cluster or epoch,
// does not count (PBFT-P13).
#[test]
pub(crate) fn forged_messages_are_ignored() {
    let mut replica = Replica::new(2);
    let proposal = replica.propose(&batch("a"));
    let mut forged = prepare(4, proposal);
    forged.signer = id(3);
    replica.receive(4, Message::Prepare(forged));
    assert!(!replica.has_committed());
    for (replicas, epoch, cluster, group) in [
        (5, 1, "tests", "map"),
        (4, 2, "tests", "map"),
        (4, 1, "other", "map"),
        (4, 1, "tests", "set"),
    ] {
        let other = config_in(3, verifier(replicas, epoch, cluster, group));
        replica.receive(3, Message::Prepare(other.sign(prepare(3, proposal).body)));
        assert!(!replica.has_committed());
    }
    let signature = commit(3, proposal).signature;
    replica.receive(3, Message::Prepare(Signed { signature, ..prepare(3, proposal) }));
    assert!(!replica.has_committed());
    replica.prepare(3, proposal);
    assert!(replica.has_committed());
}

// Goal: a backup accepts no batch with a request that its client has not signed, nor one that has a
// request twice, nor one with another digest.
#[test]
fn forged_requests_are_not_executed() {
    let mut forged = batch("a");
    Arc::make_mut(&mut forged.requests[0].body).commands[0] = command("b");
    let mut repeated = batch("a");
    repeated.requests.push(request(1, "a"));
    for batch in [forged, repeated, Batch { time: NOW, requests: Vec::new() }] {
        let mut replica = Replica::new(2);
        replica.propose(&batch);
        assert!(!replica.has_voted());
    }
    let mut replica = Replica::new(2);
    let proposed = propose(proposal(0, 1, batch("a").digest()));
    replica.receive(1, Message::PrePrepare(proposed, Some(batch("b"))));
    assert!(!replica.has_voted());
}

// Goal: a primary cannot choose the time that commands see.
#[test]
fn wrong_time_is_not_accepted() {
    let hour = Duration::from_secs(3_600);
    for time in [NOW + hour, NOW - hour, WallTime(0), WallTime(u64::MAX)] {
        let mut replica = Replica::new(2);
        replica.propose(&Batch { time, ..batch("a") });
        assert!(!replica.has_voted(), "{time:?}");
    }
    let mut replica = Replica::new(2);
    replica.propose(&Batch { time: NOW + Duration::from_secs(9), ..batch("a") });
    assert!(replica.has_voted());
}

// Goal: a backup votes for one proposal at each position. If a primary makes two, the backup keeps
// the proof.
#[test]
pub(crate) fn second_proposal_is_refused() {
    let mut replica = Replica::new(2);
    replica.propose(&batch("a"));
    assert!(replica.has_voted());
    replica.propose(&batch("b"));
    assert!(!replica.has_voted());
    let evidence: Vec<_> = replica.process.state().evidence().cloned().collect();
    assert_eq!(evidence.len(), 1);
    assert_eq!(evidence[0].replica(), id(1));
    assert!(evidence[0].is_valid(signer(3).verifier()));
}

/// Returns the record for which a message waits.
fn record_before(replica: &Replica, is_it: impl Fn(&Message) -> bool) -> Option<Record> {
    let (_, after) = replica.sent().into_iter().find(|(message, _)| is_it(message))?;
    replica.effects.iter().find_map(|effect| match effect {
        Effect::Persist { token, record } if Some(*token) == after => Some(record.clone()),
        _ => None,
    })
}

// Goal: a backup that restarts after its vote still knows the proposal, and votes for no other one
// (PBFT-P19).
#[test]
fn votes_survive_a_restart() {
    let mut replica = Replica::new(2);
    replica.propose(&batch("a"));
    replica.crash_after(|message| matches!(message, Message::Prepare(_)));
    replica.propose(&batch("b"));
    assert!(!replica.has_voted());
}

// Goal: the proof that a batch is prepared is durable before a replica votes for its decision, and
// only then its own vote counts.
#[test]
fn votes_for_decisions_wait_for_the_disk() {
    let mut replica = Replica::new(2);
    let proposal = replica.propose(&batch("a"));
    replica.prepare(3, proposal);
    let record = record_before(&replica, |message| matches!(message, Message::Commit(_)));
    assert!(matches!(record, Some(Record::Prepared(_))), "{record:?}");
    replica.commit(1, proposal);
    replica.commit(3, proposal);
    assert_eq!(replica.applied(), 0);
    replica.persist_all();
    assert_eq!(replica.applied(), 1);
}

// Goal: with four replicas, a batch is prepared once the primary and two backups have accepted it.
// The primary has no second vote (PBFT-P02, PBFT-P03).
#[test]
fn batch_needs_a_quorum() {
    let mut replica = Replica::new(2);
    let proposal = replica.propose(&batch("a"));
    assert!(!replica.has_committed());
    replica.prepare(1, proposal);
    assert!(!replica.has_committed());
    replica.prepare(4, proposal);
    assert!(replica.has_committed());
}

// Goal: a batch is decided once three of four replicas have voted for the decision, and votes for
// another batch or of another view do not count (PBFT-P04).
#[test]
fn decision_needs_a_quorum() {
    let mut replica = Replica::new(2);
    let proposal = replica.propose(&batch("a"));
    replica.prepare(3, proposal);
    replica.persist_all();
    let other = PrePrepare { digest: batch("b").digest(), ..proposal };
    let later = PrePrepare { view: View(1), ..proposal };
    for (from, vote) in [(1, proposal), (3, other), (4, later)] {
        replica.commit(from, vote);
        assert_eq!(replica.applied(), 0);
    }
    replica.commit(4, PrePrepare { view: View(1), ..other });
    assert_eq!(replica.applied(), 0);
    replica.commit(3, PrePrepare { view: View(2), ..proposal });
    assert_eq!(replica.applied(), 0);
}

// Goal: a primary that restarts after a proposal uses the next position.
#[test]
fn proposals_wait_for_the_disk() {
    let mut replica = Replica::new(1);
    replica.receive(2, Message::Request(request(2, "a")));
    replica.crash_after(|message| matches!(message, Message::PrePrepare(..)));
    replica.receive(2, Message::Request(request(2, "b")));
    assert!(replica.has_sent(
        |sent| matches!(sent, Message::PrePrepare(signed, _) if signed.body.sequence.0 == 2)
    ));
}

// Goal: a digest covers the order of the requests and their signatures (PBFT-P21). No batch has the
// digest of the null request (PBFT-P18).
#[test]
fn digests_cover_the_whole_batch() {
    let (a, b) = (request(1, "a"), request(1, "b"));
    let resigned = Request { signature: b.signature, ..a.clone() };
    let lists = [vec![a.clone(), b.clone()], vec![b.clone(), a], vec![resigned, b], Vec::new()];
    let digests = lists.map(|requests| Batch { time: NOW, requests }.digest());
    assert_eq!(digests.into_iter().chain([Batch::null()]).collect::<BTreeSet<_>>().len(), 5);
}

// Goal: a backup whose watermark is two intervals behind accepts all that a primary proposes
// (PBFT-P08), and nothing beyond its window.
#[test]
fn backups_accept_more_than_primaries_propose() {
    let mut leading = Replica::new(1);
    let mut backup = Replica::new(2);
    for number in 1..=8 {
        leading.decide(batch(&number.to_string()));
    }
    leading.receive(3, Message::Watermark(watermark(8)));
    for number in 9..=17 {
        leading.receive(2, Message::Request(request(1, &number.to_string())));
        let sent = leading.sent().pop();
        assert_eq!(sent.is_some(), number <= 16);
        let batch = batch(&number.to_string());
        let forced =
            Message::PrePrepare(propose(proposal(0, number, batch.digest())), Some(batch.clone()));
        backup.receive(1, sent.map_or(forced, |(message, _)| message));
        assert_eq!(backup.has_voted(), number <= 16);
        leading.decide(batch);
    }
}

// Goal: a replica takes a missed decision from any peer, but only with the commits of a quorum, and
// only the batch that they name.
#[test]
fn fetched_decisions_are_verified() {
    let right = decision(1, batch("a"));
    let repeated = CommitProof { commits: vec![right.proof.commits[0].clone(); 3] };
    let mut replica = Replica::new(2);
    for wrong in [
        Decision { proof: repeated, ..right.clone() },
        Decision { batch: Some(batch("b")), ..right },
    ] {
        replica.receive(1, Message::Decisions(vec![wrong]));
        assert_eq!(replica.applied(), 0);
    }
    replica.receive(3, Message::Batch(Sequence(1), batch("a")));
    assert_eq!(replica.applied(), 1);
}

// Goal: two backups with different proposals find the evidence, and it survives a restart.
#[test]
fn backups_compare_their_proposals() {
    let (mut second, mut third) = (Replica::new(2), Replica::new(3));
    second.propose(&batch("a"));
    second.prepare(3, third.propose(&batch("b")));
    for (message, _) in second.sent() {
        third.receive(2, message);
    }
    assert!(third.has_suspected());
    third.restart();
    assert!(third.process.state().evidence().map(Evidence::replica).eq([id(1)]));
}

// Goal: a faulty replica cannot get a correct one accused.
#[test]
fn false_evidence_is_refused() {
    let vote = |from, view, name| commit(from, proposal(view, 1, batch(name).digest()));
    let mut replica = Replica::new(2);
    for other in [
        vote(3, 0, "a"),
        vote(3, 1, "b"),
        vote(4, 0, "b"),
        Signed { signer: id(3), ..vote(4, 0, "b") },
    ] {
        replica.receive(4, Message::Evidence(Evidence::Commits(vote(3, 0, "a"), other)));
        assert_eq!(replica.process.state().evidence().count(), 0);
    }
}

// Goal: records are refused under another epoch, in which their signatures would be invalid.
#[test]
fn records_keep_their_epoch() {
    let mut replica = Replica::new(2);
    replica.propose(&batch("a"));
    let later = config_in(2, verifier(4, 2, "tests", "map"));
    assert_eq!(
        Pbft::recover(later, Time::ZERO, replica.records).err(),
        Some(RecoverError::OtherKeys)
    );
}

// Goal: `recover` keeps a batch that a disk has only prepared, since its caller may have an answer.
// It drops the batch if another disk shows a later view, which may have replaced it.
#[test]
fn recovery_keeps_what_the_latest_view_has_prepared() {
    let mut replica = Replica::new(3);
    let proposal = replica.propose(&batch("a"));
    replica.prepare(4, proposal);
    assert!(replica.has_committed());
    let mut prepared = Pbft::stored_log(config(3), replica.records).unwrap();

    let new_view = NewView { view: View(1), view_changes: Vec::new(), pre_prepares: Vec::new() };
    let records = vec![(Token(1), Record::NewView(signer(2).sign(id(2), new_view)))];
    let mut later = Pbft::stored_log(config(4), records).unwrap();
    StoredLog::combine(&mut [&mut prepared, &mut later]);
    assert_eq!(prepared.entries.len(), 0);

    StoredLog::combine(&mut [&mut prepared]);
    assert_eq!(prepared.entries.len(), 1);
}
