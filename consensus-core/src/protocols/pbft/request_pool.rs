//! Requests that wait for their execution, and the timer that watches the primary.

use std::{collections::VecDeque, time::Duration};

use super::{
    client_table::{ClientTable, INSTANCES_MAX},
    keys::KeyId,
    request::{REQUEST_BYTES_MAX, Request},
};
use crate::base::time::Time;

/// The maximum size of the waiting requests of one key (PBFT-P15).
const KEY_BYTES_MAX: usize = 4 * REQUEST_BYTES_MAX;

/// The waiting requests.
///
/// The timer watches the key that has gone longest without an executed request. So a primary that
/// ignores one client is replaced, and a client that floods a correct primary cannot depose it.
#[derive(Clone, Debug, Default)]
pub(super) struct RequestPool {
    /// In the order of arrival.
    waiting: Vec<Waiting>,
    arrivals: u64,
    /// The keys with waiting requests. The timer watches the first.
    keys: VecDeque<KeyId>,
    since: Time,
}

#[derive(Clone, Debug)]
pub(super) struct Waiting {
    pub(super) arrival: u64,
    pub(super) size: usize,
    pub(super) request: Request,
}

impl RequestPool {
    /// Returns whether a request is its client's newest, and its key is within the limits.
    pub(super) fn has_room_for(&self, request: &Request) -> bool {
        let new = &request.body;
        let of_key = || {
            self.waiting.iter().filter(|waiting| waiting.request.body.client.key == new.client.key)
        };
        let mut bodies = of_key().map(|waiting| &waiting.request.body);
        let is_newest = bodies.all(|known| known.client != new.client || known.number < new.number);
        is_newest
            && of_key().count() < INSTANCES_MAX
            && of_key().map(|waiting| waiting.size).sum::<usize>() < KEY_BYTES_MAX
    }

    /// Adds a request that was verified.
    pub(super) fn add(&mut self, request: Request, now: Time) {
        if self.keys.is_empty() {
            self.since = now;
        }
        if !self.keys.contains(&request.body.client.key) {
            self.keys.push_back(request.body.client.key);
        }
        self.arrivals += 1;
        self.waiting.push(Waiting { arrival: self.arrivals, size: request.body.size(), request });
    }

    /// Records that the primary has served a key.
    pub(super) fn on_served(&mut self, key: KeyId, now: Time) {
        let Some(at) = self.keys.iter().position(|known| *known == key) else { return };
        self.keys.remove(at);
        self.keys.push_back(key);
        if at == 0 {
            self.since = now;
        }
    }

    /// Removes the requests that were executed, or never will be.
    pub(super) fn remove_stale(&mut self, clients: &ClientTable, now: Time) {
        let watched = self.keys.front().copied();
        self.waiting.retain(|waiting| clients.is_fresh(&waiting.request.body));
        self.keys.retain(|key| {
            self.waiting.iter().any(|waiting| waiting.request.body.client.key == *key)
        });
        if self.keys.front().copied() != watched {
            self.since = now;
        }
    }

    pub(super) fn contains(&self, request: &Request) -> bool {
        self.waiting.iter().any(|waiting| waiting.request == *request)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the requests that came after the arrival with this number.
    pub(super) fn after(&self, arrival: u64) -> impl Iterator<Item = &Waiting> {
        self.waiting.iter().skip_while(move |waiting| waiting.arrival <= arrival)
    }

    /// Gives the primary the full time again.
    pub(super) fn restart_timer(&mut self, now: Time) {
        self.since = now;
    }

    /// Returns the oldest request of the watched key, if the timer has run this long.
    pub(super) fn overdue(&self, now: Time, timeout: Duration) -> Option<&Request> {
        let key = self.keys.front()?;
        if now.since(self.since) < timeout {
            return None;
        }
        let mut requests = self.waiting.iter().map(|waiting| &waiting.request);
        requests.find(|request| request.body.client.key == *key)
    }
}
