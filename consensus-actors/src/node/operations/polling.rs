//! Waits for something that wakes no task, for as long as the operator waits.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::base::error::Result;

/// What one look has found.
pub(super) enum Round<T, Reason = ()> {
    Done(T),
    /// The reason is for the operator, in case that the time runs out.
    Waiting(Reason),
}

impl<T, Reason> Round<T, Reason> {
    pub(super) fn done(self) -> Option<T> {
        match self {
            Self::Done(value) => Some(value),
            Self::Waiting(_) => None,
        }
    }
}

/// Repeats `round`, with a pause, until it is done or has failed. Past the deadline, it returns the
/// last reason to wait. It makes at least one round, and interrupts none.
///
/// A round must propose only what may be applied twice, since an outcome can be unknown.
pub(super) async fn until<T, Reason>(
    deadline: Instant,
    pause: Duration,
    mut round: impl AsyncFnMut() -> Result<Round<T, Reason>>,
) -> Result<Round<T, Reason>> {
    loop {
        let found = round().await?;
        if matches!(found, Round::Done(_)) || Instant::now() >= deadline {
            return Ok(found);
        }
        sleep(pause).await;
    }
}
