//! The tests that run the search. Variables of the environment choose the seeds.

use std::{
    env,
    ops::Range,
    process::Command,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use tracing::Level;

use super::{
    callers::Work,
    coverage::Coverage,
    features::Feature,
    known_bugs,
    operator::Action,
    plan::{Ending, Plan},
    runner::{Report, run_seed},
};
use crate::{
    base::{known_bugs::KnownBug, sync::lock},
    config::{protocols::Protocol, sharding::Sharding},
    testing::{service::check::parse_seeds, virtual_time::random::Random},
};

/// A known bug must show within so many seeds.
const SEEDS_FOR_A_BUG: u64 = 20_000;

/// The stack of a thread that runs seeds. All nodes of a cluster encode their states on it.
const STACK_BYTES: usize = 64 << 20;

/// Each of these adds much work or a whole phase to a run.
const SLOW_FEATURES: [Feature; 9] = [
    Feature::Keyspace,
    Feature::Trips,
    Feature::Workflows,
    Feature::Erasure,
    Feature::Archive,
    Feature::Repair,
    Feature::CarelessRelease,
    Feature::KeyMistakes,
    Feature::BadCalls,
];

/// Returns the seeds of `NODE_SEEDS`, which is one seed or a range such as `0..5000`.
fn chosen_seeds() -> Option<Range<u64>> {
    let text = env::var("NODE_SEEDS").ok()?;
    if let Ok(seed) = text.parse::<u64>() {
        return Some(seed..seed + 1);
    }
    Some(parse_seeds(&text).expect("NODE_SEEDS is one seed, or a range such as 0..200"))
}

/// Returns a range with only the first seed whose plan `is_wanted`.
fn first_seed_with(is_wanted: impl Fn(&Plan) -> bool) -> Range<u64> {
    let seed = (0..100_000).find(|seed| is_wanted(&Plan::new(*seed, &mut Random::new(*seed))));
    let seed = seed.expect("some seed has such a plan");
    seed..seed + 1
}

/// Returns the bug that `NODE_BUG` names.
fn chosen_bug() -> Option<KnownBug> {
    let name = env::var("NODE_BUG").ok()?;
    let bug = known_bugs::all().find(|bug| known_bugs::name_of(*bug) == name);
    Some(bug.expect("NODE_BUG names a known bug"))
}

/// Returns the bug of `NODE_BUG`, the share of all bugs that `NODE_BUG_SHARE` names, or else all.
/// The share `2/8` has every eighth bug, beginning with the second.
fn bugs_to_hunt() -> Vec<KnownBug> {
    if let Some(bug) = chosen_bug() {
        return vec![bug];
    }
    let Ok(share) = env::var("NODE_BUG_SHARE") else { return known_bugs::all().collect() };
    let advice = "NODE_BUG_SHARE is a share such as 2/8";
    let (number, shares) = share.split_once('/').expect(advice);
    let [number, shares] = [number, shares].map(|text| text.parse::<usize>().expect(advice));
    assert!((1..=shares).contains(&number), "{advice}");
    known_bugs::all().skip(number - 1).step_by(shares).collect()
}

/// Returns the level that `NODE_LOG` names.
pub(super) fn chosen_level() -> Option<Level> {
    Some(env::var("NODE_LOG").ok()?.parse().expect("a level of the log"))
}

/// Returns the text of `NODE_PLAN`. Seeds whose printed plan lacks it are skipped.
fn plan_filter() -> Option<String> {
    env::var("NODE_PLAN").ok()
}

/// Runs seeds on all cores. Calls `on_report` for each, and stops early if that returns false.
fn run_seeds(
    seeds: Range<u64>,
    bug: Option<KnownBug>,
    on_report: impl FnMut(u64, Report) -> bool + Send,
) {
    let level = chosen_level().unwrap_or(Level::INFO);
    let next = AtomicU64::new(seeds.start);
    let on_report = Mutex::new(on_report);
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            let plan = Plan::new(seed, &mut Random::new(seed));
            if bug.is_some_and(|bug| !known_bugs::can_show(bug, &plan)) {
                continue;
            }
            if plan_filter().is_some_and(|text| !format!("{plan:?}").contains(&text)) {
                continue;
            }
            let report = run_seed(seed, bug, level);
            if !lock(&on_report)(seed, report) {
                next.store(seeds.end, Ordering::Relaxed);
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            let builder = thread::Builder::new().stack_size(STACK_BYTES);
            builder.spawn_scoped(scope, work).expect("a thread starts");
        }
    });
}

fn command_to_repeat(seed: u64) -> String {
    format!(
        "NODE_SEEDS={seed} cargo test --release -p consensus-actors --lib whole_nodes_pass -- --nocapture"
    )
}

// Goal: whole nodes are safe, make progress, tell the truth and come to rest, under all faults and
// actions of operators.
// Method: the search that this module's parent describes. A large run also fails if a fault or an
// action has happened too rarely to count as tested, or if two features have never met.
#[test]
fn whole_nodes_pass() {
    check_seeds(chosen_seeds().unwrap_or(0..1));
}

// Goal: each run of the tests searches every protocol, the storage on disk, and all read levels.
// Method: the first seed with a suitable plan. Seed 0 above has Raft.
#[test]
fn seed_under_multi_paxos_passes() {
    check_small_seed_with(|plan| plan.protocol == Protocol::MultiPaxos && plan.has_leases);
}

#[test]
fn seed_under_zab_passes() {
    check_small_seed_with(|plan| plan.protocol == Protocol::Zab);
}

#[test]
fn seed_under_epaxos_passes() {
    check_small_seed_with(|plan| plan.protocol == Protocol::EPaxos);
}

#[test]
fn seed_under_pbft_passes() {
    check_small_seed_with(|plan| plan.protocol == Protocol::Pbft);
}

#[test]
fn seed_with_families_on_disk_passes() {
    check_small_seed_with(|plan| plan.storage_memory.is_some());
}

#[test]
fn seed_with_leases_of_regions_passes() {
    check_small_seed_with(|plan| {
        let has_splits = plan.sharding != Sharding::Fixed && plan.actions.contains(&Action::Split);
        let is_in_memory = plan.storage_memory.is_none();
        has_splits && is_in_memory && plan.protocol == Protocol::Raft && plan.has_leases
    });
}

#[test]
fn seed_with_workflows_erasures_and_an_archive_passes() {
    check_seeds(first_seed_with(|plan| {
        let is_restored = plan.has_archive && plan.ending == Ending::Restore;
        let has_no_phases = !plan.has_meters
            && !plan.has_bad_calls
            && plan.next_release.is_none()
            && !plan.has_keys();
        let is_small = plan.nodes == 3 && plan.storage_memory.is_none() && !plan.has_many_regions;
        plan.has_workflows && plan.has_people && is_restored && has_no_phases && is_small
    }));
}

#[test]
fn seed_with_procedures_and_splits_passes() {
    check_seeds(first_seed_with(|plan| {
        let mut others = SLOW_FEATURES.iter().filter(|feature| **feature != Feature::Keyspace);
        let is_small = plan.nodes == 3 && !others.any(|feature| feature.is_in(plan));
        plan.has_keyspace && plan.sharding != Sharding::Fixed && !plan.has_many_regions && is_small
    }));
}

#[test]
fn soak_seed_with_bad_calls_passes() {
    check_seeds(first_seed_with(|plan| {
        let is_small = plan.nodes == 3 && !plan.has_many_regions;
        let can_fail_calls = plan.protocol == Protocol::Raft && !plan.begins_outdated;
        plan.has_bad_calls && plan.ending == Ending::Restore && can_fail_calls && is_small
    }));
}

#[test]
fn soak_seed_with_a_long_run_passes() {
    check_seeds(first_seed_with(|plan| plan.is_lean && plan.nodes == 3 && plan.has_trips));
}

fn check_small_seed_with(is_wanted: impl Fn(&Plan) -> bool) {
    check_seeds(first_seed_with(|plan| is_wanted(plan) && is_small_with_reads(plan)));
}

/// Returns whether a plan reads at all levels, and is quick enough without optimization.
fn is_small_with_reads(plan: &Plan) -> bool {
    let is_small = plan.nodes <= 4 && plan.groups == 1 && !plan.has_many_regions;
    let is_slow = SLOW_FEATURES.iter().any(|feature| feature.is_in(plan));
    is_small && !is_slow && plan.work.contains(&Work::Read)
}

fn check_seeds(seeds: Range<u64>) {
    let count = seeds.end - seeds.start;
    let mut coverage = Coverage::default();
    let mut failed = Vec::new();
    let mut simulated = Duration::ZERO;
    let mut processor_time = Duration::ZERO;
    run_seeds(seeds, chosen_bug(), |seed, report| {
        if count == 1 || report.failure.is_some() && failed.is_empty() {
            eprintln!("{}trace of seed {seed}: {:x}", report.timeline(count == 1), report.trace.0);
        }
        if let Some(failure) = &report.failure {
            let protocol = report.plan.protocol.name();
            eprintln!("seed {seed} ({protocol}) fails at {:?}: {failure}", report.simulated);
            failed.push(seed);
        }
        coverage.add_run(&report.plan, &report.tally);
        if report.plan.nodes == 4 {
            simulated += report.simulated;
            processor_time += report.processor_time;
        }
        true
    });
    eprintln!("{:?}", coverage.tally);
    if !simulated.is_zero() {
        let per_minute = processor_time.div_duration_f64(simulated) * 60.0;
        eprintln!("a simulated minute of four nodes takes {per_minute:.2} processor seconds");
    }
    if let Some(first) = failed.first() {
        let command = command_to_repeat(*first);
        panic!("{} of {count} seeds fail; repeat one with\n{command}", failed.len());
    }
    let gaps = if plan_filter().is_some() { Vec::new() } else { coverage.gaps() };
    assert!(gaps.is_empty(), "these are too rare: {gaps:#?}");
}

// Goal: the search finds each bug that whole nodes have had.
// Method: put the bug back, and run seeds until one fails that passes without the bug. `NODE_BUG`
// chooses one bug, and `NODE_SEEDS` the first seed.
#[test]
fn whole_nodes_show_known_bugs() {
    let failures = Vec::from_iter(bugs_to_hunt().into_iter().filter_map(|bug| hunt(bug).err()));
    assert!(failures.is_empty(), "{failures:#?}");
}

/// Searches a seed that fails with the bug, and checks that it passes without the bug. Unless
/// `NODE_SEEDS` is set, the seed that has caught the bug before is tried first.
fn hunt(bug: KnownBug) -> Result<(), String> {
    let name = known_bugs::name_of(bug);
    let (recorded_seed, first_seed) = match chosen_seeds() {
        Some(seeds) => (None, seeds.start),
        None => (known_bugs::last_catch(bug), 0),
    };
    let mut runs = 0;
    let mut search = |seeds| {
        let searched = run_until_failure(seeds, Some(bug));
        runs += searched.runs;
        searched.first_failure
    };
    let caught = recorded_seed
        .and_then(|seed| search(seed..seed + 1))
        .or_else(|| search(first_seed..first_seed + SEEDS_FOR_A_BUG));
    let Some((seed, failure)) = caught else {
        return Err(format!("{name} does not show in {runs} runs of {SEEDS_FOR_A_BUG} seeds"));
    };
    if let Some((_, fault)) = run_until_failure(seed..seed + 1, None).first_failure {
        eprintln!("seed {seed} fails without {name} too: {fault}");
        eprintln!("{}", command_to_repeat(seed));
        return Err(format!("seed {seed} fails without {name} too"));
    }
    eprintln!("{name} shows within {runs} runs, with seed {seed}: {failure}");
    if recorded_seed != Some(seed) {
        eprintln!("to shorten the next hunt, put `{name} {seed}` into search/last_catches.txt");
    }
    Ok(())
}

#[derive(Default)]
struct Searched {
    /// How many seeds were run, and not skipped.
    runs: u64,
    /// The seed that has failed first, and its failure.
    first_failure: Option<(u64, String)>,
}

fn run_until_failure(seeds: Range<u64>, bug: Option<KnownBug>) -> Searched {
    let mut searched = Searched::default();
    run_seeds(seeds, bug, |seed, report| {
        searched.runs += 1;
        if searched.first_failure.is_none() {
            searched.first_failure = report.failure.map(|failure| (seed, failure));
        }
        searched.first_failure.is_none()
    });
    searched
}

// Goal: each recorded seed belongs to a bug that is hunted, and no bug has two. Otherwise a hunt
// would ignore the seed, and take long without saying why.
#[test]
fn recorded_catches_name_hunted_bugs() {
    let mut hunted = Vec::from_iter(known_bugs::all().map(known_bugs::name_of));
    for (name, _) in known_bugs::last_catches() {
        let position = hunted.iter().position(|hunted_name| hunted_name == name);
        hunted.remove(position.unwrap_or_else(|| panic!("{name} is unknown, or is listed twice")));
    }
}

// Goal: a seed determines a run to the last byte in the network, on the disks and in the logs.
// Otherwise no failure could be repeated.
// Method: run seeds here, one after the other, and then each alone in another process.
#[test]
fn soak_same_seed_same_nodes() {
    let has_all_callers = |plan: &Plan| {
        let has_client = plan.work.contains(&Work::Connect);
        let has_sagas_and_runs = plan.has_trips && plan.has_workflows;
        plan.nodes <= 4 && has_client && plan.has_name_list && has_sagas_and_runs && plan.has_people
    };
    let seeds = chosen_seeds().unwrap_or_else(|| first_seed_with(has_all_callers));
    let mut traces = Vec::new();
    run_seeds(seeds, None, |seed, report| {
        assert_eq!(report.failure, None, "{}", command_to_repeat(seed));
        traces.push((seed, report.trace));
        true
    });
    for (seed, trace) in traces {
        let output = Command::new(env::current_exe().expect("the test has a program"))
            .args(["whole_nodes_pass", "--nocapture"])
            .env("NODE_SEEDS", seed.to_string())
            .output()
            .expect("the program starts");
        let expected = format!("trace of seed {seed}: {:x}", trace.0);
        assert!(String::from_utf8_lossy(&output.stderr).contains(&expected), "seed {seed} differs");
    }
}
