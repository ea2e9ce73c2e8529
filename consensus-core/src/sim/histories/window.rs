//! The reason why a history has no order: a few operations that contradict each other.
//!
//! An operation cannot simply be left out: if a write is missing, nothing explains the reads that
//! returned its value. So the operations outside the window are *weakened*: what they returned does
//! not count, and each may have taken effect between its invocation and its end, or never. If there
//! is still no order, the operations in the window contradict each other, whatever the others did.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    history::{Moment, Operation},
    linearizability::Model,
    search::{Found, Problem, Strength},
};

/// How many of the last operations before the contradiction may be weakened. Operations that ended
/// before them count as they are: with many weakened ones, a search tries too many states.
const WEAKENED_MAX: usize = 512;
/// How many steps all searches for the smallest window may take.
const STEPS_MAX: u64 = 8_000_000;
/// How many of these steps one search may take, beyond one for each operation.
const SEARCH_STEPS_MAX: u64 = 600_000;
/// How many steps the searches for the operations around the window may take.
const CONTEXT_STEPS_MAX: u64 = 100_000;
/// The most operations that are shown around the window.
const CONTEXT_MAX: usize = 8;

/// Operations that cannot be ordered, by place in the history.
///
/// Operations outside the window are *weakened*: what they returned does not count, and each may
/// have taken effect between its invocation and its end, or never. Those in the window still have
/// no order. If the window is minimal, they have one as soon as any of them is weakened too.
///
/// Only the last 512 operations before the contradiction are weakened. Earlier ones count as they
/// are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Window {
    /// The operations, sorted by invocation.
    pub operations: Vec<usize>,
    /// Operations that help to understand the window, sorted by invocation: those that would
    /// explain it if they might have taken effect at any other time. If there are none, those
    /// around it.
    pub context: Vec<usize>,
    /// Whether each operation was shown to be needed. If not, the search for the smallest window
    /// took too many steps.
    pub minimal: bool,
}

/// A prefix of a history that has no order.
struct UnorderablePrefix<'a, M: Model> {
    problem: Problem<'a, M>,
    /// Its operations that ended, sorted by end. Nothing explains the last one.
    ended: Vec<usize>,
    /// The last of these, which may be weakened.
    droppable: BTreeSet<usize>,
    /// Operations that ended later, or never.
    open: BTreeSet<usize>,
    /// How many steps are left.
    left: u64,
}

/// Finds the smallest window of a problem that has no order.
pub(crate) fn find<M: Model>(problem: &Problem<'_, M>, steps_max: u64) -> Window {
    let Some(mut unorderable) = prefix(problem, steps_max) else { return Window::default() };
    let (mut kept, mut minimal) = unorderable.shrink();
    let around = unorderable.around();
    if !minimal && kept.len() > around.len() {
        kept = around.clone();
        minimal = false;
    }
    let mut context = if minimal { unorderable.context(&kept) } else { BTreeSet::new() };
    if context.is_empty() {
        context = around.difference(&kept).copied().collect();
    }
    let history = problem.history;
    Window {
        operations: by_invocation(history, kept),
        context: by_invocation(history, context),
        minimal,
    }
}

fn by_invocation<C, R>(history: &[Operation<C, R>], places: BTreeSet<usize>) -> Vec<usize> {
    let mut places: Vec<usize> = places.into_iter().collect();
    places.sort_by_key(|place| history.get(*place).map(|operation| operation.invoked));
    places
}

/// Finds the shortest prefix, by end of operations, that has no order.
fn prefix<'a, M: Model>(
    problem: &Problem<'a, M>,
    steps_max: u64,
) -> Option<UnorderablePrefix<'a, M>> {
    let history = problem.history;
    let operation = |place: &usize| history.get(*place);
    let mut ends: Vec<(Moment, usize)> =
        problem.places.iter().filter_map(|at| Some((operation(at)?.ended()?, *at))).collect();
    ends.sort_unstable();
    let rank: BTreeMap<usize, usize> =
        ends.iter().enumerate().map(|(rank, (_, place))| (*place, rank)).collect();
    let strength = |place: usize, length: usize| {
        let last = length.checked_sub(1).and_then(|last| ends.get(last)).map(|(end, _)| *end);
        if operation(&place).map(|operation| operation.invoked) > last {
            Strength::Absent
        } else if rank.get(&place).is_some_and(|rank| *rank < length) {
            Strength::Kept
        } else {
            Strength::Open
        }
    };
    // A history has an order only if every prefix has one. So the longest prefix with an order is
    // found by bisection. A prefix whose search takes too many steps counts as one with an order.
    let mut orderable = 0;
    let mut length = ends.len();
    while length - orderable > 1 {
        let middle = orderable + (length - orderable) / 2;
        match problem.search(|place| strength(place, middle)).run(&mut { steps_max }) {
            Found::NoOrder => length = middle,
            Found::Order | Found::GaveUp => orderable = middle,
        }
    }
    let of = |wanted: Strength| {
        let places = problem.places.iter().copied();
        places.filter(move |place| strength(*place, length) == wanted)
    };
    let open: BTreeSet<usize> = of(Strength::Open).collect();
    let places = problem.places.iter().copied();
    let places = places.filter(|place| strength(*place, length) != Strength::Absent).collect();
    let ended: Vec<usize> = ends.iter().take(length).map(|(_, place)| *place).collect();
    let droppable = ended.iter().rev().take(WEAKENED_MAX).copied().collect();
    let problem = Problem { places, ..*problem };
    (!ended.is_empty()).then_some(UnorderablePrefix {
        problem,
        ended,
        droppable,
        open,
        left: STEPS_MAX,
    })
}

impl<M: Model> UnorderablePrefix<'_, M> {
    /// Searches for an order in which only the `kept` ones of the droppable operations count, and
    /// `free` may have taken effect at any moment.
    fn search(&mut self, kept: &BTreeSet<usize>, free: Option<usize>) -> Found {
        let strength = |place: usize| {
            if self.open.contains(&place) {
                Strength::Open
            } else if free == Some(place) {
                Strength::Free
            } else if self.droppable.contains(&place) && !kept.contains(&place) {
                Strength::Weakened
            } else {
                Strength::Kept
            }
        };
        let allowed = self.left.min(SEARCH_STEPS_MAX + self.ended.len() as u64);
        let mut left = allowed;
        let found = self.problem.search(strength).run(&mut left);
        self.left -= allowed - left;
        found
    }

    /// Finds a small set of operations without an order, and whether each of them is needed.
    fn shrink(&mut self) -> (BTreeSet<usize>, bool) {
        // The operations that contradict the last one are usually near to it.
        let mut kept = self.droppable.clone();
        let mut nearest = 1;
        while nearest < self.droppable.len() {
            let near = self.ended.iter().rev().take(nearest).copied().collect();
            if self.search(&near, None) == Found::NoOrder {
                kept = near;
                break;
            }
            nearest *= 2;
        }
        // Weakening more operations never removes an order. So an operation that was needed once
        // stays needed, and one test for each operation is enough at the end.
        let mut size = kept.len().div_ceil(2);
        loop {
            let mut minimal = true;
            let before: Vec<usize> = kept.iter().copied().collect();
            for part in before.chunks(size) {
                let mut fewer = kept.clone();
                for place in part {
                    fewer.remove(place);
                }
                match self.search(&fewer, None) {
                    Found::NoOrder => kept = fewer,
                    Found::Order => {}
                    Found::GaveUp => minimal = false,
                }
            }
            if size == 1 {
                return (kept, minimal);
            }
            size = size.div_ceil(2);
        }
    }

    /// Finds the operations whose times matter: the window would have an order if one of them might
    /// have taken effect at any other moment.
    fn context(&mut self, kept: &BTreeSet<usize>) -> BTreeSet<usize> {
        self.left = CONTEXT_STEPS_MAX;
        let mut others: Vec<usize> = self.droppable.difference(kept).copied().collect();
        others.extend(&self.open);
        others.retain(|place| {
            let operation = self.problem.history.get(*place);
            operation.is_some_and(|operation| !self.problem.model.is_read(&operation.call))
        });
        // Operations that explain a result alone come first, then the latest ones.
        others.sort_by_cached_key(|place| {
            let invoked = self.problem.history.get(*place).map(|operation| operation.invoked);
            (!self.explains(*place, kept), Reverse(invoked))
        });
        let mut context = BTreeSet::new();
        for place in others {
            if context.len() == CONTEXT_MAX || self.left == 0 {
                break;
            }
            if self.search(kept, Some(place)) == Found::Order {
                context.insert(place);
            }
        }
        context
    }

    /// Tells whether the operation at `place` alone explains what one of `kept` returned.
    fn explains(&self, place: usize, kept: &BTreeSet<usize>) -> bool {
        let Problem { model, history, .. } = self.problem;
        let before = model.initial();
        let after = history.get(place).and_then(|cause| model.apply(&before, &cause.call, None));
        kept.iter().filter_map(|place| history.get(*place)).any(|effect| {
            let result = effect.returned.as_ref().map(|(_, result)| result);
            let fits = |state| model.apply(state, &effect.call, result).is_some();
            !fits(&before) && after.as_ref().is_some_and(fits)
        })
    }

    /// Returns the last operation, those that overlap it, and the one that ended last before it.
    fn around(&self) -> BTreeSet<usize> {
        let operation = |place: &usize| self.problem.history.get(*place);
        let last = self.ended.last();
        let Some(began) = last.and_then(operation).map(|operation| operation.invoked) else {
            return BTreeSet::new();
        };
        let ended = |place: &usize| operation(place).and_then(Operation::ended);
        let overlapping =
            self.problem.places.iter().filter(|at| ended(at).is_none_or(|at| at > began));
        let before = self.ended.iter().rev().find(|place| ended(place) < Some(began));
        overlapping.chain(before).copied().collect()
    }
}
