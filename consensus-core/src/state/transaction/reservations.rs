//! Keeps free keys free for a request that needs several.
//!
//! Small transactions may keep some of these keys locked at all times. So a leader lets no younger
//! transaction lock them until that request has had its turn. This adds no cycle of waits: a
//! request that waits for a reservation waits only for holders of locks in the same group.

use crate::{
    base::time::{Time, WallTime},
    contract::process::Ticket,
    state::{parts::Parts, transaction_id::TransactionId},
};

/// Only the oldest so many entries, and as many queries, have reservations. That keeps the checks
/// short, and each request is among the oldest in the end.
pub(crate) const RESERVATIONS_MAX: usize = 8;

#[derive(Clone, Debug)]
pub(crate) struct Reservation {
    pub(crate) ticket: Ticket,
    pub(crate) created_at: WallTime,
    pub(crate) parts: Parts,
    /// A transaction for which the request waits.
    pub(crate) behind: TransactionId,
    /// If the request was sent back to its client: how long the keys stay reserved for its repeat.
    pub(crate) kept_until: Option<Time>,
}

impl Reservation {
    /// Returns whether a request of this time must not lock these parts yet.
    pub(super) fn holds_back(&self, created_at: WallTime, parts: &Parts) -> bool {
        self.created_at < created_at && self.parts.overlaps(parts)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::state::transaction::LockQueue;

    // Goal: a request that is sent again keeps its age and its keys, unless it comes too late.
    #[test]
    fn reservation_awaits_its_repeat() {
        let until = Time::after_start(Duration::from_secs(1));
        for (repeated_at, expected) in [(Time::ZERO, Some(WallTime(7))), (until, None)] {
            let reservation = Reservation {
                ticket: Ticket(1),
                created_at: WallTime(7),
                parts: Parts::All,
                behind: TransactionId(1),
                kept_until: None,
            };
            let mut queue = LockQueue::default();
            queue.reserve(Time::ZERO, vec![reservation], |_| true);
            queue.keep_reservations(&[Ticket(1)], until);
            queue.on_finished(Ticket(1));
            queue.reserve(repeated_at, Vec::new(), |_| true);
            assert_eq!(queue.resume_reservation(Ticket(2), &Parts::All), expected);
        }
    }
}
