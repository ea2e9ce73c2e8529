//! Simulations of users' state machines: correct ones pass, errors are found, and the reports are
//! clear.

use std::{
    collections::{BTreeMap, HashMap},
    panic::{AssertUnwindSafe, catch_unwind},
    process::Command,
};

use consensus_actors::{Checked, prelude::*};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(simulate)]
struct Counter {
    value: i64,
}

#[replicated]
impl Counter {
    #[command]
    fn add(&mut self, by: i64) -> i64 {
        self.value = self.value.wrapping_add(by);
        self.value
    }

    #[query]
    fn get(&self) -> i64 {
        self.value
    }
}

// Goal: a correct state machine passes with operations from closures, and every option has an
// effect.
// Method: use the name of each fault. All of these faults must have happened.
#[rustfmt::skip]
#[simulate(
    seeds = 200, nodes = 3, ops = 80, clients = 3, seconds = 6, protocols(raft),
    faults(
        crash, pause, partition, one_way, bridge, drop, delay, duplicate, reorder, clock_skew,
        clock_jump, torn_write, disk_full, bit_rot, slow_disk, io_error, wiped_disk, replacement, transfer,
        membership, snapshot, rest, old_disk, clock_ahead,
    ),
)]
fn every_option_is_known(sim: Sim<Counter>) {
    sim.command(|g| counter::Add { by: g.in_range(-9..=9) }).query(|_| counter::Get {});
}

// Goal: without a body, operations are generated from the types.
#[simulate(seeds = 20, profile(disk))]
fn counter_survives_disks(sim: Sim<Counter>) {}

// Goal: without options, a state has all faults that its protocol can have.
#[simulate(protocols(multi_paxos, zab, epaxos))]
fn soak_counter_survives_under_other_protocols(sim: Sim<Counter>) {}

// Goal: a command that is retried is applied once.
// Method: the network repeats and loses messages, processes crash, and each execution of the
// command changes the state.
#[test]
fn commands_apply_exactly_once() {
    let mut sim = Counter::simulate();
    sim.seeds(60).faults(&["crash", "drop", "duplicate"]);
    let checked: Checked = sim.command(|_| counter::Add { by: 1 }).check();
    assert!(checked.faults("duplicate") > 100, "{checked:?}");
    assert!(checked.answered * 2 > checked.operations, "{checked:?}");
    assert!(checked.answered < checked.operations, "some are in doubt: {checked:?}");
}

/// Returns the error message of the check of an incorrect state, and the page.
fn failure_report<S: Replicated>(name: &str, sim: &mut Sim<S>) -> (String, String) {
    let checked = catch_unwind(AssertUnwindSafe(|| sim.name(name).check()));
    let panic = checked.expect_err("the check fails");
    let text = panic.downcast_ref::<String>().expect("a text").clone();
    let path = text.lines().find_map(|line| line.strip_prefix("timeline  "));
    let page = std::fs::read_to_string(path.expect("the page is named")).expect("it is there");
    (text, page)
}

// Goal: a single seed can be run, and the path of its page is printed without any option of the
// test harness.
#[test]
fn a_seed_is_run_alone() {
    let program = std::env::current_exe().expect("it runs");
    let run = |seed| {
        let mut command = Command::new(&program);
        command.args(["--exact", "simulate::counter_survives_disks"]).env("CONSENSUS_SEED", seed);
        command.output().expect("it runs")
    };
    let passed = run("0x2a");
    let told = String::from_utf8_lossy(&passed.stderr);
    assert!(passed.status.success(), "{told}");
    let told = told.strip_prefix("counter_survives_disks: seed 0x2a passes; ").expect(&told);
    let page = told.trim_end().strip_prefix("timeline: ").expect(told);
    assert!(page.ends_with("/simulate/counter_survives_disks.html"), "{page}");
    assert!(std::fs::read_to_string(page).expect("it is there").contains("0x2a"));

    let refused = run("x");
    let told = String::from_utf8_lossy(&refused.stdout);
    assert!(told.contains("CONSENSUS_SEED=x is not a seed"), "{told}");
}

// Goal: an invariant of the state is checked after each command. The error names the line in which
// the invariant is defined.
#[test]
fn invariant_is_checked() {
    let mut sim = Counter::simulate();
    sim.seeds(5).command(|g| counter::Add { by: g.in_range(0..=9) });
    let line = line!() + 1;
    sim.invariant(|counter| counter.value >= 0).invariant(|counter| counter.value < 30);
    let (text, _) = failure_report("invariant", &mut sim);
    assert!(text.contains("invariant: after the command at "), "{text}");
    assert!(text.contains(&format!("simulate.rs:{line}:")), "{text}");
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Tags {
    #[replica(trust = "a lie, to be found out")]
    tags: HashMap<String, u64>,
}

#[replicated]
impl Tags {
    /// Adds a tag and returns all.
    #[command]
    fn tag(&mut self, tag: String) -> Vec<String> {
        *self.tags.entry(tag).or_default() += 1;
        self.tags.keys().cloned().collect()
    }
}

// Goal: replicas that order a hash map differently are found. The report fits on a screen and names
// the seed.
#[test]
fn order_of_a_hash_map_is_found() {
    let (text, page) = failure_report("order_of_a_hash_map", Tags::simulate().seeds(5));
    assert!(text.contains("divergence"), "{text}");
    assert!(text.contains("CONSENSUS_SEED=0x0 cargo test order_of_a_hash_map"), "{text}");
    assert!(text.contains("tag {\"tag\":"), "{text}");
    assert!(text.lines().count() < 45, "one screen: {text}");
    assert!(page.contains("order_of_a_hash_map"));
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Cached {
    values: BTreeMap<String, u64>,
    /// A snapshot does not contain this field.
    #[replica(trust = "a mistake, since a reply depends on it")]
    #[serde(skip)]
    sum: u64,
}

#[replicated]
impl Cached {
    #[command]
    fn put(&mut self, key: String, value: u32) {
        let before = self.values.insert(key, value.into());
        self.sum = self.sum.wrapping_add(value.into()).wrapping_sub(before.unwrap_or_default());
    }

    #[query]
    fn sum(&self) -> u64 {
        self.sum
    }
}

// Goal: a field that a snapshot loses is found if a query returns it, although no replica of the
// run was restored from a snapshot.
#[test]
fn answers_after_a_snapshot_are_compared() {
    let sim = &mut Cached::simulate();
    let (text, _) = failure_report("answers_after_a_snapshot", sim.seeds(20).faults(&["none"]));
    assert!(text.contains("divergence: the state machine is not deterministic"), "{text}");
    assert!(text.contains("a copy that was restored from a snapshot answers"), "{text}");
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Bag {
    things: Vec<Thing>,
}

#[derive(Clone, Debug, Serialize, Deserialize, Deterministic)]
#[serde(untagged)]
enum Thing {
    Number(i64),
    Text(String),
}

#[replicated]
impl Bag {
    #[command]
    fn put(&mut self, thing: Thing) -> u64 {
        self.things.push(thing);
        self.things.len() as u64
    }
}

// Goal: no values are generated for a type that does not describe its form. The error says what to
// do.
#[test]
fn untagged_types_need_a_closure() {
    let checked = catch_unwind(|| Bag::simulate().seeds(1).name("bag").check());
    let panic = checked.expect_err("nothing can be generated");
    let text = panic.downcast_ref::<String>().expect("a text");
    assert!(text.contains("no command can be generated: a type does not"), "{text}");
    assert!(text.contains("sim.command(|g| "), "{text}");
    Bag::simulate().seeds(2).command(|g| bag::Put { thing: Thing::Text(g.string()) }).check();
}

// Goal: a generator that panics, and unknown names, are reported with a clear message.
#[test]
fn mistakes_in_closures_are_reported() {
    let told = |simulate: fn()| {
        let panic = catch_unwind(simulate).expect_err("it is a mistake");
        panic.downcast_ref::<String>().expect("a text").clone()
    };
    let text = told(|| {
        Counter::simulate().command(|g| counter::Add { by: g.pick(&[]) }).check();
    });
    assert!(text.contains("a generator panicked: an empty list"), "{text}");
    let text = told(|| {
        Counter::simulate().faults(&["crsh"]);
    });
    assert!(text.contains("unknown fault \"crsh\"; did you mean \"crash\"?"), "{text}");
    let text = told(|| {
        Counter::simulate().nodes(99).check();
    });
    assert!(text.contains("99 nodes are out of range"), "{text}");
}

/// Counts how many commands were applied at the latest position of the log.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Steps {
    index: u64,
    count: u64,
}

#[replicated]
impl Steps {
    #[command(tx)]
    fn step(&mut self, fails: bool, cx: &mut Cx) -> Result<u64, String> {
        self.count = if self.index == cx.index() { self.count + 1 } else { 1 };
        self.index = cx.index();
        if fails { Err("it fails".to_owned()) } else { Ok(self.count) }
    }

    #[query]
    fn count(&self) -> u64 {
        self.count
    }
}

// Goal: commands for transactions are also sent in transactions, with others and with queries. If
// one of them fails, none has an effect. The report shows the calls of a transaction.
#[test]
fn transactions_are_simulated() {
    Steps::simulate().seeds(20).check();
    let (text, _) =
        failure_report("steps", Steps::simulate().seeds(5).invariant(|steps| steps.count < 3));
    assert!(text.contains("transaction: step {\"fails\":false}; "), "{text}");
}
