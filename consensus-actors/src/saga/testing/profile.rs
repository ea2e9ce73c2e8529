//! The records and requests of a run in which only its scenario goes wrong. Other runs are derived
//! from them.

use super::script::Effect;

/// The records and requests of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct Profile {
    /// For each record, whether requests were in flight when it became durable.
    pub(super) records: Vec<bool>,
    /// The requests to participants, in order and without repetitions, and whether a reply arrived.
    pub(super) requests: Vec<(Effect, bool)>,
}

impl Profile {
    /// Adds a request to a participant.
    pub(super) fn add_request(&mut self, effect: Effect, is_reply_lost: bool) {
        if !self.requests.iter().any(|(asked, _)| *asked == effect) {
            self.requests.push((effect, !is_reply_lost));
        }
    }
}
