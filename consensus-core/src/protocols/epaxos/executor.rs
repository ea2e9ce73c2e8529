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
    /// The committed ones that no search has found blocked, and the others.
    ready: Vec<Id>,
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
    /// Its place on the stack, and the lowest place that it reaches.
    place: usize,
    lowest: usize,
    edges: std::vec::IntoIter<Id>,
}

impl Executor {
    pub(super) fn new(executed: IdSet, bugs: Bugs<Mutant>) -> Self {
        Self { known: executed, has_news: true, bugs, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn add(&mut self, id: Id, footprint: Footprint) {
        if !self.known.contains(id) {
            self.pending.insert(id, Pending { footprint, dependencies: None, wait: None });
            self.by_footprint.insert((footprint, id));
            self.note_known(id);
        }
    }

    pub(super) fn commit(&mut self, id: Id, dependencies: Vector) {
        if let Some(pending) = self.pending.get_mut(&id) {
            pending.dependencies = Some(dependencies);
            self.wake(Wait::Change(id), Wait::Change(id));
            self.ready.push(id);
        }
    }

    pub(super) fn remove(&mut self, id: Id) {
        if let Some(pending) = self.pending.remove(&id) {
            self.by_footprint.remove(&(pending.footprint, id));
            self.wake(Wait::Change(id), Wait::Change(id));
        }
        self.note_known(id);
    }

    fn note_known(&mut self, id: Id) {
        self.known.insert(id);
        self.has_news = true;
        self.wake(
            Wait::Known(Id { counter: 0, ..id }),
            Wait::Known(self.known.prefix.end(id.owner)),
        );
    }

    fn wake(&mut self, first: Wait, last: Wait) {
        for (_, id) in self.blocked.extract_if((first, Id::FIRST)..=(last, Id::LAST), |_| true) {
            self.pending.entry(id).and_modify(|it| it.wait = None);
            self.ready.push(id);
        }
    }

    /// Returns the owner's last pending instance with this footprint, up to `end`.
    fn latest(&self, footprint: Footprint, end: Id) -> Option<Id> {
        let range = (footprint, Id { counter: 0, ..end })..=(footprint, end);
        self.by_footprint.range(range).next_back().map(|(_, id)| *id)
    }

    pub(super) fn has_pending(&self, footprint: Footprint, owner: Rank) -> bool {
        self.latest(footprint, Id { owner, counter: u64::MAX }).is_some()
    }

    /// Tells whether all covered instances that interfere with a footprint are executed.
    pub(super) fn has_executed(&self, footprint: Footprint, covered: Vector) -> bool {
        self.known.prefix.covers_all(covered)
            && covered.ends().all(|end| match footprint {
                Footprint::All => self.pending.range(end.and_earlier()).next().is_none(),
                Footprint::Key(_) => {
                    [footprint, Footprint::All].iter().all(|it| self.latest(*it, end).is_none())
                }
            })
    }

    /// Returns the pending dependencies of an instance. An instance depends on the earlier ones of
    /// its owner that interfere with it, so it stands for them.
    fn edges(&self, id: Id, pending: &Pending) -> Result<Vec<Id>, Wait> {
        let dependencies = pending.dependencies.ok_or(Wait::Change(id))?;
        // The owner had executed that one before it proposed this one, so they share no component.
        let previous = || {
            self.latest(pending.footprint, Id { counter: id.counter - 1, ..id }).map(Wait::Change)
        };
        if let Some(wait) = pending.wait.or_else(previous) {
            return Err(wait);
        }
        let mut edges = Vec::new();
        for end in dependencies.ends().filter(|it| it.counter > 0) {
            if !self.known.prefix.covers(end) && !self.bugs.has(Mutant::UnknownInstanceSkipped) {
                return Err(Wait::Known(end));
            }
            let barrier = self.latest(Footprint::All, end).filter(|it| *it != id);
            edges.extend(barrier);
            if pending.footprint == Footprint::All {
                let covered = self.pending.range(end.and_earlier()).rev().map(|(id, _)| *id);
                edges.extend(covered.take_while(|it| Some(*it) != barrier));
            } else {
                edges.extend(self.latest(pending.footprint, end));
            }
        }
        Ok(edges)
    }

    /// Removes the instances that can be executed, and returns them in order.
    pub(super) fn take_components(&mut self) -> Vec<Vec<Id>> {
        let (mut components, mut stack) = (Vec::new(), Vec::new());
        while let Some(root) = self.ready.pop() {
            if let Err(wait) = self.search(root, &mut stack, &mut components) {
                for id in stack.drain(..) {
                    self.pending.entry(id).and_modify(|it| it.wait = Some(wait));
                    self.blocked.insert((wait, id));
                }
            }
        }
        components
    }

    /// After an error, `stack` has the instances that have begun to wait.
    fn search(
        &mut self,
        root: Id,
        stack: &mut Vec<Id>,
        components: &mut Vec<Vec<Id>>,
    ) -> Result<(), Wait> {
        let (mut path, mut places, mut next) = (Vec::<Frame>::new(), BTreeMap::new(), Some(root));
        loop {
            let mut reached = None;
            if let Some(id) = next {
                if let Some(pending) = self.pending.get(&id) {
                    reached = places.get(&id).copied();
                    if reached.is_none() {
                        let place = *places.entry(id).or_insert(stack.len());
                        stack.extend(
                            (pending.dependencies.is_some() && pending.wait.is_none())
                                .then_some(id),
                        );
                        path.push(Frame {
                            place,
                            lowest: place,
                            edges: self.edges(id, pending)?.into_iter(),
                        });
                    }
                }
            } else if let Some(Frame { place, lowest, .. }) = path.pop() {
                reached = Some(lowest);
                if lowest == place {
                    components.push(self.finish(stack.split_off(place)));
                }
            }
            let Some(frame) = path.last_mut() else { return Ok(()) };
            frame.lowest = reached.map_or(frame.lowest, |it| it.min(frame.lowest));
            next = frame.edges.next();
        }
    }

    /// Any fixed order is right, since all of these commands were in flight together (EPX-P07).
    /// Barriers come last, so that a snapshot has whole components.
    fn finish(&mut self, mut component: Vec<Id>) -> Vec<Id> {
        if !self.bugs.has(Mutant::ComponentUnsorted) {
            component.sort_unstable_by_key(|id| (self.pending.get(id).map(|it| it.footprint), *id));
        }
        component.iter().for_each(|it| self.remove(*it));
        component
    }
}
