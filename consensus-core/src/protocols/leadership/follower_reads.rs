//! The reads of a follower. The follower asks the leader which index they must see (dissertation
//! 6.4).
//!
//! A request covers all reads that have arrived when it is first sent. Several requests may be in
//! flight, and a leader may answer only the latest one. So an answer also counts for all earlier
//! requests. The latest request is sent again under the same id while it has no answer, and each
//! one is given up after an election timeout.

use std::{
    collections::VecDeque,
    hash::{Hash, Hasher},
};

use super::freshness::ReadState;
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
    /// Oldest first.
    requests: VecDeque<Request>,
}

/// A request for a read index that is not answered yet.
#[derive(Clone, Debug)]
struct Request {
    id: u64,
    reads: Vec<Read>,
    /// Whether a lease may confirm all of its reads, and those of the earlier requests.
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

    /// Sends the latest request again after a while, and gives up unanswered ones in the end.
    pub(crate) fn on_tick<S: ReadState>(
        &mut self,
        state: &mut S,
        now: Time,
        out: &mut Effects<S::Process>,
    ) {
        let settings = state.read_settings();
        let is_over = |request: &mut Request| now >= request.asked_at + settings.give_up_after;
        while let Some(request) = self.requests.pop_front_if(is_over) {
            state.read_without_leader(now, request.reads, out);
        }
        self.send_request(state, now, out);
        if let Some(request) = self.requests.back_mut()
            && now >= request.repeat_at
        {
            request.repeat_at = now + settings.repeat_after;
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
        let Some(place) = self.requests.iter().position(|request| request.id == id) else { return };
        let covered = place + 1;

        let is_from_lease = self.requests.get(place).is_some_and(|answered| answered.lease);
        for Request { reads, asked_at, .. } in self.requests.drain(..covered) {
            for read in reads {
                out.push(Effect::ReadReady { ticket: read.ticket, at: index });
            }
            // An index that a lease confirmed proves nothing for reads that must not depend on one.
            if !is_from_lease {
                state.confirm(asked_at, index);
            }
        }
        self.send_request(state, now, out);
    }

    /// Sends a request for the waiting reads, unless too many are in flight.
    fn send_request<S: ReadState>(
        &mut self,
        state: &mut S,
        now: Time,
        out: &mut Effects<S::Process>,
    ) {
        if self.waiting.is_empty() || self.requests.len() >= state.read_requests_max() {
            return;
        }
        let id = state.next_read_id();
        let reads = std::mem::take(&mut self.waiting);
        let earlier = self.requests.iter().flat_map(|request| &request.reads);
        let covered = reads.iter().chain(earlier);
        let lease = covered.clone().all(|read| read.level == ReadLevel::Lease);
        let repeat_at = now + state.read_settings().repeat_after;
        self.requests.push_back(Request { id, reads, lease, asked_at: now, repeat_at });
        state.send_read_index(id, lease, out);
    }

    /// Takes all reads, since the node no longer follows.
    pub(crate) fn drain(&mut self) -> Vec<Ticket> {
        let asked = self.requests.drain(..).flat_map(|request| request.reads);
        let reads = asked.chain(self.waiting.drain(..));
        reads.map(|read| read.ticket).collect()
    }

    /// Tells whether no read waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn len(&self) -> usize {
        self.waiting.len() + self.requests.iter().map(|request| request.reads.len()).sum::<usize>()
    }

    /// Hashes into `out` what distinguishes this state for a model checker. Times are left out.
    pub(crate) fn fingerprint(&self, out: &mut impl Hasher) {
        let Self { waiting, requests } = self;
        waiting.hash(out);
        requests.len().hash(out);
        for request in requests {
            (request.id, &request.reads).hash(out);
        }
    }
}
