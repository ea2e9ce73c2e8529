//! The reads of a follower. The follower asks the leader which index they must see (dissertation
//! 6.4).
//!
//! Only one request is in flight at a time. It covers all reads that waited when it was sent; later
//! reads wait for the next request. An unanswered request is sent again under the same id, and
//! given up after an election timeout.

use std::hash::{Hash, Hasher};

use super::freshness::{ReadBug, ReadState};
use crate::{
    base::time::Time,
    contract::{
        error::SubmitError,
        log::Index,
        process::{Effect, Effects, Ticket},
        read::{Read, ReadLevel},
    },
};

/// The reads of a follower.
#[derive(Clone, Debug, Default)]
pub(crate) struct FollowerReads {
    waiting: Vec<Read>,
    request: Option<Request>,
}

/// A request for a read index that is not answered yet.
#[derive(Clone, Debug)]
struct Request {
    id: u64,
    reads: Vec<Read>,
    /// Whether a lease may confirm all of its reads.
    lease: bool,
    asked_at: Time,
    /// When to send the request again, since it or its answer may have been lost.
    repeat_at: Time,
}

impl FollowerReads {
    /// Accepts reads, up to the limit.
    pub(crate) fn on_read<S: ReadState>(
        &mut self,
        state: &mut S,
        now: Time,
        reads: Vec<Read>,
        out: &mut Effects<S::Process>,
    ) {
        if state.leader().is_none() {
            state.read_without_leader(now, reads, out);
            return;
        }

        let limit = state.read_settings().reads_max;
        for read in reads {
            let Some(read) = state.try_local_read(now, read, out) else { continue };
            if self.len() >= limit {
                let error = SubmitError::Busy { limit };
                out.push(Effect::Answer { ticket: read.ticket, error });
            } else {
                self.waiting.push(read);
            }
        }
        self.send_request(state, now, out);
    }

    /// Sends the request again after a while, and gives it up if the leader does not answer.
    pub(crate) fn on_tick<S: ReadState>(
        &mut self,
        state: &mut S,
        now: Time,
        out: &mut Effects<S::Process>,
    ) {
        let settings = state.read_settings();
        let is_over = |request: &mut Request| now >= request.asked_at + settings.give_up_after;
        if let Some(request) = self.request.take_if(is_over) {
            state.read_without_leader(now, request.reads, out);
            self.send_request(state, now, out);
        } else if let Some(request) = self.request.as_mut()
            && now >= request.repeat_at
        {
            request.repeat_at = now + settings.repeat_after;
            if state.has_read_bug(ReadBug::JoinsRepeatedRequest) {
                request.reads.append(&mut self.waiting);
            }
            state.send_read_index(request.id, request.lease, out);
        }
    }

    /// Handles the leader's answer: the reads of the request may be answered once `index` is
    /// applied.
    pub(crate) fn on_reply<S: ReadState>(
        &mut self,
        state: &mut S,
        now: Time,
        id: u64,
        index: Index,
        out: &mut Effects<S::Process>,
    ) {
        // The answer may be a duplicate, or belong to a request that was given up.
        let Some(request) = self.request.take_if(|request| request.id == id) else { return };

        let at = state.read_at(index);
        for read in request.reads {
            out.push(Effect::ReadReady { ticket: read.ticket, at });
        }
        // An index that a lease confirmed proves nothing for reads that must not depend on a lease.
        if !request.lease {
            let late = state.has_read_bug(ReadBug::TimedAtReply);
            state.confirm(if late { now } else { request.asked_at }, index);
        }
        self.send_request(state, now, out);
    }

    /// Sends a request for the waiting reads, unless one is in flight.
    fn send_request<S: ReadState>(
        &mut self,
        state: &mut S,
        now: Time,
        out: &mut Effects<S::Process>,
    ) {
        if self.waiting.is_empty() || self.request.is_some() {
            return;
        }
        let id = state.next_read_id();
        let reads = std::mem::take(&mut self.waiting);
        let mut levels = reads.iter().map(|read| read.level);
        let lease = match state.has_read_bug(ReadBug::LeaseMixed) {
            true => levels.any(|level| level == ReadLevel::Lease),
            false => levels.all(|level| level == ReadLevel::Lease),
        };
        let repeat_at = now + state.read_settings().repeat_after;
        self.request = Some(Request { id, reads, lease, asked_at: now, repeat_at });
        state.send_read_index(id, lease, out);
    }

    /// Takes all reads, since the node no longer follows.
    pub(crate) fn drain(&mut self) -> Vec<Ticket> {
        let asked = self.request.take().map(|request| request.reads).unwrap_or_default();
        let reads = asked.into_iter().chain(self.waiting.drain(..));
        reads.map(|read| read.ticket).collect()
    }

    /// Tells whether no read waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn len(&self) -> usize {
        self.waiting.len() + self.request.as_ref().map_or(0, |request| request.reads.len())
    }

    /// Hashes into `out` what distinguishes this state for a model checker. Times are left out.
    pub(crate) fn fingerprint(&self, out: &mut impl Hasher) {
        let Self { waiting, request } = self;
        waiting.hash(out);
        request.as_ref().map(|request| (request.id, &request.reads)).hash(out);
    }
}
