//! Histories in which some reads were promised less than linearizability.
//!
//! Writes, and reads at [`Level::Linearizable`], have one order that fits real time (Herlihy and
//! Wing 1990, "Linearizability: A Correctness Condition for Concurrent Objects"). A weaker read
//! sees a state of that order too, but that state may be older than the invocation:
//!
//! * at [`Level::Session`], the state is no older than what the read's own process has completed:
//!   the process reads its writes, and its reads are monotonic (Terry et al. 1994, "Session
//!   Guarantees for Weakly Consistent Replicated Data");
//! * at [`Level::Stale`], the state was current at some moment from `since` on.
//!
//! No read sees an operation that was invoked after the read had returned. So a weaker read is one
//! that may take effect before it was invoked. The search is that of [`super::linearizability`]
//! with other bounds: it is as exact, and a window means the same.
//!
//! Sessions are judged over the whole of a history. If a history is checked key by key, each key
//! has its own sessions, as in Terry et al., where a read concerns the writes relevant to it.

use super::{
    history::{Moment, Operation},
    linearizability::{Model, Verdict, check_problem},
    search::Problem,
};

/// The guarantee that an operation is checked against.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// It took effect between its invocation and its end. Every operation that is not a read is
    /// held to this.
    #[default]
    Linearizable,
    /// It read a state that holds every write that its process had completed, and that is no older
    /// than what its process had read, at whatever level.
    Session,
    /// It read a state that was current at some moment between `since` and its end. Without
    /// `since`, any earlier state will do.
    Stale {
        /// The moment. The caller converts it from a time of the clock.
        since: Option<Moment>,
    },
}

/// The reason why levels do not fit a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LevelError {
    /// There is not one level for each operation.
    #[error("there are {levels} levels for {operations} operations")]
    Count {
        /// How many levels there are.
        levels: usize,
        /// How many operations there are.
        operations: usize,
    },
    /// An operation that may change the state has a level for reads.
    #[error("operation {place} is not a read, so it must be linearizable")]
    NotARead {
        /// Its place in the history.
        place: usize,
    },
}

/// Checks `history` against `model`, each operation at the level at its place in `levels`. Gives up
/// after `steps_max` applications of the model.
///
/// # Errors
/// [`LevelError`] if there is not one level for each operation, or if an operation that is not a
/// read by [`Model::is_read`] has a level for reads.
pub fn check<M: Model>(
    model: &M,
    history: &[Operation<M::Call, M::Return>],
    levels: &[Level],
    steps_max: u64,
) -> Result<Verdict, LevelError> {
    check_until(model, history, levels, steps_max, &|| false)
}

/// Checks as [`check`] does, and gives up as soon as `is_over` returns true. It is called every few
/// milliseconds. If the history is known by then to have no order, that is still returned, but the
/// window may be larger than needed.
///
/// # Errors
/// As [`check`].
pub fn check_until<M: Model>(
    model: &M,
    history: &[Operation<M::Call, M::Return>],
    levels: &[Level],
    steps_max: u64,
    is_over: &dyn Fn() -> bool,
) -> Result<Verdict, LevelError> {
    if levels.len() != history.len() {
        let levels = levels.len();
        let operations = history.len();
        return Err(LevelError::Count { levels, operations });
    }
    let wrong = history.iter().zip(levels).position(|(operation, level)| {
        *level != Level::Linearizable && !model.is_read(&operation.call)
    });
    if let Some(place) = wrong {
        return Err(LevelError::NotARead { place });
    }
    let problem = Problem { levels, is_over, ..Problem::new(model, history) };
    Ok(check_problem(&problem, steps_max))
}
