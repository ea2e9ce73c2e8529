//! [`Sim`]: the settings of a simulation, and its check.

use std::{env, fmt, io::Write as _, panic::Location, path::PathBuf, thread, time::Duration};

use consensus_core::{
    Capability,
    sim::{Counts, Faults, Plan, PlanError},
};

use super::{
    About, faults,
    generator::Generator,
    operations::Operations,
    report,
    runs::{Runs, Totals},
};
use crate::{config::protocols::Protocol, replicated::Replicated};

/// The environment variable that names the only seed to run.
pub(crate) const SEED: &str = "CONSENSUS_SEED";
/// The length of a run with the usual rate of faults. A shorter run has the same number of faults
/// in less time, since a simulation consists of many short runs.
const USUAL_DURATION: Duration = Duration::from_secs(20);
/// How often a failed seed is run again before it is reported as one that does not fail each time.
const AGAIN_MAX: usize = 10;
/// From this number of runs on, each requested fault must have happened. In fewer runs a rare fault
/// may be missing.
const RUNS_FOR_ALL_FAULTS: u64 = 50;

/// A simulation of a replicated state: a cluster under virtual time, its callers, and every fault.
///
/// Each seed is a run of its own. Nodes crash between any two steps and during writes. Messages are
/// lost, repeated and reordered. Disks fail, and clocks jump. Afterwards the results that callers
/// received must be linearizable, and every command must have been applied exactly once. The state
/// must also be deterministic: copies of it, one of which was restored from a snapshot, must give
/// the same answers. The expected results are those that the struct itself gives for the commands
/// in the order of the log.
///
/// Under `protocol = eventual`, the checks are others. Replicas that have the same changes must be
/// equal, no acknowledged change may vanish, and each level must keep its promise.
///
/// Commands marked `#[command(tx)]` are also sent in transactions with several calls.
///
/// Timers must fire once, subscribers must get each event, and messages must arrive in order.
/// Timers that are due after the run are fired at its end.
///
/// For a keyed state, each seed also splits and merges a family while it takes commands. Invariants
/// must hold for each key, and queries must have the same answers after a move. After each command,
/// each index is compared with a scan of the states.
///
/// [`simulate`](macro@crate::simulate) turns a simulation into a test. Without the macro:
///
/// ```
/// use consensus_actors::prelude::*;
///
/// #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
/// struct Counter {
///     value: i64,
/// }
///
/// #[replicated]
/// impl Counter {
///     #[command]
///     fn add(&mut self, by: i64) -> i64 {
///         self.value += by;
///         self.value
///     }
///
///     #[query]
///     fn get(&self) -> i64 {
///         self.value
///     }
/// }
///
/// # fn main() {
/// // Operations are generated from their types ..
/// Counter::simulate().seeds(5).check();
/// // .. or by closures.
/// Counter::simulate().seeds(5).command(|g| counter::Add { by: g.in_range(-9..=9) }).check();
/// # }
/// ```
///
/// # When a seed fails
/// The test fails with a message that fits on one screen. It contains:
/// * the property that does not hold, and the operations that contradict each other;
/// * what is left of the run when everything that is not needed for the failure is left out;
/// * the command that runs only this seed (`CONSENSUS_SEED=0x2a cargo test ..`);
/// * the path of the page that shows the run: `target/simulate/<test>.html`.
///
/// # Faults
/// | word | what happens |
/// | --- | --- |
/// | `crash` | processes end at any point, or all at once, and lose what was not synced |
/// | `pause` | a process stops for a while and then continues |
/// | `partition` | two groups of nodes cannot reach each other; a leader is left with a minority |
/// | `one_way` | a node receives nothing, or nothing that it sends arrives |
/// | `bridge` | two groups of nodes cannot reach each other, but both reach one node between them |
/// | `drop`, `delay`, `duplicate`, `reorder` | messages are lost, delayed, repeated and reordered |
/// | `clock_skew` | clocks run up to 5 % fast or slow |
/// | `clock_jump` | wall clocks are set forward or back, by up to days |
/// | `torn_write` | a crash keeps some sectors of a write and loses others |
/// | `disk_full`, `slow_disk` | a disk has no room; its syncs take long, and are reported late |
/// | `io_error` | writes and syncs fail |
/// | `bit_rot` | a bit changes on a disk; a write goes to the wrong place |
/// | `wiped_disk` | a disk is emptied; its node is refused |
/// | `old_disk` | a disk is replaced by an older copy; its node is refused |
/// | `clock_ahead` | a minority of the wall clocks runs ahead by days |
/// | `replacement` | a disk is moved to another machine, with another clock |
/// | `transfer` | an operator transfers the lead to another node |
/// | `membership` | an operator changes the members |
/// | `snapshot` | replicas take snapshots, truncate their logs, and install snapshots of others |
/// | `lease` | nodes restart, and late requests to campaign arrive, while a lease may be valid |
/// | `rest` | a group with nothing to do stops its heartbeats; its leader pauses then; Raft only |
/// | `byzantine` | under PBFT, up to a third of the nodes lie |
/// | `all`, `none` | all faults, no faults |
///
/// Each run has some of the faults and lacks others. The check fails if 50 runs or more are made
/// and a requested fault happened in none of them, since that fault was not tested.
pub struct Sim<S: Replicated> {
    name: Option<String>,
    seeds: u64,
    nodes: u64,
    ops: usize,
    clients: usize,
    duration: Duration,
    faults: Faults,
    protocols: Vec<Protocol>,
    operations: Operations<S>,
}

impl<S: Replicated> fmt::Debug for Sim<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sim")
            .field("state", &S::NAME)
            .field("seeds", &self.seeds)
            .field("nodes", &self.nodes)
            .field("ops", &self.ops)
            .finish_non_exhaustive()
    }
}

/// The totals of a check that passed.
#[derive(Clone, Copy, Debug)]
pub struct Checked {
    /// The number of runs.
    pub runs: u64,
    /// The number of operations that callers started.
    pub operations: usize,
    /// The number of operations that were answered. The others were refused, or have an unknown
    /// outcome.
    pub answered: usize,
    /// How often the keys of a keyed state have moved to another region.
    pub moves: u64,
    counts: Counts,
}

impl Checked {
    /// Returns how often a fault happened, by its word in the [table](Sim#faults).
    ///
    /// # Panics
    /// If there is no such word.
    pub fn faults(&self, word: &str) -> u64 {
        let kinds = faults::named(word).unwrap_or_else(|unknown| panic!("{unknown}"));
        let incidents = kinds.incidents().map(|incident| self.counts.of_incident(incident));
        kinds.iter().map(|kind| self.counts.of(kind)).chain(incidents).sum()
    }
}

impl<S: Replicated> Default for Sim<S> {
    fn default() -> Self {
        Self::new()
    }
}

impl<S: Replicated> Sim<S> {
    /// Creates a simulation of 100 seeds. Each run has 5 nodes, 100 operations of 4 clients at a
    /// time, 5 seconds of virtual time, and every fault.
    pub fn new() -> Self {
        const { assert!(!S::IS_PARTITION, "simulate a keyspace with `#[simulate(service = ..)]`") };
        Self {
            name: None,
            seeds: 100,
            nodes: 5,
            ops: 100,
            clients: 4,
            duration: Duration::from_secs(5),
            faults: faults::all(),
            protocols: vec![S::PROTOCOL],
            operations: Operations::default(),
        }
    }

    /// Sets the name of the simulation in reports and in the name of the page. Default: the name of
    /// the test.
    pub fn name(&mut self, name: impl Into<String>) -> &mut Self {
        self.name = Some(name.into());
        self
    }

    /// Sets how many seeds are run, from 0 on. Default 100.
    pub fn seeds(&mut self, seeds: u64) -> &mut Self {
        self.seeds = seeds;
        self
    }

    /// Sets how many nodes there are, 1 to 9. Default 5.
    pub fn nodes(&mut self, nodes: u64) -> &mut Self {
        self.nodes = nodes;
        self
    }

    /// Sets how many operations a run has. Default 100.
    pub fn ops(&mut self, ops: usize) -> &mut Self {
        self.ops = ops;
        self
    }

    /// Sets the number of clients that call at about the same time, 1 to 64. About so many
    /// operations overlap. Default 4.
    pub fn clients(&mut self, clients: usize) -> &mut Self {
        self.clients = clients;
        self
    }

    /// Sets for how many seconds of virtual time a run has faults and operations. Default 5.
    pub fn seconds(&mut self, seconds: u64) -> &mut Self {
        self.duration = Duration::from_secs(seconds);
        self
    }

    /// Sets the faults that may happen, by their words in the [table](Self#faults). Default all.
    ///
    /// # Panics
    /// If a word is not in the table.
    pub fn faults(&mut self, words: &[&str]) -> &mut Self {
        let named = |word: &&str| faults::named(word).unwrap_or_else(|text| panic!("{text}"));
        self.faults = words.iter().map(named).fold(Faults::NONE, Faults::union);
        self
    }

    /// Sets the faults that may happen, by the name of a profile: `calm`, `network`, `crash`,
    /// `disk`, `clock`, `all`, or `byzantine`, which adds nodes that lie.
    ///
    /// # Panics
    /// If there is no such profile.
    pub fn profile(&mut self, name: &str) -> &mut Self {
        self.faults = faults::profile(name).unwrap_or_else(|text| panic!("{text}"));
        self
    }

    /// Sets the protocols. Every seed is run with each of them. Default: the protocol of the state.
    pub fn protocols(&mut self, protocols: impl IntoIterator<Item = Protocol>) -> &mut Self {
        self.protocols = protocols.into_iter().collect();
        self
    }

    /// Adds a closure that generates commands. If there are several, all are used equally often.
    /// Default: commands are generated from their types.
    pub fn command<C: Into<S::Command>>(
        &mut self,
        make: impl Fn(&mut Generator<'_>) -> C + Send + Sync + 'static,
    ) -> &mut Self {
        self.operations.commands.push(Box::new(move |generator| make(generator).into()));
        self
    }

    /// Adds a closure that generates queries. If there are several, all are used equally often.
    /// Default: queries are generated from their types.
    pub fn query<Q: Into<S::Query>>(
        &mut self,
        make: impl Fn(&mut Generator<'_>) -> Q + Send + Sync + 'static,
    ) -> &mut Self {
        self.operations.queries.push(Box::new(move |generator| make(generator).into()));
        self
    }

    /// Adds a condition that the state must meet after each command. An example is that no two
    /// workers hold the same job: `sim.invariant(|jobs| jobs.held_by_two().is_none())`. A run in
    /// which the condition is not met fails, and the report names the place of this call.
    #[track_caller]
    pub fn invariant(&mut self, holds: impl Fn(&S) -> bool + Send + Sync + 'static) -> &mut Self {
        self.operations.invariants.push((Location::caller(), Box::new(holds)));
        self
    }

    /// Runs all seeds on all cores, or only the seed that `CONSENSUS_SEED` names.
    ///
    /// # Panics
    /// If a seed fails, or if a requested fault never happened. The message fits on one screen.
    #[track_caller]
    pub fn check(&self) -> Checked {
        match self.run_check() {
            Ok(checked) => checked,
            Err(text) => panic!("{text}"),
        }
    }

    fn run_check(&self) -> Result<Checked, String> {
        let plan = self.plan().map_err(|error| format!("{}: {error}", self.title()))?;
        let one = seed_of_environment()?;
        if self.seeds == 0 || self.protocols.is_empty() {
            return Err(format!("{}: choose at least one seed and one protocol", self.title()));
        }
        let mut totals = Totals::default();
        let mut pages = Vec::new();
        for protocol in &self.protocols {
            let checked = protocol.check_group(self.nodes, S::TRUSTED_FIELD);
            let checked = checked.and_then(|()| protocol.machine_of(S::NAME, S::MERGE).map(drop));
            let checked = checked.and_then(|()| protocol.check_effects(S::EFFECTS));
            checked.map_err(|reason| format!("{}: {reason}", self.title()))?;
            let runs = Runs { protocol: *protocol, plan: &plan, operations: &self.operations };
            match one {
                Some(seed) => totals.add(&self.run_one(&runs, seed, &mut pages)?),
                None => totals.add(&self.run_all(&runs)?),
            }
        }
        let runs = one.map_or(self.seeds, |_| 1) * self.protocols.len() as u64;
        if runs >= RUNS_FOR_ALL_FAULTS {
            self.check_faults_happened(&totals, runs)?;
        }
        let Totals { operations, answered, counts, .. } = totals;
        let mut moves = 0;
        // Only this part of the simulation has a whole family, which indexes need too.
        let may_be_sharded = S::IS_KEYED && self.protocols.iter().copied().any(can_shard);
        if may_be_sharded || !S::INDEX_DEFINITIONS.is_empty() {
            for seed in one.map_or(0..=self.seeds - 1, |seed| seed..=seed) {
                moves += self.move_keys(seed)?;
            }
        }
        if let Some((seed, page)) = one.zip(pages.pop()) {
            // Test harnesses do not capture this, and whoever runs one seed wants to see it.
            let line =
                format!("{}: seed {seed:#x} passes; timeline: {}", self.title(), page.display());
            let _ = writeln!(std::io::stderr(), "{line}");
        }
        Ok(Checked { runs, operations, answered, moves, counts })
    }

    fn move_keys(&self, seed: u64) -> Result<u64, String> {
        let (moves, _) = super::quiet::without_panic_output(|| {
            consensus_core::sim::move_keys::<S>(seed, self.ops, &self.operations)
        });
        let About { title, command, .. } = self.about(seed);
        moves.map_err(|reason| {
            format!(
                "{title}: seed {seed:#x} fails while regions split and merge: {reason}\n{command}"
            )
        })
    }

    fn plan(&self) -> Result<Plan, PlanError> {
        Plan::builder()
            .nodes(self.nodes)
            .operations(self.ops)
            .callers(self.clients)
            .duration(self.duration)
            .faults(self.faults)
            .pace((USUAL_DURATION.as_secs() / self.duration.as_secs().max(1)).max(1))
            .build()
    }

    fn run_all(&self, runs: &Runs<'_, S>) -> Result<Totals, String> {
        let totals =
            runs.run_all(self.seeds).map_err(|error| format!("{}: {error}", self.title()))?;
        match totals.failed {
            Some(seed) => Err(self.failure(runs, seed)?),
            None => Ok(totals),
        }
    }

    /// Runs one seed, and adds the path of its page to `pages`.
    fn run_one(
        &self,
        runs: &Runs<'_, S>,
        seed: u64,
        pages: &mut Vec<PathBuf>,
    ) -> Result<Totals, String> {
        let report = runs.run_one(seed)?;
        if report.failure.is_some() {
            return Err(self.failure(runs, seed)?);
        }
        let about = self.about(seed);
        pages.push(report::write_page(&about, &report)?);
        let operations = report.operations;
        let answered = report.answered;
        Ok(Totals { operations, answered, counts: report.counts, failed: None })
    }

    fn failure(&self, runs: &Runs<'_, S>, seed: u64) -> Result<String, String> {
        let about = self.about(seed);
        // A state that is not deterministic may well pass when it is run again.
        for _ in 0..AGAIN_MAX {
            if let Some(shrunk) = runs.shrink(seed)? {
                return Ok(report::failure(&about, &shrunk, self.seeds));
            }
        }
        Ok(report::unstable(&about, seed))
    }

    /// Checks that all requested faults have happened.
    fn check_faults_happened(&self, totals: &Totals, runs: u64) -> Result<(), String> {
        // How often a fault happens depends on the state. For example, writes of long commands are
        // often torn, those of short ones hardly ever. Only a fault that never happened breaks the
        // promise. Some faults need a feature that not every protocol has.
        let possible = self.protocols.iter().map(|protocol| protocol.faults());
        let requested = self.faults.within(possible.fold(Faults::NONE, Faults::union));
        let missing: Vec<_> =
            requested.iter().filter(|fault| totals.counts.of(*fault) == 0).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let missing = missing.iter().map(|fault| format!("{} ({fault})", faults::word(*fault)));
        Err(format!(
            "{}: {runs} runs pass, but some requested faults never happened: {}; simulate longer \
             (`seconds = 20`) or more (`seeds = 300`, `ops = 300`), or remove them from \
             `faults(..)`",
            self.title(),
            missing.collect::<Vec<_>>().join(", ")
        ))
    }

    fn about(&self, seed: u64) -> About {
        let title = self.title();
        let test = test_name().unwrap_or_default();
        let command = format!("{SEED}={seed:#x} cargo test {test}");
        About { title, command, nodes: self.nodes }
    }

    /// Returns the name of the simulation.
    fn title(&self) -> String {
        self.name.clone().or_else(test_name).unwrap_or_else(|| S::NAME.to_owned())
    }
}

fn can_shard(protocol: Protocol) -> bool {
    protocol != Protocol::Eventual && !protocol.is_byzantine() && protocol.has(Capability::Sharding)
}

/// Returns the name of the running test, if there is one. The test's thread has this name.
fn test_name() -> Option<String> {
    let thread = thread::current();
    let name = thread.name().filter(|name| *name != "main")?;
    name.rsplit("::").next().map(str::to_owned)
}

/// Returns the seed of `CONSENSUS_SEED`, if it is set.
pub(crate) fn seed_of_environment() -> Result<Option<u64>, String> {
    let Ok(text) = env::var(SEED) else { return Ok(None) };
    let number = match text.strip_prefix("0x") {
        Some(hexadecimal) => u64::from_str_radix(hexadecimal, 16),
        None => text.parse(),
    };
    number
        .map(Some)
        .map_err(|_| format!("{SEED}={text} is not a seed: use a number, such as 42 or 0x2a"))
}
