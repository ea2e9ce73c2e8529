//! The script of each decision, drawn from a plan's seed: its environment, its faults and its
//! calls. A failing run is shrunk by leaving out parts of the script.

use std::time::Duration;

use crate::{
    base::{sorted, time::Time},
    protocols::sim_hooks::{
        fault::{Fault, Faults},
        random::Random,
    },
    sim::{
        common::plan::Plan,
        faults::leases::Leases,
        log::script::{Aim, Environment, FaultEvent, quorums},
    },
};

/// The script of one decision. Times count from its beginning.
#[derive(Clone, Debug)]
pub(crate) struct DecisionScript {
    /// The seed of everything else that is random in this decision.
    pub(crate) seed: u64,
    pub(crate) environment: Environment,
    pub(crate) quorums: (usize, usize),
    pub(crate) retry: Duration,
    pub(crate) pause_max: Duration,
    /// How long there are faults and calls.
    pub(crate) lasts: Duration,
    /// How many nodes may be lost for good.
    pub(crate) losses_max: usize,
    /// Ordered by time.
    pub(crate) fault_events: Vec<FaultEvent>,
    /// Ordered by time.
    pub(crate) planned_calls: Vec<PlannedCall>,
}

/// A call that is planned.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedCall {
    pub(crate) at: Duration,
    /// The number of the value to propose, which is unique in the run; `None` for a read.
    pub(crate) proposes: Option<usize>,
    pub(crate) node: u64,
    pub(crate) time_limit: Duration,
}

const DECISIONS: u64 = 4 << 32;
const SURROUNDINGS: u64 = 1 << 16;
const FAULTS: u64 = 2 << 16;
const CALLS: u64 = 3 << 16;

/// About how many calls each decision has.
const CALLS_EACH: usize = 8;

/// The shortest decision. In less time, few ballots would end before all faults are repaired.
const LASTS_MIN: Duration = Duration::from_millis(100);

/// The faults that decisions can have.
///
/// The other faults need a leader, a log, snapshots, changes of membership or wall clocks, which
/// decisions do not have, or the journal, which is tested with the protocols that replicate a log.
pub const DECISION_FAULTS: [Fault; 16] = [
    Fault::Loss,
    Fault::Delay,
    Fault::Duplication,
    Fault::Reordering,
    Fault::Partition,
    Fault::OneWay,
    Fault::CrashBefore,
    Fault::CrashBetween,
    Fault::CrashAfter,
    Fault::CrashAll,
    Fault::Pause,
    Fault::WipedDisk,
    Fault::LostSuffix,
    Fault::SlowDisk,
    Fault::LateCompletion,
    Fault::Drift,
];

/// Draws the scripts of all decisions. The plan's time and operations are divided among them.
pub(crate) fn draw(plan: &Plan) -> Vec<DecisionScript> {
    let fit = (plan.duration().as_nanos() / LASTS_MIN.as_nanos()) as usize;
    let count = (plan.operations() / CALLS_EACH).clamp(1, fit.max(1));
    let lasts = plan.duration() / count as u32;
    let mut first = 0;
    let mut scripts = Vec::with_capacity(count);
    for number in 0..count {
        let end = plan.operations() * (number + 1) / count;
        scripts.push(DecisionScript::draw(plan, number as u64, lasts, first..end));
        first = end;
    }
    scripts
}

impl DecisionScript {
    fn draw(plan: &Plan, number: u64, lasts: Duration, calls: std::ops::Range<usize>) -> Self {
        let seed = Random::new(plan.seed(), DECISIONS + number).any();
        let supported: Faults = DECISION_FAULTS.into_iter().collect();
        let faults: Faults = plan.faults().iter().filter(|fault| supported.has(*fault)).collect();
        let own_plan = plan.with_seed(seed).with_faults(faults);
        let mut environment = Environment::draw(&own_plan, Leases::draw(&own_plan, false));
        let mut random = Random::new(seed, SURROUNDINGS);
        let is_calm = faults == Faults::NONE;
        // With a short time, answers come after the retry. With a long one, no retry is needed.
        let some = if is_calm { &[40][..] } else { &[5, 10, 20, 40] };
        let retry = Duration::from_millis(random.pick(some).copied().unwrap_or(40));
        environment.election_timeout = retry * 2;
        // A decision is short, so faults must be frequent.
        let mut odds = |fault, most| {
            let drawn = random.below(most) + 1;
            if environment.faults.has(fault) { drawn } else { 0 }
        };
        environment.loss = odds(Fault::Loss, 300_000);
        environment.duplication = odds(Fault::Duplication, 300_000);
        environment.reordering = odds(Fault::Reordering, 600_000);
        let quorums = quorums(plan.nodes() as usize, &mut random);
        let losses_max = plan.nodes() as usize - quorums.0.max(quorums.1);
        let fault_events = draw_fault_events(&environment, plan, seed, lasts);
        let planned_calls = draw_planned_calls(is_calm, plan, seed, lasts, calls);
        let pause_max = retry * 16;
        Self {
            seed,
            environment,
            quorums,
            retry,
            pause_max,
            lasts,
            losses_max,
            fault_events,
            planned_calls,
        }
    }
}

fn draw_fault_events(
    environment: &Environment,
    plan: &Plan,
    seed: u64,
    lasts: Duration,
) -> Vec<FaultEvent> {
    let mut random = Random::new(seed, FAULTS);
    let has_odds = |fault: &Fault| {
        let odds = [Fault::Loss, Fault::Duplication, Fault::Reordering, Fault::Drift];
        odds.contains(fault) || *fault == Fault::LostSuffix
    };
    let mut fault_events = Vec::new();
    for fault in environment.faults.iter().filter(|fault| !has_odds(fault)) {
        let most = match fault {
            Fault::CrashBefore | Fault::CrashBetween | Fault::CrashAfter => 5,
            Fault::CrashAll | Fault::WipedDisk => 2,
            _ => 3,
        };
        for _ in 0..random.below(most * plan.pace()) {
            // Most faults begin during the first ballots.
            let latest = if random.happens(600_000) { lasts / 4 } else { lasts };
            let at = Time::ZERO + random.between(Duration::ZERO, latest);
            let timeout = environment.election_timeout;
            let span = random.between(timeout / 4, timeout * 6);
            let aim = Aim::Node(random.below(plan.nodes()));
            fault_events.push(FaultEvent { at, fault, lasts: span, aim, pick: random.any() });
        }
    }
    sorted::sort_by_key(&mut fault_events, |fault_event| fault_event.at);
    fault_events
}

fn draw_planned_calls(
    is_calm: bool,
    plan: &Plan,
    seed: u64,
    lasts: Duration,
    calls: std::ops::Range<usize>,
) -> Vec<PlannedCall> {
    let mut random = Random::new(seed, CALLS);
    // In some decisions all callers call at once. In others, later callers find a decided value.
    let latest = random.pick(&[lasts / 32, lasts / 4, lasts / 2, lasts]).copied().unwrap_or(lasts);
    let odds = *random.pick(&[100_000, 300_000, 600_000, 850_000]).unwrap_or(&300_000);
    // In some decisions all reads go to one node, so that a read arrives while the node is about to
    // answer others.
    let audience = random.happens(300_000).then(|| random.below(plan.nodes()));
    let count = calls.len().max(1) as u32;
    let mut planned_calls = Vec::with_capacity(calls.len());
    for (place, number) in calls.enumerate() {
        // Without faults, each call is answered before the next one.
        let at = if is_calm {
            lasts / count * place as u32
        } else {
            random.between(Duration::ZERO, latest)
        };
        // Without faults, the first call proposes, so that a value is decided.
        let reads = random.happens(odds) && !(is_calm && place == 0);
        let proposes = (!reads).then_some(number);
        let time_limit = random.between(lasts / 4, lasts * 4);
        let node = match audience {
            Some(node) if reads => node,
            _ => random.below(plan.nodes()),
        };
        planned_calls.push(PlannedCall { at, proposes, node, time_limit });
    }
    sorted::sort_by_key(&mut planned_calls, |planned_call| planned_call.at);
    planned_calls
}
