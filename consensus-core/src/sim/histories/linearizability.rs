//! Whether a history can be explained by operations that took effect one at a time, each between
//! its invocation and its end.
//!
//! The search is Wing and Gong's ("Testing and Verifying Concurrent Objects", 1993) with Lowe's
//! memoization ("Testing for Linearizability", 2017): a depth-first walk over the operations that
//! may come next, which never visits the same set of operations with the same state twice. A
//! history over independent keys is checked key by key (Herlihy and Wing 1990: linearizability is
//! local).
//!
//! Operations of unknown outcome may take effect at any moment after their invocation, or never. So
//! the search is complete when all operations that returned are placed.
//!
//! Reads may be checked at weaker levels ([`super::levels`]), and a history may be divided by key
//! ([`super::partition`]).

use super::{
    history::Operation,
    search::{Found, Problem, Strength},
    window::{self, Window},
};

/// A sequential object that histories are checked against.
pub trait Model {
    /// Its state.
    type State: Clone;
    /// A call.
    type Call;
    /// The result of a call.
    type Return;

    /// Returns the state before the first operation.
    fn initial(&self) -> Self::State;

    /// Applies `call`. Returns `None` if the call could not have returned `returned` in this state.
    /// If `returned` is `None`, the result is unknown, and every result is possible.
    fn apply(
        &self,
        state: &Self::State,
        call: &Self::Call,
        returned: Option<&Self::Return>,
    ) -> Option<Self::State>;

    /// Returns a digest of the state. Equal states have equal digests. Different states have
    /// different digests, except with negligible probability.
    fn digest(&self, state: &Self::State) -> u128;

    /// Tells whether `call` never changes any state. The search places a read as soon as it fits,
    /// and tries no other place for it. `false` is always correct.
    fn is_read(&self, call: &Self::Call) -> bool {
        let _ = call;
        false
    }

    /// Tells whether some calls might lead from `state` to a state in which `call` returns
    /// `returned`. If not, the search does not continue from `state`. `true` is always correct.
    fn may_reach(&self, state: &Self::State, call: &Self::Call, returned: &Self::Return) -> bool {
        let _ = (state, call, returned);
        true
    }

    /// Tells whether `call` might tell `state` from other states, at once or after more calls.
    /// `returned` is its result, if that is known. States that no call can tell from others count
    /// as one, and an operation of unknown outcome that leads to such a state is left out. `true`
    /// is always correct.
    fn may_tell(
        &self,
        state: &Self::State,
        call: &Self::Call,
        returned: Option<&Self::Return>,
    ) -> bool {
        let _ = (state, call, returned);
        true
    }

    /// Tells whether the effect of `call` might show in the result of `other`, however many calls
    /// are between them. `returned` is that result, if it is known. If the effect shows in no
    /// result, one place of `call` is as good as any other. `true` is always correct.
    fn may_show(
        &self,
        call: &Self::Call,
        other: &Self::Call,
        returned: Option<&Self::Return>,
    ) -> bool {
        let _ = (call, other, returned);
        true
    }
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The history is linearizable.
    Linearizable,
    /// The history is not linearizable.
    NotLinearizable {
        /// The operations that contradict each other.
        window: Window,
    },
    /// The search was given up after too many steps. Count it as a failure.
    Unknown,
}

/// Checks `history` against `model`, giving up after `steps_max` applications of the model.
///
/// The steps bound the time. The memory is bounded by [`crate::sim::REMEMBERED_MAX`] points that
/// the search remembers, and by one state for each operation that is placed.
pub fn check<M: Model>(
    model: &M,
    history: &[Operation<M::Call, M::Return>],
    steps_max: u64,
) -> Verdict {
    check_problem(&Problem::new(model, history), steps_max)
}

/// Checks the operations of a problem. If they have no order, also finds the window.
pub(crate) fn check_problem<M: Model>(problem: &Problem<'_, M>, steps_max: u64) -> Verdict {
    match problem.search(|_| Strength::Kept).run(&mut { steps_max }) {
        Found::Order => Verdict::Linearizable,
        Found::GaveUp => Verdict::Unknown,
        Found::NoOrder => Verdict::NotLinearizable { window: window::find(problem, steps_max) },
    }
}
