//! Clusters with random faults: messages are lost, repeated, late and reordered, links are cut, and
//! nodes crash between any two effects. Everything depends on the seed.

use std::{thread, time::Duration};

use consensus_core::{
    Input, NodeId,
    atomic_commit::{paxos_commit, three_phase},
};

use crate::{
    cluster::{Cluster, TICK},
    protocol::{Protocol, Setup, TIMEOUT, id},
    seeds::chosen_seeds,
};

/// The maximum number of periods with random events, and of the events in each.
const PERIODS_MAX: usize = 4;
const EVENTS_MAX: usize = 60;

/// After the faults, a transaction must end within this time. It is more than the longest pause of
/// every role.
pub(crate) const TIME_LIMIT: Duration = Duration::from_secs(60);

/// How often something happens: once in so many steps.
struct Rates {
    crash: usize,
    loss: usize,
    repetition: usize,
}

impl Rates {
    fn new(random: &mut Random) -> Self {
        let mut rate = || [6, 30, 1_000][random.below(3)];
        Self { crash: rate(), loss: rate(), repetition: rate() }
    }
}

/// A generator of pseudorandom numbers.
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.0;
        for (shift, factor) in [(30, 0xbf58_476d_1ce4_e5b9), (27, 0x94d0_49bb_1331_11eb)] {
            bits = (bits ^ bits >> shift).wrapping_mul(factor);
        }
        bits ^ bits >> 31
    }

    pub(crate) fn below(&mut self, limit: usize) -> usize {
        (self.next() % limit as u64) as usize
    }

    pub(crate) fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }
}

/// A protocol with random clusters.
pub(crate) trait Simulated: Protocol {
    /// Returns a random cluster, and the nodes that may stay down when the faults end.
    fn random_setup(random: &mut Random) -> (Setup, Vec<u64>);
}

impl Simulated for paxos_commit::Role {
    fn random_setup(random: &mut Random) -> (Setup, Vec<u64>) {
        let count = 2 + random.below(3) as u64;
        let participants: Vec<u64> = (1..=count).collect();
        // One, three or five acceptors, on nodes of their own or on those of the participants.
        let first = if random.one_in(2) { 1 } else { 11 };
        let others = random.below(3) as u64;
        let acceptors: Vec<u64> = (first..=first + 2 * others).collect();
        let coordinator = if random.one_in(3) { 1 } else { first };
        let dispensable = match first {
            11 => acceptors.iter().copied().take(others as usize).collect(),
            _ => Vec::new(),
        };
        (Setup::new(coordinator, participants, acceptors), dispensable)
    }
}

impl Simulated for three_phase::Role {
    fn random_setup(random: &mut Random) -> (Setup, Vec<u64>) {
        let participants: Vec<u64> = (1..=2 + random.below(4) as u64).collect();
        let coordinator = if random.one_in(2) { 1 } else { 9 };
        let acceptors = Vec::new();
        (Setup::new(coordinator, participants, acceptors), vec![9])
    }
}

/// Runs a cluster with the faults of a seed. Panics if the transaction is not atomic, or does not
/// end.
pub(crate) fn run<P: Simulated>(seed: u64) {
    let mut random = Random::new(seed);
    let (setup, dispensable) = P::random_setup(&mut random);
    let mut cluster = Cluster::<P>::new(setup);
    if random.one_in(4) {
        let participants = cluster.setup.participants.clone();
        cluster.unable.insert(id(participants[random.below(participants.len())]));
    }
    let nodes = cluster.setup.nodes().collect::<Vec<_>>();
    let rates = Rates::new(&mut random);
    cluster.begin();
    for _ in 0..1 + random.below(PERIODS_MAX) {
        for _ in 0..random.below(EVENTS_MAX) {
            event(&mut cluster, &mut random, &rates);
        }
        fault(&mut cluster, &mut random, &nodes);
        // Some faults last long enough for other coordinators to take over.
        if random.one_in(2) {
            cluster.pass(TIMEOUT * random.below(8) as u32);
        }
    }

    cluster.cut.clear();
    cluster.suspended.clear();
    for node in nodes {
        if dispensable.contains(&node.number()) && random.one_in(2) {
            cluster.crash(node, 0);
        } else if cluster.down.contains(&node) {
            cluster.restart(node);
        }
    }
    let has_ended = cluster.pass_until(TIME_LIMIT, Cluster::has_ended);
    assert!(has_ended, "the transaction does not end: {:?}", cluster.hosts);
}

/// Lets one thing happen.
fn event<P: Protocol>(cluster: &mut Cluster<P>, random: &mut Random, rates: &Rates) {
    // Sometimes a node crashes after the first effects of a step.
    let limit = if random.one_in(rates.crash) { random.below(4) } else { usize::MAX };
    let stepped = match random.below(100) {
        0..55 if !cluster.letters.is_empty() => {
            // Mostly one of the oldest messages.
            let among = if random.one_in(3) { cluster.letters.len() } else { 3 };
            let at = random.below(among.min(cluster.letters.len()));
            let letter = match random.one_in(rates.repetition) {
                true => cluster.letters[at].clone(),
                false => cluster.letters.remove(at).expect("there are so many"),
            };
            let to = letter.to.node;
            if random.one_in(rates.loss) || cluster.suspended.contains(&to) {
                return;
            }
            cluster.deliver(letter, limit);
            to
        }
        55..75 => {
            let hosts = cluster.hosts.iter().enumerate();
            let writing = hosts.filter(|(_, host)| host.is_writing()).map(|(place, _)| place);
            let writing: Vec<usize> = writing.collect();
            if !writing.is_empty() {
                cluster.sync(writing[random.below(writing.len())]);
            }
            return;
        }
        75..85 => {
            let Some(node) = cluster.asked.pop_front() else { return };
            cluster.vote(node, limit);
            node
        }
        85..95 => {
            cluster.now = cluster.now + TICK * (1 + random.below(10) as u32);
            let place = random.below(cluster.hosts.len());
            let node = cluster.hosts[place].node;
            if cluster.down.contains(&node) || cluster.suspended.contains(&node) {
                return;
            }
            cluster.step(place, Input::Tick, limit);
            node
        }
        _ => {
            if let Some(node) = cluster.down.first().copied() {
                cluster.restart(node);
            }
            return;
        }
    };
    if limit < usize::MAX {
        cluster.crash(stepped, random.below(3));
    }
}

/// Changes the faults.
fn fault<P: Protocol>(cluster: &mut Cluster<P>, random: &mut Random, nodes: &[NodeId]) {
    let node = nodes[random.below(nodes.len())];
    match random.below(6) {
        0 if !cluster.down.contains(&node) => cluster.crash(node, random.below(3)),
        1 if !cluster.suspended.remove(&node) => {
            cluster.suspended.insert(node);
        }
        2 => cluster.cut.clear(),
        _ => {
            let (left, right): (Vec<_>, Vec<_>) = nodes.iter().partition(|_| random.one_in(2));
            cluster.split([&left, &right]);
        }
    }
}

fn run_all<P: Simulated>() {
    for seed in chosen_seeds("ATOMIC_COMMIT_SEEDS", 0..3_000) {
        let _shown = ShownIfFailed(seed);
        run::<P>(seed);
    }
}

/// Shows the seed of a run that panics.
struct ShownIfFailed(u64);

impl Drop for ShownIfFailed {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("seed {}", self.0);
        }
    }
}

// Goal: with Paxos Commit a transaction is atomic whatever fails, and ends when a majority of the
// acceptors is up.
#[test]
fn paxos_commit_is_atomic_and_ends() {
    run_all::<paxos_commit::Role>();
}

// Goal: three-phase commit with quorums is atomic whatever fails, and ends when the participants
// are up, without the first coordinator.
#[test]
fn three_phase_commit_is_atomic_and_ends() {
    run_all::<three_phase::Role>();
}
