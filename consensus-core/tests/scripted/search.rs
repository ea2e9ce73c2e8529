//! An exhaustive search: all orders in which the links deliver, with given steps at all points.
//!
//! Each step happens once. `a | b` is either of two steps, and in `a > b` the second comes later.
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
    let sequences = steps.iter().map(|it| it.split(" > ").collect()).collect();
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
        let mut is_end = true;
        for (link, _) in cluster.links.iter().filter(|(_, it)| !it.is_empty()) {
            let mut next = cluster.clone();
            self.path.push(Err(*link));
            next.deliver(*link, None);
            self.visit(next);
            self.path.pop();
            is_end = false;
        }
        for place in 0..self.sequences.len() {
            let Some(&choices) = self.sequences[place].get(self.done[place]) else { continue };
            self.done[place] += 1;
            for step in choices.split(" | ") {
                let (mut next, words) = (cluster.clone(), Vec::from_iter(step.split(' ')));
                self.path.push(Ok(step));
                carry_out(&mut next, words[0], &words[1..], None);
                self.visit(next);
                self.path.pop();
            }
            self.done[place] -= 1;
            is_end = false;
        }
        if is_end {
            self.finish(cluster);
        }
    }

    fn finish<P: Scripted>(&mut self, mut cluster: Cluster<P>) {
        let all = Vec::from_iter(cluster.nodes.keys().copied());
        let has_ended = (0..100).any(|_| {
            cluster.run(&all, 100, None);
            let first = cluster.nodes[&1].process.status().committed;
            let mut statuses = cluster.nodes.values().map(|it| it.process.status());
            statuses.all(|it| it.leader.is_some() && (it.committed, it.last) == (first, first))
        });
        assert!(has_ended, "the nodes do not converge");
        self.results.extend(cluster.nodes.values().map(|it| it.applied.join(" ")));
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
