//! The rules of view changes and their timers.

use std::time::Duration;

use consensus_core::{
    Effect, Input, Submission, Ticket,
    pbft::{Batch, Control, Message, NewView, PrePrepare, Suspect, View, ViewChange},
};

use crate::{
    group::{
        NOW, TIMEOUT, batch, command, config, prepared, primary, proposal, propose, request,
        view_change, watermark,
    },
    replica::Replica,
};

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

// Goal: a batch that may have been decided keeps its position in the next view (PBFT-P05).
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

// Goal: a replica that has left its view alone serves its callers without waiting for a timer.
// Method: it is the primary of the next view, and the others go on in the first one.
#[test]
fn lone_replica_keeps_up_with_the_old_view() {
    let mut replica = Replica::new(2);
    replica.leave_for(1);
    replica.input(Input::Submit(vec![Submission { ticket: Ticket(1), command: command("a") }]));
    assert!(replica.has_sent(|message| matches!(message, Message::Request(_))));
    for from in [1, 3, 4] {
        replica.commit(from, proposal(0, 1, batch("a").digest()));
    }
    assert!(replica.has_sent(|message| matches!(message, Message::FetchBatch(..))));
}

/// Lets replica 4 leave for a later view. Returns after how many timeouts `replica` follows it.
fn timeouts_until_followed(replica: &mut Replica, view: u64) -> Option<u32> {
    replica.receive(4, Message::ViewChange(view_change(4, view, Vec::new())));
    replica.wait(Duration::ZERO);
    (1..100).find(|_| {
        replica.wait(TIMEOUT);
        replica.view() == view
    })
}

// Goal: the others follow a replica that has left their view alone, since it does not vote until
// then. It may be faulty, so they take their time, and do not follow it again soon.
#[test]
fn lone_replica_is_followed_once() {
    let mut replica = Replica::new(2);
    assert_eq!(timeouts_until_followed(&mut replica, 1), Some(20));
    replica.receive(3, Message::ViewChange(view_change(3, 1, Vec::new())));
    assert!(replica.has_sent(|message| matches!(message, Message::NewView(_))));
    assert_eq!(timeouts_until_followed(&mut replica, 2), None);
}

// Goal: a replica that is two views ahead is followed all the way, although the first view works.
#[test]
fn lone_replica_is_followed_through_several_views() {
    let mut replica = Replica::new(2);
    replica.receive(4, Message::ViewChange(view_change(4, 2, Vec::new())));
    replica.wait(Duration::ZERO);
    (0..20).for_each(|_| replica.wait(TIMEOUT));
    assert_eq!(replica.view(), 1);
    begin_second_view(&mut replica, [(1, Vec::new()), (3, Vec::new())]);
    replica.wait(TIMEOUT);
    assert_eq!(replica.view(), 2);
}

// Goal: positions without a prepared batch get null requests, up to the last one with a batch.
#[test]
fn gaps_get_null_requests() {
    let mut replica = Replica::new(2);
    let last = proposal(0, 3, batch("a").digest());
    let new_view = begin_second_view(&mut replica, [(3, Vec::new()), (4, vec![last])]);
    let digests: Vec<_> = new_view.pre_prepares.iter().map(|signed| signed.body.digest).collect();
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
    let signed = config(primary(new_view.view)).sign(new_view);
    replica.receive(3, Message::NewView(signed));
    assert_eq!(replica.view(), if replica.has_voted() { 2 } else { 0 });
    replica.has_voted()
}

// Goal: if two views have prepared different batches at a position, the later view's is kept.
#[test]
fn latest_prepared_batch_is_kept() {
    assert!(accepts_new_view(third_view(&batch("b"))));
}

// Goal: a backup does not enter a view whose primary has left out a prepared batch, or replaced it.
// It stays in its view (PBFT-P12).
#[test]
pub(crate) fn lying_new_view_is_refused() {
    assert!(!accepts_new_view(third_view(&batch("a"))));
    assert!(!accepts_new_view(NewView { pre_prepares: Vec::new(), ..third_view(&batch("b")) }));
}

// Goal: a view change counts only if it proves what it tells (PBFT-P07).
// Method: replica 4 tells of a batch for which it has only its own vote.
#[test]
fn unproven_view_change_is_refused() {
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

// Goal: too many faulty replicas can move a replica to the last view, but do not crash it.
#[test]
fn last_view_is_never_left() {
    let mut replica = Replica::new(2);
    for faulty in [3, 4] {
        replica.receive(faulty, Message::ViewChange(view_change(faulty, u64::MAX, Vec::new())));
    }
    assert_eq!(replica.view(), u64::MAX);
}

// Goal: a single replica cannot make others change their view (PBFT-P22).
#[test]
fn one_replica_changes_no_view() {
    let mut replica = Replica::new(2);
    for view in [5, 9] {
        replica.receive(3, Message::ViewChange(view_change(3, view, Vec::new())));
        assert_eq!(replica.process.state().view(), View(0));
    }
    // Now a correct one must be among them. The lowest of the views is enough.
    replica.receive(4, Message::ViewChange(view_change(4, 7, Vec::new())));
    assert_eq!(replica.process.state().view(), View(7));
}

// Goal: a late request goes to all replicas, and then the primary is suspected. Ticks alone do
// that (PBFT-P10). The replica still votes until another one agrees.
#[test]
fn silent_primary_is_replaced() {
    let mut replica = Replica::new(4);
    let receivers = |replica: &Replica| {
        replica
            .effects
            .iter()
            .filter(|effect| matches!(effect, Effect::Send { message: Message::Request(_), .. }))
            .count()
    };
    replica.input(Input::Submit(vec![Submission { ticket: Ticket(1), command: command("a") }]));
    assert_eq!(receivers(&replica), 1);
    replica.wait(TIMEOUT - Duration::from_millis(1));
    assert_eq!((receivers(&replica), replica.has_suspected()), (3, false));
    replica.wait(Duration::from_millis(1));
    assert!(replica.has_suspected());
    replica.propose(&batch("b"));
    assert!(replica.has_voted());
    replica.receive(3, Message::Suspect(config(3).sign(Suspect(View(1)))));
    assert_eq!(replica.view(), 1);
    assert!(replica.has_sent(|message| matches!(message, Message::ViewChange(_))));
}

// Goal: the timer for a new view starts when a quorum has changed to it (PBFT-P09), and doubles.
#[test]
fn timers_wait_for_a_quorum_and_double() {
    let mut replica = Replica::new(1);
    for (view, timeout) in [(1, TIMEOUT), (2, TIMEOUT * 2), (3, TIMEOUT * 4)] {
        replica.leave_for(view);
        replica.wait(TIMEOUT * 100);
        assert!(!replica.has_suspected());
        for from in [3, 4] {
            replica.receive(from, Message::ViewChange(view_change(from, view, Vec::new())));
        }
        replica.wait(timeout - Duration::from_millis(1));
        assert!(!replica.has_suspected());
        replica.wait(Duration::from_millis(1));
        assert!(replica.has_suspected());
    }
}

// Goal: views that fail because of clocks do not lengthen the timeout, but one primary with a wrong
// time cannot shorten it.
#[test]
fn wrong_clocks_reset_the_timeout() {
    for (wrong_views, is_reset) in [(&[1, 2, 3][..], true), (&[3], false)] {
        let mut replica = Replica::new(1);
        for view in 1..=3 {
            replica.leave_for(view);
            let view_changes = [2, 3, 4].map(|from| view_change(from, view, Vec::new())).into();
            let new_view = NewView { view: View(view), view_changes, pre_prepares: Vec::new() };
            let from = primary(View(view));
            replica.receive(from, Message::NewView(config(from).sign(new_view)));
            if wrong_views.contains(&view) {
                let early = Batch { time: NOW + Duration::from_secs(60), ..batch("a") };
                let proposed = propose(proposal(view, 1, early.digest()));
                replica.receive(from, Message::PrePrepare(proposed, Some(early)));
            }
        }
        replica.receive(2, Message::Request(request(2, "b")));
        replica.wait(TIMEOUT);
        assert_eq!(replica.has_suspected(), is_reset);
    }
}

// Goal: a replica that restarts after its view change votes no more in the earlier view.
#[test]
fn view_changes_survive_a_restart() {
    let mut replica = Replica::new(3);
    replica.leave_for(1);
    replica.crash_after(|message| matches!(message, Message::ViewChange(_)));
    replica.propose(&batch("a"));
    assert!(!replica.has_voted());
}

// Goal: a view begins after the highest watermark, with the batches of all view changes (PBFT-P06).
// Its primary cannot use an earlier position, even at a backup that has not executed it.
#[test]
fn new_view_closes_earlier_positions() {
    let digest = batch("a").digest();
    let ahead =
        config(1).sign(ViewChange { view: View(1), watermark: watermark(4), prepared: Vec::new() });
    let view_changes = vec![
        ahead,
        view_change(2, 1, Vec::new()),
        view_change(3, 1, vec![prepared(proposal(0, 5, digest))]),
    ];
    let new_view = NewView {
        view: View(1),
        view_changes,
        pre_prepares: vec![propose(proposal(1, 5, digest))],
    };
    let mut replica = Replica::new(4);
    replica.receive(2, Message::NewView(config(2).sign(new_view)));
    assert!(replica.has_voted());
    replica.receive(2, Message::PrePrepare(propose(proposal(1, 2, digest)), Some(batch("a"))));
    assert!(!replica.has_voted());
}

// Goal: a replica that becomes the primary again proposes its requests anew (PBFT-P11).
#[test]
fn former_primary_begins_afresh() {
    let mut replica = Replica::new(1);
    replica.receive(2, Message::Request(request(1, "a")));
    for from in [2, 3] {
        replica.receive(from, Message::ViewChange(view_change(from, 4, Vec::new())));
    }
    let expected = proposal(4, 1, batch("a").digest());
    assert!(replica.has_sent(
        |sent| matches!(sent, Message::PrePrepare(signed, _) if signed.body == expected)
    ));
}

// Goal: the backups follow a primary that shuts down at once.
#[test]
fn primary_can_end_its_view() {
    let mut leading = Replica::new(1);
    let mut backup = Replica::new(3);
    leading.input(Input::Control(Control::Resign(Ticket(1))));
    for (message, _) in leading.sent() {
        backup.receive(1, message);
    }
    assert_eq!(backup.view(), 1);
}

// Goal: the backups also follow a primary that names a much later view, but only to the next one.
#[test]
fn primary_cannot_choose_the_next_view() {
    let mut backup = Replica::new(3);
    backup.receive(1, Message::ViewChange(view_change(1, 9, Vec::new())));
    assert_eq!(backup.view(), 1);
}

// Goal: a faulty replica cannot make a correct one leave its view alone.
// Method: it tells replica 3 one thing or nothing, and later tells replica 2 another. Replica 2
// suspects the primary and leaves, and its messages are lost. Then replica 3 reports its progress.
#[test]
fn others_follow_a_replica_that_has_left() {
    for faulty in [1, 4] {
        let statements = [1, 9].map(|view| {
            let suspect = Message::Suspect(config(faulty).sign(Suspect(View(view))));
            [suspect, Message::ViewChange(view_change(faulty, view, Vec::new()))]
        });
        let statements = statements.as_flattened();
        for earlier in statements.iter().map(Some).chain([None]) {
            for later in statements {
                let mut first = Replica::new(2);
                let mut other = Replica::new(3);
                if let Some(message) = earlier {
                    other.receive(faulty, message.clone());
                }
                first.receive(2, Message::Request(request(2, "a")));
                first.wait(TIMEOUT);
                first.receive(faulty, later.clone());
                assert_eq!(first.view(), 1);

                // An idle replica reports its progress in one of eight intervals.
                for _ in 0..8 {
                    if other.view() > 0 {
                        break;
                    }
                    other.wait(TIMEOUT);
                    for (message, _) in other.sent() {
                        first.receive(3, message);
                        for (message, _) in first.sent() {
                            other.receive(2, message);
                        }
                    }
                }
                assert_eq!(other.view(), 1, "{earlier:?}, then {later:?}");
            }
        }
    }
}
