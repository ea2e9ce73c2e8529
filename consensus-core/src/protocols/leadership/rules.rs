//! The rules for the values of a configuration.

use std::time::Duration;

use crate::contract::membership::voters::NodeId;

/// Checks that the heartbeat interval is well below the election timeout.
///
/// # Errors
/// [`ConfigError::ZeroHeartbeat`] and [`ConfigError::HeartbeatTooLong`].
pub fn check_timing(election_timeout: Duration, heartbeat: Duration) -> Result<(), ConfigError> {
    if heartbeat.is_zero() {
        return Err(ConfigError::ZeroHeartbeat);
    }
    // A lost heartbeat followed by a late one must not cause an election.
    let heartbeat_max = election_timeout / 3;
    if heartbeat > heartbeat_max {
        let election_timeout_min = heartbeat * 3;
        return Err(ConfigError::HeartbeatTooLong {
            heartbeat,
            election_timeout,
            heartbeat_max,
            election_timeout_min,
        });
    }
    Ok(())
}

/// Checks that voters keep the promises that leases depend on, and that leases are long enough.
///
/// # Errors
/// [`ConfigError::LeaseWithoutQuorumCheck`] and [`ConfigError::ClockDrift`].
pub fn check_lease(
    lease: bool,
    check_quorum: bool,
    clock_drift_percent: u8,
) -> Result<(), ConfigError> {
    if lease && !check_quorum {
        return Err(ConfigError::LeaseWithoutQuorumCheck);
    }
    // With a drift of 50 %, a lease lasts half an election timeout, which is at least 1.5 heartbeat
    // intervals.
    if !(1..=50).contains(&clock_drift_percent) {
        return Err(ConfigError::ClockDrift { percent: clock_drift_percent });
    }
    Ok(())
}

/// The reason why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The replica is not one of the members.
    #[error(
        "node {id} is not a member of the group; add it to the members, or start the node with the \
         id of a member"
    )]
    NotAMember {
        /// The node.
        id: NodeId,
    },
    /// The heartbeat interval is zero.
    #[error("the heartbeat interval is zero; set it to a tenth of the election timeout")]
    ZeroHeartbeat,
    /// The heartbeat interval is not well below the election timeout.
    #[error(
        "the heartbeat interval of {heartbeat:?} is too long for an election timeout of \
         {election_timeout:?}; set the heartbeat interval to {heartbeat_max:?} or less, or the \
         election timeout to {election_timeout_min:?} or more"
    )]
    HeartbeatTooLong {
        /// The configured heartbeat interval.
        heartbeat: Duration,
        /// The configured election timeout.
        election_timeout: Duration,
        /// The longest valid heartbeat interval.
        heartbeat_max: Duration,
        /// The shortest valid election timeout.
        election_timeout_min: Duration,
    },
    /// Leases are on, but the quorum check that they depend on is off.
    #[error(
        "leases need check_quorum, which makes voters refuse other candidates while they have a \
         leader; turn check_quorum on, or leases off"
    )]
    LeaseWithoutQuorumCheck,
    /// The declared clock drift is out of range.
    #[error("a clock drift of {percent} % is out of range; set it to 1 to 50 %, usually 10 %")]
    ClockDrift {
        /// The configured percentage.
        percent: u8,
    },
    /// A window or batch size is zero.
    #[error("a limit for windows, batches or snapshots is zero; set it to at least one")]
    ZeroBound,
}
