//! Nodes run the real roles in sets of acceptors, with crashes, lost writes and lost messages, while
//! voters are added, removed and replaced. Removed nodes keep running.

use std::time::Duration;

use consensus_core::{
    Effect, Effects, Input, NodeId, Time, Token,
    directory::{Command, Directory, Mutant},
    sim::Random,
};

use super::{
    changed, enrolled, node,
    protocols::{Protocol, Results},
    voters,
};

/// A node's roles in one set, and their records.
struct Host<P: Protocol> {
    node: NodeId,
    set: u64,
    /// The position in the directory's log that the node has reached.
    applied: usize,
    process: P,
    records: Vec<(Token, P::Record)>,
    durable: usize,
    held: Vec<(NodeId, P::Message)>,
}

struct World<P: Protocol> {
    random: Random,
    now: Time,
    /// The state of the directory after each entry.
    log: Vec<Directory>,
    /// Each of these may arrive at any time, and again.
    reports: Vec<Command>,
    hosts: Vec<Host<P>>,
    /// The position of the sending host, the receiver, and the message.
    network: Vec<(usize, NodeId, P::Message)>,
    results: Results,
}

pub(super) fn run<P: Protocol>(seed: u64, mutant: Option<Mutant>) {
    let founders = voters(1..=[1, 2, 3, 3, 4, 4, 4, 5][seed as usize % 8]);
    let first = mutant.into_iter().fold(enrolled(&founders, &founders), Directory::with_mutant);
    let mut world = World::<P> {
        random: Random::new(seed, 0),
        now: Time::ZERO,
        log: vec![first],
        reports: Vec::new(),
        hosts: Vec::new(),
        network: Vec::new(),
        results: Results::default(),
    };
    world.start_set();
    for new in 6..=8 {
        for _ in 0..300 {
            world.act();
        }
        let members = changed(&world.directory().members().clone(), node(new), &mut world.random);
        world.execute(Command::Follow(members));
    }
    for _ in 0..300 {
        world.act();
    }
    world.finish();
}

impl<P: Protocol> World<P> {
    fn directory(&self) -> &Directory {
        self.log.last().unwrap()
    }

    fn recover(&self, node: NodeId, set: u64, records: Vec<(Token, P::Record)>) -> P {
        let acceptors =
            self.log.iter().map(Directory::acceptors).find(|acceptors| acceptors.number() == set);
        let config = P::configure(node, acceptors.unwrap().members().clone());
        P::recover(config, self.now, records).unwrap()
    }

    fn start_set(&mut self) {
        let acceptors = self.directory().acceptors().clone();
        for node in acceptors.members().voters() {
            let set = acceptors.number();
            let applied = self.log.len() - 1;
            let process = self.recover(node, set, Vec::new());
            let records = Vec::new();
            self.hosts.push(Host {
                node,
                set,
                applied,
                process,
                records,
                durable: 0,
                held: Vec::new(),
            });
        }
    }

    fn execute(&mut self, command: Command) {
        let mut next = self.directory().clone();
        next.execute(command);
        let is_new_set = next.acceptors().number() != self.directory().acceptors().number();
        for (name, value) in next.acceptors().values().iter() {
            self.results.add(name, value);
        }
        self.log.push(next);
        if is_new_set {
            self.start_set();
        }
    }

    fn act(&mut self) {
        let at = self.hosts.len() - 1 - self.random.place(self.hosts.len().min(7));
        match self.random.below(100) {
            0..56 if !self.network.is_empty() => {
                let (from, to, message) =
                    self.network.swap_remove(self.random.place(self.network.len()));
                let Host { node: from, set, .. } = self.hosts[from];
                let to = self.hosts.iter().position(|host| (host.node, host.set) == (to, set));
                if self.random.below(6) > 0 {
                    self.step(to.unwrap(), Input::Receive { from, message });
                }
            }
            0..80 => self.sync(at),
            80..84 => {
                self.now = self.now + Duration::from_millis(self.random.below(300));
                self.step(at, Input::Tick);
            }
            84..90 => {
                let Host { node, set, applied, .. } = self.hosts[at];
                let acceptors = self.log[applied].acceptors();
                if acceptors.number() == set
                    && let Some(call) =
                        P::call(node, acceptors, &mut self.results, &mut self.random)
                {
                    self.step(at, Input::Control(call));
                }
            }
            90..93 => {
                self.hosts[at].applied = self.log.len() - 1;
                self.follow(at);
            }
            93 => self.crash(at),
            _ => {
                let recent = &self.reports[self.reports.len().saturating_sub(5)..];
                if let Some(report) = self.random.pick(recent).cloned() {
                    self.execute(report);
                }
            }
        }
    }

    fn sync(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        host.durable = host.records.len();
        self.network.extend(host.held.drain(..).map(|(to, message)| (at, to, message)));
        if let Some(&(upto, _)) = host.records.last() {
            self.step(at, Input::Persisted { upto });
        }
    }

    fn crash(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        host.durable += self.random.place(host.records.len() - host.durable + 1);
        host.records.truncate(host.durable);
        host.held.clear();
        let node = host.node;
        let set = host.set;
        let records = host.records.clone();
        self.hosts[at].process = self.recover(node, set, records);
        self.follow(at);
    }

    /// Seals, reports and concludes as the node's replica of the directory says.
    fn follow(&mut self, at: usize) {
        let Host { node, set, applied, process, .. } = &mut self.hosts[at];
        let acceptors = self.log[*applied].acceptors();
        if *set < acceptors.first_open() {
            let votes = process.seal();
            if *set < acceptors.number() {
                process.conclude(acceptors);
            } else if acceptors.awaited().any(|awaited| awaited == *node) {
                self.reports.extend(acceptors.report(*node, &votes));
            }
        }
    }

    fn step(&mut self, at: usize, input: Input<P>) {
        let host = &mut self.hosts[at];
        let mut out = Effects::default();
        let mut answers = Vec::new();
        host.process.step(self.now, input, &mut out);
        for effect in out.drain() {
            match effect {
                Effect::Persist { token, record } => host.records.push((token, record)),
                Effect::Send { to, message, after: Some(_) } => host.held.push((to.node, message)),
                Effect::Send { to, message, .. } => self.network.push((at, to.node, message)),
                Effect::Apply(all) => {
                    answers.extend(
                        all.iter().filter_map(|result| {
                            P::on_result(host.node, result, &mut self.results)
                        }),
                    );
                }
                _ => {}
            }
        }
        for answer in answers {
            self.step(at, Input::Control(answer));
        }
    }

    /// Replaces all voters without faults. Then the directory has all results, and nothing is open.
    fn finish(&mut self) {
        let last = consensus_core::Membership::from(voters([9])).with_retired((1..9).map(node));
        self.execute(Command::Follow(last));
        for at in (0..self.hosts.len()).chain(0..self.hosts.len()) {
            self.hosts[at].applied = self.log.len() - 1;
            self.follow(at);
            for report in std::mem::take(&mut self.reports) {
                self.execute(report);
            }
            self.step(at, Input::Tick);
        }
        let acceptors = self.directory().acceptors();
        assert_eq!(*acceptors.members(), voters([9]));
        for host in &self.hosts {
            host.process.check_end(acceptors, &self.results);
        }
    }
}
