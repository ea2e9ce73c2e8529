//! Handling of panics in this crate's actors.

/// Ends the process if it is dropped by a panic.
///
/// A panic in an actor is a bug in this crate, because panics in users' commands are caught
/// earlier. The panic would end the actor, and its role, queue or file would be missing while the
/// process still looked healthy. It is better that the process ends and its peers take over.
pub(crate) struct AbortOnPanic(pub(crate) &'static str);

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() && !try_to_contain() {
            tracing::error!(
                actor = self.0,
                "an actor panicked; the process ends: please report it"
            );
            std::process::abort();
        }
    }
}

#[cfg(not(feature = "simulation"))]
fn try_to_contain() -> bool {
    false
}

#[cfg(feature = "simulation")]
pub(crate) use self::simulated::{
    Contained, are_panics_contained, contain_panics, has_framework_panicked, try_to_contain,
};

/// A simulation runs many clusters in one process, and a panic must fail only one of them.
#[cfg(feature = "simulation")]
mod simulated {
    use std::cell::Cell;

    thread_local! {
        static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
        static HAS_FRAMEWORK_PANICKED: Cell<bool> = const { Cell::new(false) };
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

    /// Notes a panic of the framework. Returns whether the process may go on.
    pub(crate) fn try_to_contain() -> bool {
        HAS_FRAMEWORK_PANICKED.set(true);
        IS_CONTAINED.get()
    }

    /// Returns whether a panic on this thread would have ended a real process.
    pub(crate) fn has_framework_panicked() -> bool {
        HAS_FRAMEWORK_PANICKED.get()
    }

    impl Drop for Contained {
        fn drop(&mut self) {
            IS_CONTAINED.set(false);
        }
    }
}
