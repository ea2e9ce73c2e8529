//! The script of a run, drawn from a plan's seed: the environment, the faults and the calls. A
//! failing run is shrunk by leaving out parts of the script.

mod calls;

use std::time::Duration;

use bytes::Bytes;
use calls::calls;

use crate::{
    base::{sorted, time::Time},
    contract::read::ReadLevel,
    protocols::{
        leadership::PRIORITY_DEFAULT,
        sim_hooks::{
            fault::{Fault, Faults},
            incident::{Incident, PlannedIncident},
            log::Snapshots,
            random::Random,
        },
    },
    sim::{
        common::plan::Plan,
        faults::{byzantine::ByzantineScript, leases::Leases, rollout::Rollout},
        workloads::workload::Body,
    },
    state::replica::{Program, Versions},
};

/// Everything that is fixed before a run begins.
#[derive(Clone, Debug)]
pub(crate) struct Script {
    pub(crate) environment: Environment,
    /// Ordered by time.
    pub(crate) fault_events: Vec<FaultEvent>,
    /// Ordered by time.
    pub(crate) calls: Vec<PlannedCall>,
    /// The operations that every node must answer at the end: a command and a query, if the
    /// workload has any.
    pub(crate) probes: Vec<Body>,
    /// The program of runs with one release.
    pub(crate) program: Program,
    /// The versions that the group uses at the beginning.
    pub(crate) versions: Versions,
    pub(crate) rollout: Option<Rollout>,
    pub(crate) planned_incidents: Vec<PlannedIncident>,
    pub(crate) byzantine: Option<ByzantineScript>,
    pub(crate) serving: Serving,
}

/// The settings of the servers in a run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Serving {
    /// `None` for the default, which no run reaches.
    pub(crate) keys_max: Option<usize>,
    pub(crate) digest_every: Duration,
    /// Whether snapshots are written from the state itself, and not from a copy.
    pub(crate) lends_state: bool,
    /// Whether each command of a family is a barrier, under a protocol without a leader.
    pub(crate) all_interfere: bool,
}

/// The most calls that a node starts at once. A segment of the journal has room for their batch.
pub(crate) const BURST_MAX: usize = 4;

const SERVING: u64 = 21;

/// The behaviour of the group and its environment during a whole run. Odds are in millionths.
#[derive(Clone, Debug)]
pub(crate) struct Environment {
    pub(crate) election_timeout: Duration,
    pub(crate) heartbeat: Duration,
    pub(crate) pre_vote: bool,
    pub(crate) check_quorum: bool,
    pub(crate) leases: Leases,
    /// Whether the group may become quiescent. Then callers make pauses.
    pub(crate) may_quiesce: bool,
    pub(crate) append_bytes_max: usize,
    pub(crate) append_window: usize,
    pub(crate) append_window_bytes: usize,
    pub(crate) segment_bytes: usize,
    pub(crate) snapshots: Snapshots,
    pub(crate) loss: u64,
    pub(crate) duplication: u64,
    pub(crate) reordering: u64,
    /// How often a leader crashes while it writes.
    pub(crate) leader_crash_odds: u64,
    /// The shortest and the longest time for a message, for a sync, and for applying entries.
    pub(crate) transit: (Duration, Duration),
    pub(crate) sync: (Duration, Duration),
    pub(crate) apply: (Duration, Duration),
    /// What each link adds to the time for a message, by sender and receiver; empty for nothing.
    pub(crate) delays: Vec<Vec<Duration>>,
    /// The node whose timer starts first in a run without faults.
    pub(crate) first_candidate: u64,
    /// How much faster or slower than true time the clock of each node runs, in millionths.
    pub(crate) drift: Vec<i64>,
    /// How much each node is preferred as a leader.
    priorities: Vec<u8>,
    /// The kinds of fault that this run has.
    pub(crate) faults: Faults,
    /// Whether wall clocks jump so far that sessions expire. Idempotency keys would expire too, and
    /// a command that is repeated after that may be applied again. So callers use no keys in such a
    /// run.
    pub(crate) sessions_expire: bool,
    /// How many nodes may be lost for good, and not replaced, at the same time.
    pub(crate) losses_max: usize,
    /// How many entries a learner may lack to become a voter.
    pub(crate) catch_up_slack: u64,
    /// Whether one of the first voters is a witness, which stores no commands.
    pub(crate) witness: bool,
    /// How many members make a quorum in each phase; majorities if `None`.
    pub(crate) quorums: Option<(usize, usize)>,
}

/// A planned fault.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FaultEvent {
    pub(crate) at: Time,
    pub(crate) fault: Fault,
    pub(crate) lasts: Duration,
    pub(crate) aim: Aim,
    /// Random bits for all other choices.
    pub(crate) pick: u64,
}

/// The node that a fault hits.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Aim {
    /// The node that leads when the fault begins, since that has more consequences.
    Leader,
    /// The node at this position.
    Node(u64),
}

/// A planned call.
#[derive(Clone, Debug)]
pub(crate) struct PlannedCall {
    pub(crate) at: Time,
    pub(crate) body: Body,
    /// Selects the node that is called, among those that run.
    pub(crate) pick: u64,
    /// An idempotency key, with which the caller may repeat the command at other nodes.
    pub(crate) key: Option<Bytes>,
    pub(crate) time_limit: Duration,
    /// The read level, if it is a query.
    pub(crate) read_level: RequestedLevel,
}

/// At what level a caller reads.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RequestedLevel {
    /// This level.
    Level(ReadLevel),
    /// After a command that was answered. The number selects the command.
    AfterCommand(u64),
}

/// The length of an entry in bytes. Most are shorter.
const ENTRY_BYTES: usize = 128;

const SETUP: u64 = 1;
const FAULT_EVENTS: u64 = 2;
const CALLS: u64 = 3;
const PRIORITIES: u64 = 5;
const SNAPSHOTS: u64 = 6;
const QUORUMS: u64 = 8;
const INCIDENTS: u64 = 10;

impl Script {
    /// Draws the script of `plan`. Callers send `bodies`, and `probes` at the end.
    pub(crate) fn draw(
        plan: &Plan,
        (program, versions): (Program, Versions),
        bodies: Vec<(Body, ReadLevel)>,
        probes: Vec<Body>,
        leases: Leases,
    ) -> Self {
        let mut environment = Environment::draw(plan, leases);
        // A segment must have room for the longest possible record.
        let all = bodies.iter().map(|(body, _)| body).chain(&probes);
        let longest = all.map(|body| body.bytes().len()).max();
        let needed =
            ((longest.unwrap_or(0) + 2) * BURST_MAX + environment.append_bytes_max) * 2 + 2_048;
        environment.segment_bytes = environment.segment_bytes.max(needed.next_multiple_of(512));
        let fault_events = draw_fault_events(plan, &environment);
        let calls = calls(plan, &environment, bodies, &fault_events);
        Self {
            environment,
            fault_events,
            calls,
            probes,
            program,
            versions,
            rollout: None,
            planned_incidents: Vec::new(),
            byzantine: None,
            serving: Serving::default(),
        }
    }

    /// Adds several releases of the program to the run.
    pub(crate) fn roll_out(&mut self, plan: &Plan, rollout: Rollout) {
        self.rollout = Some(rollout);
        self.planned_incidents.extend(rollout.draw_incidents(plan));
    }

    /// Tells whether incidents of this kind are planned.
    pub(crate) fn has(&self, incident: Incident) -> bool {
        self.planned_incidents.iter().any(|planned| planned.incident == incident)
    }

    /// Draws the incidents that are not about releases.
    pub(crate) fn add_incidents(&mut self, plan: &Plan) {
        let faults = plan.faults();
        let mut random = Random::new(plan.seed(), INCIDENTS);
        for incident in [Incident::OldDisk, Incident::ClockAhead, Incident::WritePause] {
            let happens = random.happens(300_000);
            // If sessions expire, clocks are set by days anyway, and no caller uses keys.
            let is_set = incident == Incident::ClockAhead && self.environment.sessions_expire;
            if !happens || !faults.has_incident(incident) || is_set {
                continue;
            }
            for _ in 0..1 + random.below(4) {
                let at = Time::ZERO + random.between(Duration::ZERO, plan.duration());
                let node = 1 + random.below(plan.nodes());
                let pick = random.any();
                self.planned_incidents.push(PlannedIncident { at, incident, node, pick });
            }
        }
    }

    /// Draws the settings of the servers, and which calls arrive together.
    pub(crate) fn draw_serving(&mut self, plan: &Plan) {
        let mut random = Random::new(plan.seed(), SERVING);
        let [has_bursts, has_key_limit, has_digests, lends_state] =
            [Incident::Batch, Incident::KeyLimit, Incident::Digest, Incident::LentState]
                .map(|incident| random.happens(300_000) && plan.faults().has_incident(incident));
        let keys = self.calls.iter().filter(|call| call.key.is_some()).count();
        self.serving = Serving {
            keys_max: has_key_limit.then_some(1 + keys / 2),
            digest_every: self.environment.election_timeout * if has_digests { 4 } else { 0 },
            lends_state,
            all_interfere: false,
        };
        for burst in self.calls.chunks_mut(BURST_MAX) {
            let is_burst = has_bursts && random.happens(500_000);
            if !is_burst {
                continue;
            }
            let Some((first, others)) = burst.split_first_mut() else { continue };
            for call in others {
                call.at = first.at;
                call.pick = first.pick;
                call.time_limit = first.time_limit;
            }
        }
    }

    /// Removes the incidents of a kind.
    pub(crate) fn remove_incidents(&mut self, spared: Incident) {
        self.planned_incidents.retain(|planned| planned.incident != spared);
    }
}

impl Environment {
    /// Draws the behaviour of the group and its environment.
    pub(crate) fn draw(plan: &Plan, leases: Leases) -> Self {
        let mut random = Random::new(plan.seed(), SETUP);
        // Each run has some kinds of fault and lacks others. All of them together would hide what
        // each alone shows (Groce et al., "Swarm Testing", 2012).
        let all = plan.faults();
        let some: Faults = all.iter().filter(|_| random.happens(600_000)).collect();
        let faults = if some == Faults::NONE { all } else { some };

        let election_timeout =
            Duration::from_millis(*random.pick(&[120, 200, 300, 500]).unwrap_or(&300));
        let heartbeat = election_timeout / (4 + random.below(5) as u32);
        let mut odds = |fault, most| {
            let drawn = random.below(most) + 1;
            if faults.has(fault) { drawn } else { 0 }
        };
        let loss = odds(Fault::Loss, 60_000);
        let leader_crash_odds = odds(Fault::CrashBetween, 100_000);
        let duplication = odds(Fault::Duplication, 60_000);
        let reordering = odds(Fault::Reordering, 200_000);
        let leader_crash_odds = if random.happens(200_000) { leader_crash_odds } else { 0 };
        let loss = if random.happens(100_000) { loss * 5 } else { loss };
        // In some runs, messages or syncs take as long as elections.
        let far = if faults.has(Fault::Delay) && random.happens(100_000) { 1 } else { 0 };
        let slow = if faults.has(Fault::SlowDisk) && random.happens(100_000) { 1 } else { 0 };
        let timeout = election_timeout.as_micros() as u64 / 2;
        let mut upto = |longest: u64| Duration::from_micros(1 + random.below(longest));
        let transit = (upto(300), Duration::from_millis(1) + upto(5_000 + far * timeout));
        let sync = (upto(500), Duration::from_micros(500) + upto(4_000 + slow * timeout));
        let apply = (upto(50), upto(3_000));
        let drift = (0..plan.nodes())
            .map(|_| if faults.has(Fault::Drift) { random.in_range(-50_000..=50_000) } else { 0 })
            .collect::<Vec<_>>();
        let drift = leases.drift(drift);
        let minority = (plan.nodes() as usize - 1) / 2;
        // Most runs have both, as most users do. Without either, a removed node that does not know
        // of its removal ends the term of every leader (dissertation 4.2.3).
        let pre_vote = !random.happens(400_000);
        let removes = faults.has(Fault::MembershipChange);
        let check_quorum = !random.happens(400_000) || removes && !pre_vote;
        Self {
            election_timeout,
            heartbeat,
            pre_vote,
            check_quorum: check_quorum || leases.is_on,
            leases,
            may_quiesce: faults.has(Fault::Rest),
            append_bytes_max: *random.pick(&[1, 64, 512, 4_096]).unwrap_or(&64),
            append_window: *random.pick(&[1, 2, 8, 64]).unwrap_or(&8),
            append_window_bytes: *random.pick(&[1, 512, 16_384]).unwrap_or(&512),
            segment_bytes: *random.pick(&[8_192, 16_384, 32_768]).unwrap_or(&16_384),
            snapshots: draw_snapshots(plan, faults),
            loss,
            duplication,
            reordering,
            leader_crash_odds,
            transit,
            sync,
            apply,
            delays: Vec::new(),
            first_candidate: 1,
            drift,
            priorities: draw_priorities(plan),
            sessions_expire: faults.has(Fault::ClockJump) && random.happens(300_000),
            faults,
            catch_up_slack: *random.pick(&[0, 3, 20]).unwrap_or(&3),
            witness: faults.has(Fault::WitnessLetGo) && plan.nodes() > 2 && random.happens(300_000),
            losses_max: if random.happens(250_000) { minority } else { minority.min(1) },
            quorums: None,
        }
    }

    /// Draws how many members make a quorum in each phase. No more nodes are lost than both phases
    /// can do without. Runs with changes of membership use majorities, since the sizes would have
    /// to change too.
    pub(crate) fn draw_quorums(&mut self, plan: &Plan) {
        if self.faults.has(Fault::MembershipChange) {
            return;
        }
        let mut random = Random::new(plan.seed(), QUORUMS);
        let nodes = plan.nodes() as usize;
        let (prepare, accept) = quorums(nodes, &mut random);
        self.losses_max = self.losses_max.min(nodes - prepare.max(accept));
        self.quorums = Some((prepare, accept));
    }

    /// Returns the true time that passes while the slowest clock counts `duration`.
    pub(crate) fn by_slowest_clock(&self, duration: Duration) -> Duration {
        let slowest = self.drift.iter().copied().min().unwrap_or_default().min(0);
        let rate = u32::try_from(1_000_000 + slowest).unwrap_or(1_000_000);
        duration * 1_000 / (rate / 1_000).max(1)
    }

    /// Returns the longest time that it takes to send an entry to another node and receive the
    /// answer, divided by the number of entries that may be in flight.
    pub(crate) fn time_per_entry(&self) -> Duration {
        let in_flight = self.append_window.min(self.append_window_bytes.div_ceil(ENTRY_BYTES));
        (self.transit.1 * 2 + self.sync.1) / u32::try_from(in_flight).unwrap_or(u32::MAX).max(1)
    }

    /// Tells whether a node checks for a quorum: as a leader it steps down without one, and it does
    /// not vote while it has a leader. In a group with leases, the nodes that keep none do neither.
    /// But all nodes do both if nothing else stops removed nodes from campaigning.
    pub(crate) fn checks_quorum(&self, node: u64) -> bool {
        let is_held_back = self.pre_vote || !self.faults.has(Fault::MembershipChange);
        self.check_quorum && !(is_held_back && self.leases.may_vote_during_lease(node))
    }

    /// Returns how much a node is preferred as a leader.
    pub(crate) fn priority(&self, node: u64) -> u8 {
        // A node that may campaign does so at once, which shows a lease that lasts too long.
        if self.leases.has_early_campaigns {
            return u8::MAX;
        }
        let place = (node as usize).checked_sub(1);
        place.and_then(|place| self.priorities.get(place)).copied().unwrap_or(PRIORITY_DEFAULT)
    }
}

/// Draws how much nodes are preferred as leaders. In most runs all are equal, as with most users.
fn draw_priorities(plan: &Plan) -> Vec<u8> {
    let mut random = Random::new(plan.seed(), PRIORITIES);
    if plan.faults() == Faults::NONE || random.happens(600_000) {
        return Vec::new();
    }
    let some = [0, 1, 50, PRIORITY_DEFAULT, 150, 255];
    (0..plan.nodes()).filter_map(|_| random.pick(&some).copied()).collect()
}

/// Draws when snapshots are taken: every few entries, or hardly ever in runs without that fault.
fn draw_snapshots(plan: &Plan, faults: Faults) -> Snapshots {
    let mut random = Random::new(plan.seed(), SNAPSHOTS);
    let takes = faults.has(Fault::SnapshotTaken) || faults.has(Fault::WitnessLetGo);
    let takes = takes || plan.faults() == Faults::NONE;
    let mut pick = |choices: &[u64]| random.pick(choices).copied().unwrap_or(1);
    let entries = pick(&[3, 10, 30, 100]);
    // Without faults, no follower may need a snapshot. A slow one finds all missing entries in the
    // log.
    let tail = if plan.faults() == Faults::NONE { 1 << 40 } else { 0 };
    Snapshots {
        entries: if takes { entries } else { 1 << 40 },
        bytes: if takes { pick(&[500, 5_000, 50_000]) as usize } else { 1 << 40 },
        chunk_bytes: pick(&[256, 1_024, 4_096]) as usize,
        window: pick(&[1, 2, 4]) as u32,
        tail_entries: tail.max(pick(&[1, 1, 5, 50]) - 1),
        tail_bytes: (tail as usize).max(pick(&[1, 1_000, 100_000]) as usize),
        fed_bytes: pick(&[1, 1_000, 100_000]) as usize,
        keep: pick(&[1, 2]) as usize,
    }
}

/// Returns how often a fault happens in a minute, in thousandths. Zero for faults that happen with
/// a probability, or follow from others.
fn rate(fault: Fault) -> u64 {
    match fault {
        Fault::Loss | Fault::Duplication | Fault::Reordering | Fault::Drift => 0,
        Fault::LostSuffix | Fault::DiskStall | Fault::Takeover => 0,
        Fault::SnapshotTaken | Fault::SnapshotInstalled | Fault::WitnessLetGo => 0,
        Fault::Rest => 0,
        Fault::Unrest => 6_000,
        Fault::Temptation => 12_000,
        Fault::Delay | Fault::LeaderCutOff | Fault::CrashBetween | Fault::Transfer => 6_000,
        Fault::MembershipChange => 10_000,
        Fault::Partition | Fault::CrashBefore | Fault::CrashAfter | Fault::Pause => 4_000,
        Fault::Backlog | Fault::OneWay | Fault::Bridge | Fault::LateCompletion => 3_000,
        Fault::TornWrite | Fault::Retirement => 2_000,
        Fault::ClockJump | Fault::Replacement => 2_000,
        Fault::WriteError | Fault::SyncError => 2_000,
        Fault::SlowDisk => 7_000,
        Fault::DiskFull => 8_000,
        Fault::CrashAll => 1_500,
        Fault::WipedDisk | Fault::BitRot | Fault::MisdirectedWrite => 1_500,
    }
}

fn draw_fault_events(plan: &Plan, environment: &Environment) -> Vec<FaultEvent> {
    let mut random = Random::new(plan.seed(), FAULT_EVENTS);
    let intensity = *random.pick(&[500, 1_000, 1_000, 2_000]).unwrap_or(&1_000);
    let mut fault_events = Vec::new();
    for fault in environment.faults.iter() {
        // How many of these faults the whole run has, in millionths.
        let due = rate(fault) * intensity / 60 * plan.duration().as_secs() * plan.pace();
        let count = due / 1_000_000 + u64::from(random.happens(due % 1_000_000));
        for _ in 0..count {
            let at = Time::ZERO + random.between(Duration::ZERO, plan.duration());
            let timeout = environment.election_timeout;
            let lasts = random.between(timeout / 4, timeout * 12);
            let aim = match random.below(2) {
                0 => Aim::Leader,
                _ => Aim::Node(random.below(plan.nodes())),
            };
            fault_events.push(FaultEvent { at, fault, lasts, aim, pick: random.any() });
        }
    }
    sorted::sort_by_key(&mut fault_events, |fault_event| fault_event.at);
    fault_events
}

/// Draws the times of `count` calls. As many as there are callers begin at about the same time.
fn draw_times(
    plan: &Plan,
    environment: &Environment,
    fault_events: &[FaultEvent],
    random: &mut Random,
    count: usize,
) -> Vec<Time> {
    // The first leader should be elected before that.
    let first = (environment.election_timeout * 5).min(plan.duration() / 4);
    let mut times = Vec::with_capacity(count);
    let mut together = Time::ZERO;
    // If clocks break leases, reads of other levels must run at the same time as reads under a
    // lease.
    let callers = if environment.leases.has_excess_drift { 4 } else { 1 }.max(plan.callers());
    // A group that may become quiescent is used in bursts. So are groups with leases: leases are in
    // danger while the log does not grow, since every node whose log is complete may be elected.
    let has_excess_drift = environment.leases.has_excess_drift;
    let in_bursts =
        (environment.may_quiesce || environment.leases.has_quiet_periods) && !has_excess_drift;
    let count_bursts = if in_bursts { 3 + random.below(6) } else { 0 };
    let mut bursts: Vec<_> =
        (0..count_bursts).map(|_| random.between(first, plan.duration())).collect();
    if has_excess_drift {
        // The calls begin while another leader may be elected and the old one still relies on its
        // lease.
        let elects =
            |event: &&FaultEvent| matches!(event.fault, Fault::Temptation | Fault::LeaderCutOff);
        let struck =
            fault_events.iter().filter(elects).map(|fault_event| fault_event.at.since(Time::ZERO));
        bursts = struck.map(|at| at + environment.election_timeout / 2).collect();
    }
    for number in 0..count {
        if number % callers == 0 {
            let burst = random.pick(&bursts).copied();
            let after = random.between(Duration::ZERO, environment.election_timeout * 2);
            let at = burst.map(|burst| burst + after);
            let at = at.unwrap_or_else(|| random.between(first, plan.duration()));
            together = Time::ZERO + at;
            times.push(together);
        } else {
            // Within about the time that an operation takes.
            times.push(together + random.between(Duration::ZERO, environment.transit.1 * 2));
        }
    }
    times
}

/// Draws the sizes of the quorums in both phases: mostly majorities, otherwise any sizes that
/// overlap.
pub(crate) fn quorums(nodes: usize, random: &mut Random) -> (usize, usize) {
    let majority = nodes / 2 + 1;
    if random.happens(700_000) {
        return (majority, majority);
    }
    let prepare = 1 + random.place(nodes);
    (prepare, (nodes + 1 - prepare).max(1))
}
