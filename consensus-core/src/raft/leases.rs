//! The check that leases are disjoint: while one is valid, no replica leads a later term
//! (dissertation 6.4.1).

use super::{invariants::Violation, message::Term};
use crate::{members::NodeId, sorted::SortedMap, time::Time};

/// The leases that replicas hold, by one clock for all replicas.
#[derive(Clone, Debug, Default)]
pub(super) struct Leases(SortedMap<NodeId, (Term, Time)>);

impl Leases {
    /// Notes until when a replica in `term` answers reads from its lease, if it has one.
    pub(super) fn note(&mut self, node: NodeId, term: Term, until: Option<Time>) {
        match until {
            Some(until) => self.0.insert(node, (term, until)),
            None => self.0.remove(&node),
        };
    }

    /// Checks the leases that are valid beyond `now` against the current leaders.
    pub(super) fn check(
        &self,
        now: Time,
        leaders: impl Iterator<Item = (NodeId, Term)> + Clone,
    ) -> Result<(), Violation> {
        for (holder, (term, until)) in &self.0 {
            if *until <= now {
                continue;
            }
            if let Some((leader, later)) = leaders.clone().find(|(_, later)| later > term) {
                let (holder, term) = (*holder, *term);
                return Err(Violation::LeaseOverlap { holder, term, leader, later });
            }
        }
        Ok(())
    }
}
