//! The network between the nodes: when each message arrives, and whether it does.

use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::membership::voters::NodeId,
    protocols::sim_hooks::{
        fault::{Counts, Fault},
        random::Random,
    },
    sim::log::script::Environment,
};

/// Links between any two nodes, one for each direction.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    links: SortedMap<(NodeId, NodeId), Link>,
    seed: u64,
    calm: bool,
}

/// A link in one direction.
#[derive(Clone, Debug)]
struct Link {
    /// How many faults have cut the link.
    cuts: u32,
    /// Until when the link holds its messages back.
    held_until: Time,
    last_arrival: Time,
    random: Random,
}

const LINKS: u64 = 1 << 32;

impl Network {
    /// Connects all `nodes` with each other.
    pub(crate) fn new(seed: u64, nodes: &[NodeId]) -> Self {
        let mut network = Self { links: SortedMap::new(), seed, calm: false };
        for (place, node) in nodes.iter().enumerate() {
            network.connect(*node, nodes.iter().take(place).copied());
        }
        network
    }

    /// Connects `node` with `others`, both ways.
    pub(crate) fn connect(&mut self, node: NodeId, others: impl Iterator<Item = NodeId>) {
        for other in others {
            for (from, to) in [(node, other), (other, node)] {
                let random = Random::new(self.seed, LINKS + from.number() * 256 + to.number());
                let link =
                    Link { cuts: 0, held_until: Time::ZERO, last_arrival: Time::ZERO, random };
                self.links.insert((from, to), link);
            }
        }
    }

    /// Decides when a message that leaves now arrives.
    pub(crate) fn send(
        &mut self,
        from: NodeId,
        to: NodeId,
        now: Time,
        environment: &Environment,
        counts: &mut Counts,
    ) -> Option<Time> {
        let Some(link) = self.links.get_mut(&(from, to)) else { return Some(now) };
        if link.cuts > 0 {
            return None;
        }
        let (shortest, longest) = environment.transit;
        let delays = environment.delays.get(from.number() as usize - 1);
        let delay = delays
            .and_then(|from_sender| from_sender.get(to.number() as usize - 1))
            .copied()
            .unwrap_or_default();
        let mut at = now + delay + link.random.between(shortest, longest);
        if self.calm {
            link.last_arrival = link.last_arrival.max(at);
            return Some(link.last_arrival);
        }
        if link.random.happens(environment.loss) {
            counts.count(Fault::Loss);
            return None;
        }
        if link.held_until > now {
            at = at.max(link.held_until + link.random.between(shortest, longest));
        }
        // Without reordering, a link delivers in order, as a connection does.
        if at < link.last_arrival {
            if link.random.happens(environment.reordering) {
                counts.count(Fault::Reordering);
            } else {
                at = link.last_arrival;
            }
        }
        link.last_arrival = link.last_arrival.max(at);
        Some(at)
    }

    /// Decides whether a message that arrives at `at` has a copy, and when the copy arrives.
    pub(crate) fn send_again(
        &mut self,
        from: NodeId,
        to: NodeId,
        at: Time,
        environment: &Environment,
        counts: &mut Counts,
    ) -> Option<Time> {
        if self.calm {
            return None;
        }
        let link = self.links.get_mut(&(from, to))?;
        if !link.random.happens(environment.duplication) {
            return None;
        }
        counts.count(Fault::Duplication);
        // Some copies arrive so late that the sender's role or term has changed meanwhile.
        let (shortest, longest) = environment.transit;
        let latest = [longest * 20, environment.election_timeout * 12];
        let latest = link.random.pick(&latest).copied().unwrap_or(longest);
        Some(at + link.random.between(shortest, latest))
    }

    /// Tells whether two nodes can exchange messages.
    pub(crate) fn connects(&self, node: NodeId, other: NodeId) -> bool {
        let is_whole = |link| self.links.get(&link).is_some_and(|link| link.cuts == 0);
        is_whole((node, other)) && is_whole((other, node))
    }

    /// Cuts the links for which `cut` is true, and returns them.
    pub(crate) fn cut(&mut self, cut: impl Fn(NodeId, NodeId) -> bool) -> Vec<(NodeId, NodeId)> {
        let mut links = Vec::new();
        for ((from, to), link) in &mut self.links {
            if cut(*from, *to) {
                link.cuts += 1;
                links.push((*from, *to));
            }
        }
        links
    }

    /// Ends one cut of each of `links`.
    pub(crate) fn mend(&mut self, links: &[(NodeId, NodeId)]) {
        for link in links {
            if let Some(link) = self.links.get_mut(link) {
                link.cuts = link.cuts.saturating_sub(1);
            }
        }
    }

    /// Makes the links for which `held` is true hold their messages back until `until`.
    pub(crate) fn hold(&mut self, until: Time, held: impl Fn(NodeId, NodeId) -> bool) {
        for ((from, to), link) in &mut self.links {
            if held(*from, *to) {
                link.held_until = link.held_until.max(until);
            }
        }
    }

    /// Repairs all links, and ends all faults of the network.
    pub(crate) fn calm(&mut self) {
        self.calm = true;
        for link in self.links.values_mut() {
            link.cuts = 0;
        }
    }
}
