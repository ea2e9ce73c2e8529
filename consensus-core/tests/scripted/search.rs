//! An exhaustive search: all orders in which the links deliver, with given steps at all points.
//!
//! Each step happens once, and `a > b` are two steps of one node in this order. A message that
//! changes nothing is delivered at once, and not tried later.
//! Where nothing is left to happen, time passes, and the nodes must end with the same commands.

use std::collections::BTreeSet;

use crate::{
    cluster::{Cluster, Scripted},
    script::carry_out,
};

struct Search<'a> {
    sequences: Vec<Vec<&'a str>>,
    /// How many steps of each sequence have happened.
    done: [usize; 8],
    seen: BTreeSet<(u64, [usize; 8])>,
    results: BTreeSet<String>,
    path: Vec<Result<&'a str, (u64, u64)>>,
}

/// Returns the number of states, and the orders of commands at the ends.
pub(crate) fn search<P: Scripted>(cluster: &Cluster<P>, steps: &[&str]) -> String {
    let sequences = steps.iter().map(|step| step.split(" > ").collect()).collect();
    let mut search = Search {
        sequences,
        done: [0; 8],
        seen: BTreeSet::new(),
        results: BTreeSet::new(),
        path: Vec::new(),
    };
    search.visit(cluster.clone());
    format!("{} states, with the results {:?}", search.seen.len(), search.results)
}

impl Search<'_> {
    fn visit<P: Scripted>(&mut self, cluster: Cluster<P>) {
        if !self.seen.insert((cluster.fingerprint(), self.done)) {
            return;
        }
        let links =
            cluster.links.iter().filter(|(_, queue)| !queue.is_empty()).map(|(link, _)| *link);
        // The other nodes cannot give a node with a message on each link another choice. So its
        // next step can come first, and all ends are still reached.
        let has_all = |node: &u64| {
            links.clone().filter(|(_, to)| to == node).count() + 1 == cluster.nodes.len()
        };
        let only = cluster.nodes.keys().copied().find(has_all);
        let mut successors = Vec::new();
        for link in links.filter(|(_, to)| only.is_none_or(|node| node == *to)) {
            let mut next = cluster.clone();
            self.path.push(Err(link));
            next.deliver(link, None);
            if next.nodes[&link.1].fingerprint() == cluster.nodes[&link.1].fingerprint()
                && next.sent == cluster.sent
            {
                self.visit(next);
                self.path.pop();
                return;
            }
            successors.push((self.path.pop().unwrap(), next, self.done));
        }
        for (place, sequence) in self.sequences.iter().enumerate() {
            let Some(step) = sequence.get(self.done[place]) else { continue };
            let words = Vec::from_iter(step.split(' '));
            let node_place = if words[0] == "tick" { 2 } else { 1 };
            if only.is_none_or(|node| node.to_string() == words[node_place]) {
                let mut next = cluster.clone();
                let mut done = self.done;
                self.path.push(Ok(step));
                carry_out(&mut next, words[0], &words[1..], None);
                done[place] += 1;
                successors.push((self.path.pop().unwrap(), next, done));
            }
        }
        if successors.is_empty() {
            self.finish(cluster);
        }
        for (step, next, done) in successors {
            self.done = done;
            self.path.push(step);
            self.visit(next);
            self.path.pop();
        }
    }

    fn finish<P: Scripted>(&mut self, mut cluster: Cluster<P>) {
        let all = Vec::from_iter(cluster.nodes.keys().copied());
        let has_ended = (0..100).any(|_| {
            cluster.run(&all, 100, None);
            let first = cluster.nodes[&1].process.status().committed;
            let mut statuses = cluster.nodes.values().map(|node| node.process.status());
            statuses.all(|status| {
                status.leader.is_some() && (status.committed, status.last) == (first, first)
            })
        });
        assert!(has_ended, "the nodes do not converge");
        self.results.extend(cluster.nodes.values().map(|node| node.applied.join(" ")));
    }
}

impl Drop for Search<'_> {
    fn drop(&mut self) {
        // Only a failure leaves a path.
        for step in &self.path {
            eprintln!(
                "{}",
                step.map_or_else(|(from, to)| format!("deliver {from} {to} 1"), str::to_owned)
            );
        }
    }
}
