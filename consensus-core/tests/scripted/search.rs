//! An exhaustive search: all orders in which the links deliver, with given steps at all points.
//!
//! Each step happens once, and `a > b` are two steps of one node in this order. A message that
//! changes nothing is delivered at once, and not tried later.
//! Where nothing is left to happen, time passes, and the nodes must end with the same commands.

use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hash, Hasher},
};

use consensus_core::{NodeId, RoleId};

use crate::{
    host::{ListCluster, ListProtocol},
    runner::{id, links::Link},
};

/// How many steps of each sequence have happened.
type Progress = [usize; 8];

#[derive(Clone, Copy)]
enum Move<'a> {
    Deliver(Link),
    Execute(&'a str),
}

struct Search<'a> {
    sequences: Vec<Vec<&'a str>>,
    seen: BTreeSet<(u64, Progress)>,
    results: BTreeSet<String>,
    path: Vec<Move<'a>>,
}

/// Returns the number of states, and the orders of commands at the ends.
pub(crate) fn search<P: ListProtocol>(cluster: &ListCluster<P>, steps: &[&str]) -> String {
    let sequences = steps.iter().map(|step| step.split(" > ").collect()).collect();
    let mut search =
        Search { sequences, seen: BTreeSet::new(), results: BTreeSet::new(), path: Vec::new() };
    let mut start = cluster.clone();
    start.trace = None;
    search.visit(start, Progress::default());
    format!("{} states, with the results {:?}", search.seen.len(), search.results)
}

impl<'a> Search<'a> {
    fn visit<P: ListProtocol>(&mut self, cluster: ListCluster<P>, done: Progress) {
        if !self.seen.insert((fingerprint(&cluster), done)) {
            return;
        }
        let successors = self.successors(&cluster, done);
        if successors.is_empty() {
            self.finish(cluster);
        }
        for (chosen, next, done) in successors {
            self.path.push(chosen);
            self.visit(next, done);
            self.path.pop();
        }
    }

    fn successors<P: ListProtocol>(
        &mut self,
        cluster: &ListCluster<P>,
        done: Progress,
    ) -> Vec<(Move<'a>, ListCluster<P>, Progress)> {
        let busy = cluster.links.busy();
        // The other nodes cannot give a node with a message on each link another choice. So its
        // next step can come first, and all ends are still reached.
        let hears_from_all = |node: &NodeId| {
            busy.iter().filter(|(link, _)| link.to == *node).count() + 1 == cluster.nodes.len()
        };
        let first_mover = cluster.nodes.keys().copied().find(hears_from_all);
        let may_move = |node| first_mover.is_none_or(|first| first == node);

        let mut successors = Vec::new();
        for &(link, _) in busy.iter().filter(|(link, _)| may_move(link.to)) {
            let next = self.after(cluster, Move::Deliver(link));
            let has_changed =
                node_fingerprint(&next, link.to) != node_fingerprint(cluster, link.to);
            // The delivery has removed one message.
            let has_sent = next.links.packets().count() >= cluster.links.packets().count();
            if !has_changed && !has_sent {
                return vec![(Move::Deliver(link), next, done)];
            }
            successors.push((Move::Deliver(link), next, done));
        }
        for place in 0..self.sequences.len() {
            let Some(&step) = self.sequences[place].get(done[place]) else { continue };
            if may_move(node_of(step)) {
                let next = self.after(cluster, Move::Execute(step));
                let mut done = done;
                done[place] += 1;
                successors.push((Move::Execute(step), next, done));
            }
        }
        successors
    }

    /// Returns a copy of the cluster after a move. A move that panics stays in the path.
    fn after<P: ListProtocol>(
        &mut self,
        cluster: &ListCluster<P>,
        chosen: Move<'a>,
    ) -> ListCluster<P> {
        let mut next = cluster.clone();
        self.path.push(chosen);
        match chosen {
            Move::Deliver(link) => next.deliver(link, 0),
            Move::Execute(step) => next.execute(step),
        }
        self.path.pop();
        next
    }

    fn finish<P: ListProtocol>(&mut self, mut cluster: ListCluster<P>) {
        let has_ended = (0..100).any(|_| {
            cluster.execute("run 100");
            let first = cluster.process(id(1)).status().committed;
            let mut statuses = cluster.nodes.keys().map(|node| cluster.process(*node).status());
            statuses.all(|status| {
                status.leader.is_some() && (status.committed, status.last) == (first, first)
            })
        });
        assert!(has_ended, "the nodes do not converge");
        self.results.extend(cluster.host.nodes.values().map(|node| node.applied.join(" ")));
    }
}

impl Drop for Search<'_> {
    fn drop(&mut self) {
        // Only a failure leaves a path.
        for chosen in &self.path {
            match chosen {
                Move::Deliver(Link { from, to }) => {
                    eprintln!("deliver {} {} 1", from.number(), to.number())
                }
                Move::Execute(step) => eprintln!("{step}"),
            }
        }
    }
}

fn node_of(step: &str) -> NodeId {
    let place = if step.starts_with("tick ") { 2 } else { 1 };
    let node = step.split(' ').nth(place).and_then(|word| word.parse().ok());
    node.expect("a step of a search names its node")
}

fn fingerprint<P: ListProtocol>(cluster: &ListCluster<P>) -> u64 {
    let mut out = DefaultHasher::new();
    for node in cluster.nodes.keys() {
        node_fingerprint(cluster, *node).hash(&mut out);
    }
    cluster.links.hash(&mut out);
    out.finish()
}

fn node_fingerprint<P: ListProtocol>(cluster: &ListCluster<P>, id: NodeId) -> u64 {
    let node = &cluster.nodes[&id];
    *node.fingerprint.get_or_init(|| {
        let role = node.role(RoleId::ONLY);
        let list_node = &cluster.host.nodes[&id];
        let mut out = DefaultHasher::new();
        role.process.hash_state(&mut out);
        (node.now, &role.held, &list_node.applied, list_node.is_slow).hash(&mut out);
        out.finish()
    })
}
