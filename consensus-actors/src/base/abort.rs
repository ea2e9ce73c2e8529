//! Handling of panics in this crate's actors.

/// Ends the process if it is dropped by a panic.
///
/// A panic in an actor is a bug in this crate, because panics in users' commands are caught
/// earlier. The panic would end the actor, and its role, queue or file would be missing while the
/// process still looked healthy. It is better that the process ends and its peers take over.
pub(crate) struct AbortOnPanic(pub(crate) &'static str);

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() && !are_panics_contained() {
            tracing::error!(
                actor = self.0,
                "an actor panicked; the process ends: please report it"
            );
            std::process::abort();
        }
    }
}

#[cfg(not(test))]
fn are_panics_contained() -> bool {
    false
}

#[cfg(test)]
pub(crate) use self::simulated::{are_panics_contained, contain_panics};

/// A simulation runs many clusters in one process, and a panic must fail only one of them.
#[cfg(test)]
mod simulated {
    use std::cell::Cell;

    thread_local! {
        static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
    }

    /// While this exists, a panic on this thread does not end the process.
    pub(crate) struct Contained(());

    pub(crate) fn contain_panics() -> Contained {
        IS_CONTAINED.set(true);
        Contained(())
    }

    pub(crate) fn are_panics_contained() -> bool {
        IS_CONTAINED.get()
    }

    impl Drop for Contained {
        fn drop(&mut self) {
            IS_CONTAINED.set(false);
        }
    }
}
