//! Connects the guards of a state with the command that uses them, so that the changes of a closure
//! that fails are undone. A guard's methods take no context, so the way leads through the thread.

use std::cell::RefCell;

use consensus_core::{Cx, internal::FailedParts};

thread_local! {
    static COMMAND: RefCell<Option<Closures>> = const { RefCell::new(None) };
}

/// The closures of guards in one run of a command.
struct Closures {
    begun: usize,
    failed_before: FailedParts,
    /// The first one that fails in this run. Later ones may have seen its changes.
    failed_now: Option<(usize, String)>,
}

/// Runs a command. `#[replicated]` does this for each one, because any of them may use a guard.
#[inline]
pub fn with_guards<R>(cx: &mut Cx, command: impl FnOnce(&mut Cx) -> R) -> R {
    /// Ends the scope, also after a panic.
    struct Scope;
    impl Drop for Scope {
        #[inline]
        fn drop(&mut self) {
            COMMAND.set(None);
        }
    }

    COMMAND.set(Some(Closures { begun: 0, failed_before: cx.failed_parts(), failed_now: None }));
    let _scope = Scope;
    let reply = command(cx);
    if let Some((number, cause)) = COMMAND.take().and_then(|closures| closures.failed_now) {
        cx.rerun_without(number, cause);
    }
    reply
}

/// Runs the closure of a guard, unless it has failed in an earlier run of the command.
pub(super) fn run_closure<T>(closure: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    let place = COMMAND.with_borrow_mut(|closures| {
        let closures = closures.as_mut()?;
        closures.begun += 1;
        Some((closures.begun, closures.failed_before.get(&closures.begun).cloned()))
    });
    let Some((number, earlier_cause)) = place else { return closure() };
    if let Some(cause) = earlier_cause {
        return Err(cause);
    }
    closure().inspect_err(|cause| {
        COMMAND.with_borrow_mut(|closures| {
            if let Some(closures) = closures {
                closures.failed_now.get_or_insert_with(|| (number, cause.clone()));
            }
        });
    })
}
