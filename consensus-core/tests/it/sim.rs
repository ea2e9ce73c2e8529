//! Tests of the simulator: a seed determines a run, faults happen, and failures are found, reported
//! and shrunk.

use std::time::Duration;

use consensus_core::{
    Cx, Index, Interface, LogProtocol, NodeId, StateMachine, Time,
    raft::{AppendResult, Message, Raft, Term},
    replica::Rejection,
    sim::{
        Adversary, Builder, Counts, Ended, Fault, Faults, Flaw, Incident, Made, Operation, Plan,
        PlanError, Profile, Random, Report, Run, Store, StoreWorkload, Workload, run, shrink,
    },
};
use serde::{Deserialize, Serialize};

use crate::runner::id;

fn plan(seed: u64) -> Plan {
    let builder = Plan::builder().seed(seed).nodes(3 + seed % 2 * 2);
    builder.operations(300).duration(Duration::from_secs(20)).build().expect("the values fit")
}

pub(crate) fn report<P: LogProtocol>(plan: &Plan) -> Report {
    run::<P, Store>(plan, &StoreWorkload).expect("operations can be made up")
}

/// Checks a seed that has once shown a fault. Its run has 400 operations in 20 seconds.
pub(crate) fn check_known_seed<P: LogProtocol>(plan: Builder) {
    let plan = plan.operations(400).duration(Duration::from_secs(20));
    let failure = report::<P>(&plan.build().expect("the values fit")).failure;
    assert_eq!(failure.map(|failure| failure.to_string()), None);
}

// Goal: no fault breaks an invariant, every fault of the profile happens, and most operations are
// answered.
// Method: seeded runs. The command `consensus sim` runs many more.
#[test]
fn soak_faults_break_nothing() {
    check_faults::<Raft>(plan, 200, Profile::All.faults());
}

/// Checks that the first `runs` seeds pass, show the `promised` faults, and answer most operations.
pub(crate) fn check_faults<P: LogProtocol>(plan: fn(u64) -> Plan, runs: u64, promised: Faults) {
    let mut counts = Counts::default();
    let mut asked = 0;
    let mut answered = 0;
    for seed in 0..runs {
        let report = report::<P>(&plan(seed));
        let failure = report.failure.map(|failure| (failure.to_string(), failure.evidence));
        assert_eq!(failure, None, "seed {seed}");
        counts.add(&report.counts);
        asked += report.operations;
        answered += report.answered;
    }
    assert_eq!(counts.missing(promised, runs), []);
    assert_eq!(counts.missing_incidents(promised, runs), []);
    assert!(answered * 10 > asked * 7, "{answered} of {asked} were answered");
}

// Goal: a follower that has lost its state gets a snapshot that is new enough, even if an older one
// is already being sent.
// Method: a seed in which this happens. If the rule is broken, the leader sends the older one for
// ever.
#[test]
fn older_snapshot_gives_way_to_the_one_that_is_wanted() {
    check_known_seed::<Raft>(Plan::builder().seed(3_694));
}

// Goal: a write to a node's journal may go to a wrong place, and be overwritten by the next write,
// which is torn. Then the last durable batch is gone without a trace. The node counts as lost, and
// no invariant is broken.
// Method: a seed in which this happens.
#[test]
fn node_whose_journal_was_overwritten_is_lost() {
    check_known_seed::<Raft>(Plan::builder().seed(318).nodes(3));
}

// Goal: a seed determines a run, so that a failure can be reproduced, with or without a recorded
// trace.
// Method: compares the whole traces, line by line. Another seed gives another trace.
#[test]
fn same_seed_gives_same_trace() {
    check_traces::<Raft>(plan, 6);
    assert_ne!(report::<Raft>(&plan(1)).digest, report::<Raft>(&plan(3)).digest);
}

/// Checks that each of the first `runs` seeds always gives the same run.
pub(crate) fn check_traces<P: LogProtocol>(plan: fn(u64) -> Plan, runs: u64) {
    for seed in 0..runs {
        let recorded = report::<P>(&plan(seed).recording(true));
        let again = report::<P>(&plan(seed).recording(true));
        assert!(!recorded.trace.is_empty());
        assert_eq!(recorded.trace, again.trace, "seed {seed}");
        assert_eq!(recorded.digest, report::<P>(&plan(seed)).digest, "seed {seed}");
    }
}

// Goal: without faults every operation is answered, and nothing is counted except the snapshots
// that replicas take.
#[test]
fn calm_is_calm() {
    check_calm_runs::<Raft>();
}

/// Checks that runs without faults answer every operation, and count only snapshots.
pub(crate) fn check_calm_runs<P: LogProtocol>() {
    for seed in 0..5 {
        let plan = Plan::builder().seed(seed).operations(100).duration(Duration::from_secs(5));
        let report = report::<P>(&plan.faults(Faults::NONE).build().expect("the values fit"));
        assert_eq!(report.failure, None);
        let is_fine = |ended: Option<&Ended>| match ended {
            Some(Ended::Ok(_) | Ended::Undone) => true,
            // Under an earlier framework, a command that panics is applied without a reply.
            Some(Ended::Applied(why)) => *why == Rejection::Panicked,
            Some(Ended::Unanswered(_) | Ended::NotApplied(_) | Ended::Unknown(_)) | None => false,
        };
        assert!(report.history.iter().all(|asked| is_fine(asked.ended())), "seed {seed}");
        let there_were = |fault: &Fault| report.counts.of(*fault) > 0;
        let mut counted = Fault::ALL.into_iter().filter(there_were);
        assert!(counted.all(|fault| fault == Fault::SnapshotTaken), "seed {seed}");
    }
}

// Goal: if faults of a profile did not happen, they are reported.
#[test]
fn missing_faults_are_told() {
    let faults = Faults::NONE.with(Fault::Loss).with(Fault::BitRot);
    assert_eq!(Counts::default().missing(faults, 9), []);
    assert_eq!(Counts::default().missing(faults, 10), [Fault::Loss, Fault::BitRot]);
    let incidents = Faults::NONE.with_incident(Incident::OldDisk);
    assert_eq!(Counts::default().missing_incidents(incidents, 19), []);
    assert_eq!(Counts::default().missing_incidents(incidents, 20), [Incident::OldDisk]);
    assert_eq!(incidents.without_incident(Incident::OldDisk), Faults::NONE);
    assert_eq!("old-disk".parse(), Ok(Incident::OldDisk));
    assert_eq!("bit-rot".parse(), Ok(Fault::BitRot));
    assert_eq!("crash".parse(), Ok(Profile::Crash));
}

// Goal: an invalid plan is refused, and the error names the limit.
#[test]
fn plans_are_bounded() {
    let nodes = Plan::builder().nodes(0).build();
    assert_eq!(nodes, Err(PlanError::Nodes { nodes: 0 }));
    let duration = Duration::from_millis(1);
    let short = Plan::builder().duration(duration).build();
    assert_eq!(short, Err(PlanError::Duration { duration }));
    let many = Plan::builder().operations(2_000_000).build();
    assert_eq!(many, Err(PlanError::Operations { operations: 2_000_000 }));
}

/// A node that never sends a message.
struct Silent;

impl Adversary<Raft> for Silent {
    fn tick(&mut self, _: Time, _: &mut Vec<(NodeId, Message)>) {}

    fn receive(&mut self, _: Time, _: NodeId, _: Message, _: &mut Vec<(NodeId, Message)>) {}
}

/// A node that acknowledges every message, and stores nothing.
struct Liar;

impl Adversary<Raft> for Liar {
    fn tick(&mut self, _: Time, _: &mut Vec<(NodeId, Message)>) {}

    fn receive(
        &mut self,
        _: Time,
        from: NodeId,
        message: Message,
        out: &mut Vec<(NodeId, Message)>,
    ) {
        let term = message.term();
        let answer = match message {
            Message::Vote { .. } => Message::VoteReply { term, granted: true },
            Message::Append { prev_index, entries, .. } => {
                let matched = Index(prev_index.0 + entries.len() as u64);
                Message::AppendReply { term, result: AppendResult::Matched(matched) }
            }
            Message::Rest { commit, .. } => Message::RestReply { term, commit },
            Message::Heartbeat { round, .. } => {
                let priority = Some(255);
                let promise = None;
                Message::HeartbeatReply { term, round, priority, promise }
            }
            Message::PreVote { .. } => Message::PreVoteReply { term, granted: true },
            Message::ReadIndex { id, .. } => {
                Message::ReadIndexReply { term, id, index: Index::ZERO }
            }
            Message::PreVoteReply { .. }
            | Message::VoteReply { .. }
            | Message::AppendReply { .. }
            | Message::HeartbeatReply { .. }
            | Message::ReadIndexReply { .. }
            | Message::RestReply { .. }
            | Message::TimeoutNow { .. }
            | Message::InstallSnapshot { .. }
            | Message::SnapshotReply { .. } => return,
        };
        assert!(term > Term(0), "messages have terms");
        out.push((from, answer));
    }
}

fn with_adversary(plan: &Plan, adversary: Box<dyn Adversary<Raft>>) -> Report {
    let run = Run::<Raft, Store>::new(plan, &StoreWorkload).expect("operations can be made up");
    run.with_adversary(id(2), adversary).report()
}

// Goal: a silent minority changes nothing. A node that lies breaks the protocol, which only
// tolerates crashes, and the simulator finds that.
#[test]
fn an_adversary_takes_the_place_of_a_node() {
    let calm = |seed| {
        let plan = Plan::builder().seed(seed).nodes(3).operations(60).faults(Faults::NONE);
        plan.duration(Duration::from_secs(5)).build().expect("the values fit")
    };
    assert_eq!(with_adversary(&calm(1), Box::new(Silent)).failure, None);
    let found = (0..20).find_map(|seed| with_adversary(&plan(seed * 2), Box::new(Liar)).failure);
    assert!(found.is_some(), "entries that nobody holds are committed");
}

/// A counter that loses a part of its state when it is read back from a snapshot.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Forgetful {
    total: i64,
    #[serde(skip)]
    bonus: i64,
}

#[derive(Serialize, Deserialize)]
enum Add {
    Add { by: i64 },
}

#[derive(Serialize, Deserialize)]
enum Get {
    Get,
}

impl StateMachine for Forgetful {
    type Command = Add;
    type Reply = i64;
    type Query = Get;
    type Answer = i64;

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, _: &mut Cx, Add::Add { by }: Add) -> i64 {
        self.total += by;
        self.bonus += 1;
        self.total + self.bonus
    }

    fn answer(&self, Get::Get: Get) -> i64 {
        self.total
    }
}

fn additions() -> impl Workload<Forgetful> {
    Made::new(
        |random: &mut Random| Ok(Add::Add { by: random.in_range(-9..=9) }),
        |_: &mut Random| Ok(Get::Get),
        30,
    )
}

// Goal: a state that loses something in a snapshot is found, even if no replica has taken a
// snapshot. The run that shows it is shrunk.
#[test]
fn a_state_that_a_snapshot_loses_is_found_and_shrunk() {
    let report = run::<Raft, Forgetful>(&plan(0), &additions()).expect("operations are made up");
    let failure = report.failure.expect("a reply tells");
    assert_eq!(failure.flaw, Flaw::Divergence, "{failure}");
    assert!(failure.what.contains("snapshot"), "{failure}");

    let shrunk = shrink::<Raft, Forgetful>(&plan(0), &additions()).expect("they are made up");
    let shrunk = shrunk.expect("it fails still");
    assert_eq!(shrunk.report.failure.map(|failure| failure.flaw), Some(Flaw::Divergence));
    assert_eq!(shrunk.faults.1, 0, "no fault is needed");
    assert!(shrunk.operations.1 <= 3, "a few additions are enough: {:?}", shrunk.operations);
    assert!(!shrunk.report.trace.is_empty());
}

// Goal: a workload that cannot create an operation returns an error. There is no run without
// operations.
#[test]
fn a_workload_may_give_up() {
    let stuck = Made::new(
        |_: &mut Random| Err("no such thing".to_owned()),
        |_: &mut Random| Ok(Get::Get),
        0,
    );
    let failed = run::<Raft, Forgetful>(&plan(0), &stuck);
    assert_eq!(failed.err(), Some("no such thing".to_owned()));
    let asked = additions().ask(&mut Random::new(1, 1));
    assert!(matches!(asked, Ok(Operation::Command(_) | Operation::Query(_))));
}
