//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{Mutant, call::Call, error::CallError, unanswered::Unanswered};
use crate::{base::bug_switch::Bugs, contract::error::Outcome};

pub(super) fn retry_under_new_number<W>(
    bugs: Bugs<Mutant>,
    call: &mut Call<W>,
    unanswered: &mut Unanswered,
) {
    if bugs.has(Mutant::RetryUnderNewNumber)
        && let Some((_, number)) = call.identity
    {
        unanswered.remove(number);
        call.take_out_of_envelope();
    }
}

pub(super) fn deadline_denies_open_attempt(bugs: Bugs<Mutant>, mut error: CallError) -> CallError {
    if bugs.has(Mutant::DeadlineDeniesOpenAttempt)
        && let CallError::Deadline { outcome, .. } = &mut error
    {
        *outcome = Outcome::NotApplied;
    }
    error
}
