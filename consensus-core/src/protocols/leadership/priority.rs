//! Priorities: which node is preferred as a leader. They only change election timeouts and do not
//! affect safety.

use std::{cmp::Ordering, time::Duration};

/// The priority of a node if none is configured.
pub const PRIORITY_DEFAULT: u8 = 100;

/// Returns the shortest time without a leader after which a node of this priority campaigns, and
/// the length of the random delay that is added. At the default priority both are `timeout`.
pub(crate) fn election_timeouts(timeout: Duration, priority: u8) -> (Duration, Duration) {
    let fraction = |of: u8, all: u8| timeout * u32::from(of) / u32::from(all);
    match priority.cmp(&PRIORITY_DEFAULT) {
        // By then, every other running node has campaigned more than once.
        Ordering::Less if priority == 0 => (timeout * 5, timeout),
        Ordering::Less => {
            (timeout + fraction(PRIORITY_DEFAULT - priority, PRIORITY_DEFAULT), timeout)
        }
        Ordering::Equal => (timeout, timeout),
        Ordering::Greater => {
            let above = fraction(priority - PRIORITY_DEFAULT, u8::MAX - PRIORITY_DEFAULT);
            (timeout, timeout - above * 3 / 4)
        }
    }
}
