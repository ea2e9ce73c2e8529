//! The rules of watermarks, checkpoints and state transfer.

use consensus_core::{
    Effect, Index, Input, Token,
    internal::is_checkpoint_disputed,
    pbft::{
        Batch, Checkpoint, ClientTable, Executed, Message, Sequence, StableCheckpoint, StatePart,
        Watermark,
    },
    snapshot::{Cut, Order, Report, Saved, SnapshotId},
};

use crate::{
    group::{TIMEOUT, batch, batch_of, config, id, proposal, propose, request_with},
    replica::Replica,
};

/// The snapshot after the first batch, and its parts.
const SNAPSHOT: SnapshotId = SnapshotId { index: Index(1), term: 1, digest: 7 };
const PARTS: [&str; 2] = ["manifest", "state"];

fn saved() -> Saved {
    Saved {
        id: SNAPSHOT,
        cut: Cut { index: Index(1), term: 1, membership: Default::default() },
        parts: 2,
        length: 5,
    }
}

fn has_ordered(replica: &Replica, is_it: impl Fn(&Order) -> bool) -> bool {
    replica.effects.iter().any(|effect| matches!(effect, Effect::Snapshot(order) if is_it(order)))
}

/// Reads parts for as long as the replica orders that.
pub(crate) fn read_parts(replica: &mut Replica) {
    while let Some(Effect::Snapshot(Order::Fetch { to, snapshot, part })) =
        replica.effects.first().cloned()
    {
        let bytes = Some(PARTS[part as usize].into());
        replica.input(Input::Snapshot(Report::Fetched { to, snapshot, part, bytes }));
    }
}

/// Lets a replica take the snapshot. Returns what it signs.
fn take_snapshot(replica: &mut Replica) -> Checkpoint {
    replica.decide(batch_of(request_with(1, |body| body.wants_checkpoint = true)));
    assert!(has_ordered(replica, |order| matches!(order, Order::Take(_))));
    replica.input(Input::Snapshot(Report::Saved(saved())));
    read_parts(replica);
    let Some((Message::Checkpoint(vote), _)) = replica.sent().pop() else {
        panic!("no checkpoint")
    };
    vote.body
}

/// Reports that all parts from replica 3 are stored. The replica must then restore them.
fn check_stored_snapshot_is_restored(replica: &mut Replica) {
    let stored = Report::Stored { from: id(3), snapshot: SNAPSHOT, next: 2, whole: Some(saved()) };
    replica.input(Input::Snapshot(stored));
    read_parts(replica);
    assert!(has_ordered(replica, |order| *order == Order::Restore(SNAPSHOT)));
}

/// Returns a replica with a stable checkpoint.
pub(crate) fn with_checkpoint() -> Replica {
    let mut replica = Replica::new(3);
    let checkpoint = take_snapshot(&mut replica);
    for from in [1, 4] {
        replica.receive(from, Message::Checkpoint(config(from).sign(checkpoint)));
    }
    replica
}

// Goal: a checkpoint counts as disputed once no quorum can agree on it, and not for one faulty vote.
#[test]
fn checkpoint_is_disputed_without_a_possible_quorum() {
    let mut replica = Replica::new(2);
    let own = take_snapshot(&mut replica);
    let other = Checkpoint { state: Batch::null(), ..own };
    for (from, checkpoint, is_disputed) in [(1, other, false), (3, own, false), (4, other, true)] {
        replica.receive(from, Message::Checkpoint(config(from).sign(checkpoint)));
        assert_eq!(is_checkpoint_disputed(replica.process.state()), is_disputed);
    }
}

// Goal: a replica forgets its proofs only when a quorum has the decisions on disk (PBFT-P20).
#[test]
fn watermark_needs_a_quorum() {
    let mut replica = Replica::new(2);
    let first = replica.propose(&batch("a"));
    replica.prepare(3, first);
    for name in ["a", "b", "c", "d"] {
        replica.decide(batch(name));
    }
    replica.crash_after(|message| matches!(message, Message::Executed(_)));
    assert_eq!(replica.process.state().executed(), Sequence(4));
    let tells_proof = |replica: &Replica| {
        let mut replica = replica.clone();
        replica.leave_for(2);
        replica.has_sent(
            |sent| matches!(sent, Message::ViewChange(signed) if !signed.body.prepared.is_empty()),
        )
    };
    let lie = config(4).sign(Executed(Sequence(400)));
    replica.receive(4, Message::Watermark(Watermark { votes: vec![lie.clone(); 3] }));
    replica.receive(4, Message::Executed(lie));
    assert!(tells_proof(&replica));
    replica.receive(3, Message::Executed(config(3).sign(Executed(Sequence(4)))));
    assert!(!tells_proof(&replica));
}

// Goal: a checkpoint is stable once a quorum has the same state. When that is durable, earlier
// records and snapshots are removed, and the later records are enough for a restart.
#[test]
fn checkpoint_needs_a_quorum() {
    let mut replica = Replica::new(2);
    let checkpoint = take_snapshot(&mut replica);
    replica.decide(batch("a"));
    let third = |name| {
        Message::PrePrepare(propose(proposal(0, 3, batch(name).digest())), Some(batch(name)))
    };
    replica.receive(1, third("b"));
    let wrong = Checkpoint { state: Batch::null(), ..checkpoint };
    for (from, checkpoint, stable) in [(1, checkpoint, 0), (3, wrong, 0), (4, checkpoint, 1)] {
        replica.receive(from, Message::Checkpoint(config(from).sign(checkpoint)));
        assert_eq!(replica.process.state().stable().sequence().0, stable);
    }
    let prunes = |order: &Order| matches!(order, Order::Prune { .. });
    replica.input(Input::Snapshot(Report::Saved(saved())));
    assert!(!has_ordered(&replica, prunes));
    replica.persist_all();
    assert!(has_ordered(&replica, prunes) && replica.records[0].0 > Token(1));

    replica.restart();
    assert_eq!(replica.process.state().executed(), Sequence(1));
    replica.input(Input::Snapshot(Report::Saved(saved())));
    assert_eq!(replica.process.state().executed(), Sequence(2));
    replica.receive(1, third("c"));
    assert!(!replica.has_voted());
}

// Goal: a replica fetches only a snapshot that a quorum has signed, and stores no wrong part of it.
#[test]
fn wrong_state_is_not_restored() {
    let mut source = with_checkpoint();
    let mut replica = Replica::new(2);
    let stable = source.process.state().stable().clone();
    let unproven =
        StableCheckpoint { checkpoints: stable.checkpoints[..2].to_vec(), ..stable.clone() };
    let without_clients = StableCheckpoint { clients: ClientTable::default(), ..stable.clone() };
    for (proof, is_valid) in [(unproven, false), (without_clients, false), (stable, true)] {
        replica.receive(3, Message::Stable(proof));
        replica.wait(TIMEOUT);
        assert_eq!(replica.has_sent(|sent| matches!(sent, Message::FetchState(..))), is_valid);
    }
    for part in 0..2 {
        source.receive(2, Message::FetchState(SNAPSHOT, part));
        read_parts(&mut source);
        let Some((Message::StatePart(right), _)) = source.sent().pop() else { panic!("no part") };
        for (sent, is_right) in
            [(StatePart { bytes: "wrong".into(), ..right.clone() }, false), (right, true)]
        {
            replica.receive(3, Message::StatePart(sent));
            assert_eq!(
                has_ordered(&replica, |order| matches!(order, Order::Store { .. })),
                is_right
            );
        }
    }
    check_stored_snapshot_is_restored(&mut replica);
}

// Goal: a replica that retries seldom, because answers were late, fetches a snapshot as soon as it
// hears of it. Other replicas wait for their next retry, since decisions may arrive until then.
#[test]
fn slow_replica_fetches_a_new_snapshot_at_once() {
    let stable = with_checkpoint().process.state().stable().clone();
    for has_late_answer in [false, true] {
        let mut replica = Replica::new(2);
        if has_late_answer {
            let late = StatePart { part: 1, bytes: "late".into(), rest: Batch::null() };
            replica.receive(3, Message::StatePart(late));
        }
        replica.receive(3, Message::Stable(stable.clone()));
        let has_fetched = replica.has_sent(|sent| *sent == Message::FetchState(SNAPSHOT, 0));
        assert_eq!(has_fetched, has_late_answer);
    }
}

// Goal: a peer cannot make the host read a part that does not exist. The host would take the
// snapshot for damaged.
#[test]
fn missing_parts_are_not_read() {
    let mut replica = with_checkpoint();
    for part in [2, u32::MAX] {
        replica.receive(4, Message::FetchState(SNAPSHOT, part));
        assert!(replica.effects.is_empty());
    }
}

// Goal: a replica whose state differs from that of a quorum restores theirs.
#[test]
fn diverged_state_is_replaced() {
    let mut replica = Replica::new(2);
    replica.decide(batch_of(request_with(1, |body| body.wants_checkpoint = true)));
    replica.input(Input::Snapshot(Report::Saved(Saved {
        id: SnapshotId { digest: 8, ..SNAPSHOT },
        ..saved()
    })));
    read_parts(&mut replica);
    replica.decide(batch("a"));
    replica.receive(3, Message::Stable(with_checkpoint().process.state().stable().clone()));
    replica.wait(TIMEOUT);
    assert!(replica.has_sent(|sent| *sent == Message::FetchState(SNAPSHOT, 0)));
    check_stored_snapshot_is_restored(&mut replica);
    assert_eq!(replica.applied(), 1);
}
