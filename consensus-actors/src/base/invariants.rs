//! Decides whether a node checks its invariants. A node in production never does.

use std::fmt::Debug;

use consensus_core::internal::{Checked, Checks, assert_holds};

use super::simulation::hooks;

/// Returns the checks that run on this thread. Without the feature `simulation`, it is a constant.
#[inline]
pub(crate) fn checks() -> Option<Checks> {
    // This crate's unit tests, which include the search over whole nodes, run only our programs.
    if cfg!(test) { Some(Checks::CorrectProgram) } else { hooks().map(|_| Checks::AnyProgram) }
}

/// Runs a check if the node is simulated, and panics if it fails. `place` is for the report.
#[inline]
#[track_caller]
pub(crate) fn assert_if_simulated(place: &dyn Debug, check: impl FnOnce() -> Checked) {
    if checks().is_some() {
        assert_holds(check(), place);
    }
}
