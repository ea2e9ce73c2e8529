//! Effects under all faults of the simulator. `EFFECT_SEEDS=0..10000` runs more seeds.

use std::time::Duration;

use consensus_core::{
    ForKey, Keyed, LogProtocol,
    multi_paxos::MultiPaxos,
    pbft::Pbft,
    raft::Raft,
    sim::{Builder, Failure, Faults, Made, Plan, Profile, Random, run},
};

use super::actor::{Actor, Command, Query, Step};

fn key(random: &mut Random) -> String {
    random.below(4).to_string()
}

fn steps(random: &mut Random, depth: u64, sends: bool) -> Vec<Step> {
    let count = 1 + random.below(3);
    let step = |_| match random.below(if depth == 0 { 14 } else { 24 }) {
        0..=1 => Step::Number,
        2 => Step::Roll,
        3..=5 => Step::Cancel(random.below(3)),
        6 => Step::Delete,
        7 => Step::Require,
        8 => Step::Panic,
        9..=10 if sends => Step::Mail(random.any()),
        14..=18 => {
            Step::After(random.below(3), random.below(5) * 200, steps(random, depth - 1, sends))
        }
        19 => Step::Every(random.below(3), 300 + random.below(900), steps(random, 0, sends)),
        20.. if sends => Step::Tell(key(random), steps(random, depth - 1, sends)),
        _ => Step::Emit(random.any()),
    };
    (0..count).map(step).collect()
}

fn failure<P: LogProtocol>(plan: Builder, seed: u64) -> Option<Failure> {
    let nodes = if P::BYZANTINE { 4 } else { 3 + seed % 2 * 2 };
    let plan = plan.seed(seed).nodes(nodes).operations(60).duration(Duration::from_secs(5)).pace(4);
    let workload = Made::new(
        |random: &mut Random| {
            Ok(ForKey(key(random), Command::Run { steps: steps(random, 2, !P::BYZANTINE) }))
        },
        |random: &mut Random| Ok(ForKey(key(random), Query::Notes {})),
        20,
    );
    run::<P, Keyed<Actor>>(&plan.build().unwrap(), &workload).unwrap().failure
}

fn check<P: LogProtocol>(faults: Faults, share: u64) {
    let seeds = crate::seeds::chosen_seeds("EFFECT_SEEDS", 0..100);
    let count = (seeds.end - seeds.start).div_ceil(share);
    let failed = (seeds.start..seeds.start + count)
        .filter_map(|seed| Some((seed, failure::<P>(Plan::builder().faults(faults), seed)?)));
    assert_eq!(Vec::from_iter(failed.take(3)), []);
}

// Goal: timers fire once, subscribers miss nothing, and messages arrive once and in order.
#[test]
fn effects_hold_under_raft() {
    check::<Raft>(Profile::All.faults(), 1);
}

// Goal: one idempotency key for two states of a family is not reported as a repeated command.
#[test]
fn idempotency_key_counts_for_one_state() {
    assert_eq!(failure::<Raft>(Plan::builder().faults(Profile::All.faults()), 157), None);
}

// Goal: as under Raft.
#[test]
fn effects_hold_under_multi_paxos() {
    check::<MultiPaxos>(Profile::All.faults(), 1);
}

// Goal: as under Raft, without messages, and with a replica that lies.
#[test]
fn effects_hold_under_pbft() {
    check::<Pbft>(Faults::byzantine(), 20);
}

// Goal: the simulator's checks of effects can fail.
#[test]
fn soak_finds_bugs_of_effects() {
    for bug in ["timer-fires-early", "message-applied-again"] {
        let correct = Plan::builder().faults(Profile::All.faults());
        let mutated = correct.clone().bug(bug.parse().unwrap());
        let seed = (0..500).find(|seed| failure::<Raft>(mutated.clone(), *seed).is_some());
        let seed = seed.unwrap_or_else(|| panic!("{bug} is not found"));
        assert_eq!(failure::<Raft>(correct, seed), None, "seed {seed} fails without {bug} too");
    }
}
