//! The order of execution: the strongly connected components of the dependency graph, dependencies
//! first.
//!
//! The search is Tarjan's, without recursion. Where it meets an instance that is not committed, it
//! ends, and notes what its instances wait for (EPX-P10).

use std::collections::{BTreeMap, BTreeSet};

use super::{
    instance::{Footprint, Id, IdSet, Rank, Vector},
    mutant::Mutant,
};
use crate::base::bug_switch::Bugs;

#[derive(Clone, Debug, Default)]
pub(super) struct Executor {
    /// The instances whose footprints are known, or that are Nops.
    known: IdSet,
    /// Those that are not executed.
    pending: BTreeMap<Id, Pending>,
    by_footprint: BTreeSet<(Footprint, Id)>,
    /// The committed instances that no search has found blocked.
    ready: Vec<Id>,
    /// The other committed instances, ordered by what they wait for.
    blocked: BTreeSet<(Wait, Id)>,
    /// Whether an instance has become known or was removed, for reads.
    pub(super) has_news: bool,
    bugs: Bugs<Mutant>,
}

#[derive(Clone, Debug)]
struct Pending {
    footprint: Footprint,
    /// `None` until it is committed.
    dependencies: Option<Vector>,
    wait: Option<Wait>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Wait {
    /// Until this instance is committed or executed.
    Change(Id),
    /// Until all instances of this owner up to this one are known.
    Known(Id),
}

/// An instance on the path of the search.
struct Frame {
    /// Its place on the stack.
    place: usize,
    /// The lowest place on the stack that it reaches through its dependencies.
    lowest: usize,
    /// The dependencies that the search has not followed yet.
    edges: std::vec::IntoIter<Id>,
}

impl Executor {
    pub(super) fn new(executed: IdSet, bugs: Bugs<Mutant>) -> Self {
        Self { known: executed, has_news: true, bugs, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Notes the footprint of a new instance, which is pending until it is removed.
    pub(super) fn add(&mut self, id: Id, footprint: Footprint) {
        if !self.known.contains(id) {
            self.pending.insert(id, Pending { footprint, dependencies: None, wait: None });
            self.by_footprint.insert((footprint, id));
            self.note_known(id);
        }
    }

    /// Notes the final dependencies of an instance, so that the next search may execute it.
    pub(super) fn commit(&mut self, id: Id, dependencies: Vector) {
        if let Some(pending) = self.pending.get_mut(&id) {
            pending.dependencies = Some(dependencies);
            self.wake(Wait::Change(id), Wait::Change(id));
            self.ready.push(id);
        }
    }

    /// Removes an instance that is executed or a Nop, and wakes those that wait for it.
    pub(super) fn remove(&mut self, id: Id) {
        if let Some(pending) = self.pending.remove(&id) {
            self.by_footprint.remove(&(pending.footprint, id));
            self.wake(Wait::Change(id), Wait::Change(id));
        }
        self.note_known(id);
    }

    /// Marks an instance as known, and wakes those that wait for the gap that it closes.
    fn note_known(&mut self, id: Id) {
        self.known.insert(id);
        self.has_news = true;
        self.wake(
            Wait::Known(Id { counter: 0, ..id }),
            Wait::Known(self.known.prefix.end(id.owner)),
        );
    }

    /// Makes all instances ready whose wait is between `first` and `last`, both included.
    fn wake(&mut self, first: Wait, last: Wait) {
        let waiters = (first, Id::FIRST)..=(last, Id::LAST);
        for (_, id) in self.blocked.extract_if(waiters, |_| true) {
            if let Some(pending) = self.pending.get_mut(&id) {
                pending.wait = None;
            }
            self.ready.push(id);
        }
    }

    /// Returns the last pending instance with this footprint, of `end`'s owner and up to `end`.
    fn latest(&self, footprint: Footprint, end: Id) -> Option<Id> {
        let candidates = (footprint, Id { counter: 0, ..end })..=(footprint, end);
        self.by_footprint.range(candidates).next_back().map(|(_, id)| *id)
    }

    pub(super) fn has_pending(&self, footprint: Footprint, owner: Rank) -> bool {
        self.latest(footprint, Id { owner, counter: u64::MAX }).is_some()
    }

    /// Tells whether all covered instances that interfere with a footprint are executed.
    ///
    /// A read waits for this. One of a key is held up by pending instances of that key and by
    /// barriers, and one of the whole state by any pending instance.
    pub(super) fn has_executed(&self, footprint: Footprint, covered: Vector) -> bool {
        let has_pending_upto = |end: Id| match footprint {
            Footprint::All => self.pending.range(end.and_earlier()).next().is_some(),
            Footprint::Key(_) => {
                self.latest(footprint, end).is_some() || self.latest(Footprint::All, end).is_some()
            }
        };
        // An unknown instance may have any footprint.
        self.known.prefix.covers_all(covered) && !covered.ends().any(has_pending_upto)
    }

    /// Returns the pending dependencies of an instance, or what it must wait for first.
    ///
    /// An instance depends on the earlier ones of its owner that interfere with it. So an edge to
    /// the latest one stands for edges to them all.
    fn edges(&self, id: Id, pending: &Pending) -> Result<Vec<Id>, Wait> {
        // Its dependencies are not final until it is committed.
        let Some(dependencies) = pending.dependencies else { return Err(Wait::Change(id)) };
        // An earlier search has found it blocked, so all that depend on it wait for the same thing.
        if let Some(wait) = pending.wait {
            return Err(wait);
        }
        // The owner had executed its previous instance with this footprint before it proposed this
        // one, so the two share no component.
        if let Some(previous) = self.latest(pending.footprint, Id { counter: id.counter - 1, ..id })
        {
            return Err(Wait::Change(previous));
        }
        let mut edges = Vec::new();
        for end in dependencies.ends().filter(|end| end.counter > 0) {
            // A covered instance whose footprint is unknown may interfere (EPX-P15).
            if !self.known.prefix.covers(end) && !self.bugs.has(Mutant::UnknownInstanceSkipped) {
                return Err(Wait::Known(end));
            }
            let barrier = self.latest(Footprint::All, end).filter(|barrier| *barrier != id);
            edges.extend(barrier);
            if pending.footprint == Footprint::All {
                // A barrier depends on each instance after that owner's last barrier.
                let newest_first = self.pending.range(end.and_earlier()).rev().map(|(id, _)| *id);
                edges.extend(newest_first.take_while(|covered| Some(*covered) != barrier));
            } else {
                edges.extend(self.latest(pending.footprint, end));
            }
        }
        Ok(edges)
    }

    /// Removes the instances that can be executed, and returns their components in the order of
    /// execution. Instances whose search fails are filed under what they wait for, so that they are
    /// not searched again until `wake` reports that event.
    pub(super) fn take_components(&mut self) -> Vec<Vec<Id>> {
        let mut components = Vec::new();
        let mut stack = Vec::new();
        while let Some(root) = self.ready.pop() {
            if let Err(wait) = self.search(root, &mut stack, &mut components) {
                for id in stack.drain(..) {
                    if let Some(pending) = self.pending.get_mut(&id) {
                        pending.wait = Some(wait);
                    }
                    self.blocked.insert((wait, id));
                }
            }
        }
        components
    }

    /// Searches depth first from `root`, and moves each complete component to `components`.
    ///
    /// It fails at the first instance that must wait. `stack` then has the instances that have
    /// begun to wait for the same thing.
    fn search(
        &mut self,
        root: Id,
        stack: &mut Vec<Id>,
        components: &mut Vec<Vec<Id>>,
    ) -> Result<(), Wait> {
        let mut path = Vec::<Frame>::new();
        let mut places = BTreeMap::new();
        let mut next_edge = Some(root);
        loop {
            // The place on the stack that this turn finds reachable from the end of the path.
            let mut reached = None;
            if let Some(id) = next_edge {
                // An instance that is no longer pending is in an earlier component.
                if let Some(pending) = self.pending.get(&id) {
                    if let Some(&place) = places.get(&id) {
                        reached = Some(place);
                    } else {
                        places.insert(id, stack.len());
                        path.push(self.enter(id, pending, stack)?);
                    }
                }
            } else if let Some(Frame { place, lowest, .. }) = path.pop() {
                // All edges of this instance were followed. If it reaches nothing below itself, it
                // forms a component with the instances above it.
                reached = Some(lowest);
                if lowest == place {
                    components.push(self.finish(stack.split_off(place)));
                }
            }
            let Some(frame) = path.last_mut() else { return Ok(()) };
            if let Some(place) = reached {
                frame.lowest = frame.lowest.min(place);
            }
            next_edge = frame.edges.next();
        }
    }

    /// Puts an instance on the stack of the search. Returns its frame, with the dependencies to
    /// visit next, or what it must wait for, which ends the search. The instance is pushed first,
    /// so that `take_components` then files it under that wait, to be searched again afterwards.
    fn enter(&self, id: Id, pending: &Pending, stack: &mut Vec<Id>) -> Result<Frame, Wait> {
        let place = stack.len();
        // An uncommitted instance is searched anyway at its commit, and a blocked one is filed
        // already. `edges` fails for both, and they stay off the stack.
        let can_be_blocked = pending.dependencies.is_some() && pending.wait.is_none();
        if can_be_blocked {
            stack.push(id);
        }
        let edges = self.edges(id, pending)?;
        Ok(Frame { place, lowest: place, edges: edges.into_iter() })
    }

    /// Removes the instances of a component, and returns them in the order of execution.
    ///
    /// Any fixed order is right, since all of these commands were in flight together (EPX-P07).
    /// Barriers come last, so that a snapshot has whole components.
    fn finish(&mut self, mut component: Vec<Id>) -> Vec<Id> {
        let footprint_of = |id: &Id| self.pending.get(id).map(|pending| pending.footprint);
        component.sort_unstable_by_key(|id| (footprint_of(id), *id));
        for id in &component {
            self.remove(*id);
        }
        component
    }
}
