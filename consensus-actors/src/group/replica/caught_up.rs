//! Checks whether this replica has caught up with its group. After its start, and after each time
//! without a leader, it may lack many entries that were committed meanwhile.
//!
//! The replica then requests a linearizable read, as a caller would. Once this read can be
//! answered, the state includes everything that was acknowledged before.

use bytes::Bytes;
use consensus_core::{
    ReadLevel, StateMachine, SubmitError, Ticket, Time,
    client::{Answered, Failure, Request},
};

use super::{Replica, Requester};

/// Whether the replica has caught up.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum CaughtUp {
    /// This is unknown.
    #[default]
    Unknown,
    /// A read was requested at this time.
    Asked(Ticket, Time),
    Yes,
}

impl<S: StateMachine> Replica<S> {
    /// Requests a read if it is unknown whether the replica has caught up, and if there is a
    /// leader.
    pub(super) fn check_caught_up(&mut self) {
        if self.client.leader().is_none() {
            self.reset_caught_up();
            return;
        }
        let now = || self.context.clock.now();
        match self.caught_up {
            CaughtUp::Yes => return,
            CaughtUp::Asked(_, at) if now() < at + self.context.patience.retry_after => return,
            // The read was refused or lost.
            CaughtUp::Asked(..) => self.reset_caught_up(),
            CaughtUp::Unknown => {}
        }
        let ticket = self.next_ticket();
        self.caught_up = CaughtUp::Asked(ticket, self.context.clock.now());
        // This is not a query for the user's state machine. It only matters whether it can be
        // answered.
        self.requests.insert(ticket, (Requester::CatchUp, Some(Bytes::new())));
        let request = Request::Query { query: Bytes::new(), level: ReadLevel::Linearizable };
        self.send_to_protocol(ticket, request);
    }

    fn reset_caught_up(&mut self) {
        if let CaughtUp::Asked(ticket, _) = std::mem::take(&mut self.caught_up) {
            self.requests.remove(ticket);
        }
        self.context.group_status.set_caught_up(false);
    }

    /// Handles the result of the read.
    pub(super) fn on_catch_up_read(&mut self, result: &Result<Answered, Failure>) {
        let is_refused = match result {
            Ok(_) | Err(Failure::Rejected(_)) => false,
            // A witness has no state, so it lacks nothing.
            Err(Failure::Refused(error)) => !matches!(error, SubmitError::NoState { .. }),
        };
        if !is_refused {
            self.caught_up = CaughtUp::Yes;
            self.context.group_status.set_caught_up(true);
        }
    }

    /// Returns whether the replica must check again later.
    pub(super) fn is_catching_up(&self) -> bool {
        !matches!(self.caught_up, CaughtUp::Yes) && self.client.leader().is_some()
    }
}
