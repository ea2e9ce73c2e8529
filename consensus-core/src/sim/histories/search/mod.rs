//! The search for an order of the operations of a history.
//!
//! It walks depth first over the operations that may come next, and never twice from the same set
//! of placed operations with the same state (Lowe 2017, "Testing for Linearizability"). It gives no
//! verdict by itself: [`super::window`] runs it on histories in which some operations are weakened,
//! [`super::levels`] on reads that may take effect before they were invoked.

mod seen;

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use seen::Seen;

use super::{
    history::{Moment, Operation},
    levels::Level,
    linearizability::Model,
};

/// How many points a search remembers, of about forty bytes each. A full memory is cleared, which
/// costs steps and changes no answer.
pub const REMEMBERED_MAX: usize = 2_000_000;

/// How many points a search remembers that differ only in the optional operations that were placed.
const ALIKE_MAX: usize = 32;

/// How many of the remaining required operations [`Model::may_reach`] is called for. The next few
/// are enough, and calling it for all would cost as much as the search saves.
const LOOKED_AT_MAX: usize = 8;

/// Up to how many operations [`Model::may_tell`] and [`Model::may_show`] are called for. With more,
/// the search assumes that one of them returns true.
const OBSERVERS_MAX: usize = 512;

/// After how many steps a search checks whether it must give up.
const STEPS_AT_ONCE: u64 = 1 << 10;

/// Which operations of a history are to be ordered, and by which rules.
pub(crate) struct Problem<'a, M: Model> {
    pub(crate) model: &'a M,
    pub(crate) history: &'a [Operation<M::Call, M::Return>],
    /// The operations, as ascending places in the history.
    pub(crate) places: Vec<usize>,
    /// The level of each operation, by place. Operations beyond the end are linearizable.
    pub(crate) levels: &'a [Level],
    /// Called during a long search. The search gives up when it returns true.
    pub(crate) is_over: &'a dyn Fn() -> bool,
}

/// How strictly an operation is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strength {
    /// It took effect between its invocation and its end, and returned what it did.
    Kept,
    /// It may have taken effect between its invocation and its end.
    Weakened,
    /// It may take effect at any moment after its invocation.
    Open,
    /// It may take effect at any moment.
    Free,
    /// It is left out.
    Absent,
}

/// The result of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Order,
    NoOrder,
    GaveUp,
}

/// An operation that an order must contain.
struct Required {
    place: usize,
    /// The first moment at which it may take effect.
    from: Moment,
    ended: Moment,
    is_read: bool,
    /// Whether its effect shows in no result.
    is_invisible: bool,
    /// The operations that must come before it whatever their moments are, as positions in
    /// `required`.
    after: Vec<usize>,
    hash: u128,
}

/// An operation that an order may contain.
struct Optional {
    place: usize,
    from: Moment,
    /// The last moment at which it may take effect.
    until: Option<Moment>,
}

/// An operation that may come next, by its position in `required` or `optional`.
#[derive(Clone, Copy)]
enum Candidate {
    Required(usize),
    Optional(usize),
}

/// A point of the search: a state, after some operations were placed.
struct Point<S> {
    state: Rc<S>,
    /// Whether a later operation might tell the state from others.
    is_distinguishable: bool,
    /// The latest of the moments from which the placed operations may take effect.
    latest: Moment,
    /// The operation that was placed last.
    placed: Option<Candidate>,
    /// The operations that may come next, and how many of them were tried.
    candidates: Vec<Candidate>,
    tried: usize,
}

/// A search for an order.
pub(crate) struct Search<'a, M: Model> {
    model: &'a M,
    is_over: &'a dyn Fn() -> bool,
    history: &'a [Operation<M::Call, M::Return>],
    /// Sorted by the first moment.
    required: Vec<Required>,
    optional: Vec<Optional>,
    /// The last moments of the optional operations, ascending.
    untils: Vec<Moment>,
    /// The required operations that are not placed.
    open: BTreeSet<usize>,
    /// The optional operations that are placed.
    taken: BTreeSet<usize>,
    /// Combines the hashes of the required operations that are placed.
    hash: u128,
}

impl<'a, M: Model> Problem<'a, M> {
    /// Makes the problem of ordering a whole history.
    pub(crate) fn new(model: &'a M, history: &'a [Operation<M::Call, M::Return>]) -> Self {
        let places = (0..history.len()).collect();
        Self { model, history, places, levels: &[], is_over: &|| false }
    }

    /// Returns the level of the operation at `place`.
    fn level(&self, place: usize) -> Level {
        self.levels.get(place).copied().unwrap_or(Level::Linearizable)
    }

    /// Prepares the search for an order. `strength` returns how strictly each operation is checked.
    pub(crate) fn search(&self, strength: impl Fn(usize) -> Strength) -> Search<'a, M> {
        let mut required = Vec::new();
        let mut optional = Vec::new();
        for &place in &self.places {
            let Some(operation) = self.history.get(place) else { continue };
            let invoked = operation.invoked;
            let is_read = self.model.is_read(&operation.call);
            let hash = twox_hash::XxHash3_128::oneshot(&(place as u64).to_le_bytes());
            let (from, until) = match (strength(place), operation.ended()) {
                (Strength::Absent, _) => continue,
                (Strength::Kept, Some(ended)) => {
                    let from = match self.level(place) {
                        Level::Linearizable => invoked,
                        Level::Session | Level::Stale { since: None } => Moment(0),
                        Level::Stale { since: Some(since) } => since.min(invoked),
                    };
                    let after = Vec::new();
                    let is_invisible = false;
                    required.push(Required {
                        place,
                        from,
                        ended,
                        is_read,
                        is_invisible,
                        after,
                        hash,
                    });
                    continue;
                }
                (Strength::Weakened, until) => (invoked, until),
                (Strength::Kept, None) | (Strength::Open, _) => (invoked, None),
                (Strength::Free, _) => (Moment(0), None),
            };
            // A read whose result is not checked cannot change anything.
            if !is_read {
                optional.push(Optional { place, from, until });
            }
        }
        required.sort_by_key(|operation| (operation.from, operation.place));
        optional.sort_by_key(|operation| (operation.from, operation.place));
        self.set_session_order(&mut required);
        self.mark_invisible(&mut required, &optional);
        let mut untils: Vec<_> = optional.iter().filter_map(|operation| operation.until).collect();
        untils.sort_unstable();
        Search {
            model: self.model,
            is_over: self.is_over,
            history: self.history,
            open: (0..required.len()).collect(),
            taken: BTreeSet::new(),
            required,
            optional,
            untils,
            hash: 0,
        }
    }

    /// Marks the operations whose effects show in no result.
    fn mark_invisible(&self, required: &mut [Required], optional: &[Optional]) {
        if required.len() + optional.len() > OBSERVERS_MAX {
            return;
        }
        let others = required.iter().map(|candidate| (candidate.place, true));
        let others: Vec<_> =
            others.chain(optional.iter().map(|candidate| (candidate.place, false))).collect();
        for write in required.iter_mut().filter(|write| !write.is_read) {
            let Some(operation) = self.history.get(write.place) else { continue };
            write.is_invisible = !others.iter().any(|(place, is_known)| {
                self.history.get(*place).is_some_and(|other| {
                    let returned = if *is_known { other.returned.as_ref() } else { None };
                    let returned = returned.map(|(_, result)| result);
                    self.model.may_show(&operation.call, &other.call, returned)
                })
            });
        }
    }

    /// Sets the operations that each session read must follow: all that its process has completed.
    fn set_session_order(&self, required: &mut [Required]) {
        /// The operations that the next read of a session must follow. All others that its process
        /// has completed come before these anyway.
        #[derive(Default)]
        struct Completed {
            /// The last linearizable operation. By real time, operations that ended before it come
            /// before it.
            linearizable: Option<usize>,
            /// The weaker reads after that one, from the last session read on.
            reads: Vec<usize>,
        }

        if self.levels.is_empty() {
            return;
        }
        let mut by_invocation: Vec<(Moment, u64, usize)> = required
            .iter()
            .enumerate()
            .filter_map(|(at, required)| {
                let operation = self.history.get(required.place)?;
                Some((operation.invoked, operation.process, at))
            })
            .collect();
        by_invocation.sort_unstable();
        let mut processes = BTreeMap::<u64, Completed>::new();
        for (_, process, at) in by_invocation {
            let Some(required) = required.get_mut(at) else { continue };
            let completed = processes.entry(process).or_default();
            match self.level(required.place) {
                Level::Linearizable => {
                    *completed = Completed { linearizable: Some(at), reads: Vec::new() };
                }
                Level::Stale { .. } => completed.reads.push(at),
                Level::Session => {
                    required.after = std::mem::replace(&mut completed.reads, vec![at]);
                    required.after.extend(completed.linearizable);
                }
            }
        }
    }
}

impl<M: Model> Search<'_, M> {
    /// Searches until an order is found, no order is left to try, or `left` steps are used.
    pub(crate) fn run(mut self, left: &mut u64) -> Found {
        let mut seen = Seen::default();
        let mut steps = 0_u64;
        let initial = Rc::new(self.model.initial());
        let mut path = vec![self.point(initial, true, Moment(0), None)];
        while let Some((point, before)) = path.split_last_mut() {
            if self.open.is_empty() {
                return Found::Order;
            }
            let Some(candidate) = point.candidates.get(point.tried).copied() else {
                if let Some(placed) = path.pop().and_then(|point| point.placed) {
                    self.take_back(placed);
                }
                continue;
            };
            point.tried += 1;
            let Some(fewer) = left.checked_sub(1) else { return Found::GaveUp };
            *left = fewer;
            if steps.is_multiple_of(STEPS_AT_ONCE) && (self.is_over)() {
                return Found::GaveUp;
            }
            steps += 1;
            let Some((state, latest)) = self.place(point, candidate) else { continue };
            if self.makes_previous_redundant(point, before.last(), candidate, &state) {
                self.take_back(candidate);
                continue;
            }
            let is_distinguishable = self.is_distinguishable(&state);
            if self.skips_alternatives(point, candidate, is_distinguishable) {
                point.candidates.truncate(point.tried);
            }
            if seen.adds(&self, &state, is_distinguishable, latest) {
                path.push(self.point(state, is_distinguishable, latest, Some(candidate)));
            } else {
                self.take_back(candidate);
            }
        }
        Found::NoOrder
    }

    /// Places an operation after `point`, if it could have taken effect there. Returns the new
    /// state, and the new `latest`.
    fn place(
        &mut self,
        point: &Point<M::State>,
        candidate: Candidate,
    ) -> Option<(Rc<M::State>, Moment)> {
        match candidate {
            Candidate::Required(at) => {
                let required = self.required.get(at)?;
                let operation = self.history.get(required.place)?;
                let result = operation.returned.as_ref().map(|(_, result)| result);
                let state = self.model.apply(&point.state, &operation.call, result)?;
                self.open.remove(&at);
                self.hash ^= required.hash;
                // A read does not change the state, so the state is shared.
                let state = if required.is_read { Rc::clone(&point.state) } else { Rc::new(state) };
                Some((state, point.latest.max(required.from)))
            }
            Candidate::Optional(at) => {
                let optional = self.optional.get(at)?;
                let operation = self.history.get(optional.place)?;
                let state = self.model.apply(&point.state, &operation.call, None)?;
                // An optional operation is skipped if it has no effect, if its effect cannot be
                // seen, or if the required operations cannot follow.
                if self.model.digest(&state) == self.model.digest(&point.state)
                    || !self.can_continue(&state)
                    || !self.is_distinguishable(&state)
                {
                    return None;
                }
                self.taken.insert(at);
                Some((Rc::new(state), point.latest.max(optional.from)))
            }
        }
    }

    /// Tells whether `candidate` leads to the same `state` without the optional operation that was
    /// placed just before it. Then that operation explains nothing, and the order without it is
    /// tried separately.
    fn makes_previous_redundant(
        &self,
        point: &Point<M::State>,
        before: Option<&Point<M::State>>,
        candidate: Candidate,
        state: &M::State,
    ) -> bool {
        let (Some(Candidate::Optional(_)), Some(before)) = (point.placed, before) else {
            return false;
        };
        let place = match candidate {
            Candidate::Required(at) => self.required.get(at).map(|required| required.place),
            Candidate::Optional(at) => self.optional.get(at).map(|optional| optional.place),
        };
        let Some(operation) = place.and_then(|place| self.history.get(place)) else { return false };
        let result = match candidate {
            Candidate::Required(_) => operation.returned.as_ref().map(|(_, result)| result),
            Candidate::Optional(_) => None,
        };
        let without = self.model.apply(&before.state, &operation.call, result);
        without.is_some_and(|without| self.model.digest(&without) == self.model.digest(state))
    }

    /// Tells whether a later operation might tell `state` from others.
    fn is_distinguishable(&self, state: &M::State) -> bool {
        if self.open.len() + self.optional.len() > OBSERVERS_MAX {
            return true;
        }
        let tells = |place: usize, is_known: bool| {
            self.history.get(place).is_some_and(|operation| {
                let returned = if is_known { operation.returned.as_ref() } else { None };
                self.model.may_tell(state, &operation.call, returned.map(|(_, result)| result))
            })
        };
        let mut required = self.open.iter().filter_map(|at| self.required.get(*at));
        let mut optional = self.optional.iter().enumerate();
        required.any(|required| tells(required.place, true))
            || optional
                .any(|(at, candidate)| !self.taken.contains(&at) && tells(candidate.place, false))
    }

    /// Undoes [`Search::place`].
    fn take_back(&mut self, candidate: Candidate) {
        match candidate {
            Candidate::Required(at) => {
                self.open.insert(at);
                self.hash ^= self.required.get(at).map_or(0, |required| required.hash);
            }
            Candidate::Optional(at) => {
                self.taken.remove(&at);
            }
        }
    }

    /// Tells whether the alternatives to `candidate`, which was just placed, can be skipped.
    ///
    /// A read that fits does not change the state. So every operation that might come before it may
    /// also come after it, except an optional operation whose last moment passes with the read. The
    /// same is true of an operation whose effect shows in no result, between two states that no
    /// later call tells from others.
    fn skips_alternatives(
        &self,
        point: &Point<M::State>,
        candidate: Candidate,
        is_distinguishable: bool,
    ) -> bool {
        let latest = point.latest;
        match candidate {
            Candidate::Required(at) => self.required.get(at).is_some_and(|required| {
                let passed = |moment| self.passed(latest.max(moment));
                let is_unseen =
                    required.is_invisible && !point.is_distinguishable && !is_distinguishable;
                (required.is_read || is_unseen) && passed(required.from) == passed(latest)
            }),
            Candidate::Optional(_) => false,
        }
    }

    /// Counts the optional operations whose last moment was before `latest`.
    fn passed(&self, latest: Moment) -> usize {
        self.untils.partition_point(|until| *until < latest)
    }

    /// Tells whether the next required operations can follow `state`, as far as the model knows.
    fn can_continue(&self, state: &M::State) -> bool {
        let next = self.open.iter().take(LOOKED_AT_MAX);
        let next = next.filter_map(|at| self.history.get(self.required.get(*at)?.place));
        next.filter_map(|operation| Some((&operation.call, &operation.returned.as_ref()?.1)))
            .all(|(call, returned)| self.model.may_reach(state, call, returned))
    }

    /// Makes a point. An operation may come next only if it may take effect before the first end of
    /// an operation that is not placed.
    fn point(
        &self,
        state: Rc<M::State>,
        is_distinguishable: bool,
        latest: Moment,
        placed: Option<Candidate>,
    ) -> Point<M::State> {
        let mut open = Vec::new();
        let mut first_end = None::<Moment>;
        for &at in &self.open {
            let Some(required) = self.required.get(at) else { continue };
            if first_end.is_some_and(|end| required.from > end) {
                break;
            }
            first_end = Some(first_end.map_or(required.ended, |end| end.min(required.ended)));
            let skips_alternatives =
                required.is_read || required.is_invisible && !is_distinguishable;
            open.push((!skips_alternatives, required.ended, at));
        }
        open.retain(|(_, _, at)| {
            self.required.get(*at).is_some_and(|required| {
                Some(required.from) <= first_end
                    && required.after.iter().all(|before| !self.open.contains(before))
            })
        });
        // First the operations for which `skips_alternatives` is true. Then the ones that ended
        // first, which most likely took effect first.
        open.sort_unstable();
        let optional = self.optional.iter().enumerate();
        let optional = optional
            .take_while(|(_, optional)| Some(optional.from) <= first_end)
            .filter(|(at, optional)| {
                optional.until.is_none_or(|until| until >= latest) && !self.taken.contains(at)
            })
            .map(|(at, _)| Candidate::Optional(at))
            // The last optional operation comes first, since it skips the most others. `seen` then
            // rules out the ways that place more of them and lead nowhere new.
            .collect::<Vec<_>>()
            .into_iter()
            .rev();
        let required = open.iter().map(|(_, _, at)| Candidate::Required(*at));
        let candidates = required.chain(optional).collect();
        Point { state, is_distinguishable, latest, placed, candidates, tried: 0 }
    }

    /// Returns the last moment of an optional operation; `None` if it has none.
    fn until(&self, at: usize) -> Option<Moment> {
        self.optional.get(at)?.until
    }
}
