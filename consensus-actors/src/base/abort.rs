//! Handling of panics in this crate's actors.

/// Ends the process if it is dropped by a panic.
///
/// A panic in an actor is a bug in this crate, because panics in users' commands are caught
/// earlier. The panic would end the actor, and its role, queue or file would be missing while the
/// process still looked healthy. It is better that the process ends and its peers take over.
pub(crate) struct AbortOnPanic(pub(crate) &'static str);

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(
                actor = self.0,
                "an actor panicked; the process ends: please report it"
            );
            std::process::abort();
        }
    }
}
