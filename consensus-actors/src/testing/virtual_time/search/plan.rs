//! What a seed chooses. Each feature is on in only some runs, because a run with everything at once
//! seldom gets far in any one direction.

use std::time::Duration;

use consensus_core::Capability;

use super::{
    absence::{GROWTH_BYTES, Missed},
    callers::Work,
    careless::{self, program::Change},
    key_mistakes::{self, KeyMistake},
    mistakes::Mistake,
    operator::Action,
    overload::{self, Bottlenecks},
    storm::FAULTS,
};
use crate::{
    config::{choices::DecisionProtocol, protocols::Protocol, sharding::Sharding},
    surroundings::Limits,
    testing::virtual_time::{
        faults::{Fault, SLOW_RATES},
        random::Random,
    },
};

/// The seeds take these protocols in turn.
const PROTOCOLS: [Protocol; 8] = [
    Protocol::Raft,
    Protocol::MultiPaxos,
    Protocol::Zab,
    Protocol::Raft,
    Protocol::EPaxos,
    Protocol::MultiPaxos,
    Protocol::Pbft,
    Protocol::Raft,
];

/// The version of the framework in the previous release, 0.1.4.
const RELEASED_FRAMEWORK: u32 = 8;

/// The limit of a command. The other sizes have about the same proportions to it as on a real node.
pub(super) const COMMAND_BYTES: usize = 6 << 10;

/// The length of a long key. It is a larger part of a command than any real key can be, so that a
/// dozen regions fill a command or a frame.
pub(super) const LONG_KEY_BYTES: usize = 1_000;

/// The timing of a lean cluster. It is slow, so that few events happen in a minute.
pub(super) const LEAN_ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const LEAN_HEARTBEAT: Duration = Duration::from_millis(1_500);
const LEAN_TICK: Duration = Duration::from_millis(250);

/// Under which faults the progress is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finale {
    /// Those that are there at a random moment.
    Frozen,
    /// The nodes restart in turn.
    RollingRestarts,
    Absence(Missed),
}

impl Finale {
    fn choose(protocol: Protocol, is_sharded: bool, nodes: u64, random: &mut Random) -> Self {
        let mut finales = vec![Self::Frozen; 6];
        finales.extend([Self::RollingRestarts, Self::Absence(Missed::Growth)]);
        if is_sharded && nodes > 3 {
            finales.extend([Self::Absence(Missed::Split); 2]);
            finales.push(Self::Absence(Missed::Room));
        }
        if nodes == 3 {
            finales.push(Self::Absence(Missed::NewVoters));
        }
        if nodes < 5 && protocol.has(Capability::Learners) {
            finales.push(Self::Absence(Missed::Learner));
        }
        random.pick(&finales)
    }
}

/// What follows the first cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    None,
    Restore,
    Recover,
}

#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) cluster: &'static str,
    /// Whether the nodes host at most the list of names and the trips, with slow timing and with the
    /// real limits. Such a cluster can run for many minutes.
    pub(super) is_lean: bool,
    pub(super) protocol: Protocol,
    pub(super) decisions: DecisionProtocol,
    /// The sharding with which the cluster begins.
    pub(super) sharding: Sharding,
    pub(super) nodes: u64,
    /// The number of groups with which each family begins.
    pub(super) groups: u64,
    pub(super) threads: u64,
    pub(super) has_zones: bool,
    /// Whether the last founder has little room for regions.
    pub(super) has_small_node: bool,
    /// Whether the first founder has no memory for a copy of a state.
    pub(super) lacks_memory: bool,
    /// If set, most nodes keep the accounts on disk, with so much memory.
    pub(super) storage_memory: Option<u64>,
    pub(super) has_eventual_family: bool,
    pub(super) has_name_list: bool,
    pub(super) has_trips: bool,
    pub(super) has_workflows: bool,
    /// Whether the nodes host the families whose values are erased.
    pub(super) has_people: bool,
    pub(super) has_archive: bool,
    /// Whether a lean cluster hosts the program whose replicas diverge.
    pub(super) has_meters: bool,
    /// If set, a lean cluster hosts purses, and is updated to a release with this change.
    pub(super) next_release: Option<Change>,
    /// If set, a lean cluster has the real timing, and hosts the program for overload.
    pub(super) bottlenecks: Option<Bottlenecks>,
    pub(super) has_leases: bool,
    /// The settings `phase1` and `phase2`. Only a lean cluster has them.
    pub(super) quorums: Option<(u64, u64)>,
    /// By how much the wall clocks of the founders are fast at their first start.
    pub(super) first_clock_error_ms: i64,
    /// The founder that lies in the messages of PBFT, until the progress is checked.
    pub(super) liar: Option<u64>,
    /// Whether the nodes begin with the previous release of the program and of the framework.
    pub(super) begins_outdated: bool,

    /// The number of keys in each family.
    pub(super) keys: usize,
    pub(super) has_long_keys: bool,
    /// Whether the operator splits the families at each key before the faults begin.
    pub(super) has_many_regions: bool,
    /// How many states are large, and how large.
    pub(super) large_states: usize,
    pub(super) large_bytes: usize,
    pub(super) split_bytes: u64,
    pub(super) merge_after: Duration,
    pub(super) dead_after: Duration,
    pub(super) snapshot_every: u64,
    pub(super) idempotency_keys_max: u64,

    pub(super) work: Vec<Work>,
    pub(super) faults: Vec<Fault>,
    pub(super) actions: Vec<Action>,
    pub(super) mistakes: Vec<Mistake>,
    /// If there are any, the nodes have keys under any protocol, and the run consists of these.
    pub(super) key_mistakes: Vec<KeyMistake>,
    pub(super) finale: Finale,
    pub(super) ending: Ending,
    /// Whether a node is just joining when the cluster is backed up or lost.
    pub(super) ends_during_join: bool,
}

impl Plan {
    /// Returns the limits of a node.
    pub(super) fn limits(&self, is_outdated: bool) -> Limits {
        let framework_version =
            if is_outdated { RELEASED_FRAMEWORK } else { Limits::REAL.framework_version };
        if self.has_meters && self.is_lean {
            return Limits {
                framework_version,
                tick_max: LEAN_TICK,
                command_bytes: COMMAND_BYTES,
                page_bytes: COMMAND_BYTES / 20,
                ..Limits::REAL
            };
        }
        if self.bottlenecks.is_some() {
            return Limits::REAL;
        }
        if self.is_lean {
            return Limits { tick_max: LEAN_TICK, ..Limits::REAL };
        }
        Limits {
            command_bytes: COMMAND_BYTES,
            frame_bytes: 4 * COMMAND_BYTES,
            chunk_bytes: COMMAND_BYTES,
            page_bytes: COMMAND_BYTES / 20,
            busy_factor: 1,
            upkeep_rows: 2,
            upkeep_pause: Duration::from_millis(400),
            slow_read: Duration::ZERO,
            tail_bytes: 4 * COMMAND_BYTES,
            framework_version,
            ..Limits::REAL
        }
    }

    pub(super) fn election_timeout(&self) -> Duration {
        if self.is_lean && self.bottlenecks.is_none() {
            LEAN_ELECTION_TIMEOUT
        } else {
            Duration::from_secs(1)
        }
    }

    /// Returns whether clocks may be wrong.
    pub(super) fn has_wrong_clocks(&self) -> bool {
        [Fault::ClockJump, Fault::AllClocksAhead].iter().any(|fault| self.faults.contains(fault))
    }

    /// Returns whether a fault may be among the random ones that are left in force.
    pub(super) fn freezes(&self, fault: Fault) -> bool {
        self.finale == Finale::Frozen && self.faults.contains(&fault)
    }

    /// Returns the bytes of the large states together. Each cluster of a run may add a growth.
    pub(super) fn large_bytes_in_all(&self) -> u64 {
        let grown =
            if self.finale == Finale::Absence(Missed::Growth) { 2 * GROWTH_BYTES } else { 0 };
        (self.large_states * self.large_bytes + grown) as u64
    }

    /// Returns the least rate of a link over which a node with so many groups must catch up. The data
    /// is scaled down, but heartbeats are not, and they must leave room. Signed messages are longer.
    pub(super) fn link_rate_min(&self, groups: usize) -> u64 {
        /// About twice what the heartbeats of a group take in a second.
        const RATE_OF_A_GROUP: u64 = 2_000;
        let rate = SLOW_RATES.0.max(groups as u64 * RATE_OF_A_GROUP);
        rate * if self.protocol == Protocol::Pbft { 8 } else { 1 }
    }

    /// Returns the length of a journal's files. A record of PBFT has many commands.
    pub(super) fn segment_bytes(&self) -> u64 {
        COMMAND_BYTES as u64 * if self.protocol == Protocol::Pbft { 64 } else { 8 }
    }

    /// Returns a plan without faults and actions, for a test that has a script of its own.
    pub(super) fn calm(nodes: u64) -> Self {
        const NEVER: Duration = Duration::from_secs(3_600);
        Self {
            cluster: "simulated",
            is_lean: false,
            protocol: Protocol::Raft,
            decisions: DecisionProtocol::Paxos,
            sharding: Sharding::Fixed,
            nodes,
            groups: 1,
            threads: 1,
            has_zones: false,
            has_small_node: false,
            lacks_memory: false,
            storage_memory: None,
            has_eventual_family: false,
            has_name_list: false,
            has_trips: false,
            has_workflows: false,
            has_people: false,
            has_archive: false,
            has_meters: false,
            next_release: None,
            bottlenecks: None,
            has_leases: false,
            quorums: None,
            first_clock_error_ms: 0,
            liar: None,
            begins_outdated: false,
            keys: 6,
            has_long_keys: false,
            has_many_regions: false,
            large_states: 0,
            large_bytes: 0,
            split_bytes: 1 << 30,
            merge_after: NEVER,
            dead_after: NEVER,
            snapshot_every: 50,
            idempotency_keys_max: 100_000,
            work: vec![Work::Transfer],
            faults: Vec::new(),
            actions: Vec::new(),
            mistakes: Vec::new(),
            key_mistakes: Vec::new(),
            finale: Finale::Frozen,
            ending: Ending::None,
            ends_during_join: false,
        }
    }

    /// Returns the plan of a lean cluster with the list of names, and without faults.
    pub(super) fn lean(nodes: u64) -> Self {
        Self { is_lean: true, has_name_list: true, keys: 0, work: Vec::new(), ..Self::calm(nodes) }
    }

    pub(super) fn new(seed: u64, random: &mut Random) -> Self {
        let protocol = PROTOCOLS[(seed % PROTOCOLS.len() as u64) as usize];
        let can_lease = matches!(protocol, Protocol::Raft | Protocol::MultiPaxos);
        let turn = seed / PROTOCOLS.len() as u64;
        if protocol == Protocol::Pbft && turn % 8 == 7 {
            return key_mistakes::choose_plan(random);
        }
        if turn % 32 == 22 && protocol != Protocol::Pbft {
            return Self::of_divergence(protocol, random);
        }
        if matches!(turn % 32, 6 | 19) && !protocol.is_byzantine() {
            return careless::choose_plan(protocol, random);
        }
        if turn % 32 == 26 && !protocol.is_byzantine() {
            return overload::choose_plan(protocol, random);
        }
        if turn % 16 == 12 && !protocol.is_byzantine() {
            return super::workflows::choose_plan(protocol, random);
        }
        if turn % 16 == 14 {
            return super::erasure::choose_plan(protocol, random);
        }
        // The first of these turns has families on disk.
        if matches!(turn % 32, 9 | 10) {
            let plan = Self::of_whole_program(seed, protocol, random);
            return Self {
                has_archive: true,
                finale: Finale::Frozen,
                ending: Ending::Restore,
                ..plan
            };
        }
        let is_long = Protocol::ALL.contains(&protocol) && turn % 16 == 15;
        let mut plan = if is_long {
            Self::of_long_run(protocol, random)
        } else {
            Self::of_whole_program(seed, protocol, random)
        };
        plan.has_leases = can_lease && random.chance(500);
        plan.has_name_list = plan.is_lean || random.chance(300);
        // Each trip has an idempotency key, and all must be able to start.
        let can_have_trips = protocol != Protocol::Pbft && plan.idempotency_keys_max > 1_000;
        plan.has_trips = can_have_trips && random.chance(300);
        // With numbers of their own, a new choice among the following ones changes no other run.
        let mut own_random = Random::new(!seed);
        plan.mistakes = Mistake::choose(&plan, &mut own_random);
        plan.ends_during_join =
            plan.ending != Ending::None && !protocol.is_byzantine() && own_random.chance(250);
        // Among random faults, these two are seldom left in force with a quorum beside them.
        let aimed_faults =
            [(Fault::FullDisk, Missed::FullLeader), (Fault::OneLink, Missed::CutLink)];
        for (fault, missed) in aimed_faults {
            if plan.freezes(fault) && !plan.is_lean && own_random.chance(250) {
                plan.finale = Finale::Absence(missed);
            }
        }
        let is_eventual = plan.has_eventual_family && plan.sharding == Sharding::Fixed;
        if is_eventual && plan.mistakes.contains(&Mistake::ReplaceRunning) {
            plan.finale = Finale::Absence(Missed::Replacement);
        }
        plan
    }

    /// Returns the plan of a lean cluster with the meters, and without faults.
    pub(super) fn with_meters(nodes: u64) -> Self {
        Self { has_meters: true, has_name_list: false, ..Self::lean(nodes) }
    }

    fn of_divergence(protocol: Protocol, random: &mut Random) -> Self {
        let has_leader = !protocol.is_leaderless();
        let is_sharded = has_leader && random.chance(400);
        // Each node has a replica of each region.
        let nodes = if is_sharded { 3 } else { random.between(3, 5) };
        let share_of_faults = random.pick(&[0, 150, 400]);
        Self {
            protocol,
            sharding: if is_sharded { Sharding::Range } else { Sharding::Fixed },
            storage_memory: (has_leader && random.chance(400)).then_some(1 << 20),
            lacks_memory: random.chance(200),
            faults: FAULTS.into_iter().filter(|_| random.chance(share_of_faults)).collect(),
            ..Self::with_meters(nodes)
        }
    }

    fn of_long_run(protocol: Protocol, random: &mut Random) -> Self {
        let nodes = random.pick(&[3, 3, 3, 5]);
        let faults = FAULTS.into_iter().filter(|_| random.chance(600)).collect();
        let has_quorums = protocol == Protocol::MultiPaxos && random.chance(600);
        let phase2 = if has_quorums { Some(random.between(1, nodes / 2)) } else { None };
        let quorums = phase2.map(|phase2| (nodes + 1 - phase2, phase2));
        Self { protocol, faults, quorums, ..Self::lean(nodes) }
    }

    fn of_whole_program(seed: u64, protocol: Protocol, random: &mut Random) -> Self {
        let sharding = match protocol {
            Protocol::Raft | Protocol::MultiPaxos | Protocol::Zab => {
                random.pick(&[Sharding::Fixed, Sharding::Hash, Sharding::Range, Sharding::Range])
            }
            _ => Sharding::Fixed,
        };
        let is_sharded = sharding != Sharding::Fixed;
        let nodes = match protocol {
            Protocol::Pbft => 4,
            _ if is_sharded => random.pick(&[3, 4, 4, 4, 5, 5, 6, 6, 7]),
            _ => random.pick(&[3, 3, 3, 4, 5, 7]),
        };
        let storage_memory = storage_memory(seed, protocol);
        let has_zones = is_sharded && random.chance(200);
        let has_long_keys = random.chance(200);
        let share_of_faults = random.pick(&[150, 300, 500]);
        Self {
            protocol,
            decisions: random.pick(&[DecisionProtocol::Paxos, DecisionProtocol::FastPaxos]),
            sharding,
            nodes,
            groups: if sharding == Sharding::Range { 1 } else { random.between(1, 2) },
            threads: random.pick(&[1, 1, 3]),
            has_zones,
            has_small_node: is_sharded && !has_zones && random.chance(300),
            lacks_memory: random.chance(150),
            storage_memory,
            has_eventual_family: protocol != Protocol::Pbft && random.chance(200),
            liar: (protocol == Protocol::Pbft && random.chance(500)).then(|| random.between(1, 4)),
            begins_outdated: random.chance(200),

            keys: random.between(6, 10) as usize,
            has_long_keys,
            has_many_regions: is_sharded && random.chance(if has_long_keys { 500 } else { 50 }),
            large_states: random.pick(&[0, 0, 2, 5]),
            large_bytes: random.between(10_000, 60_000) as usize,
            split_bytes: random.pick(&[30_000, 1 << 30]),
            merge_after: Duration::from_secs(random.pick(&[5, 3_600])),
            dead_after: Duration::from_secs(random.pick(&[8, 3_600])),
            snapshot_every: random.pick(&[40, 150, 10_000]),
            idempotency_keys_max: random.pick(&[30, 100_000]),

            work: Work::ALL
                .into_iter()
                .filter(|work| *work == Work::Note || random.chance(600))
                .filter(|work| work.is_possible_under(protocol))
                .collect(),
            faults: FAULTS.into_iter().filter(|_| random.chance(share_of_faults)).collect(),
            actions: Action::ALL
                .into_iter()
                .filter(|_| random.chance(400))
                .chain(storage_memory.map(|_| Action::SwitchStorage))
                .chain(
                    (protocol == Protocol::Pbft && seed.is_multiple_of(3))
                        .then_some(Action::RotateKey),
                )
                .collect(),
            finale: Finale::choose(protocol, is_sharded, nodes, random),
            ending: random.pick(&[Ending::None, Ending::None, Ending::Restore, Ending::Recover]),
            ..Self::calm(nodes)
        }
    }
}

/// Every fourth turn through the protocols has families on disk. With the least memory, nothing is
/// cached and most changes are spilled. With the most, all small states fit.
fn storage_memory(seed: u64, protocol: Protocol) -> Option<u64> {
    let turn = seed / PROTOCOLS.len() as u64;
    let is_possible = !protocol.is_leaderless() && !protocol.is_byzantine();
    let bytes = [2_000, 30_000, 400_000][(turn % 3) as usize];
    (is_possible && turn % 4 == 1).then_some(bytes)
}
