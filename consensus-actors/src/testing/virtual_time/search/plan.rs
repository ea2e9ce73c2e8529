//! What a seed chooses: the cluster, its features (`features.rs`), its work and its faults.

use std::time::Duration;

use consensus_core::Capability;

use super::{
    absence::{GROWTH_BYTES, Missed},
    callers::Work,
    careless::program::Change,
    features,
    key_mistakes::KeyMistake,
    mistakes::Mistake,
    operator::Action,
    overload::Bottlenecks,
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
pub(super) const PROTOCOLS: [Protocol; 8] = [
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
    fn choose(plan: &Plan, random: &mut Random) -> Self {
        let Plan { protocol, nodes, .. } = *plan;
        let is_sharded = plan.sharding != Sharding::Fixed;
        if plan.has_eventual_family
            && !is_sharded
            && plan.mistakes.contains(&Mistake::ReplaceRunning)
        {
            return Self::Absence(Missed::Replacement);
        }
        let mut finales = vec![Self::Frozen; 6];
        finales.extend([Self::RollingRestarts, Self::Absence(Missed::Growth)]);
        if is_sharded && nodes > 3 {
            finales.extend([Self::Absence(Missed::Split); 2]);
            finales.push(Self::Absence(Missed::Room));
        }
        if nodes == 3 {
            finales.push(Self::Absence(Missed::NewVoters));
        }
        if nodes < 5 && protocol.has(Capability::Learners) && !plan.has_keys() {
            finales.push(Self::Absence(Missed::Learner));
        }
        let finale = random.pick(&finales);
        // Among random faults, these two are seldom left in force with a quorum beside them.
        let aimed_faults =
            [(Fault::FullDisk, Missed::FullLeader), (Fault::OneLink, Missed::CutLink)];
        for (fault, missed) in aimed_faults {
            if finale == Self::Frozen && plan.faults.contains(&fault) && random.chance(250) {
                return Self::Absence(missed);
            }
        }
        finale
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
    /// Whether the nodes host no accounts, and have slow timing and the real limits.
    /// Such a cluster can run for many minutes.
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
    pub(super) has_keyspace: bool,
    /// Whether the nodes host the families whose values are erased.
    pub(super) has_people: bool,
    pub(super) has_archive: bool,
    /// Whether the nodes host the program whose replicas diverge.
    pub(super) has_meters: bool,
    /// Whether the nodes host the program whose calls may end or block them.
    pub(super) has_bad_calls: bool,
    /// If set, the nodes host purses, and are updated to a release with this change.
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
    /// If there are any, the nodes have keys under any protocol.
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
            piece_bytes: COMMAND_BYTES / 12,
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

    pub(super) fn has_keys(&self) -> bool {
        self.protocol == Protocol::Pbft || !self.key_mistakes.is_empty()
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
            has_keyspace: false,
            has_people: false,
            has_archive: false,
            has_meters: false,
            has_bad_calls: false,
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

    /// Returns the plan of a lean cluster with the meters, and without faults.
    pub(super) fn with_meters(nodes: u64) -> Self {
        Self { has_meters: true, has_name_list: false, ..Self::lean(nodes) }
    }

    /// Overload and long runs need another timing, so they have plans of their own.
    pub(super) fn new(seed: u64, random: &mut Random) -> Self {
        let protocol = PROTOCOLS[(seed % PROTOCOLS.len() as u64) as usize];
        let turn = seed / PROTOCOLS.len() as u64;
        if turn % 32 == 26 && !protocol.is_byzantine() {
            return Self::of_overload(protocol, random);
        }
        if turn % 16 == 15 && Protocol::ALL.contains(&protocol) {
            return Self::of_long_run(protocol, random);
        }
        let mut plan = Self { protocol, ..Self::calm(0) };
        features::draw(seed, &mut plan);
        plan.choose_cluster(random);
        plan.choose_data(random);
        plan.choose_events(random);
        plan
    }

    fn of_overload(protocol: Protocol, random: &mut Random) -> Self {
        let bottlenecks = Bottlenecks::choose(protocol, random);
        // Without a leader, the first windows of all groups use each link. They must fit into a
        // second.
        let groups = if protocol.is_leaderless() { 2 } else { random.between(2, 4) };
        Self { protocol, groups, ..bottlenecks.plan() }
    }

    fn of_long_run(protocol: Protocol, random: &mut Random) -> Self {
        let nodes = random.pick(&[3, 3, 3, 5]);
        let faults = FAULTS.into_iter().filter(|_| random.chance(600)).collect();
        let has_quorums = protocol == Protocol::MultiPaxos && random.chance(600);
        let phase2 = if has_quorums { Some(random.between(1, nodes / 2)) } else { None };
        let quorums = phase2.map(|phase2| (nodes + 1 - phase2, phase2));
        let has_leases = random.chance(500);
        let has_trips = random.chance(300);
        Self { protocol, faults, quorums, has_leases, has_trips, ..Self::lean(nodes) }
    }

    fn choose_cluster(&mut self, random: &mut Random) {
        let is_sharded = self.sharding != Sharding::Fixed;
        self.nodes = if self.has_keys() {
            4
        } else if is_sharded {
            random.pick(&[3, 3, 4, 4, 4, 5, 5, 6, 6, 7])
        } else {
            random.pick(&[3, 3, 3, 4, 5, 7])
        };
        self.decisions = random.pick(&[DecisionProtocol::Paxos, DecisionProtocol::FastPaxos]);
        self.groups = if self.sharding == Sharding::Range { 1 } else { random.between(1, 2) };
        self.threads = random.pick(&[1, 1, 3]);
        self.has_zones = is_sharded && random.chance(200);
        self.has_small_node = is_sharded && !self.has_zones && random.chance(300);
        self.lacks_memory = random.chance(150);
        let can_lease = matches!(self.protocol, Protocol::Raft | Protocol::MultiPaxos);
        self.has_leases = can_lease && random.chance(500);
        // A mistake with keys often uses up the one fault that four nodes tolerate.
        let tolerates_liar = self.protocol == Protocol::Pbft && self.key_mistakes.is_empty();
        self.liar = (tolerates_liar && random.chance(500)).then(|| random.between(1, 4));
    }

    fn choose_data(&mut self, random: &mut Random) {
        self.keys = random.between(6, 10) as usize;
        self.has_long_keys = random.chance(200);
        self.has_many_regions = self.sharding != Sharding::Fixed
            && random.chance(if self.has_long_keys { 500 } else { 50 });
        self.large_states = random.pick(&[0, 0, 2, 5]);
        self.large_bytes = random.between(10_000, 60_000) as usize;
        self.split_bytes = random.pick(&[30_000, 1 << 30]);
        self.merge_after = Duration::from_secs(random.pick(&[5, 3_600]));
        self.dead_after = Duration::from_secs(random.pick(&[8, 3_600]));
        self.snapshot_every = random.pick(&[40, 150, 10_000]);
        // Each trip and each step of a run has an idempotency key, and all must be able to end.
        let needs_many_keys = self.has_trips || self.has_workflows;
        if !needs_many_keys && random.chance(600) {
            self.idempotency_keys_max = 30;
        }
    }

    fn choose_events(&mut self, random: &mut Random) {
        self.work = Work::ALL.to_vec();
        self.work.retain(|work| *work == Work::Note || random.chance(600));
        self.work.retain(|work| work.is_possible_under(self.protocol));
        let share_of_faults = random.pick(&[150, 300, 500]);
        self.faults = FAULTS.into_iter().filter(|_| random.chance(share_of_faults)).collect();
        self.actions = Action::ALL.into_iter().filter(|_| random.chance(400)).collect();
        if self.storage_memory.is_some() {
            self.actions.push(Action::SwitchStorage);
        }
        if self.protocol == Protocol::Pbft && random.chance(330) {
            self.actions.push(Action::RotateKey);
        }
        self.mistakes = Mistake::choose(self, random);
        self.finale = Finale::choose(self, random);
        self.ending = random.pick(&[Ending::None, Ending::None, Ending::Restore, Ending::Recover]);
        self.ends_during_join =
            self.ending != Ending::None && !self.protocol.is_byzantine() && random.chance(250);
    }
}
