//! Known bugs in the handling of standbys. Tests with real servers put each back, to prove that they
//! find it.

use std::cell::Cell;

/// A bug that a build with the feature `mutants` can put back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandbyMutant {
    /// A commit counts although the server warns that it has stopped waiting for the standby.
    WarningIgnored,
    /// A branch that is gone on the primary counts as ended, whatever the standby has.
    RepeatUnconfirmed,
}

thread_local! {
    static PUT_BACK: Cell<Option<StandbyMutant>> = const { Cell::new(None) };
}

impl StandbyMutant {
    /// Puts the bug back on this thread.
    #[cfg(feature = "mutants")]
    pub fn put_back(self) {
        PUT_BACK.set(Some(self));
    }

    pub(crate) fn is_back(self) -> bool {
        cfg!(feature = "mutants") && PUT_BACK.get() == Some(self)
    }
}
