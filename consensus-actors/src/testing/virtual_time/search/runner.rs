//! Runs one seed, and turns the first panic of any task or actor into the failure of that seed.

use std::{fmt::Write, rc::Rc, time::Duration};

use rustix::time::{ClockId, clock_gettime};
use tokio::time::sleep;
use tracing::Level;

use super::{
    plan::Plan,
    rest::await_service,
    service::Service,
    timeline::{Line, Timeline, readable},
    unsettled,
};
use crate::{
    base::known_bugs::KnownBug,
    testing::virtual_time::{
        machines::Machines,
        panics,
        platform::{paused, spawn},
        random::{Random, Trace},
        tally::Tally,
    },
};

/// How many of the nodes' own lines a short timeline has. They are the last ones.
const LAST_LINES: usize = 60;

/// A run that takes more election timeouts than this hangs.
const ELECTION_TIMEOUTS_MAX: u32 = 1_500;

/// What a run has shown.
pub(super) struct Report {
    pub(super) plan: Plan,
    pub(super) failure: Option<String>,
    /// The hash of all bytes that were sent and written, and of the timeline.
    pub(super) trace: Trace,
    pub(super) tally: Tally,
    pub(super) simulated: Duration,
    pub(super) processor_time: Duration,
    lines: Vec<Line>,
    /// The replicas that were not at rest when the run failed.
    unsettled: String,
}

pub(super) fn run_seed(seed: u64, bug: Option<KnownBug>, level: Level) -> Report {
    let mut random = Random::new(seed);
    let plan = Plan::new(seed, &mut random);
    KnownBug::put_back(bug);
    let report = run_script(plan, random, level, super::run);
    KnownBug::put_back(None);
    report
}

/// Founds the cluster of a plan, and runs `script` once that cluster serves.
pub(super) fn run_script(
    plan: Plan,
    mut random: Random,
    level: Level,
    script: impl AsyncFnOnce(Rc<Service>, Random) + 'static,
) -> Report {
    let began = processor_time();
    let _recording = panics::record();
    crate::group::faulty::SIMULATED_LIAR.set(plan.liar);
    let mut report = paused(async {
        let timeline = Timeline::new(level, plan.liar);
        let _subscribed = tracing::subscriber::set_default(timeline.clone());
        let machines = Rc::new(Machines::new(random.fork()));
        let run = spawn({
            let plan = plan.clone();
            let machines = Rc::clone(&machines);
            async move {
                let service = Service::found(plan, machines, random.fork());
                await_service(&service).await;
                script(service, random).await;
            }
        });
        let run_time_max = plan.election_timeout() * ELECTION_TIMEOUTS_MAX;
        let hangs = || machines.moment() > run_time_max.as_millis() as u64;
        while !run.is_finished() && panics::first().is_none() && !hangs() {
            sleep(plan.election_timeout() / 10).await;
        }
        let failure = hangs().then(|| "the run does not end".to_owned());
        let has_failed = failure.is_some() || panics::first().is_some();
        let unsettled = if has_failed { unsettled::describe() } else { String::new() };
        let lines = timeline.take_lines();
        let (mut trace, tally) = machines.seen();
        lines.iter().for_each(|line| trace.note(&[], line.text.as_bytes()));
        let simulated = Duration::from_millis(machines.moment());
        run.abort();
        machines.switch_off();
        let processor_time = Duration::ZERO;
        Report { plan, failure, trace, tally, simulated, processor_time, lines, unsettled }
    });
    report.failure = report.failure.or_else(|| Some(readable(panics::first()?.to_string())));
    report.processor_time = processor_time() - began;
    report
}

fn processor_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("it is not negative")
}

impl Report {
    /// Returns the plan and the timeline. Unless it `is_whole`, the timeline has only the last
    /// lines that the nodes have logged.
    pub(super) fn timeline(&self, is_whole: bool) -> String {
        let first_shown = if is_whole { 0 } else { self.lines.len().saturating_sub(LAST_LINES) };
        let mut text = format!("{:?}\n", self.plan);
        for (number, line) in self.lines.iter().enumerate() {
            if line.is_story || number >= first_shown {
                writeln!(text, "{}", line.text).expect("a string has room");
            }
        }
        text + &self.unsettled
    }
}
