//! Calls with a session token, which names the caller's past as a set of dots.
//!
//! Three rules give a caller that passes each token on causal order across keys:
//!
//! 1. A call waits until the replica has the caller's past for its key.
//! 2. A change adds its caller's past to the context of its record.
//! 3. An answer returns the contexts of the records that it has read, with the caller's past.
//!
//! So a caller that sees a change inherits its author's past. A scan or a lookup may list both a
//! change and its cause, so it also waits for the past of what it has found. A call without a token
//! never waits here.

use std::mem;

use bytes::Bytes;

use super::{
    call::{Answered, Failure},
    execution::Call,
    host::Effect,
    mutant::Mutant,
    replica::Replica,
};
use crate::state::dot::Context;

/// The maximum number of calls that wait for their past. It leaves room for other calls.
const WAITING_MAX: usize = 4_096;

/// The calls that wait for their past.
#[derive(Clone, Debug, Default)]
pub(super) struct Waiting {
    /// The calls for which the peers were asked once. Each merge may let them start.
    recent: Vec<Call>,
    /// The calls whose past did not come then. They are checked only when the peers are asked
    /// again, so that they do not slow the replica down during a partition.
    stalled: Vec<Call>,
}

impl Replica {
    /// Adds to a record's context the part of `wanted` of which this replica has all changes.
    ///
    /// Only this lets a token into a record. So an invented token can block only its own call.
    pub(super) fn add_complete_part(&self, context: &mut Context, wanted: &Context) {
        context.add_covered(wanted, &self.complete.dots, &self.progress.rounds.closed);
    }

    /// Tells whether this replica may lack a change that a call must see.
    pub(super) fn is_behind(&self, call: &Call) -> bool {
        let Some(past) = &call.request.after else { return false };
        let closed = &self.progress.rounds.closed;
        if self.complete.dots.includes(past, closed) || self.has_bug_in_outage(Mutant::TokenIgnored)
        {
            return false;
        }
        if call.reads_many_keys() {
            return true;
        }
        // The record may cover what the replica cannot claim for all keys, such as after a fetch.
        let mut context = self.store.record(&call.key).context;
        self.add_complete_part(&mut context, past);
        !context.includes(past, closed)
    }

    /// Tells whether the result of a session's scan or lookup may have a change without its causes.
    pub(super) fn may_lack_causes(&self, call: &Call, found: &Context) -> bool {
        call.request.after.is_some()
            && !self.complete.dots.includes(found, &self.progress.rounds.closed)
            && call.reads_many_keys()
    }

    /// Lets a call wait for its past.
    pub(super) fn wait_for_past(&mut self, mut call: Call, out: &mut Vec<Effect>) {
        let is_full = self.waiting.recent.len() + self.waiting.stalled.len() >= WAITING_MAX;
        if is_full || self.now >= call.give_up_at {
            return self.answer(call.ticket, Err(Failure::Behind), out);
        }
        self.ask_for_past(&mut call, out);
        self.waiting.recent.push(call);
    }

    fn ask_for_past(&mut self, call: &mut Call, out: &mut Vec<Effect>) {
        self.search_past(call);
        call.ask_at = self.now + self.config.retry_after;
        if call.reads_many_keys() { self.hasten_pulls() } else { self.fetch(call, out) }
    }

    /// Starts the recent calls whose past has arrived.
    pub(super) fn start_caught_up(&mut self, out: &mut Vec<Effect>) {
        if !mem::take(&mut self.reads.has_merged) {
            return;
        }
        for call in mem::take(&mut self.waiting.recent) {
            if self.is_behind(&call) {
                self.waiting.recent.push(call);
            } else {
                self.start(call, out);
            }
        }
    }

    /// Asks the peers again for the calls that still wait, and ends those whose time is up.
    pub(super) fn tick_waiting(&mut self, out: &mut Vec<Effect>) {
        let now = self.now;
        let has_expired = |call: &Call| now >= call.give_up_at;
        let is_due = |call: &mut Call| now >= call.ask_at || has_expired(call);
        let mut due = Vec::from_iter(self.waiting.stalled.extract_if(.., is_due));
        due.extend(self.waiting.recent.extract_if(.., is_due));
        for mut call in due {
            self.drop_lost_past(&mut call);
            if !self.is_behind(&call) {
                self.start(call, out);
            } else if has_expired(&call) {
                self.answer(call.ticket, Err(Failure::Behind), out);
            } else {
                self.ask_for_past(&mut call, out);
                self.waiting.stalled.push(call);
            }
        }
    }

    /// Returns the answer to a call. `context` has the changes that the reply is based on.
    pub(super) fn answered(&self, call: &Call, reply: Bytes, mut context: Context) -> Answered {
        // A stable delete has left no dots, so the token names a round in its place. It names the
        // previous one, which every member has finished, so that no member has to wait. An old disk
        // image, or a removed node, has not finished it, and may lack the delete.
        context.folded = context.folded.max(self.complete.dots.folded.saturating_sub(1));
        if let Some(past) = &call.request.after {
            context.merge(past);
            // Otherwise, a session's token would grow with each restart of a node.
            context.fold(context.folded, &self.progress.rounds.closed);
        }
        Answered { reply, context }
    }
}
