//! Requests that wait for their execution, and the timer that watches the primary.

use std::{collections::BTreeMap, time::Duration};

use super::{
    keys::{Digest, PublicKey},
    message::Request,
};
use crate::{process::Ticket, time::Time};

/// The waiting requests, in the order of their arrival.
#[derive(Clone, Debug, Default)]
pub(super) struct Requests {
    waiting: BTreeMap<u64, Waiting>,
    numbers: BTreeMap<Digest, u64>,
    by_client: BTreeMap<PublicKey, usize>,
    last: u64,
    /// The oldest waiting request, and the time since when it is the oldest.
    oldest: Option<(u64, Time)>,
    /// The last request that was sent again.
    repeated: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Waiting {
    pub(super) request: Request,
    /// The caller on this node.
    pub(super) ticket: Option<Ticket>,
}

impl Requests {
    /// Adds a request. Returns false if the client has too many waiting requests: each client may
    /// use a quarter of `max` (PBFT-P15).
    pub(super) fn add(&mut self, request: &Request, ticket: Option<Ticket>, max: usize) -> bool {
        let digest = request.digest();
        if let Some(waiting) = self.numbers.get(&digest).and_then(|at| self.waiting.get_mut(at)) {
            waiting.ticket = ticket.or(waiting.ticket);
            return true;
        }
        let of_client = self.by_client.get(&request.client).copied().unwrap_or_default();
        if self.waiting.len() >= max || of_client >= (max / 4).max(1) {
            return false;
        }
        self.by_client.insert(request.client, of_client + 1);
        self.last += 1;
        self.numbers.insert(digest, self.last);
        self.waiting.insert(self.last, Waiting { request: request.clone(), ticket });
        true
    }

    /// Removes a request that is executed. Returns the caller on this node.
    pub(super) fn remove(&mut self, request: &Request) -> Option<Ticket> {
        let number = self.numbers.remove(&request.digest())?;
        if let Some(count) = self.by_client.get_mut(&request.client) {
            *count -= 1;
            if *count == 0 {
                self.by_client.remove(&request.client);
            }
        }
        self.waiting.remove(&number)?.ticket
    }

    /// Returns whether a request waits.
    pub(super) fn has(&self, request: &Request) -> bool {
        self.numbers.contains_key(&request.digest())
    }

    /// Returns whether no request waits.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the requests that arrived after the one with this number.
    pub(super) fn after(&self, number: u64) -> impl Iterator<Item = (u64, &Waiting)> {
        self.waiting.range(number.saturating_add(1)..).map(|(number, waiting)| (*number, waiting))
    }

    /// Restarts the timer if another request is the oldest now.
    ///
    /// So a primary that serves all clients but one is replaced, and one that is only slow is not.
    pub(super) fn watch(&mut self, now: Time) {
        let first = self.waiting.keys().next().copied();
        if first != self.oldest.map(|(number, _)| number) {
            self.oldest = first.map(|number| (number, now));
        }
    }

    /// Gives the next primary the full time.
    pub(super) fn restart_timer(&mut self) {
        (self.oldest, self.repeated) = (None, 0);
    }

    /// Returns whether the oldest request has waited this long.
    pub(super) fn has_waited(&self, now: Time, timeout: Duration) -> bool {
        self.oldest.is_some_and(|(_, since)| now.since(since) >= timeout)
    }

    /// Returns the requests that have waited for some time and were not sent again yet.
    pub(super) fn take_late(&mut self) -> Vec<(Request, bool)> {
        let repeated = self.repeated;
        self.repeated = self.last;
        let late = self.after(repeated);
        late.map(|(_, it)| (it.request.clone(), it.ticket.is_some())).collect()
    }
}
