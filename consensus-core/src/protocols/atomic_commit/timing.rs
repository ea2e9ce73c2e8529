//! The times that both protocols have in their configurations.

use std::time::Duration;

/// How long a role waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Timing {
    /// After which time an unanswered message is sent again.
    pub(super) retry: Duration,
    /// After which time another coordinator may take over.
    pub(super) timeout: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        // Several round trips and disk syncs, on any working network. Participants prepare their
        // work in the longer time.
        Self { retry: Duration::from_millis(200), timeout: Duration::from_secs(2) }
    }
}

impl Timing {
    /// Checks the rules for the times.
    pub(super) fn check(self) -> Result<(), ConfigError> {
        let Self { retry, timeout } = self;
        let is_valid = !retry.is_zero() && retry <= timeout && timeout <= TIMEOUT_MAX;
        if is_valid { Ok(()) } else { Err(ConfigError::Times { retry, timeout }) }
    }
}

/// The longest valid timeout. Participants keep their locks for longer than that.
const TIMEOUT_MAX: Duration = Duration::from_secs(3_600);

/// The reason why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The retry time is zero or longer than the timeout, or the timeout is too long.
    #[error(
        "a retry time of {retry:?} with a timeout of {timeout:?} is out of range; set the retry \
         time above zero, the timeout at least as long, and at most one hour"
    )]
    Times {
        /// The configured retry time.
        retry: Duration,
        /// The configured timeout.
        timeout: Duration,
    },
    /// There are no acceptors.
    #[error("there must be at least one acceptor")]
    NoAcceptors,
    /// There are no leaders.
    #[error("there must be at least one leader that can take over")]
    NoLeaders,
}
