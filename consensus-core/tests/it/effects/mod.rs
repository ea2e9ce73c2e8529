//! Timers, events, messages, fencing and deletion, each in a situation that other systems got wrong.

mod actor;
mod node;
mod random;
mod sinks;
mod storms;

use consensus_core::{
    GroupId, Index, Keyed,
    client::{Ask, CallError},
    effects::{DEAD_LETTERS_LIMIT, EffectCommand, EffectQuery, Kind, Start},
    msgpack::read_value,
    replica::{Rejection, Replica, Versions},
    scan::{KeyPage, KeyRange},
    server::Input,
    transaction::Decision::{Abort, Commit},
};

use self::{
    actor::{
        Logged, OUTBOX, RETAINED,
        Step::{
            self, After, Cancel, Delete, Emit, Every, Mail, Note, Number, Panic, Require, Tell,
        },
    },
    node::{Node, command},
};

use crate::kv;

const FIRE: EffectCommand = EffectCommand::Fire { behind: None };
const NONE: [u64; 0] = [];

fn timer(name: u64, after: u64) -> Step {
    After(name, after, vec![Note(name)])
}

fn tell(key: &str, note: u64) -> Step {
    Tell(key.into(), vec![Note(note)])
}

fn emit(count: usize) -> Vec<Step> {
    (0..count as u64).map(Emit).collect()
}

fn scan(node: &Node, start: &str) -> Option<(String, Option<String>)> {
    let page: KeyPage = node.ask(EffectQuery::Scan(KeyRange {
        start: start.into(),
        limit: 9,
        ..KeyRange::default()
    }))?;
    Some((page.entries.into_iter().map(|(key, _)| key).collect(), page.next))
}

// Goal: a command waits for the raise, so that its effects are stored.
#[test]
fn effects_wait_for_all_members() {
    let mut node = Node::before_raise(1);
    node.run("a", [timer(1, 0)]);
    node.raise();
    node.wait(500);
    assert_eq!(node.notes("a"), [1]);
}

// Goal: while a member lacks logs, no command runs whose items would be lost.
#[test]
fn callers_and_timers_wait_for_logs() {
    let mut node = Node::before_raise(1);
    node.start_from(Box::new(Replica::<Keyed<Logged>>::new(GroupId(1))), 1);
    node.wait(1_000);
    let mut without_logs = Versions::known(1);
    without_logs.framework = 8;
    node.commit(kv::raise(without_logs)).unwrap();
    node.commit(command("a", [timer(1, 0)])).unwrap();
    node.run("b", [Note(2)]);
    node.wait(300);
    assert!(node.results.is_empty() && node.tables().next_timer().is_some());
    node.raise();
    node.wait(600);
    assert!(matches!(node.results[..], [Ok(_)]) && node.tables().next_timer().is_none());
}

// Goal: one timer is due after its leader has died, and one while all nodes are down. Both fire.
#[test]
fn timer_survives_its_leader_and_restarts() {
    let mut node = Node::new(1);
    node.run("a", [timer(1, 2_000), timer(2, 60_000)]);
    node.restart(0);
    node.wait(2_000);
    assert_eq!((node.notes("a"), node.server.needs_ticks()), (vec![1], false));
    node.restart(90_000);
    node.wait(500);
    assert_eq!(node.notes("a"), [1, 2]);
}

// Goal: two nodes propose to fire a timer. It fires once.
#[test]
fn timer_fires_once_for_two_proposals() {
    let mut node = Node::new(1);
    node.run("a", [timer(1, 100)]);
    node.route(2);
    node.wait(100);
    assert_eq!((node.order(FIRE), node.order(FIRE), node.notes("a")), (1, 0, vec![1]));
}

// Goal: neither after a restart, nor if a timer of the same entry has cancelled or replaced it.
#[test]
fn cancelled_timer_never_fires() {
    let mut node = Node::new(1);
    node.run(
        "a",
        [
            After(0, 50, vec![Cancel(2), timer(3, 9_000)]),
            timer(1, 50),
            timer(2, 50),
            timer(3, 50),
            timer(4, 50),
        ],
    );
    node.run("a", [Cancel(1)]);
    node.restart(0);
    node.wait(1_000);
    assert_eq!(node.notes("a"), [4]);
}

// Goal: a night of missed periods fires once, and the timer keeps its phase.
#[test]
fn missed_periods_fire_once() {
    let mut node = Node::new(1);
    node.run("a", [Every(1, 1_000, vec![Note(1)])]);
    node.restart(8 * 3_600_000);
    node.wait(990);
    assert_eq!(node.notes("a"), [1]);
    node.wait(10);
    assert_eq!(node.notes("a"), [1, 1]);
}

// Goal: an entry fires a bounded number of timers, so calls get their turns. All fire, in order.
#[test]
fn many_timers_fire_in_parts() {
    let mut node = Node::new(1);
    node.run("a", Vec::from_iter((0..2_000).map(|name| timer(name, 100))));
    node.restart(100);
    assert_eq!(node.order(FIRE), 256);
    node.wait(500);
    assert_eq!(node.notes("a"), Vec::from_iter(0..2_000));
}

// Goal: a former leader proposes to fire a timer that was renewed. Nothing happens.
#[test]
pub(crate) fn stalled_leader_cannot_expire_a_renewed_lease() {
    let mut node = Node::new(1);
    for _ in 0..2 {
        node.run("a", [timer(1, 1_000)]);
        node.wait(900);
    }
    assert_eq!(node.order(FIRE), 0);
}

// Goal: a lease ends on time, although the leader changes more often than it lasts.
#[test]
fn elections_extend_no_lease() {
    let mut node = Node::new(1);
    node.run("a", [timer(1, 3_000)]);
    for _ in 0..5 {
        assert_eq!(node.notes("a"), NONE);
        node.restart(0);
        node.wait(600);
    }
    assert_eq!(node.notes("a"), [1]);
}

// Goal: a lease ends during an election. The renewal that has waited comes first.
#[test]
fn waiting_renewal_precedes_the_expiry() {
    let mut node = Node::new(1);
    node.run("a", [timer(1, 1_000)]);
    node.restart(1_500);
    node.wait(200);
    node.run("a", [timer(1, 1_000)]);
    node.wait(900);
    assert_eq!(node.notes("a"), NONE);
}

// Goal: a locked state delays only its own timers. They come before a later transaction.
#[test]
fn timer_waits_for_a_lock() {
    let mut node = Node::new(1);
    node.run("a", [timer(1, 100)]);
    node.run("b", [timer(2, 100)]);
    node.prepare(1, "a", [Note(0)]);
    node.wait(200);
    assert_eq!((node.notes("a"), node.notes("b")), (vec![], vec![2]));
    node.prepare(2, "a", [Note(3)]);
    node.finish(1, Commit);
    node.finish(2, Commit);
    assert_eq!(node.notes("a"), [0, 1, 3]);
}

// Goal: the commit gets the numbers of the trial, also after a restart, and no other command does.
#[test]
fn transaction_has_effects_only_at_its_commit() {
    let mut node = Node::new(1);
    let first = node.tables().counter() + 1;
    node.prepare(1, "a", [Number, Emit(1)]);
    node.prepare(2, "b", [Emit(2), timer(1, 9_000), Mail(1)]);
    node.run("c", [Number, Emit(3)]);
    node.restart(0);
    node.finish(1, Commit);
    node.finish(2, Abort);
    assert_eq!((node.notes("a"), node.notes("c")), (vec![first], vec![first + 1]));
    assert_eq!(Vec::from_iter(node.tables().events().iter().map(|event| event.value()[0])), [3, 1]);
    assert!(node.tables().timers().is_empty() && node.tables().outbox().is_empty());
}

// Goal: a command that panics has no effects, and neither has a repeat with the same key.
#[test]
fn repeat_has_no_effects() {
    let mut node = Node::new(1);
    for _ in 0..2 {
        node.call(Ask::Keyed { key: "k".into(), command: command("a", [Emit(1), Panic]) });
        node.call(Ask::Keyed { key: "l".into(), command: command("a", [Emit(2)]) });
    }
    assert_eq!((node.results.len(), node.tables().events().len()), (4, 1));
}

// Goal: by a command or from outside. A refused command creates no key, but did before the raise.
#[test]
fn deleted_key_has_no_state_and_no_timers() {
    let mut node = Node::before_raise(1);
    node.commit(command("o", [Require])).unwrap();
    node.raise();
    for key in ["a", "b", "c"] {
        node.run(key, [Note(0), timer(1, 100)]);
    }
    node.run("a", [Delete, timer(2, 100)]);
    node.call(Ask::Command(EffectCommand::Delete("b".into()).to_request()));
    node.run("d", [Require]);
    node.run("e", [Panic]);
    node.wait(200);
    assert_eq!((scan(&node, ""), node.notes("c")), (Some(("co".into(), None)), vec![0, 1]));
}

// Goal: a scan misses no key that a committed transaction creates, and waits only at that key.
#[test]
fn scan_waits_at_a_locked_key() {
    let mut node = Node::new(1);
    for key in ["a", "c"] {
        node.run(key, [Note(0)]);
    }
    node.prepare(1, "b", [Note(0)]);
    assert_eq!((scan(&node, ""), scan(&node, "b")), (Some(("a".into(), Some("b".into()))), None));
    node.finish(1, Commit);
    assert_eq!(scan(&node, "b"), Some(("bc".into(), None)));
}

// Goal: a subscriber resumes within the events of one entry, on a node that has installed a
// snapshot. A node that lags gives it nothing.
#[test]
fn pages_of_events_have_no_gaps() {
    let mut node = Node::new(1);
    let mut cursor = 0;
    let mut read = Vec::<u64>::new();
    node.run("b", emit(5));
    let lagging = node.saved();
    node.run("a", emit(2_100));
    for _ in 0..3 {
        let page = node.tables().read_events(Some("a"), Start::After(cursor));
        read.extend(page.items.iter().map(|event| read_value::<u64>(event.value()).unwrap()));
        cursor = page.upto;
        assert_eq!(lagging.effects().read_events(None, Start::After(cursor)).items, []);
        node.restart(0);
    }
    assert_eq!(read, Vec::from_iter(0..2_100));
}

// Goal: a deletion at the edge of retention is delivered. One event later, the cursor is too old.
#[test]
fn dropped_events_are_reported() {
    let mut node = Node::new(1);
    let cursor = node.tables().counter();
    node.run("a", [Delete]);
    node.run("b", emit(RETAINED - 1));
    let page = node.tables().read_events(Some("a"), Start::After(cursor));
    assert_eq!((page.after, page.items[0].kind()), (cursor, Kind::Deletion));
    node.run("b", emit(1));
    node.restart(0);
    assert_eq!(node.tables().read_events(Some("a"), Start::After(cursor)).after, cursor + 1);
}

// Goal: after a restore, old cursors are too old, and numbers are above those of the old cluster.
// Timers, sinks and singletons wait for the operator.
#[test]
fn restore_raises_numbers_and_suspends() {
    let mut node = Node::new(1);
    node.run("a", [timer(1, 100), Mail(1), Emit(1)]);
    let mut backup = node.saved();
    node.run("b", [Number]);
    let old = node.notes("b")[0];
    backup.begin_new_cluster(Index(5_000));
    node.start_from(backup, 1);
    node.restart(0);
    node.run("b", [Number]);
    assert!(
        node.notes("b")[0] > old && node.tables().read_events(None, Start::After(old)).after > old
    );
    node.wait(1_000);
    assert_eq!(
        (node.order(FIRE), node.order(EffectCommand::Claim("s".into())), node.deliveries.len()),
        (0, 0, 0)
    );
    node.order(EffectCommand::Resume);
    assert_eq!((node.notes("a"), node.deliveries.len()), (vec![1], 1));
}

// Goal: a paused task goes on after the next one has begun. Its command is refused, and does not
// use up its idempotency key.
#[test]
fn old_token_is_refused() {
    let mut node = Node::new(1);
    let [old, new] = [(); 2].map(|()| node.order(EffectCommand::Claim("s".into())));
    node.restart(0);
    let fenced = |group, token| {
        let command = command("a", [Note(1)]);
        EffectCommand::Fenced { group: GroupId(group), name: "s".into(), token, command }
    };
    for token in [old, new, old] {
        node.call(Ask::Keyed { key: "k".into(), command: fenced(1, token).to_request() });
    }
    let refused = Some(CallError::Rejected(Rejection::Fenced));
    assert_eq!(
        Vec::from_iter(node.results.drain(..).map(Result::err)),
        [refused.clone(), None, None]
    );
    assert_eq!(node.notes("a"), [1]);

    // Of another group's singleton, only the highest token so far counts, also after a restart.
    node.call(Ask::Command(fenced(2, 70).to_request()));
    node.restart(0);
    for (group, token) in [(2, 69), (3, 69), (2, 70)] {
        node.call(Ask::Command(fenced(group, token).to_request()));
    }
    assert_eq!(
        Vec::from_iter(node.results.drain(..).map(Result::err)),
        [None, refused, None, None]
    );
}

// Goal: the acknowledgement is lost with its leader, and the recipient restarts. A sender that is
// deleted and used again is not taken for a repeat.
#[test]
pub(crate) fn message_is_applied_once_although_answers_are_lost() {
    let (mut from, mut to) = (Node::new(1), Node::new(9));
    from.run("a", [tell("x", 1), tell("x", 2), Delete]);
    from.deliver(&mut to);
    from.run("a", [tell("x", 3)]);
    from.restart(0);
    to.restart(0);
    from.deliver_all(&mut to);
    assert_eq!((to.notes("x"), from.tables().outbox().len()), (vec![1, 2, 3], 0));
}

// Goal: a delivery is not committed. Its repeat is applied, without a message that was dropped.
#[test]
fn failed_delivery_is_repeated() {
    let (mut from, mut to) = (Node::new(1), Node::new(9));
    from.run("a", [tell("x", 1), tell("x", 2), tell("x", 3)]);
    let id = from.deliveries.remove(0).id;
    from.step(Input::Delivered { id, upto: 0 });
    from.order(EffectCommand::Acknowledge(vec![from.tables().counter() - 1]));
    from.deliver_all(&mut to);
    assert_eq!(to.notes("x"), [1, 3]);
}

// Goal: two groups send messages with the same revision. Both are applied.
#[test]
fn senders_are_told_apart() {
    let mut to = Node::new(9);
    for group in [1, 2] {
        let mut from = Node::new(group);
        from.run("a", [tell("x", group)]);
        from.deliver_all(&mut to);
    }
    assert_eq!(to.notes("x"), [1, 2]);
}

// Goal: messages from a locked one on are applied after the transaction.
#[test]
fn delivery_stops_at_a_lock() {
    let (mut from, mut to) = (Node::new(1), Node::new(9));
    to.prepare(1, "y", [Note(0)]);
    from.run("a", [tell("x", 1), tell("y", 2), tell("x", 3)]);
    from.deliver_all(&mut to);
    to.finish(1, Commit);
    from.deliver_all(&mut to);
    assert_eq!((to.notes("x"), to.notes("y")), (vec![1, 3], vec![0, 2]));
}

// Goal: it stays until a retry succeeds, or until it is dropped. Later messages go on.
#[test]
fn refused_message_becomes_a_dead_letter() {
    let (mut from, mut to) = (Node::new(1), Node::new(9));
    from.run(
        "a",
        [Tell("x".into(), vec![Require, Note(1)]), Tell("x".into(), vec![Panic]), tell("x", 2)],
    );
    from.deliver_all(&mut to);
    to.restart(0);
    let letters = Vec::from_iter(to.tables().dead_letters().iter().map(|letter| letter.revision()));
    assert_eq!(
        [0, 0, 1].map(|place| to.order(EffectCommand::RetryLetter(letters[place]))),
        [1, 0, 0]
    );
    assert_eq!((to.order(EffectCommand::DropLetter(letters[1])), to.notes("x")), (1, vec![2, 1]));
}

// Goal: too many dead letters stop the delivery, and a full outbox stops callers. Nothing is lost.
#[test]
fn full_tables_push_back() {
    let (mut from, mut to) = (Node::new(1), Node::new(9));
    from.run("a", vec![Tell("x".into(), vec![Require]); DEAD_LETTERS_LIMIT.items + OUTBOX]);
    from.deliver_all(&mut to);
    from.run("a", [Mail(1)]);
    assert_eq!(to.tables().dead_letters().len(), DEAD_LETTERS_LIMIT.items);
    assert_eq!(from.results.pop(), Some(Err(CallError::Busy { limit: OUTBOX })));
}

// Goal: timers cannot fill the outbox past its limit, and go on when it has room.
#[test]
fn timers_wait_for_room_in_the_outbox() {
    let (mut from, mut to) = (Node::new(1), Node::new(9));
    from.run("a", [Every(1, 100, vec![Tell("x".into(), vec![]); OUTBOX])]);
    from.wait(2_000);
    assert_eq!(from.tables().outbox().len(), OUTBOX);
    let counter = from.tables().counter();
    let delivered = from.deliver(&mut to);
    from.step(delivered);
    from.wait(500);
    assert!(from.tables().counter() > counter);
}

// Goal: a member that replays the log calls no sink. The leader has one call for each sending key.
#[test]
fn only_the_leader_calls_sinks() {
    let mut node = Node::new(1);
    node.route(2);
    node.commit(command("a", [Mail(1), Mail(2)])).unwrap();
    node.commit(command("b", [Mail(3)])).unwrap();
    node.wait(1_000);
    assert!(node.deliveries.is_empty());
    node.route(1);
    assert_eq!(
        Vec::from_iter(node.deliveries.iter().map(|delivery| delivery.last.value()[0])),
        [1, 3]
    );
}
