//! Orders of commands that whole nodes reach too seldom, and the limits that a run itself enforces.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::{WallTime, internal::Trigger, replica::REPLY_BYTES_MAX};

use super::{
    brood::{Brood, Launch},
    commands::{Command, Next, Receipt, Refusal, Reply, Report},
    history::{Deadline, Ending, Finish, Kind, Operation, Outcome, Planned},
    limits::{
        CHILDREN_MAX, CONCURRENT_STEPS_MAX, NAME_BYTES_MAX, OPERATIONS_MAX, RESULT_BYTES_MAX,
        SIGNALS_MAX, VALUE_BYTES_MAX, encode_value, shortened,
    },
    record::{Record, RunCx, apply},
    values::read_stored,
    view::Status,
};

#[derive(Default)]
struct TestCx {
    now: WallTime,
    number: u64,
    tickets: Vec<u64>,
    has_former_rules: bool,
    messages: Vec<(String, Command)>,
}

impl RunCx for TestCx {
    fn now(&self) -> WallTime {
        self.now
    }

    fn own_key(&self) -> String {
        "parent".to_owned()
    }

    fn replaces_ended_run(&self) -> bool {
        false
    }

    fn send_to_run(&mut self, _: &str, key: &str, command: Command) {
        self.messages.push((key.to_owned(), command));
    }

    fn group_version(&self) -> u32 {
        1
    }

    fn has_former_rules(&self) -> bool {
        self.has_former_rules
    }

    fn trigger(&self) -> Option<Trigger> {
        None
    }

    fn draw_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    fn send_ticket(&mut self, _: &str, ticket: u64) {
        self.tickets.push(ticket);
    }

    fn set_timer(&mut self, _: Option<WallTime>) {}

    fn delete_run(&mut self) {}

    fn refuse_as_busy(&mut self) {}

    fn keep_dead_letter(&mut self, _: Command, _: Refusal) {}
}

#[derive(Default)]
struct TestRun {
    record: Option<Box<Record>>,
    cx: TestCx,
}

fn done(finish: Option<Finish>, next: Option<Next>) -> Report {
    Report::Done { finish, next: next.map(Box::new), said: Box::default() }
}

fn longest_name() -> String {
    "n".repeat(NAME_BYTES_MAX)
}

/// As JSON, these bytes take twice as much room.
fn largest_value() -> Bytes {
    encode_value(&Bytes::from(vec![0xff; VALUE_BYTES_MAX - 5])).unwrap()
}

impl TestRun {
    /// Starts a run, and lets it begin so many operations with a deadline of a second.
    fn at(kind: Kind, count: usize) -> Self {
        let mut run = Self::default();
        run.apply(Command::start(largest_value())).unwrap();
        run.begin(kind, count, false);
        run
    }

    fn begin(&mut self, kind: Kind, count: usize, is_uncancellable: bool) {
        let planned = (0..count).map(|_| Planned {
            operation: Operation { kind, name: longest_name() },
            deadline: Some(Deadline::After(Duration::from_secs(1))),
            is_uncancellable,
            signals: Vec::new(),
            children: None,
        });
        self.report(done(None, Some(Next::Begin(planned.collect()))));
    }

    fn begin_children(&mut self, children: Vec<(String, Bytes)>) {
        let launch = Launch {
            family: "children".to_owned(),
            family_of_parent: "parents".to_owned(),
            origin: 1,
            children,
            is_detached: false,
            ignores_endings: false,
        };
        let planned = Planned {
            operation: Operation { kind: Kind::Children, name: longest_name() },
            deadline: None,
            is_uncancellable: false,
            signals: Vec::new(),
            children: Some(launch),
        };
        self.report(done(None, Some(Next::Begin(vec![planned]))));
    }

    fn apply(&mut self, command: Command) -> Reply {
        apply(&mut self.record, command, &mut self.cx)
    }

    fn record(&self) -> &Record {
        self.record.as_ref().unwrap()
    }

    fn report(&mut self, report: Report) {
        let ticket = self.cx.tickets.pop().unwrap();
        assert_eq!(self.apply(Command::Report { ticket, report }), Ok(Receipt::Accepted));
    }

    fn finish(&mut self, outcome: Outcome) {
        self.report(done(Some(Finish { at: self.cx.now, outcome }), None));
    }

    fn commit(&mut self) -> Reply {
        self.apply(Command::MarkCommitted { history: self.record().history.id, position: 0 })
    }

    fn signal(&mut self, name: &str) -> Reply {
        self.apply(Command::Signal { name: name.to_owned(), value: encode_value(&7).unwrap() })
    }

    fn outcomes(&self) -> Vec<String> {
        self.record().describe().history.into_iter().map(|finished| finished.outcome).collect()
    }
}

// Goal: if one attempt is refused and a former leader's attempt commits, only the first in the log
// counts.
#[test]
fn transaction_is_either_refused_or_committed() {
    let mut run = TestRun::at(Kind::Transaction, 1);
    run.finish(Outcome::Refused(Bytes::new()));
    assert!(run.commit().is_err(), "a refused transaction commits");

    let mut run = TestRun::at(Kind::Transaction, 1);
    run.commit().unwrap();
    run.finish(Outcome::Refused(Bytes::new()));
    assert!(run.outcomes().is_empty(), "a committed transaction counts as refused");
    assert_eq!(run.cx.tickets.len(), 1, "another attempt fetches the replies");
}

// Goal: a step that has ended while the clocks were an hour ahead does not prolong the next sleep.
#[test]
fn time_of_a_run_stays_with_the_log() {
    let mut run = TestRun::at(Kind::Step, 1);
    let wrong_time = run.cx.now + Duration::from_secs(3_600);
    let sleep = Planned {
        operation: Operation { kind: Kind::Sleep, name: String::new() },
        deadline: Some(Deadline::At(wrong_time + Duration::from_secs(1))),
        is_uncancellable: false,
        signals: Vec::new(),
        children: None,
    };
    let finish = Finish { at: wrong_time, outcome: Outcome::Rejected(String::new()) };
    run.report(done(Some(finish), Some(Next::Begin(vec![sleep]))));

    let [step] = &run.record().history.entries[..] else { panic!("the run sleeps for an hour") };
    assert_eq!(step.finish.as_ref().map(|finish| finish.at), Some(run.cx.now));
    assert_eq!(run.cx.tickets.len(), 1, "the function is replayed");
}

// Goal: of a signal and its timeout, the first in the log wins, and a late signal stays unread.
#[test]
fn log_decides_between_signal_and_timeout() {
    let mut run = TestRun::at(Kind::Signal, 1);
    run.cx.now = WallTime(2_000);
    run.signal(&longest_name()).unwrap();
    run.apply(Command::Wake {}).unwrap();
    assert_eq!(run.outcomes(), ["done"]);

    let mut run = TestRun::at(Kind::Signal, 1);
    run.cx.now = WallTime(2_000);
    run.apply(Command::Wake {}).unwrap();
    run.signal(&longest_name()).unwrap();
    assert_eq!(run.outcomes(), ["elapsed"]);
    assert_eq!(run.record().signals.iter().count(), 1);
}

// Goal: a cancellation passes over uncancellable operations, and then stops exactly one.
#[test]
fn cancellation_stops_the_first_cancellable_operation() {
    let mut run = TestRun::at(Kind::Step, 1);
    run.apply(Command::Cancel {}).unwrap();
    run.finish(Outcome::Rejected(String::new()));
    for is_uncancellable in [true, false, false] {
        run.begin(Kind::Signal, 1, is_uncancellable);
        run.signal(&longest_name()).unwrap();
    }
    assert_eq!(run.outcomes(), ["rejected", "done", "cancelled", "done"]);
}

// Goal: a held run takes the signal and the cancellation that an operator sends again in their order.
#[test]
fn held_run_keeps_the_order_of_signal_and_cancellation() {
    let mut run = TestRun::at(Kind::Signal, 1);
    run.record.as_mut().unwrap().hold(WallTime(0), false);
    run.signal(&longest_name()).unwrap();
    run.apply(Command::Cancel {}).unwrap();
    assert!(run.cx.tickets.is_empty());
    assert_eq!(run.apply(Command::Release { force: false }), Err(Refusal::CancelledWhileHeld));
    run.apply(Command::Release { force: true }).unwrap();
    assert_eq!(run.outcomes(), ["done"]);
}

// Goal: a held run that has nothing to repeat is cancelled at once, and does no new work.
#[test]
fn held_run_without_lost_work_is_cancelled_at_once() {
    let mut run = TestRun::at(Kind::Sleep, 1);
    run.record.as_mut().unwrap().hold(WallTime(0), false);
    run.apply(Command::Cancel {}).unwrap();
    run.cx.now = WallTime(2_000);
    run.apply(Command::Release { force: false }).unwrap();
    assert_eq!(run.outcomes(), ["cancelled"]);
}

// Goal: unread signals are bounded, and do not keep out the awaited one.
#[test]
fn full_queue_takes_only_the_awaited_signal() {
    let mut run = TestRun::at(Kind::Signal, 1);
    for _ in 0..SIGNALS_MAX {
        run.signal("other").unwrap();
    }
    assert_eq!(run.signal("other"), Err(Refusal::TooManySignals));
    assert_eq!(run.signal(&longest_name()), Ok(Receipt::Accepted));
}

// Goal: only a forced retry of a stuck call lets its key count as new.
#[test]
fn forced_retry_renews_the_key_of_a_stuck_call() {
    let mut run = TestRun::at(Kind::Call, 1);
    run.cx.now = WallTime(5_000);
    for (force, expected) in [(true, 1_000), (false, 1_000), (true, 6_000)] {
        run.apply(Command::Retry { force }).unwrap();
        assert_eq!(run.record().tasks[0].deadline, Some(WallTime(expected)));
        run.report(Report::Parked { error: String::new(), needs_force: false });
    }
}

// Goal: an operator can skip a step only after it has failed, and then sees that it is skipped.
#[test]
fn failing_step_can_be_skipped() {
    let mut run = TestRun::at(Kind::Step, 1);
    let skip = || Command::Skip { position: 0, result: "null".to_owned() };
    assert_eq!(run.apply(skip()), Err(Refusal::WrongPosition));
    run.report(Report::Failed { error: String::new(), pause: Duration::from_secs(60) });
    assert_eq!(run.apply(skip()), Ok(Receipt::Accepted));
    assert_eq!(run.cx.tickets.len(), 1);
    assert!(run.record().summary().error.unwrap().contains("skipped"));
}

/// Lets a run finish its step, restart, and begin the next one. Returns what goes into its key.
fn next_round(run: &mut TestRun) -> (u64, u64) {
    run.finish(Outcome::Rejected(String::new()));
    run.report(done(None, Some(Next::Restart { input: Bytes::new() })));
    run.begin(Kind::Step, 1, false);
    let occurrence = run.record().history.occurrence(0, &longest_name());
    (occurrence.restart, occurrence.earlier)
}

// Goal: a run of release 0.1.4 never gets a key again. After a restore, it gets those that it has had
// in the old cluster, whichever release that had.
#[test]
fn stored_run_changes_its_keys_at_a_restart() {
    let updated = |backup_has_former_rules: Option<bool>| {
        let mut run = TestRun::default();
        run.cx.has_former_rules = true;
        run.apply(Command::start(Bytes::new())).unwrap();
        run.begin(Kind::Step, 1, false);
        assert_eq!(next_round(&mut run), (1, 0));
        run.cx.has_former_rules = false;
        if let Some(had_former_rules) = backup_has_former_rules {
            run.record.as_mut().unwrap().hold(WallTime(0), had_former_rules);
            run.apply(Command::Release { force: false }).unwrap();
        }
        let first_day = [next_round(&mut run), next_round(&mut run)];
        run.cx.now = WallTime(86_400_000);
        [first_day, [next_round(&mut run), next_round(&mut run)]].concat()
    };
    assert_eq!(updated(None), [(2, 0), (2, 1), (2, 2), (2, 3)]);
    assert_eq!(updated(Some(false)), updated(None));
    assert_eq!(updated(Some(true)), [(2, 0), (3, 0), (4, 0), (4, 1)]);
}

// Goal: a function that takes an interruption for an ordinary failure stops at its next operation.
#[test]
fn cancellation_outlasts_an_interruption() {
    let mut run = TestRun::at(Kind::Step, 1);
    run.report(Report::Parked { error: String::new(), needs_force: false });
    run.apply(Command::Cancel {}).unwrap();
    run.begin(Kind::Step, 1, false);
    assert_eq!(run.outcomes(), ["interrupted", "cancelled"]);
}

// Goal: a release does not read a value without the field that a later one has added.
#[test]
fn new_field_is_not_dropped() {
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(tag = "kind")]
    struct Price {
        cents: u64,
    }
    let read =
        |encoded: Bytes, is_strict| read_stored::<Price>(&encoded, is_strict).map(|it| it.cents);
    let later = || encode_value(&serde_json::json!({ "cents": 100, "discount": 30 })).unwrap();
    assert_eq!(read(later(), true), Err("unknown field `discount`".to_owned()));
    assert_eq!(read(later(), false), Ok(100));
    assert_eq!(read(encode_value(&Price { cents: 5 }).unwrap(), true), Ok(5));
}

// Goal: a run at all its limits can still be replayed and described.
#[test]
fn largest_run_fits_into_a_reply() {
    let mut run = TestRun::at(Kind::Step, OPERATIONS_MAX);
    assert_eq!(run.cx.tickets.len(), CONCURRENT_STEPS_MAX);
    while run.record().status() != Status::Stuck {
        run.finish(Outcome::Value(largest_value()));
    }
    while !run.cx.tickets.is_empty() {
        run.report(Report::Parked { error: shortened(&"é".repeat(1_000)), needs_force: false });
    }
    while run.signal(&longest_name()).is_ok() {}
    assert!(rmp_serde::to_vec_named(&run.record().load(None)).unwrap().len() < REPLY_BYTES_MAX);
    assert!(rmp_serde::to_vec_named(&run.record().describe()).unwrap().len() < REPLY_BYTES_MAX);
}

// Goal: the endings of the most children fit into a history, whatever they have. No ending is lost, and
// only the first one of each child counts.
#[test]
fn endings_of_all_children_fit() {
    let mut run = TestRun::default();
    run.apply(Command::start(largest_value())).unwrap();
    let children = (0..CHILDREN_MAX).map(|number| (format!("{number:036}"), Bytes::new()));
    run.begin_children(children.collect());
    let endings =
        [Ending::Failed(shortened(&"x".repeat(999))), Ending::Completed(vec![7; 300].into())];
    for (number, (_, start)) in std::mem::take(&mut run.cx.messages).into_iter().enumerate() {
        let Command::StartChild { parent, .. } = start else { panic!("it is no start") };
        assert_eq!(run.record().status(), Status::Waiting);
        for ending in [endings[number % 2].clone(), Ending::Abandoned] {
            parent.send(ending, &mut run.cx);
            let (_, ended) = run.cx.messages.pop().unwrap();
            run.apply(ended).unwrap();
        }
    }
    let history = &run.record().history;
    assert!(history.result_bytes() <= RESULT_BYTES_MAX);
    let brood = Brood::of_outcome(&history.entries[0].finish.as_ref().unwrap().outcome).unwrap();
    let statuses = brood.members.iter().map(|(_, ending)| ending.as_ref().unwrap().status());
    assert!(
        statuses.eq([Status::Failed, Status::Completed].into_iter().cycle().take(CHILDREN_MAX))
    );
    assert!(rmp_serde::to_vec_named(&run.record().load(None)).unwrap().len() < REPLY_BYTES_MAX);
    assert!(rmp_serde::to_vec_named(&run.record().describe()).unwrap().len() < REPLY_BYTES_MAX);
}

fn end(ending: Ending<Bytes>) -> Option<Next> {
    Some(Next::End { ending, keep_for: Duration::ZERO, last_operations: None })
}

// Goal: a retry knows of the signals and the cancellation that have arrived since the failure.
#[test]
fn failed_run_remembers_for_a_retry() {
    let failed_run = || {
        let mut run = TestRun::at(Kind::Transaction, 1);
        let finish = Finish { at: run.cx.now, outcome: Outcome::Refused(Bytes::new()) };
        run.report(done(Some(finish), end(Ending::Failed(String::new()))));
        run
    };
    let mut run = failed_run();
    assert_eq!(run.signal("paid"), Ok(Receipt::Ignored));
    assert_eq!(run.apply(Command::Retry { force: false }), Ok(Receipt::Accepted));
    assert_eq!(run.record().signals.iter().count(), 1);

    let mut run = failed_run();
    assert_eq!(run.apply(Command::Cancel {}), Ok(Receipt::Ignored));
    assert_eq!(run.apply(Command::Retry { force: true }), Err(Refusal::WentOnAfterFailure));
}

// Goal: a pause defers a cancellation, and does not let a step outlive its key unnoticed.
#[test]
fn long_pause_stops_an_attempted_step() {
    let paused_run = || {
        let mut run = TestRun::at(Kind::Step, 1);
        run.report(Report::Failed { error: String::new(), pause: Duration::from_secs(1) });
        run.apply(Command::Pause {}).unwrap();
        run
    };
    let mut run = paused_run();
    run.apply(Command::Cancel {}).unwrap();
    assert!(run.outcomes().is_empty());

    let mut run = paused_run();
    run.cx.now = WallTime(86_400_000);
    run.apply(Command::Resume {}).unwrap();
    assert_eq!(run.apply(Command::Retry { force: false }), Err(Refusal::NeedsForce));
    assert!(run.cx.tickets.is_empty());
}

// Goal: a parent from an older backup than its child gets that child's ending. It goes on only by force
// if it has waited for long.
#[test]
fn restored_parent_adopts_its_child() {
    let launch = |parent: &mut TestRun| {
        parent.apply(Command::start(Bytes::new())).unwrap();
        parent.begin_children(vec![("child".to_owned(), Bytes::new())]);
        parent.cx.messages.pop().unwrap().1
    };
    let mut child = TestRun::default();
    child.apply(launch(&mut TestRun::default())).unwrap();
    let ending = Ending::Completed(Bytes::from_static(b"paid"));
    child.report(done(None, end(ending.clone())));

    let mut restored = TestRun::default();
    restored.cx.number = 1_000;
    child.apply(launch(&mut restored)).unwrap();
    restored.record.as_mut().unwrap().hold(WallTime(0), false);
    restored.cx.now = WallTime(86_400_000);
    assert_eq!(restored.apply(Command::Release { force: false }), Err(Refusal::KeysMayHaveExpired));
    restored.apply(child.cx.messages.pop().unwrap().1).unwrap();
    let outcome = &restored.record().history.entries[0].finish.as_ref().unwrap().outcome;
    assert_eq!(Brood::of_outcome(outcome).unwrap().members[0].1, Some(ending));
}
