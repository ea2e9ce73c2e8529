//! When the leader proposes the entries that keep logs and the feed tidy.

use std::time::Duration;

use crate::{
    base::time::{Time, WallTime},
    client::CallId,
    state::{effects::EffectCommand, replica::AnyReplica},
};

/// The pause after an entry that has failed, and the longest time between two looks at the clocks.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Tidying {
    /// The entry in flight. There is only one, so that callers get turns.
    running: Option<CallId>,
    not_before: Time,
}

impl Tidying {
    /// Proposes an entry if there is work at the time `wall`. Returns when to look again.
    pub(super) fn drive(
        &mut self,
        now: Time,
        wall: WallTime,
        replica: &AnyReplica,
        propose: &mut dyn FnMut(EffectCommand) -> Option<CallId>,
    ) -> Option<Time> {
        let untidy_from = replica.untidy_from()?;
        if self.running.is_none() && untidy_from <= wall && self.not_before <= now {
            self.running = propose(replica.tidy_command());
        }
        Some(now + PAUSE)
    }

    /// Notes the end of a call of the server, with its reply.
    pub(super) fn on_finished(&mut self, now: Time, call: CallId, reply: Option<u64>) {
        if self.running.take_if(|running| *running == call).is_some() && reply != Some(1) {
            self.not_before = now + PAUSE;
        }
    }
}
