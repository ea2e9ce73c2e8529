//! The result of a check of invariants. Only simulations and tests run such checks.
//!
//! A check must not change a run. So it reads no row, touches no cache, and logs nothing.

use std::fmt::Debug;

/// An invariant that does not hold.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the framework's invariant \"{rule}\" does not hold for {subject}")]
pub struct Violation {
    /// What should be true.
    pub rule: &'static str,
    subject: String,
}

/// The result of a check: the first invariant that does not hold, if there is one.
pub type Checked = Result<(), Violation>;

/// Checks one rule. `subject` is the value that a report shows.
///
/// # Errors
/// If the rule does not hold.
#[inline]
pub fn require(holds: bool, rule: &'static str, subject: &dyn Debug) -> Checked {
    if holds { Ok(()) } else { Err(violation(rule, subject)) }
}

#[cold]
fn violation(rule: &'static str, subject: &dyn Debug) -> Violation {
    Violation { rule, subject: format!("{subject:?}") }
}

/// Fails the simulation if a check has failed. `place` says where the check ran.
///
/// # Panics
/// If `checked` is an error. Each simulator reports a panic as the failure of its run.
#[track_caller]
#[allow(clippy::panic, reason = "it is an assertion")]
pub fn assert_holds(checked: Checked, place: &dyn Debug) {
    if let Err(violation) = checked {
        panic!("{violation}, in {place:?}");
    }
}

/// A part of a rule's text, and a change that breaks this rule.
#[cfg(test)]
pub(crate) type Damage<T> = (&'static str, fn(&mut T));

/// Asserts that an intact value passes a check, and that each damage breaks the rule that it names.
#[cfg(test)]
pub(crate) fn assert_each_is_found<T>(
    intact: impl Fn() -> T,
    check: impl Fn(&T) -> Checked,
    damages: &[Damage<T>],
) {
    assert_eq!(check(&intact()), Ok(()));
    for (rule, damage) in damages {
        let mut value = intact();
        damage(&mut value);
        let violation = check(&value).expect_err(rule);
        assert!(violation.rule.contains(rule), "{violation}, instead of {rule:?}");
    }
}
