//! Hand-overs between two replicas, whose logs the tests write.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::{
    Decided, GroupId, Time, WallTime,
    codec::Encode,
    internal::check_hand_over,
    msgpack::read_value,
    replica::{Body, Envelope, GroupCommand, Rejection, Reply, RequestId, SessionId, Versions},
    spans::{
        Action, HandOver, Layout, Mutant, Next, Ownership, Phase, Plan, Progress, Span, Step,
        settle,
    },
    transaction::{Call, Decision, Participant, TransactionCommand, TransactionId},
};

use crate::{
    invariants::Groups,
    list::{Change::Add, STATE, command, query, states, with_bug},
};

/// The root keeps the key `a`. The key `c` moves to the other group with a split, and back.
const NAMES: [&str; 2] = ["f.1", "f.1.r1"];

#[derive(Clone)]
struct Pair {
    groups: Groups,
    clocks: [u64; 2],
    now: Time,
    requests: u64,
    plan: Plan,
    process: HandOver,
    reply: Progress,
}

fn plan(id: u64, source: usize) -> (Plan, HandOver) {
    let plan = Plan {
        id,
        source: GroupId::named(NAMES[source]),
        target: NAMES[1 - source].into(),
        span: Span { start: "b".into(), end: None },
        is_merge: source == 1,
    };
    (plan.clone(), HandOver::new(plan, Layout::Range, Duration::from_secs(1)))
}

fn raise(program: u32) -> Bytes {
    GroupCommand::Raise { to: Versions::known(program), fields: Vec::new() }.encoded().into()
}

fn prepare(calls: Vec<Call>) -> TransactionCommand {
    TransactionCommand::Prepare {
        reports_time: false,
        id: TransactionId(1),
        home: GroupId(7),
        expires: WallTime(9),
        waits: true,
        calls,
    }
}

impl Pair {
    fn new(bug: Option<Mutant>) -> Self {
        let (plan, process) = plan(1, 0);
        let mut pair = Self {
            groups: Groups::new(Layout::Range, bug),
            clocks: [0; 2],
            now: Time::ZERO,
            requests: 0,
            plan,
            process,
            reply: Progress::Done,
        };
        for group in 0..2 {
            _ = pair.commit(group, Body::Open);
        }
        for entry in [raise(1), command("a", Add(0)), command("c", Add(0))] {
            pair.apply(0, entry).unwrap();
        }
        pair
    }

    fn commit(&mut self, group: usize, body: Body) -> Reply {
        let index = self.groups.get(NAMES[group]).applied().next();
        let command = Some(Envelope { at: WallTime(self.clocks[group]), body }.encoded().into());
        self.groups.apply(NAMES[group], &Decided { index, command, ticket: None }).unwrap()
    }

    fn request(&mut self, command: Bytes) -> Body {
        self.requests += 1;
        Body::InSession {
            session: SessionId(1),
            request: RequestId(self.requests),
            low: RequestId(1),
            command,
        }
    }

    fn apply(&mut self, group: usize, command: Bytes) -> Reply {
        let body = self.request(command);
        self.commit(group, body)
    }

    fn transact(&mut self, group: usize, entry: TransactionCommand) {
        self.apply(group, GroupCommand::Transaction(entry).encoded().into()).unwrap();
    }

    fn source(&self) -> usize {
        usize::from(self.plan.is_merge)
    }

    fn next(&mut self) -> Next {
        let source = NAMES[self.source()];
        let next = self.process.step(self.now, self.groups.get(source), self.reply.clone());
        check_hand_over(&self.process, self.groups.get(source).ownership(), &next).unwrap();
        next
    }

    fn deliver(&mut self, to: GroupId, step: &Step) -> Progress {
        let reply = self.apply(usize::from(to != GroupId::named(NAMES[0])), step.to_request());
        match reply {
            Ok(bytes) => read_value(&bytes).unwrap(),
            Err(error) => Progress::Failed(error.to_string()),
        }
    }

    /// Runs the process until it has sent a certain step, waits, or ends.
    fn run_to(&mut self, is_last: fn(&Action) -> bool) -> Next {
        loop {
            let next = self.next();
            let Next::Send(to, step, _) = &next else { return next };
            self.reply = self.deliver(*to, step);
            if is_last(&step.action) {
                return next;
            }
        }
    }

    /// Ends the hand-over, and plans the opposite one.
    fn finish(&mut self) {
        assert_eq!(self.run_to(|_| false), Next::Ended(Ok(())));
        (self.plan, self.process) = plan(self.plan.id + 1, 1 - self.source());
    }

    /// Restarts a group from its snapshot. The source gets a new process.
    fn crash(&mut self, group: usize) {
        let mut bytes = Vec::new();
        let mut replica = with_bug(STATE.replica(GroupId::named(NAMES[group])), self.groups.bug);
        self.groups.get(NAMES[group]).save(&mut bytes).unwrap();
        replica.load(&mut &bytes[..]).unwrap();
        *self.groups.get(NAMES[group]) = replica;
        if group == self.source() {
            self.process = plan(self.plan.id, group).1;
        }
    }

    /// Returns the length of `c` in each group that serves it.
    fn lengths(&mut self) -> [Option<usize>; 2] {
        [0, 1].map(|at| {
            let replica = self.groups.get(NAMES[at]);
            let reply = replica.query(&query("c")).ok()?;
            let is_serving = at == 0 || replica.ownership().is_some();
            is_serving.then(|| read_value(&reply).unwrap())
        })
    }
}

/// A run in which each side may crash once, one step may fail, and one command may arrive.
#[derive(Clone)]
struct Search {
    pair: Pair,
    may_crash: [bool; 2],
    may_fail: bool,
    may_write: bool,
    late: Option<(GroupId, Step)>,
    length: usize,
}

impl Search {
    /// Returns the number of runs from here.
    fn visit(mut self) -> usize {
        let mut runs = 0;
        let lengths = self.pair.lengths();
        let source = self.pair.source();
        assert!(lengths.iter().flatten().all(|length| *length == self.length), "a read is stale");
        if self.may_crash[source] {
            runs += self.branch(|branch| {
                branch.may_crash[source] = false;
                branch.pair.crash(source);
            });
        }
        if let Some(owner) = lengths.iter().position(Option::is_some)
            && self.may_write
        {
            runs += self.branch(|branch| {
                branch.may_write = false;
                let reply = branch.pair.apply(owner, command("c", Add(1)));
                if reply.is_ok() {
                    branch.length += 1;
                }
            });
        }
        if let Some((to, step)) = &self.late {
            runs += self.branch(|branch| {
                branch.late = None;
                branch.pair.deliver(*to, step);
            });
        }
        let (to, step) = match self.pair.next() {
            Next::Send(to, step, _) => (to, step),
            Next::Wait => panic!("no key is locked"),
            Next::Ended(result) => {
                let owner = if result.is_ok() { 1 - source } else { source };
                assert_eq!(
                    self.pair.apply(owner, command("c", Add(2))),
                    Ok(vec![self.length as u8 + 1].into())
                );
                return runs + 1;
            }
        };
        // A crash of the target shows only in its next step.
        if self.may_crash[1 - source] && to != self.pair.plan.source {
            let mut crashed = self.clone();
            crashed.may_crash[1 - source] = false;
            crashed.pair.crash(1 - source);
            runs += crashed.send(to, &step);
        }
        runs + self.send(to, &step)
    }

    /// The step is late or lost, its reply is lost, it is repeated, or it just arrives.
    fn send(mut self, to: GroupId, step: &Step) -> usize {
        let faults =
            [(false, false), (true, false), (true, true)].into_iter().filter(|_| self.may_fail);
        let runs: usize = faults
            .map(|(arrives, is_answered)| {
                self.branch(|branch| {
                    branch.may_fail = false;
                    branch.late = (arrives == is_answered).then(|| (to, step.clone()));
                    branch.pair.reply = Progress::Failed(String::new());
                    if arrives {
                        let reply = branch.pair.deliver(to, step);
                        if is_answered {
                            branch.pair.reply = reply;
                        }
                    }
                })
            })
            .sum();
        self.pair.reply = self.pair.deliver(to, step);
        runs + self.visit()
    }

    fn branch(&self, change: impl FnOnce(&mut Self)) -> usize {
        let mut next = self.clone();
        change(&mut next);
        next.visit()
    }
}

#[test]
fn every_order_of_a_hand_over_is_safe() {
    // Goal: in a split and in a merge, the invariants hold and the key ends up with one owner.
    let search = |bug| {
        let split = Pair::new(bug);
        let mut merge = Pair::new(bug);
        merge.finish();
        [split, merge].map(|pair| {
            Search {
                pair,
                may_crash: [true; 2],
                may_fail: true,
                may_write: true,
                late: None,
                length: 1,
            }
            .visit()
        })
    };
    assert!(search(None).iter().all(|runs| *runs > 10_000));
    for bug in Mutant::ALL.iter().filter(|bug| bug.test() == "every_order_of_a_hand_over_is_safe") {
        assert!(std::panic::catch_unwind(|| search(Some(*bug))).is_err(), "{bug:?} is not found");
    }
}

#[test]
fn a_late_attempt_has_no_effect_when_its_key_returns() {
    // Goal: a command is sent to the new owner after `Moved`. Its first attempt arrives after a merge.
    let mut pair = Pair::new(None);
    pair.finish();
    let attempt = pair.request(command("c", Add(1)));
    assert_eq!(pair.commit(0, attempt.clone()), Err(Rejection::Moved));
    pair.apply(1, command("c", Add(1))).unwrap();
    pair.finish();
    assert_eq!(pair.commit(0, attempt), Err(Rejection::Moved));
}

#[test]
fn time_goes_on_in_a_target_whose_clock_is_behind() {
    // Goal: a command in the target sees no earlier time than the last one in the source.
    let mut pair = Pair::new(None);
    pair.clocks = [5_000, 0];
    pair.apply(0, command("c", Add(1))).unwrap();
    pair.finish();
    pair.apply(1, command("c", Add(2))).unwrap();
    assert_eq!(pair.groups.get(NAMES[1]).now(), WallTime(5_000));
}

#[test]
fn regions_with_different_times_stay_apart() {
    // Goal: whichever region is ahead, the other one's time does not jump. They merge once it has
    // caught up.
    for ahead in [0, 1] {
        let mut pair = Pair::new(None);
        pair.finish();
        pair.clocks[ahead] = 3_600_000;
        let end = pair.run_to(|_| false);
        assert!(matches!(end, Next::Ended(Err(reason)) if reason.contains("times")));
        assert_eq!(pair.groups.get(NAMES[1 - ahead]).now(), WallTime(0));
        pair.clocks = [3_600_000; 2];
        (pair.plan, pair.process) = plan(3, 1);
        pair.finish();
    }
}

#[test]
fn an_emptied_group_keeps_its_decisions() {
    // Goal: the driver must not delete it while a participant may still ask.
    let mut pair = Pair::new(None);
    let id = TransactionId(1);
    let participants = vec![Participant::Group(GroupId(7))];
    pair.finish();
    pair.transact(
        1,
        TransactionCommand::Commit {
            id,
            expires: WallTime(9),
            waits: true,
            key: None,
            calls: Vec::new(),
            participants,
            replies: Bytes::new(),
            procedure: None,
        },
    );
    pair.finish();
    assert!(!pair.groups.get(NAMES[1]).size(&[]).unwrap().is_finished);
    pair.transact(1, TransactionCommand::Forget { ids: vec![id] });
    assert!(pair.groups.get(NAMES[1]).size(&[]).unwrap().is_finished);
}

#[test]
fn only_a_commit_in_order_waits_for_frozen_keys() {
    // Goal: any other commit fails at once, so that its transaction releases its locks elsewhere.
    let mut pair = Pair::new(None);
    pair.run_to(|action| *action == Action::Freeze);
    for (waits, rejection) in [(true, Rejection::Locked), (false, Rejection::Moved)] {
        let commit = TransactionCommand::Commit {
            id: TransactionId(1),
            expires: WallTime(9),
            waits,
            key: None,
            calls: vec![Call::Command(command("c", Add(1)))],
            participants: Vec::new(),
            replies: Bytes::new(),
            procedure: None,
        };
        assert_eq!(pair.apply(0, commit.to_request()), Err(rejection));
    }
}

#[test]
fn versions_stay_equal() {
    // Goal: a raise has no effect during a hand-over, and groups of different versions do not merge.
    let mut pair = Pair::new(None);
    pair.run_to(|action| *action == Action::Freeze);
    pair.apply(0, raise(2)).unwrap();
    pair.finish();
    pair.apply(0, raise(2)).unwrap();
    assert!(
        matches!(pair.run_to(|_| false), Next::Ended(Err(reason)) if reason.contains("versions"))
    );
}

#[test]
fn a_lock_that_stays_aborts_the_split() {
    // Goal: commands wait for `freeze_max` at most, and a restart does not end the freeze.
    let mut pair = Pair::new(None);
    let calls = vec![Call::Command(command("d", Add(1)))];
    pair.transact(0, prepare(calls));
    assert_eq!(pair.run_to(|_| false), Next::Wait);
    let mut restarted = pair.clone();
    restarted.crash(0);
    assert_eq!(restarted.apply(0, command("c", Add(1))), Err(Rejection::Locked));
    pair.now = pair.now + Duration::from_secs(1);
    assert!(
        matches!(pair.run_to(|_| false), Next::Ended(Err(reason)) if reason.contains("freeze_max"))
    );
    pair.apply(0, command("c", Add(1))).unwrap();
}

#[test]
fn disks_of_any_two_moments_have_a_key_once_or_report_its_loss() {
    // Goal: `recover` gets the two groups from all moments of a split and a merge.
    let mut pair = Pair::new(None);
    let mut moments = Vec::new();
    let mut losses = 0;
    for _ in 0..2 {
        while let Next::Send(..) = pair.run_to(|_| true) {
            moments.push(pair.groups.clone());
        }
        pair.finish();
    }
    for (a, b) in moments.iter().flat_map(|a| moments.iter().map(move |b| (a, b))) {
        let mut copies = [a.replicas[NAMES[0]].copy(), b.replicas[NAMES[1]].copy()];
        let (settled, gaps) =
            settle(Layout::Range, &copies.each_ref().map(|copy| copy.ownership().cloned()));
        for (copy, ownership) in copies.iter_mut().zip(&settled) {
            copy.settle(ownership);
        }
        assert_eq!(copies.iter().filter(|copy| copy.query(&query("c")).is_ok()).count(), 1);
        assert_eq!(
            copies.iter().filter(|copy| states(copy).contains_key("c")).count() + gaps.len(),
            1
        );
        assert!(copies.iter().all(|copy| copy.ownership().unwrap().phase == Phase::Idle));
        assert!(gaps.is_empty() || !std::ptr::eq(a, b), "copies of one moment are whole");
        losses += gaps.len();
    }
    assert!(losses > 0);
}

#[test]
fn settled_copy_commits_only_its_keys() {
    // Goal: `recover` gets the root from before a split, with a prepared call for a key that has
    // moved since. The commit must not create that key in the root again.
    let id = TransactionId(1);
    let calls = ["a", "c"].map(|key| Call::Command(command(key, Add(1)))).into();
    let commit = TransactionCommand::Finish { id, decision: Decision::Commit };
    let mut early = Pair::new(None);
    early.transact(0, prepare(calls));
    let mut late = early.clone();
    late.transact(0, commit.clone());
    late.finish();

    let split_off = late.groups.get(NAMES[1]).ownership().cloned();
    let (settlements, _) =
        settle(Layout::Range, &[Some(Ownership::of_root(Layout::Range)), split_off]);
    let root = early.groups.get(NAMES[0]);
    root.settle(&settlements[0]);
    early.transact(0, commit);

    let root = early.groups.get(NAMES[0]);
    assert_eq!(Vec::from_iter(states(root).keys()), ["a"]);
    assert_eq!(states(root)["a"].numbers, [0, 1]);
    assert!(!root.has_locks());
}
