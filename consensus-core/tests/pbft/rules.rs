//! A test for each rule.

use std::time::Duration;

use consensus_core::{
    Effect, Effects, Input, Process, Submission, Ticket, Time, Token, WallTime,
    pbft::{
        Batch, Checkpoint, Control, Message, NewView, Pbft, PrePrepare, Record, Sequence,
        StableCheckpoint, View,
    },
    snapshot::{Cut, Saved, SnapshotId},
};

use crate::group::{
    NOW, batch, command, commit, config, id, prepare, prepared, primary, proposal, propose,
    request, view_change,
};

/// One replica of a group of four. The test plays the others.
struct Replica {
    process: Pbft,
    now: Time,
    effects: Vec<Effect<Pbft>>,
}

impl Replica {
    fn new(number: u64) -> Self {
        let process = Pbft::recover(config(number, 4), Time::ZERO, []).expect("it is new");
        let mut replica = Self { process, now: Time::ZERO, effects: Vec::new() };
        replica.input(Input::Control(Control::Clock(NOW)));
        replica
    }

    fn input(&mut self, input: Input<Pbft>) {
        let mut out = Effects::default();
        self.process.step(self.now, input, &mut out);
        self.effects = out.drain().collect();
    }

    fn receive(&mut self, from: u64, message: Message) {
        self.input(Input::Receive { from: id(from), message });
    }

    fn persist_all(&mut self) {
        self.input(Input::Persisted { upto: Token(u64::MAX) });
    }

    /// Returns the messages of the last step, each once, with the record for which it waits.
    fn sent(&self) -> Vec<(Message, Option<Token>)> {
        let mut sent: Vec<(Message, Option<Token>)> = Vec::new();
        for effect in &self.effects {
            if let Effect::Send { message, after, .. } = effect
                && !sent.iter().any(|(known, _)| known == message)
            {
                sent.push((message.clone(), *after));
            }
        }
        sent
    }

    fn has_sent(&self, is_it: impl Fn(&Message) -> bool) -> bool {
        self.sent().iter().any(|(message, _)| is_it(message))
    }

    fn applied(&self) -> usize {
        let applied = self.effects.iter().map(|effect| match effect {
            Effect::Apply(entries) => entries.len(),
            _ => 0,
        });
        applied.sum()
    }

    /// Sends a batch at the first position, as the primary of the first view.
    fn propose(&mut self, batch: &Batch) -> PrePrepare {
        let proposal = proposal(0, 1, batch.digest());
        self.receive(1, Message::PrePrepare(propose(proposal), Some(batch.clone())));
        proposal
    }

    fn prepare(&mut self, from: u64, proposal: PrePrepare) {
        self.receive(from, Message::Prepare(prepare(from, proposal)));
    }

    fn commit(&mut self, from: u64, proposal: PrePrepare) {
        self.receive(from, Message::Commit(commit(from, proposal)));
    }

    fn has_voted(&self) -> bool {
        self.has_sent(|message| matches!(message, Message::Prepare(_)))
    }

    fn has_committed(&self) -> bool {
        self.has_sent(|message| matches!(message, Message::Commit(_)))
    }
}

// Goal: whatever the number of replicas, two quorums share more replicas than can be faulty. The
// correct replicas are a quorum.
#[test]
pub(crate) fn quorums_share_a_correct_replica() {
    for replicas in 1..=16 {
        let config = config(1, replicas);
        let (all, quorum, faulty) = (replicas as usize, config.quorum(), config.faulty_max());
        assert!(2 * quorum - all > faulty, "{replicas}");
        assert!(quorum <= all - faulty, "{replicas}");
    }
}

// Goal: a vote with the signature of another replica, or for another group, does not count.
#[test]
pub(crate) fn forged_messages_are_ignored() {
    let mut replica = Replica::new(2);
    let proposal = replica.propose(&batch("a"));
    let mut forged = prepare(4, proposal);
    forged.signer = id(3);
    replica.receive(4, Message::Prepare(forged));
    assert!(!replica.has_committed());
    let other_group = config(3, 5).sign(prepare(3, proposal).body);
    replica.receive(3, Message::Prepare(other_group));
    assert!(!replica.has_committed());
    replica.prepare(3, proposal);
    assert!(replica.has_committed());
}

// Goal: a backup accepts no batch with a request that its client has not signed, nor one that has a
// request twice, nor one with another digest.
#[test]
pub(crate) fn forged_requests_are_not_executed() {
    let mut forged = batch("a");
    forged.requests[0].command = command("b");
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
pub(crate) fn wrong_time_is_not_accepted() {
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
    assert!(evidence[0].is_valid(&config(3, 4)));
}

/// Returns the record for which a message waits.
fn record_before(replica: &Replica, is_it: impl Fn(&Message) -> bool) -> Option<Record> {
    let (_, after) = replica.sent().into_iter().find(|(message, _)| is_it(message))?;
    replica.effects.iter().find_map(|effect| match effect {
        Effect::Persist { token, record } if Some(*token) == after => Some(record.clone()),
        _ => None,
    })
}

// Goal: a backup that restarts after its vote still knows the proposal, and votes for no other one.
#[test]
pub(crate) fn votes_survive_a_restart() {
    let mut replica = Replica::new(2);
    replica.propose(&batch("a"));
    let record = record_before(&replica, |message| matches!(message, Message::Prepare(_)));
    let record = record.expect("the vote waits for a record");
    let process = Pbft::recover(config(2, 4), Time::ZERO, [(Token(1), record)]);
    replica.process = process.expect("the records agree");
    replica.input(Input::Control(Control::Clock(NOW)));
    replica.propose(&batch("b"));
    assert!(!replica.has_voted());
}

// Goal: the proof that a batch is prepared is durable before a replica votes for its decision, and
// only then its own vote counts.
#[test]
pub(crate) fn votes_for_decisions_wait_for_the_disk() {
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
// The primary has no second vote.
#[test]
pub(crate) fn batch_needs_a_quorum() {
    let mut replica = Replica::new(2);
    let proposal = replica.propose(&batch("a"));
    assert!(!replica.has_committed());
    replica.prepare(1, proposal);
    assert!(!replica.has_committed());
    replica.prepare(4, proposal);
    assert!(replica.has_committed());
}

// Goal: a batch is decided once three of four replicas have voted for the decision, and votes for
// another batch or of another view do not count.
#[test]
pub(crate) fn decision_needs_a_quorum() {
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

/// Lets a replica change to the second view, of which it is the primary. Returns how it begins.
fn begin_second_view(replica: &mut Replica, changes: [(u64, Vec<PrePrepare>); 2]) -> NewView {
    for (from, told) in changes {
        let told = told.into_iter().map(prepared).collect();
        replica.receive(from, Message::ViewChange(view_change(from, 1, told)));
    }
    let sent = replica.sent().into_iter().find_map(|(message, _)| match message {
        Message::NewView(new_view) => Some(new_view.body),
        _ => None,
    });
    sent.expect("the view begins")
}

// Goal: a batch that may have been decided keeps its position in the next view.
// Method: only the next primary has prepared it. The others tell nothing.
#[test]
pub(crate) fn decision_survives_a_view_change() {
    let mut replica = Replica::new(2);
    let proposal = replica.propose(&batch("a"));
    replica.prepare(3, proposal);
    replica.persist_all();
    let new_view = begin_second_view(&mut replica, [(3, Vec::new()), (4, Vec::new())]);
    let kept: Vec<_> = new_view.pre_prepares.iter().map(|proposed| proposed.body).collect();
    assert_eq!(kept, [PrePrepare { view: View(1), ..proposal }]);
}

// Goal: positions without a prepared batch get null requests, up to the last one with a batch.
#[test]
fn gaps_get_null_requests() {
    let mut replica = Replica::new(2);
    let last = proposal(0, 3, batch("a").digest());
    let new_view = begin_second_view(&mut replica, [(3, Vec::new()), (4, vec![last])]);
    let digests: Vec<_> = new_view.pre_prepares.iter().map(|it| it.body.digest).collect();
    assert_eq!(digests, [Batch::null(), Batch::null(), last.digest]);
}

/// Returns the beginning of the third view, in which replicas tell of batches of two earlier views
/// at the same position.
fn third_view(kept: &Batch) -> NewView {
    let (first, second) = (batch("a").digest(), batch("b").digest());
    let changes =
        [(1, proposal(0, 1, first)), (2, proposal(1, 1, second)), (4, proposal(0, 1, first))];
    let changes = changes.map(|(from, told)| view_change(from, 2, vec![prepared(told)]));
    let pre_prepares = vec![propose(proposal(2, 1, kept.digest()))];
    NewView { view: View(2), view_changes: changes.into(), pre_prepares }
}

fn accepts_new_view(new_view: NewView) -> bool {
    let mut replica = Replica::new(4);
    let signed = config(primary(new_view.view), 4).sign(new_view);
    replica.receive(3, Message::NewView(signed));
    replica.has_voted()
}

// Goal: if two views have prepared different batches at a position, the later view's is kept.
#[test]
pub(crate) fn latest_prepared_batch_is_kept() {
    assert!(accepts_new_view(third_view(&batch("b"))));
}

// Goal: a backup does not enter a view whose primary has left out a prepared batch, or replaced it.
#[test]
pub(crate) fn lying_new_view_is_refused() {
    assert!(!accepts_new_view(third_view(&batch("a"))));
    assert!(!accepts_new_view(NewView { pre_prepares: Vec::new(), ..third_view(&batch("b")) }));
}

// Goal: a view change counts only if it proves what it tells.
// Method: replica 4 tells of a batch for which it has only its own vote.
#[test]
pub(crate) fn unproven_view_change_is_refused() {
    let mut unproven = prepared(proposal(0, 1, batch("a").digest()));
    unproven.prepares.truncate(1);
    let mut replica = Replica::new(2);
    replica.receive(3, Message::ViewChange(view_change(3, 1, Vec::new())));
    replica.receive(4, Message::ViewChange(view_change(4, 1, vec![unproven])));
    assert!(replica.effects.is_empty(), "{:?}", replica.effects);
    // An invalid message does not hide a valid one.
    replica.receive(4, Message::ViewChange(view_change(4, 1, Vec::new())));
    assert!(replica.has_sent(|message| matches!(message, Message::NewView(_))));
}

// Goal: a single replica cannot make others change their view.
#[test]
pub(crate) fn one_replica_changes_no_view() {
    let mut replica = Replica::new(2);
    for view in [5, 9] {
        replica.receive(3, Message::ViewChange(view_change(3, view, Vec::new())));
        assert_eq!(replica.process.state().view(), View(0));
    }
    // Now a correct one must be among them. The lowest of the views is enough.
    replica.receive(4, Message::ViewChange(view_change(4, 7, Vec::new())));
    assert_eq!(replica.process.state().view(), View(7));
}

/// Lets a replica decide the batches at the first positions.
fn decide(replica: &mut Replica, positions: u64) {
    for sequence in 1..=positions {
        let batch = batch(&sequence.to_string());
        let proposal = proposal(0, sequence, batch.digest());
        replica.receive(1, Message::PrePrepare(propose(proposal), Some(batch)));
        replica.prepare(3, proposal);
        replica.persist_all();
        replica.commit(1, proposal);
        replica.commit(3, proposal);
        assert_eq!(replica.applied(), 1);
    }
}

// Goal: a checkpoint is stable once a quorum has the same state, this replica included. Then
// earlier records can be removed, and the later ones are enough for a restart.
#[test]
pub(crate) fn checkpoint_needs_a_quorum() {
    let mut replica = Replica::new(2);
    decide(&mut replica, 5);
    let (sequence, state) = (Sequence(4), batch("state").digest());
    replica.input(Input::Control(Control::StateSaved { saved: saved(4), digest: state }));
    replica.persist_all();
    let stable = |replica: &Replica| replica.process.state().stable().sequence();
    assert_eq!(stable(&replica), Sequence(0));
    let checkpoint = Checkpoint { sequence, index: consensus_core::Index(4), time: NOW, state };
    let wrong = Checkpoint { state: batch("other").digest(), ..checkpoint };
    for (from, checkpoint) in [(1, checkpoint), (3, wrong)] {
        replica.receive(from, Message::Checkpoint(config(from, 4).sign(checkpoint)));
        assert_eq!(stable(&replica), Sequence(0));
    }
    replica.receive(4, Message::Checkpoint(config(4, 4).sign(checkpoint)));
    assert_eq!(stable(&replica), sequence);

    let records = replica.effects.iter().filter_map(|effect| match effect {
        Effect::Persist { token, record } => Some((*token, record.clone())),
        _ => None,
    });
    let records: Vec<_> = records.collect();
    let first = records[0].0;
    replica.persist_all();
    let compacts = |it: &Effect<Pbft>| matches!(it, Effect::Compact { before } if *before == first);
    assert!(replica.effects.iter().any(compacts));
    replica.process = Pbft::recover(config(2, 4), Time::ZERO, records).expect("they agree");
    assert_eq!(replica.process.state().executed().0, sequence);
    replica.input(Input::Tick);
    assert_eq!(replica.process.state().executed().0, Sequence(5));
}

/// Returns the snapshot of the state after a position, with as many commands.
fn saved(sequence: u64) -> Saved {
    let membership = consensus_core::Membership::default();
    let cut = Cut { index: consensus_core::Index(sequence), term: sequence, membership };
    let id = SnapshotId { index: cut.index, term: sequence, digest: 0 };
    Saved { id, cut, parts: 1, length: 0 }
}

// Goal: a replica that lacks the state at a stable checkpoint takes it from another one, but only
// if it has the digest that a quorum has signed.
#[test]
pub(crate) fn wrong_state_is_not_restored() {
    let mut replica = Replica::new(2);
    let (sequence, state) = (Sequence(8), batch("state").digest());
    let checkpoint = Checkpoint { sequence, index: consensus_core::Index(8), time: NOW, state };
    let checkpoints = [1, 3, 4].map(|from| config(from, 4).sign(checkpoint)).into();
    replica.receive(1, Message::Stable(StableCheckpoint { checkpoints }));
    let mut asked = false;
    for tick in 1..10 {
        replica.now = Time::after_start(Duration::from_millis(50 * tick));
        replica.input(Input::Tick);
        asked |= replica.has_sent(|message| matches!(message, Message::FetchState { .. }));
    }
    assert!(asked);
    let executed = |replica: &Replica| replica.process.state().executed().0;
    let digest = batch("other").digest();
    replica.input(Input::Control(Control::StateSaved { saved: saved(8), digest }));
    assert_eq!(executed(&replica), Sequence(0));
    replica.input(Input::Control(Control::StateSaved { saved: saved(8), digest: state }));
    assert_eq!(executed(&replica), sequence);
}

// Goal: a backup whose request is not executed in time changes the view, and sends its request to
// the next primary.
#[test]
fn silent_primary_is_replaced() {
    let mut replica = Replica::new(4);
    let submission = Submission { ticket: Ticket(1), command: command("a") };
    replica.input(Input::Submit(vec![submission]));
    assert!(replica.has_sent(|message| matches!(message, Message::Request(_))));
    replica.now = Time::after_start(Duration::from_millis(499));
    replica.input(Input::Tick);
    assert_eq!(replica.process.state().view(), View(0));
    replica.now = Time::after_start(Duration::from_millis(500));
    replica.input(Input::Tick);
    assert_eq!(replica.process.state().view(), View(1));
    assert!(replica.has_sent(|message| matches!(message, Message::ViewChange(_))));
}
